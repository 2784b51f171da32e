//! Turns source rows into DML for the target. The crate does no I/O.
//!
//! A [`mapping::Mapping`] is compiled once for a source table and its target table. It converts the
//! row images of a binlog event into a [`change::RowChange`]: exact SQL [literals](literal), and
//! the conflict [`keys`] that order it among other changes. [`sqlgen`] compacts changes and writes
//! their statements. [`cascade`] repeats the referential actions that the binlog omits, and
//! [`expression_filter`] drops changes by their values.
//!
//! ```
//! use dm_binlog::Value;
//! use dm_ddl::{SqlMode, table::parse_create};
//! use dm_model::TableName;
//! use dm_row::{literal::Dialect, mapping::{Mapping, Spec}, sqlgen::{WriteMode, statements}};
//!
//! let (_, _, table) = parse_create("CREATE TABLE t (id BIGINT PRIMARY KEY)", SqlMode(0))?;
//! let mapping = Mapping::build(&Spec {
//!     source: &TableName::new("shard_1", "t"),
//!     source_table_def: &table,
//!     target: &TableName::new("shop", "t"),
//!     target_table_def: &table,
//!     extracted: &[],
//!     dialect: Dialect::MySql,
//!     parent_keys: false,
//!     logs_generated: true,
//!     rewrites_json_doubles: false,
//!     ignored_columns: &Default::default(),
//!     ends_in_2038: true,
//! })?;
//! let insert = |value| mapping.change(None, Some(&[Value::Int { value, width: 8 }]));
//!
//! let changes = [&insert(1)?, &insert(2)?];
//! let dml = statements(&changes, WriteMode::NORMAL);
//! assert_eq!(str::from_utf8(dml[0].sql())?, "INSERT INTO `shop`.`t` (`id`) VALUES (1),(2)");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod agreement;
pub mod cascade;
pub mod change;
pub mod expression_filter;
pub mod keys;
pub mod literal;
mod literal_row;
pub mod mapping;
mod mapping_spec;
pub mod search;
pub mod sqlgen;

pub use change::undecided;
