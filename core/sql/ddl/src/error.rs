//! Errors from parsing and splitting DDL. An error refers either to a byte offset in the SQL text
//! or to the whole statement.

use dm_model::error::{Class, Code, Coded, Level, Scope};

/// A statement that is not understood. Nothing is guessed: the caller stops, and an operator can
/// skip or replace the statement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{what} is not closed, opened at byte {at}")]
    Unterminated { what: &'static str, at: usize },
    #[error("expected {expected} at byte {at}, near {near:?}")]
    Expected { expected: &'static str, at: usize, near: String },
    #[error("statement starting with {near:?} is not known")]
    UnknownStatement { near: String },
    #[error("more than one statement in the text, the second at byte {at}")]
    SecondStatement { at: usize },
    #[error("no database is selected and {name:?} names none")]
    NoSchema { name: String },
    #[error(
        "its quotes end elsewhere in another `sql_mode` or client charset, \
         and the binlog does not say in which one the source parsed it"
    )]
    Ambiguous,
    #[error("text is empty")]
    Empty,
}

impl Error {
    /// The byte position in the text, 0 when the whole statement is meant.
    pub fn position(&self) -> usize {
        match self {
            Self::Unterminated { at, .. }
            | Self::Expected { at, .. }
            | Self::SecondStatement { at } => *at,
            Self::UnknownStatement { .. }
            | Self::NoSchema { .. }
            | Self::Ambiguous
            | Self::Empty => 0,
        }
    }
}

impl Coded for Error {
    fn code(&self) -> Code {
        const HINT: &str = "use `binlog skip` or `binlog replace` for this statement, \
                            or a `sql-pattern` event filter";
        Code::new(36067, Class::SyncUnit, Scope::Internal, Level::High, HINT)
    }
}
