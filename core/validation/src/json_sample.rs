//! Searches a sample of a JSON column for values with an SQL type, such as the DECIMAL and the
//! DATETIME of `JSON_OBJECT('price', 19.90, 'at', NOW())`. DM writes documents as text, so these
//! arrive as a double and a string, and comparing the texts shows no difference.
//!
//! The first query reads the texts, which reveal the paths that may have such a value. The second
//! asks the server for the types at those paths. Comparing each document with its own parsed text
//! would be simpler, but misses `19.95`, and reports doubles that MySQL parses inexactly.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::{IndexOn, Table};
use dm_model::{
    TableName,
    quoting::{binary, quote_identifier},
};

/// The rows that are read at each end of a table.
const N_ROWS: usize = 1_000;
/// How much of each document is read.
const MAX_CHARS: usize = 16_384;
/// How many paths are tried, in all and among those that differ only in array indexes.
const MAX_PATHS: usize = 100;
const MAX_ALIKE: usize = 4;
/// The server ends each query after this time. The rows up to then still count.
const HINT: &str = "/*+ MAX_EXECUTION_TIME(2000) */";
/// The results of JSON_TYPE for the values that a text preserves.
const PLAIN_TYPES: [&str; 8] =
    ["OBJECT", "ARRAY", "STRING", "DOUBLE", "INTEGER", "UNSIGNED INTEGER", "BOOLEAN", "NULL"];

/// The search in one column, at one end of its table.
pub struct JsonSample {
    column: String,
    /// The clauses from FROM on.
    rows: String,
    /// The candidate paths, by their likelihood and by their legs without array indexes.
    paths: BTreeMap<(Candidate, String), BTreeSet<String>>,
}

/// What the text of a value suggests, the most likely first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Candidate {
    /// A number with a trailing zero, or a string in the server's format of a time or of bytes.
    Likely,
    /// Any other fraction, or a date.
    Possible,
}

enum Leg<'a> {
    /// The key as printed, with its quotes.
    Member(Option<&'a str>),
    Cell(usize),
}

impl JsonSample {
    /// The searches in `column`: of the last and the first rows by the primary key. A table without
    /// one has only its first rows searched, because sorting would read all of them.
    pub fn at_both_ends(name: &TableName, table: &Table, column: &str) -> Vec<Self> {
        let leading = table.primary_key().and_then(|key| key.parts.first());
        let orders = match leading.map(|part| (&part.on, part.prefix)) {
            Some((IndexOn::Column(key), None)) => {
                let key = quote_identifier(key);
                vec![format!(" ORDER BY {key} DESC"), format!(" ORDER BY {key}")]
            }
            Some(_) | None => vec![String::new()],
        };

        let sample = |order| Self {
            column: quote_identifier(column),
            rows: format!("FROM {name}{order} LIMIT {N_ROWS}"),
            paths: BTreeMap::new(),
        };
        orders.into_iter().map(sample).collect()
    }

    /// The query whose values go to [`add`](Self::add).
    pub fn texts_query(&self) -> String {
        format!("SELECT {HINT} LEFT(CAST({} AS CHAR), {MAX_CHARS}) {}", self.column, self.rows)
    }

    /// Notes the candidates in a document as the server prints it. The text may be cut off.
    pub fn add(&mut self, mut text: &str) {
        let mut legs = Vec::new();
        while let Some(token) = next_token(&mut text) {
            match (token, legs.last_mut()) {
                ("{", _) => legs.push(Leg::Member(None)),
                ("[", _) => legs.push(Leg::Cell(0)),
                ("}" | "]", _) => drop(legs.pop()),
                (",", Some(Leg::Member(key))) => *key = None,
                (",", Some(Leg::Cell(idx))) => *idx += 1,
                (_, Some(Leg::Member(key @ None))) => *key = Some(token),
                _ => self.add_value(token, &legs),
            }
        }
    }

