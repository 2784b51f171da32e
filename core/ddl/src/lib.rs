//! All parsing of DDL text is in this crate: it parses statements of MySQL, MariaDB and TiDB, splits them into one
//! statement per change, and follows the structure of the source's tables. It does no I/O. A text that it does not
//! understand is an error with a position; nothing is guessed.

pub mod alter;
mod charset_defaults;
pub mod column;
pub mod create_table;
pub mod effects;
mod engine_option;
pub mod error;
pub mod event_kind;
pub mod fold;
mod foreign_key;
mod guards;
#[cfg(test)]
mod hostile_tests;
mod implicit_keys;
pub mod index;
pub mod lexer;
mod original_text;
mod parser;
pub mod piece;
mod reserved;
pub mod script;
pub mod split;
pub mod sql_mode;
pub mod statement;
pub mod table;
pub mod time_zone_use;
pub mod timestamp;
pub mod tracker;
pub mod translate;

pub use charset_defaults::CharsetDefaults;
pub use error::Error;
pub use event_kind::EventKind;
pub use foreign_key::ForeignKeyFate;
pub use lexer::ParseContext;
pub use piece::Piece;
pub use script::statements;
pub use split::{as_given, pieces, renames_together, split};
pub use sql_mode::SqlMode;
pub use statement::{Statement, StatementKind, Treatment, parse, parse_from_source};
pub use time_zone_use::ZoneUse;
pub use timestamp::Timestamps;
