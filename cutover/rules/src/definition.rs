//! The text of a view or stored program, with the settings in which its own server reads it
//! (ADR 72).

use dm_ddl::{
    ParseContext, SqlMode,
    lexer::{TokenKind, character_len, lex},
};
use dm_model::quoting::quote_identifier;

use crate::tokens::Tokens;

/// The result of SHOW CREATE.
#[derive(Debug, Clone, Default)]
pub struct Definition {
    /// Empty if the user may not read it, or if it is not convertible.
    pub sql: String,
    /// The stored text has no certain equivalent in UTF-8.
    pub is_inconvertible: bool,
    pub sql_mode: String,
    pub time_zone: Option<String>,
    /// `collation_connection`; `None` for the default of utf8mb4.
    pub collation: Option<String>,
    /// The product and version of the server, which decide what a comment is.
    pub server: ParseContext,
}

impl Definition {
    /// The statements that create the object in `database`.
    pub fn statements(&self, database: &str) -> Vec<String> {
        let plain = |text: &str| {
            text.replace(|c: char| !c.is_ascii_alphanumeric() && !"_,+-:/".contains(c), "")
        };

        // MySQL 8.0 refuses this mode, and it only affects GRANT.
        let modes: Vec<&str> =
            self.sql_mode.split(',').filter(|mode| *mode != "NO_AUTO_CREATE_USER").collect();
        let zone = plain(self.time_zone.as_deref().unwrap_or("+00:00"));

        // PREPARE converts the text to the connection's charset, which must not change a byte.
        let keeps_text = |name: &&str| {
            let extends_ascii = ["utf8", "latin", "ascii", "binary"]
                .iter()
                .any(|charset| name.starts_with(charset));
            name.starts_with("utf8mb4") || (extends_ascii && self.sql.is_ascii())
        };

        let literals = match self.collation.as_deref().filter(keeps_text) {
            Some(name) => format!("collation_connection = '{}'", plain(name)),
            None => "NAMES utf8mb4".to_owned(),
        };

        vec![
            format!("USE {}", quote_identifier(database)),
            format!(
                "SET {literals}, sql_mode = '{}', time_zone = '{zone}'",
                plain(&modes.join(","))
            ),
            self.sql.clone(),
        ]
    }

    /// Whether this routine has SQL SECURITY INVOKER. A body that contains the same line counts,
    /// too.
    pub fn runs_as_invoker(&self) -> bool {
        self.sql.contains("\n    SQL SECURITY INVOKER\n")
    }

    /// A function for MariaDB with the definer, name, parameters and type of this one, which only
    /// returns NULL. The types matter, because a view stores the conversions that they require.
    #[must_use]
    pub fn to_stub(&self) -> Self {
        let tokens = Tokens::in_context(&self.sql, &self.context());
        let open = tokens.find(0, &["("]).unwrap_or(0);
        let close = tokens.group_end(open + 1);

        // Servers print the result's type themselves, and end the line after it.
        let end = (close..tokens.len())
            .find(|idx| tokens.slice(close..idx + 1).contains('\n'))
            .unwrap_or(close);
        let is_oracle = tokens.is(close + 1, &["RETURN"]);
        let is_aggregate = tokens.find(0, &["AGGREGATE", "FUNCTION"]).is_some_and(|idx| idx < open);
        let body = match (is_oracle, is_aggregate) {
            (false, false) => "RETURN NULL",
            (false, true) => {
                "BEGIN DECLARE CONTINUE HANDLER FOR NOT FOUND RETURN NULL; \
                 LOOP FETCH GROUP NEXT ROW; END LOOP; END"
            }
            (true, false) => "AS BEGIN RETURN NULL; END",
            (true, true) => {
                "AS BEGIN LOOP FETCH GROUP NEXT ROW; END LOOP; EXCEPTION WHEN NO_DATA_FOUND THEN \
                 RETURN NULL; END"
            }
        };

        Self {
            sql: format!(
                "{} DETERMINISTIC NO SQL SQL SECURITY DEFINER {body}",
                tokens.slice(0..end)
            ),
            ..self.clone()
        }
    }

    /// This function with IF NOT EXISTS, for MariaDB.
    #[must_use]
    pub fn unless_it_exists(&self) -> Self {
        let tokens = Tokens::in_context(&self.sql, &self.context());
        let name_idx = tokens.find(0, &["FUNCTION"]).map_or(0, |idx| idx + 1);
        let head = tokens.slice(0..name_idx);
        let rest = tokens.slice(name_idx..tokens.len());
        Self { sql: format!("{head} IF NOT EXISTS {rest}"), ..self.clone() }
    }

