//! Reads the lists of forms. A line is `columns) options | values | statements`, or only
//! `statements` for the ordinary table.
//!
//! Every table begins with `id INT` and gets two rows; `@` in their values is the id. `$t` is the
//! table. Statements are separated by `; `, and one that begins like a clause is an ALTER TABLE.
//! With a leading `!`, the table may need a new copy.

pub(super) const ALTERS: &str = include_str!("alters.txt");
pub(super) const DIALECTS: &str = include_str!("dialects.txt");

const ORDINARY: [&str; 2] = [
    "a INT, b INT, c INT, n INT, s VARCHAR(20), PRIMARY KEY (id), KEY i (a), \
     KEY bc (b, c), KEY (s))",
    "@, 2@, 3@, 3 - @, 'ü@'",
];

#[derive(Debug, Clone)]
pub(super) struct Form {
    pub(super) line: &'static str,
    pub(super) table: String,
    pub(super) may_stop: bool,
    /// CREATE TABLE, INSERT, and those of the line.
    pub(super) statements: Vec<String>,
}

pub(super) fn parse(lists: &[&'static str]) -> Vec<Form> {
    let lines = lists.iter().flat_map(|list| list.lines()).filter(|line| !line.starts_with('#'));
    lines.enumerate().map(|(number, line)| Form::parse(line, &format!("t{number:03}"))).collect()
}

impl Form {
    pub(super) fn parse(line: &'static str, table: &str) -> Self {
        let parts: Vec<&str> = line.trim_start_matches('!').split('|').map(str::trim).collect();
        let [columns, values, rest] =
            parts[..].try_into().unwrap_or([ORDINARY[0], ORDINARY[1], parts[0]]);

        let mut statements = vec![
            format!("CREATE TABLE $t (id INT, {columns}"),
            format!(
                "INSERT INTO $t VALUES (1, {}), (2, {})",
                values.replace('@', "1"),
                values.replace('@', "2")
            ),
        ];
        statements.extend(rest.split("; ").filter(|text| !text.is_empty()).map(|text| {
            let names_table = ["TABLE $t", "ON $t", "INTO $t", "FROM $t", "$t SET"]
                .iter()
                .any(|words| text.contains(words));
            if names_table || text.starts_with("SET ") {
                text.to_owned()
            } else {
                format!("ALTER TABLE $t {text}")
            }
        }));

        let statements = statements.iter().map(|sql| sql.replace("$t", table)).collect();
        Self { line, table: table.to_owned(), may_stop: line.starts_with('!'), statements }
    }
}
