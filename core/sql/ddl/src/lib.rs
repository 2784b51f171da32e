//! Parses the DDL of MySQL, MariaDB and TiDB, and tracks the table definitions that result from it.
//! The crate does no I/O and never guesses: text that it does not understand is an [`Error`] with a
//! position.
//!
//! 1. [`parse`] turns text into a [`Statement`].
//! 2. [`split`] cuts that into one [`Piece`] per table, with qualified names. [`pieces`] does both
//!    steps.
//! 3. Methods such as [`Piece::with_charsets`] write out what the statement leaves to the source's
//!    defaults.
//! 4. A [`tracker::Tracker`] applies pieces to [`table::Table`] definitions.
//!
//! `dm-translate` rewrites a piece for another server. ADR 165 explains why DM does not parse DDL
//! with `sqlparser`.
//!
//! ```
//! use dm_ddl::{ParseContext, pieces, tracker::Tracker};
//! use dm_model::TableName;
//!
//! let is_case_sensitive = true;
//! let mut tracker = Tracker::new(is_case_sensitive);
//! for sql in
//!     ["CREATE TABLE orders (id INT PRIMARY KEY)", "ALTER TABLE orders ADD total INT FIRST"]
//! {
//!     for piece in pieces(sql, &ParseContext::default(), "shop")? {
//!         tracker.apply(&piece);
//!     }
//! }
//!
//! let orders = tracker.table(&TableName::new("shop", "orders"));
//! assert!(orders.is_some_and(|table| table.columns[0].name == "total"));
//! # Ok::<(), dm_ddl::Error>(())
//! ```

mod capabilities;
pub mod copy_order;
mod error;
mod event_kind;
pub mod fold;
#[cfg(test)]
mod hostile_tests;
pub mod index_hint;
mod normalize;
mod piece;
mod syntax;
pub mod table;
pub mod tracker;

pub use capabilities::{Capabilities, CollationPolicy, Encryption, Feature};
pub use error::Error;
pub use event_kind::EventKind;
pub use normalize::charset_defaults::CharsetDefaults;
pub use normalize::create_index::alter_for_index;
pub use normalize::foreign_key::ForeignKeySupport;
pub use normalize::timestamp::Timestamps;
pub use piece::Piece;
pub use piece::editor::Editor;
pub use piece::engine_option::{is_external_engine, is_not_transactional, named_engines};
pub use piece::split::{as_given, pieces, renames_together, split};
pub use piece::time_zone_use::ZoneUse;
pub use syntax::condition::Condition;
pub use syntax::lexer::ParseContext;
pub use syntax::script::statements;
pub use syntax::sql_mode::SqlMode;
pub use syntax::statement::{Statement, StatementKind, Treatment, parse, parse_from_source};
pub use syntax::{
    alter, byte_string, column, create_table, effects, index, lexer, masked_text, statement,
};
