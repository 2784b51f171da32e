//! Whether a client with a given charset reads the text that it wrote, after it has moved to
//! another server.
//!
//! MySQL converts between the client's charset and the column's (MySQL manual, "Connection
//! Character Sets and Collations"). TiDB accepts `SET NAMES latin1`, but passes the bytes through
//! as UTF-8. So a round trip within each server succeeds, and only one across both shows the fault:
//! the target must store the same characters for the client's bytes, and return the same bytes for
//! the source's characters. The queries use no table.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::standard_name;

/// What the client sends. Its bytes C3 AB are non-ASCII text in nearly every client charset: `Ã«`
/// in latin1, `毛` in gbk.
const TEXT: &str = "Zoë";

/// The charsets whose bytes are the same in utf8mb4.
const SUBSETS_OF_UTF8MB4: [&str; 2] = ["ascii", "utf8mb3"];

/// The charset of a client's sessions in each server. They differ if a server does not know the
/// collation of the client's handshake, and uses its own default.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientCharset {
    pub in_source: String,
    pub in_target: String,
}

impl ClientCharset {
    /// For a client that names its charset. The result is safe in SQL without quotes.
    pub fn named(name: &str) -> Self {
        let name = plain_name(name);
        Self { in_source: name.clone(), in_target: name }
    }

    /// For a client that only sends the ID of a collation in its handshake.
    pub fn of_login(id: u32, source: &LoginCharsets, target: &LoginCharsets) -> Self {
        Self { in_source: source.of(id, target), in_target: target.of(id, source) }
    }

    /// No server converts for such a client, so it gets the bytes of each column.
    pub fn is_binary(&self) -> bool {
        self.in_source == "binary" && self.in_target == "binary"
    }
}

/// The charsets that one server gives to new sessions.
#[derive(Debug, Clone, Default)]
pub struct LoginCharsets {
    /// By the ID of each collation in `information_schema`.
    pub by_collation: BTreeMap<u32, String>,
    /// For any other ID. `None` for TiDB, which accepts MySQL's IDs without listing them.
    pub default: Option<String>,
}

impl LoginCharsets {
    fn of(&self, id: u32, other: &Self) -> String {
        let own = self.by_collation.get(&id).or(self.default.as_ref());
        plain_name(own.or(other.by_collation.get(&id)).map_or("utf8mb4", String::as_str))
    }
}

/// What a server does in a session with the client's charset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoundTrip {
    /// The characters that it stores for the client's bytes, as hexadecimal UTF-8.
    pub stored: Vec<u8>,
    /// The bytes that it returns for the characters that the source stores.
    pub returned: Vec<u8>,
}

impl RoundTrip {
    /// The query for [`Self::stored`].
    pub fn write_sql() -> String {
        format!("SELECT HEX(CONVERT('{TEXT}' USING utf8mb4))")
    }

    /// The query for [`Self::returned`]. `stored` is the source's.
    pub fn read_sql(stored: &[u8]) -> String {
        let digits = stored.iter().filter(|byte| byte.is_ascii_hexdigit());
        let digits: String = digits.copied().map(char::from).collect();
        format!("SELECT CONVERT(X'{digits}' USING utf8mb4)")
    }
}

/// How a client would notice the move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CharsetFault {
    /// The target refuses the charset.
    Refused,
    /// The target stores or returns other text.
    OtherText,
}

/// Compares the round trips. `None` stands for a server that has refused the charset or the text.
pub fn fault(source: Option<&RoundTrip>, target: Option<&RoundTrip>) -> Option<CharsetFault> {
    match (source, target) {
        (None, None) => None,
        // The source itself loses the text, as in ascii, so the client cannot depend on it.
        (Some(source), _) if source.returned != TEXT.as_bytes() => None,
        (Some(_), None) => Some(CharsetFault::Refused),
        (_, Some(_)) => (source != target).then_some(CharsetFault::OtherText),
    }
}

/// The sources' charsets of the columns whose text has other bytes in the target. `collations` has
/// the collation of each text column in its source and in the target.
pub fn converted(collations: &BTreeSet<(String, String)>) -> BTreeSet<String> {
    let charset = |collation: &str| {
        let name = standard_name(collation);
        name.split_once('_').map_or(name.as_str(), |(charset, _)| charset).to_owned()
    };
    let is_utf8 = |name: &str| name == "utf8mb4" || SUBSETS_OF_UTF8MB4.contains(&name);

    let pairs = collations.iter().map(|(from, to)| (charset(from), charset(to)));
    let changed = pairs.filter(|(from, to)| from != to && !(is_utf8(from) && is_utf8(to)));
    changed.map(|(from, _)| from).collect()
}

/// Every server knows utf8mb3 as utf8.
fn plain_name(name: &str) -> String {
    let name = name.to_ascii_lowercase().replace("utf8mb3", "utf8");
    name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trip(stored: &str, returned: &str) -> RoundTrip {
        RoundTrip { stored: stored.into(), returned: returned.into() }
    }

    #[test]
    fn a_fault_needs_text_that_survives_in_the_source() {
        let converts = trip("5A6FC383C2AB", "Zoë");
        let passes = trip("5A6FC3AB", "ZoÃ«");
        let loses = trip("5A6F3F3F", "Zo??");

        assert_eq!(fault(Some(&converts), Some(&converts)), None);
        assert_eq!(fault(Some(&converts), Some(&passes)), Some(CharsetFault::OtherText));
        assert_eq!(fault(Some(&converts), None), Some(CharsetFault::Refused));
        assert_eq!(fault(None, Some(&converts)), Some(CharsetFault::OtherText));
        assert_eq!(fault(Some(&loses), Some(&passes)), None);
        assert_eq!(fault(None, None), None);
    }

    #[test]
    fn a_column_is_converted_only_if_its_bytes_change() {
        let collations = [
            ("latin1_swedish_ci", "utf8mb4_general_ci"),
            ("utf16_bin", "utf8mb4_bin"),
            ("gbk_bin", "gbk_chinese_ci"),
            ("utf8_unicode_520_ci", "utf8mb4_0900_ai_ci"),
            ("ascii_general_ci", "utf8mb4_general_ci"),
        ];
        let collations = collations.map(|(from, to)| (from.to_owned(), to.to_owned())).into();
        assert_eq!(converted(&collations), ["latin1", "utf16"].map(String::from).into());
    }

    #[test]
    fn an_unknown_login_collation_gets_the_servers_default() {
        let server = |id, charset: &str, default: Option<&str>| LoginCharsets {
            by_collation: [(id, charset.to_owned())].into(),
            default: default.map(str::to_owned),
        };
        let mysql_5_7 = server(8, "latin1", Some("latin1"));
        let tidb = server(255, "utf8mb4", None);

        assert_eq!(ClientCharset::of_login(8, &mysql_5_7, &tidb), ClientCharset::named("LATIN1"));
        let modern = ClientCharset::of_login(255, &mysql_5_7, &tidb);
        assert_eq!([modern.in_source, modern.in_target], ["latin1", "utf8mb4"]);
    }
}