    /// The same as CREATE OR REPLACE, which only MariaDB has for routines.
    #[must_use]
    pub fn to_replacement(&self) -> Self {
        Self { sql: self.sql.replacen("CREATE", "CREATE OR REPLACE", 1), ..self.clone() }
    }

    /// Whether `sql`, which the server has converted to UTF-8, means the same as the `stored` bytes
    /// in `charset`.
    pub fn is_equivalent_to(&self, stored: &[u8], charset: &str) -> bool {
        if self.sql.as_bytes() == stored {
            return true;
        }

        // Syntax is ASCII, so the conversion must add none: sjis has a second backslash, and
        // invalid bytes become `?`.
        let ascii: Vec<u8> = self.sql.bytes().filter(u8::is_ascii).collect();
        let Ok(lexed) = lex(&self.sql, &self.context()) else { return false };
        let mut has_introducer = false;

        ascii_characters(stored, charset) == Some(ascii)
            && lexed.tokens.iter().all(|token| {
                let before = &self.sql[..token.span.start];
                let text = &self.sql[token.span.start..token.span.end];
                if token.kind == TokenKind::Text {
                    // In `_binary'…'`, the bytes count and not the characters.
                    return text.is_ascii() || !has_introducer;
                }

                has_introducer = text.starts_with('_');

                // In UTF-8 every non-ASCII character belongs to a name. Elsewhere it may be a space
                // or begin a comment.
                let may_separate = text.contains(char::is_whitespace) || before.ends_with("--");
                text.is_ascii() || token.kind != TokenKind::Word || !may_separate
            })
    }

    pub(super) fn context(&self) -> ParseContext {
        ParseContext {
            sql_mode: SqlMode::parse(&self.sql_mode),
            tidb_comments: false,
            ..self.server
        }
    }
}

/// `None` if a backslash precedes a multi-byte character: the server's lexer then skips only the
/// first byte.
fn ascii_characters(mut text: &[u8], charset: &str) -> Option<Vec<u8>> {
    let mut ascii = Vec::new();
    let mut is_escaped = false;
    while let Some((character, rest)) = text.split_at_checked(character_len(charset, text)) {
        match character {
            [byte] if byte.is_ascii() => ascii.push(*byte),
            [_, _, ..] if is_escaped => return None,
            _ => {}
        }
        is_escaped = !is_escaped && character == b"\\";
        text = rest;
    }

    Some(ascii)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stub_keeps_the_signature_and_nothing_of_the_body() {
        let stub = |head: &str| {
            let sql = format!("{head}\n    SQL SECURITY INVOKER\nRETURN steal()");
            let definition = Definition { sql, ..Definition::default() };
            assert!(definition.runs_as_invoker());
            let rest = definition.to_stub().sql.strip_prefix(head).unwrap().to_owned();
            rest.strip_prefix(" DETERMINISTIC NO SQL SQL SECURITY DEFINER ").unwrap().to_owned()
        };

        let hostile = "CREATE DEFINER=`a(`@`%` FUNCTION `f)`(a DECIMAL(4,\n\
                       2), b ENUM(')')) RETURNS char(1) CHARSET latin1";
        assert_eq!(stub(hostile), "RETURN NULL");
        assert_eq!(stub("CREATE FUNCTION f() RETURN int(11)"), "AS BEGIN RETURN NULL; END");
        assert!(
            stub("CREATE AGGREGATE FUNCTION f(a INT) RETURNS int(11)")
                .contains("FETCH GROUP NEXT ROW")
        );
    }

    #[test]
    fn a_conversion_must_keep_tokens_and_values() {
        let is_kept = |charset, stored: &[u8], sql: &str| {
            Definition { sql: sql.to_owned(), ..Definition::default() }
                .is_equivalent_to(stored, charset)
        };

        assert!(is_kept("sjis", b"DO '\x95\\', \x95\\", "DO '表', 表"));
        assert!(is_kept("latin1", b"DO '\xe9\xa0' -- \xe9", "DO 'é\u{a0}' -- é"));
        assert!(!is_kept("sjis", b"DO '\x81\x5f', '; DO 1 -- '", r"DO '\', '; DO 1 -- '"));
        assert!(!is_kept("sjis", b"DO '\\\x95\\'; DO 1 -- '", r"DO '\表'; DO 1 -- '"));
        assert!(!is_kept("latin1", b"DO 1 --\xa0; DO 2", "DO 1 --\u{a0}; DO 2"));
        assert!(!is_kept("latin1", b"DO _binary'\xe9'", "DO _binary'é'"));
        assert!(!is_kept("utf8mb3", "DO '😀'".as_bytes(), "DO '????'"));
    }
}
