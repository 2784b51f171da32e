//! The PARTITION BY clause of a table. It is kept as text, in [`Table::tail`], and is not updated
//! for partitions that are added or dropped later.

use super::Table;
use crate::syntax::lexer::ParseContext;
use crate::syntax::parser::TokenizedText;

impl Table {
    /// Empty if the table has no partitions.
    pub fn partitioning(&self) -> String {
        self.split_tail().1
    }

    pub(super) fn set_partitioning(&mut self, clause: &str) {
        self.tail = format!("{} {clause}", self.split_tail().0).trim().to_owned();
    }

    /// Splits `tail` into the table options and the PARTITION BY clause.
    fn split_tail(&self) -> (String, String) {
        let Ok(tail) = TokenizedText::new(&self.tail, &ParseContext::default()) else {
            return (self.tail.clone(), String::new());
        };

        let tokens = &tail.lexed.tokens;
        let start = tokens
            .iter()
            .position(|it| tail.raw(it).eq_ignore_ascii_case("PARTITION"))
            .unwrap_or(tokens.len());
        (tail.slice(0..start), tail.slice(start..tokens.len()))
    }
}
