//! Removes the values and comments from a statement, so that calls of one kind have the same text.
//!
//! Lists and further rows are collapsed too: `IN (1, 2)` becomes `IN (...)`, and `VALUES (1), (2)`
//! becomes `VALUES (?)`.

use dm_ddl::ParseContext;
use dm_ddl::lexer::{Token, TokenKind};

use crate::sample::Sample;

/// A statement without its values.
pub(crate) struct Pattern {
    /// In the notation of [`Form::Digest`](crate::Form::Digest).
    pub(crate) text: String,
    /// A bit for each class of string among the values. Servers may agree on one class and disagree
    /// on another.
    pub(crate) classes: u8,
}

impl Sample {
    /// The text with `?` for each value, and without comments.
    pub fn pattern(&self) -> String {
        Pattern::of(self).text
    }
}

impl Pattern {
    pub(crate) fn of(sample: &Sample) -> Self {
        let sql = sample.sql.reveal();
        let mut text = String::new();
        let mut classes = 0;
        let mut end = 0;

        // `closed` is the range in `text` of the last closed parentheses. `open` has the offset of
        // each open parenthesis, with the value that `closed` had before it.
        let mut open = Vec::new();
        let mut closed = 0..0;
        for Token { kind, span, .. } in
            sample.sql.tokens(&sample.settings.context(&ParseContext::default()))
        {
            let raw = &sql[span.start..span.end];
            if span.start > end && !text.is_empty() {
                text.push(' ');
            }
            end = span.end;

            match kind {
                TokenKind::Text => {
                    classes |= classes_of(raw);
                    text.push('?');
                }
                TokenKind::Number => text.push('?'),
                // Django numbers its savepoints.
                TokenKind::Word | TokenKind::QuotedName if ends_with(&text, "SAVEPOINT") => {
                    text.push('?')
                }
                TokenKind::Symbol('(') => {
                    open.push((text.len(), closed.clone()));
                    text.push('(');
                }
                TokenKind::Symbol(')') => {
                    text.push(')');
                    let Some((start, previous)) = open.pop() else { continue };

                    let is_list =
                        text[start + 1..text.len() - 1].bytes().all(|it| b"?, -".contains(&it));
                    if is_list && ends_with(&text[..start], " IN") {
                        text.replace_range(start.., "(...)");
                    }
                    closed = start..text.len();

                    let is_next_row = open.is_empty() && text[previous.end..start].trim() == ",";
                    let before = &text[..previous.start];
                    if is_next_row && ends_with(before, "VALUES") {
                        text.truncate(previous.end);
                        closed = previous;
                    }
                }
                TokenKind::Word | TokenKind::QuotedName | TokenKind::Symbol(_) => {
                    text.push_str(raw)
                }
            }
        }

        Self { text, classes }
    }
}

fn ends_with(text: &str, keyword: &str) -> bool {
    let text = text.trim_end().as_bytes();
    text[text.len().saturating_sub(keyword.len())..].eq_ignore_ascii_case(keyword.as_bytes())
}

/// One bit each for: mixed case, only upper case, non-ASCII, a trailing space, empty, a zero date.
fn classes_of(quoted: &str) -> u8 {
    let value = quoted.trim_matches(['\'', '"']);
    let has_upper = value.contains(char::is_uppercase);
    let has_lower = value.contains(char::is_lowercase);
    let classes = [
        has_upper && has_lower,
        has_upper && !has_lower,
        !value.is_ascii(),
        value.ends_with(' '),
        value.is_empty(),
        value.starts_with("0000-"),
    ];

    classes.into_iter().fold(0, |bits, is_member| bits << 1 | u8::from(is_member))
}
