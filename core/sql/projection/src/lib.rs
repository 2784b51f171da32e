//! Leaves the columns that a task lists in `ignore-columns` out of table definitions and DDL
//! (ADR 66).
//!
//! DM tracks the complete source definition, because binlog rows are positional. Everything that
//! faces the target sees its *projection*: the table without the ignored columns, and without the
//! indexes and CHECK constraints that use them.
//!
//! ```
//! use dm_model::TableName;
//! use dm_projection::{IgnoredColumns, Rule};
//!
//! let (schema_pattern, table_pattern) = ("shop".to_owned(), "users*".to_owned());
//! let rule =
//!     Rule { schema_pattern, table_pattern, columns: vec!["ssn".to_owned()], ..Rule::default() };
//! let ignored = IgnoredColumns::compile(&[rule], Default::default(), &mut Default::default())?;
//!
//! let sql = "CREATE TABLE users (id INT PRIMARY KEY, ssn CHAR(9), KEY (ssn))";
//! assert!(!ignored.create_sql(&TableName::new("shop", "users"), sql)?.contains("ssn"));
//! # Ok::<(), dm_projection::Error>(())
//! ```

pub mod ddl;
mod error;
mod ignored_columns;
mod projection;
mod rewrite;
pub mod rule;
#[cfg(test)]
mod tests;

pub use error::Error;
pub use ignored_columns::IgnoredColumns;
pub use projection::Projection;
pub use rule::Rule;
