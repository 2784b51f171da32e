//! The client session variables that change what a statement means, as a session's `SET` statements
//! assign them.
//!
//! Each recorded statement of an application carries these, so that `dmctl check-statements` can
//! try it under the same settings.

use dm_ddl::{ParseContext, SqlMode, lexer::lex};
use serde::{Deserialize, Serialize};

use crate::variables::Variables;

/// Longer than the list of all SQL modes.
const MAX_VALUE_BYTES: usize = 1024;

/// What a session has set. `None` is the server's default, and also stands for the result of an
/// expression. Values are safe between single quotes in every `sql_mode`, also after
/// deserialization.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Settings {
    sql_mode: Option<String>,
    time_zone: Option<String>,
    charset: Option<String>,
    collation: Option<String>,
    /// The variables that the session has set to a constant, so that they do not depend on the
    /// configuration of the server.
    #[serde(default)]
    own: Variables,
}

impl Settings {
    pub fn sql_mode(&self) -> Option<&str> {
        self.sql_mode.as_deref().filter(is_plain)
    }

    pub fn time_zone(&self) -> Option<&str> {
        self.time_zone.as_deref().filter(is_plain)
    }

    /// `character_set_connection`. The text of a sample is UTF-8 in any case.
    pub fn charset(&self) -> Option<&str> {
        self.charset.as_deref().filter(is_plain)
    }

    /// `collation_connection`, which takes precedence over [`Self::charset`].
    pub fn collation(&self) -> Option<&str> {
        self.collation.as_deref().filter(is_plain)
    }

    /// The variables whose global values do not apply to this session.
    pub(crate) fn own_variables(&self) -> Variables {
        let mut own = self.own;
        // The servers differ only in the default collation of utf8mb4.
        let has_other_charset =
            self.charset().is_some_and(|name| !name.eq_ignore_ascii_case("utf8mb4"));
        own.set("collation_connection", self.collation().is_some() || has_other_charset);
        own
    }

    /// How `server` reads this session's statements.
    pub fn context(&self, server: &ParseContext) -> ParseContext {
        let sql_mode = self.sql_mode().map_or(server.sql_mode, SqlMode::parse);
        ParseContext { sql_mode, tidb_comments: false, ..*server }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        [&self.sql_mode, &self.time_zone, &self.charset, &self.collation]
            .into_iter()
            .flatten()
            .map(String::len)
            .sum()
    }

    /// Applies the `SET` statements in `sql`, which the server has executed.
    pub fn apply(&mut self, sql: &str) {
        let tokens = lex(sql, &self.context(&ParseContext::default())).unwrap_or_default().tokens;
        let words: Vec<_> = tokens.iter().map(|it| &sql[it.span.start..it.span.end]).collect();
        for (verb, rest) in words.split(|it| *it == ";").filter_map(<[_]>::split_first) {
            if verb.eq_ignore_ascii_case("set") {
                self.assign(rest);
            }
        }
    }

    /// Applies the tokens that follow `SET`.
    pub(crate) fn assign(&mut self, tokens: &[&str]) {
        let mut is_global = false;
        for assignment in tokens.split(|it| *it == ",") {
            let lower: Vec<_> =
                assignment.iter().map(|it| it.trim_matches('`').to_ascii_lowercase()).collect();
            let lower: Vec<_> = lower.iter().map(String::as_str).collect();
            // The token at this distance from the end of the assignment, unquoted; `None` for
            // DEFAULT.
            let value = |from_end: usize| {
                let raw = assignment
                    .iter()
                    .rev()
                    .nth(from_end)
                    .filter(|word| !word.eq_ignore_ascii_case("default"))?;
                Some(raw.trim_matches(['\'', '"', '`'])).filter(is_plain).map(str::to_owned)
            };

            // A scope keyword also applies to the later assignments that have none.
            let unscoped = match lower.as_slice() {
                ["statement", ..] => return,
                ["global" | "persist" | "persist_only", ..] => {
                    is_global = true;
                    continue;
                }
                ["session" | "local", rest @ ..] => {
                    is_global = false;
                    rest
                }
                ["@", "@", "session" | "local", ".", rest @ ..] | ["@", "@", rest @ ..] => rest,
                _ if is_global => continue,
                all => all,
            };

            match unscoped {
                ["names", _] => (self.charset, self.collation) = (value(0), None),
                ["names", _, "collate", _] => (self.charset, self.collation) = (value(2), value(0)),
                // Without SESSION, it applies only to the next transaction.
                ["transaction", "isolation", ..] if lower[0] != "transaction" => {
                    self.own.set("transaction_isolation", true);
                }
                [name, "=", expression @ ..] | [name, ":", "=", expression @ ..] => {
                    let value = if expression.len() == 1 { value(0) } else { None };
                    // `time_zone = SYSTEM` still depends on the server.
                    let is_constant =
                        value.as_deref().is_some_and(|text| !text.eq_ignore_ascii_case("system"));

                    // `SET @@transaction_isolation` applies only to the next transaction, too.
                    if !(name.ends_with("_isolation") && lower.starts_with(&["@", "@", *name])) {
                        self.own.set(name, is_constant);
                    }

                    match *name {
                        "sql_mode" => self.sql_mode = value,
                        "time_zone" => self.time_zone = value,
                        "character_set_connection" => {
                            (self.charset, self.collation) = (value, None)
                        }
                        "collation_connection" => self.collation = value,
                        _ => {}
                    }
                }
                _ => {}
            }
        }
    }
}

/// Whether the value can be put between single quotes in every `sql_mode`.
fn is_plain(value: &&str) -> bool {
    value.len() <= MAX_VALUE_BYTES
        && value.bytes().all(|it| it.is_ascii_alphanumeric() || b"_,+-:/".contains(&it))
}
