//! Expressions in generated columns, defaults, keys and checks: what they use, and their charsets and operators.

use std::ops::Range;

use super::collation::standard_name;
use super::{refusal::Refusal, rewrite::Rewrite};
use crate::ParseContext;
use crate::lexer::{TokenKind, lex, unquote_name};

/// Functions whose result differs from call to call or from server to server.
const VOLATILE: [&str; 14] = [
    "connection_id",
    "current_user",
    "database",
    "next",
    "nextval",
    "rand",
    "random_bytes",
    "sys_guid",
    "sysdate",
    "user",
    "uuid",
    "uuid_short",
    "uuid_v4",
    "uuid_v7",
];

impl Rewrite<'_> {
    pub(super) fn expression(&mut self, run: Range<usize>) -> Result<(), Refusal> {
        for at in run {
            let next = standard_name(&self.editor.word(at + 1));
            let introducer = self.editor.raw(at).strip_prefix('_').map(standard_name);
            if self.editor.is(at, &["COLLATE"]) {
                if let Some(collation) = self.collation_to_write((None, Some(&next)), None)? {
                    self.editor.replace(at + 1..at + 2, collation);
                }
            } else if self.editor.is(at, &["CHARSET", "SET", "USING"]) && self.lacks_charset(&next) {
                self.editor.replace(at + 1..at + 2, "utf8mb4");
            } else if let (Some(charset), Some(TokenKind::Text)) = (introducer, self.editor.kind(at + 1)) {
                // MySQL prints the charset of the client that has created the table before every string.
                if self.lacks_charset(&charset) || (self.servers.is_to_tidb() && charset.starts_with("gb")) {
                    self.editor.remove(at..at + 1);
                }
            } else if self.servers.is_to_mariadb() && self.editor.is(at + 1, &["-"]) && self.editor.is(at + 2, &[">"]) {
                self.json_arrow(at);
            }
        }
        Ok(())
    }

    fn lacks_charset(&self, name: &str) -> bool {
        self.servers.source.charsets.contains_key(name) && !self.servers.target.charsets.contains_key(name)
    }

    /// MariaDB has `column->'path'` and `column->>'path'` only as functions.
    fn json_arrow(&mut self, column: usize) {
        let unquotes = self.editor.is(column + 3, &[">"]);
        let path = column + 3 + usize::from(unquotes);
        let call = format!("JSON_EXTRACT({}, {})", self.editor.raw(column), self.editor.raw(path));
        self.editor.replace(column..path + 1, if unquotes { format!("JSON_UNQUOTE({call})") } else { call });
    }
}

/// The functions that an expression calls, in lower case. `NEXT VALUE FOR` counts as `next`.
pub(super) fn functions(expression: &str) -> Vec<String> {
    let tokens = tokens(expression);
    let is_call = |pair: &&[(TokenKind, String)]| pair[0].0 == TokenKind::Word && ["(", "value"].contains(&&*pair[1].1);
    tokens.windows(2).filter(is_call).map(|pair| pair[0].1.clone()).collect()
}

pub(super) fn is_volatile(expression: &str) -> bool {
    functions(expression).iter().any(|name| VOLATILE.contains(&name.as_str()))
}

/// Whether its value depends on `default_week_format` or `block_encryption_mode`, which the binlog does not have.
pub(super) fn needs_unlogged_setting(expression: &str) -> bool {
    let tokens = tokens(expression);
    // For each open parenthesis: whether it belongs to a WEEK() that has no second argument so far.
    let mut lacks_mode: Vec<bool> = Vec::new();
    for (at, (_, text)) in tokens.iter().enumerate() {
        match (text.as_str(), lacks_mode.last_mut()) {
            ("(", _) => lacks_mode.push(tokens[..at].last().is_some_and(|(_, name)| name == "week")),
            (",", Some(lacks)) => *lacks = false,
            (")", Some(true)) => return true,
            (")", _) => _ = lacks_mode.pop(),
            _ => {}
        }
    }
    functions(expression).iter().any(|name| name.starts_with("aes_"))
}

/// Whether a name or a keyword is in the text, outside of strings.
pub(super) fn mentions(text: &str, name: &str) -> bool {
    let name = name.to_lowercase();
    let is_name = |kind: &TokenKind| matches!(kind, TokenKind::Word | TokenKind::QuotedName);
    // Callers ask for every column of a table, and most names are not in the text at all.
    let may_occur = !name.is_ascii() || name.contains('`') || text.to_lowercase().contains(&name);
    may_occur && tokens(text).iter().any(|(kind, text)| is_name(kind) && unquote_name(text) == name)
}

/// The text up to a keyword, or all of it.
pub(super) fn text_before<'a>(text: &'a str, keyword: &str) -> &'a str {
    let tokens = lex(text, &ParseContext::default()).unwrap_or_default().tokens;
    let found = tokens
        .iter()
        .find(|it| text.get(it.span.start..it.span.end).is_some_and(|word| word.eq_ignore_ascii_case(keyword)));
    found.and_then(|it| text.get(..it.span.start)).unwrap_or(text)
}

/// In lower case.
fn tokens(text: &str) -> Vec<(TokenKind, String)> {
    let tokens = lex(text, &ParseContext::default()).unwrap_or_default().tokens;
    tokens.iter().map(|it| (it.kind, text.get(it.span.start..it.span.end).unwrap_or_default().to_lowercase())).collect()
}
