//! Leaves the columns that a task lists in `ignore-columns` out of table definitions and DDL.
//!
//! DM tracks the complete source definition, because binlog rows are positional.
//!
//! Users ignore columns to keep personal data out of the target. A value that was sent cannot be
//! recalled, so DM stops the task rather than guess. The projection depends only on names and
//! rules, so no state can be lost when a definition is read again. For that reason a rename that
//! takes a column out of the rules stops the task: following it would need state that a new task
//! lacks. The rules are stored in the target, and can only grow.
//!
//! An index is left out as a whole, because a shortened unique key would reject valid rows. Keeping
//! the column and writing NULL would not save the rewriting of DDL, and a withheld value would look
//! like a real NULL.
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
