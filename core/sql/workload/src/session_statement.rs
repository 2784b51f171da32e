//! Recognizes the statements that only configure a session or begin a transaction.
//!
//! The grammar is an allow-list: known variables, values without special characters, and no
//! function but CONCAT and REPLACE. Such a statement holds no password and affects no other
//! session, so a workload keeps it and a server may run it.
//!
//! Lists of words are strings: `eat("SESSION LOCAL")` consumes either word.

use dm_ddl::ParseContext;
use dm_ddl::lexer::{Token, TokenKind, lex};

use crate::sample::{Form, Sample};
use crate::variables;

/// The longest statement that is accepted. This also bounds the depth of an expression.
const MAX_BYTES: usize = 2048;

/// What drivers and frameworks set, besides the variables that a cutover compares.
const OTHER_VARIABLES: &str = "
    character_set_client character_set_connection character_set_results default_storage_engine \
        innodb_strict_mode
    interactive_timeout lock_wait_timeout net_read_timeout net_write_timeout \
        optimizer_search_depth optimizer_switch
    query_cache_type session_track_gtids session_track_schema session_track_state_change \
        session_track_system_variables
    sql_big_selects sql_notes sql_warnings storage_engine transaction_read_only tx_read_only \
        unique_checks";

/// The words of a transaction's characteristics. No order of them forms another statement.
const CHARACTERISTICS: &str = ", COMMITTED CONSISTENT ISOLATION LEVEL ONLY READ REPEATABLE \
                               SERIALIZABLE SNAPSHOT UNCOMMITTED WITH WRITE";

/// A `SET` or `START TRANSACTION` statement that affects only the session that runs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionStatement(String);

impl SessionStatement {
    /// `None` for any other statement, and for one whose values were not recorded.
    pub fn parse(sample: &Sample) -> Option<Self> {
        let sql = sample.sql.reveal();
        if sample.form == Form::Truncated || sql.len() > MAX_BYTES {
            return None;
        }

        let mut tokens = lex(sql, &ParseContext::default()).ok()?.tokens;
        tokens.pop_if(|token| token.kind == TokenKind::Symbol(';'));

        let words: Vec<String> =
            tokens.iter().map(|token| word(sql, token)).collect::<Option<_>>()?;
        let mut parser = Parser { rest: &words };
        (parser.statement() && parser.rest.is_empty()).then(|| Self(print(&words)))
    }

    /// The statement without comments. It means the same in every `sql_mode`.
    pub fn sql(&self) -> &str {
        &self.0
    }
}

/// The token as it is printed. `None` if servers could read it in different ways.
fn word(sql: &str, token: &Token) -> Option<String> {
    let raw = &sql[token.span.start..token.span.end];
    let unquoted = || raw.strip_prefix(['\'', '"', '`'])?.strip_suffix(['\'', '"', '`']);
    match token.kind {
        _ if token.comment.is_some() => None,
        TokenKind::Text => unquoted()
            .filter(|value| has_only(value, "_,+-:/=. "))
            .map(|value| format!("'{value}'")),
        TokenKind::QuotedName => unquoted().filter(|name| is_bare(name)).map(str::to_owned),
        TokenKind::Word | TokenKind::Number => is_bare(raw).then(|| raw.to_owned()),
        TokenKind::Symbol(_) => Some(raw.to_owned()),
    }
}

/// Whether it is a name or a number.
fn is_bare(word: &str) -> bool {
    let is_decimal = word.parse::<f64>().is_ok() && has_only(word, ".");
    is_decimal || (!word.is_empty() && has_only(word, "_"))
}

fn has_only(text: &str, punctuation: &str) -> bool {
    text.chars().all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter))
}

fn is_listed(word: &str, list: &str) -> bool {
    list.split_ascii_whitespace().any(|listed| listed.eq_ignore_ascii_case(word))
}

fn print(words: &[String]) -> String {
    let mut sql = String::new();
    let mut previous = "(";
    for word in words {
        if !is_listed(previous, "( . @ :") && !is_listed(word, "( ) . ,") {
            sql.push(' ');
        }
        sql.push_str(word);
        previous = word;
    }

    sql
}

/// Each method consumes what it is named after, and returns whether that was there.
struct Parser<'a> {
    rest: &'a [String],
}