    /// The query whose values go to [`is_sql_type`]. `None` if no document has a candidate.
    pub fn types_query(&self) -> Option<String> {
        let column = &self.column;
        let type_at = |path: &String| {
            let path = binary(path.as_bytes());
            format!("JSON_TYPE(JSON_EXTRACT({column}, CONVERT({path} USING utf8mb4)))")
        };

        let types: Vec<_> = self.paths.values().flatten().take(MAX_PATHS).map(type_at).collect();
        (!types.is_empty()).then(|| format!("SELECT {HINT} {} {}", types.join(", "), self.rows))
    }

    fn add_value(&mut self, token: &str, legs: &[Leg<'_>]) {
        let Some(candidate) = Candidate::of(token) else { return };
        let mut shape = String::new();
        let mut path = "$".to_owned();
        for leg in legs {
            match leg {
                Leg::Member(key) => {
                    shape.extend(*key);
                    path.push('.');
                    path.extend(*key);
                }
                Leg::Cell(idx) => path += &format!("[{idx}]"),
            }
        }

        let alike = self.paths.entry((candidate, shape)).or_default();
        if alike.len() < MAX_ALIKE {
            alike.insert(path);
        }
        if self.paths.len() > MAX_PATHS {
            self.paths.pop_last();
        }
    }
}

/// Whether a result of JSON_TYPE is a type that a text does not preserve.
pub fn is_sql_type(json_type: &[u8]) -> bool {
    !PLAIN_TYPES.iter().any(|plain| plain.as_bytes() == json_type)
}

impl Candidate {
    fn of(token: &str) -> Option<Self> {
        let has_only = |text: &str, others: &str| {
            text.chars().all(|letter| letter.is_ascii_digit() || others.contains(letter))
        };

        if let Some(text) = token.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
            let is_temporal = has_only(text, "-:. ") && (10..=26).contains(&text.len());
            if text.starts_with("base64:type") || (is_temporal && text.contains('.')) {
                return Some(Self::Likely);
            }
            return (is_temporal && text.contains(['-', ':'])).then_some(Self::Possible);
        }

        // A DECIMAL has no exponent, and one that is a small integer behaves like that integer.
        if !has_only(token, "-.") || token.parse::<i64>().is_ok() {
            return None;
        }

        let is_padded = token.ends_with('0') && !token.ends_with(".0");
        Some(if is_padded { Self::Likely } else { Self::Possible })
    }
}

/// Removes a string, a bare value, a bracket or a comma from the start of `text`. `None` at the
/// end, and in a string that is cut off.
fn next_token<'a>(text: &mut &'a str) -> Option<&'a str> {
    const STRUCTURAL: [char; 5] = ['{', '}', '[', ']', ','];

    let rest = text.trim_start_matches([' ', ':']);
    let len = if rest.starts_with('"') {
        let mut is_escaped = true;
        let is_end = |byte: u8| {
            let was_escaped = is_escaped;
            is_escaped = byte == b'\\' && !was_escaped;
            byte == b'"' && !was_escaped
        };
        rest.bytes().position(is_end)? + 1
    } else {
        rest.find(STRUCTURAL).unwrap_or(rest.len()).max(1)
    };

    let (token, rest) = rest.split_at_checked(len)?;
    *text = rest;
    Some(token)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table_plan::tests::side;

    fn paths(text: &str) -> Vec<String> {
        let side = side("id INT PRIMARY KEY, j JSON");
        let mut sample = JsonSample::at_both_ends(&side.name, &side.table_def, "j").remove(0);
        sample.add(text);
        sample.paths.into_values().flatten().collect()
    }

    #[test]
    fn only_values_that_may_have_an_sql_type_are_candidates() {
        let text = r#"{"a\"]": [1, {"b": 19.95}, "x\\"], "at": "2020-01-02 03:04:05.000000",
            "n": [1e30, true, null, "19.90", 7], "on": "2020-01-02", "p": 19.90, "z": "1.5"#;
        assert_eq!(
            paths(&text.replace('\n', "")),
            [r#"$."at""#, r#"$."p""#, r#"$."a\"]"[1]."b""#, r#"$."on""#]
        );
        assert_eq!(paths(r#""base64:type15:AA==""#), ["$"]);
        assert_eq!(paths(&format!("[{}]", ["0.5"; 1_000].join(", "))).len(), MAX_ALIKE);
    }
}