impl Parser<'_> {
    fn statement(&mut self) -> bool {
        if self.eat("START") {
            return self.eat("TRANSACTION") && self.characteristics();
        }

        if !self.eat("SET") {
            return false;
        }
        if self.rest.iter().take(2).any(|word| is_listed(word, "TRANSACTION")) {
            self.eat("SESSION LOCAL");
            return self.eat("TRANSACTION") && self.characteristics();
        }

        self.list(Self::assignment)
    }

    fn characteristics(&mut self) -> bool {
        while self.eat(CHARACTERISTICS) {}
        self.rest.is_empty()
    }

    fn assignment(&mut self) -> bool {
        if self.eat("NAMES") {
            return self.literal() && (!self.eat("COLLATE") || self.literal());
        }
        if self.eat("CHARSET") || self.eat_all(&["CHARACTER", "SET"]) {
            return self.literal();
        }

        let has_variable = if self.eat_all(&["@", "@"]) {
            self.qualified_variable("SESSION LOCAL")
        } else {
            self.eat("SESSION LOCAL");
            self.variable()
        };

        has_variable && (self.eat("=") || self.eat_all(&[":", "="])) && self.value()
    }

    fn value(&mut self) -> bool {
        if self.eat_all(&["@", "@"]) {
            self.qualified_variable("SESSION LOCAL GLOBAL")
        } else if self.eat_all(&["CONCAT REPLACE", "("]) {
            self.list(Self::value) && self.eat(")")
        } else {
            self.literal()
        }
    }

    fn qualified_variable(&mut self, scopes: &str) -> bool {
        self.eat_all(&[scopes, "."]);
        self.variable()
    }

    fn variable(&mut self) -> bool {
        self.eat(OTHER_VARIABLES)
            || self.eat_if(|name| variables::is_compared(&name.to_ascii_lowercase()))
    }

    fn literal(&mut self) -> bool {
        self.eat_if(|word| is_bare(word) || (word.len() > 1 && word.starts_with('\'')))
    }

    fn list(&mut self, item: fn(&mut Self) -> bool) -> bool {
        while item(self) {
            if !self.eat(",") {
                return true;
            }
        }
        false
    }

    fn eat(&mut self, list: &str) -> bool {
        self.eat_all(&[list])
    }

    /// Consumes one word of each list, or nothing.
    fn eat_all(&mut self, lists: &[&str]) -> bool {
        let Some((words, rest)) = self.rest.split_at_checked(lists.len()) else { return false };
        let matches = words.iter().zip(lists).all(|(word, list)| is_listed(word, list));
        if matches {
            self.rest = rest;
        }
        matches
    }

    fn eat_if(&mut self, is_wanted: impl FnOnce(&str) -> bool) -> bool {
        let Some((_, rest)) = self.rest.split_first().filter(|(word, _)| is_wanted(word)) else {
            return false;
        };
        self.rest = rest;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, Sql};

    fn parse(sql: &str) -> Option<String> {
        let sample =
            Sample { sql: Sql::new(sql), form: Form::Complete, settings: Settings::default() };
        SessionStatement::parse(&sample).map(|statement| statement.sql().to_owned())
    }

    #[test]
    fn the_settings_of_frameworks_are_printed_without_comments() {
        for sql in [
            "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE",
            "set session transaction isolation level read committed, read only",
            "START TRANSACTION READ ONLY",
            "SET NAMES 'utf8mb4' COLLATE utf8mb4_bin, character_set_results = NULL, \
             SESSION wait_timeout := 60",
            "SET @@SESSION.sql_mode = CONCAT(REPLACE(@@sql_mode, 'ANSI', ''), \
             ',STRICT_ALL_TABLES')",
        ] {
            assert_eq!(parse(sql).as_deref(), Some(sql));
        }

        assert_eq!(
            parse("SET /* secret */ `time_zone`=\"+01:00\";").unwrap(),
            "SET time_zone = '+01:00'"
        );
    }

    #[test]
    fn nothing_else_is_a_session_statement() {
        for sql in [
            "SET GLOBAL sql_mode = ''",
            "SET sql_mode = '', GLOBAL read_only = 1",
            "SET @@global.sql_mode = ''",
            "SET GLOBAL TRANSACTION READ ONLY",
            "SET PASSWORD = 'secret'",
            "SET @a = 1",
            "SET sql_mode = trap()",
            "SET sql_mode = shop.CONCAT('')",
            "SET sql_mode = (SELECT 1)",
            "SET wait_timeout = NEXT VALUE FOR s",
            r"SET sql_mode = '\', GLOBAL read_only = 1 -- '",
            "SET sql_mode = ''; DROP TABLE t",
            "SET /*! STATEMENT */ autocommit = 1",
            "SET autocommit = ?",
            "START REPLICA",
        ] {
            assert_eq!(parse(sql), None, "{sql}");
        }
    }
}
