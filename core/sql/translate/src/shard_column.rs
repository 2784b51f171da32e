//! Adds a route's `shard-column` to table definitions and DDL, so that shards may use the same key
//! values (ADR 89).
//!
//! The column becomes the last part of the primary key, of each unique key, and of each foreign key
//! within one shard. This happens after `ignore-columns` and before the translation. Tracked
//! definitions and the shard-DDL lock never have the column; rows get its value like that of any
//! extracted column.
//!
//! ```
//! use dm_model::TableName;
//! use dm_rules::route::{Router, Rule};
//! use dm_translate::shard_column::ShardKeys;
//!
//! let (schema_pattern, target_schema) = ("shop_*".to_owned(), "shop".to_owned());
//! let rule = Rule {
//!     schema_pattern,
//!     target_schema,
//!     shard_column: Some("shard".to_owned()),
//!     ..Rule::default()
//! };
//! let router = Router::compile(&[rule], Default::default())?;
//! let table = TableName::new("shop_1", "orders");
//!
//! let sql = ShardKeys::of_source(&router, &table)
//!     .create_sql("CREATE TABLE orders (id INT, PRIMARY KEY (id))")?;
//! assert!(sql.contains("PRIMARY KEY (id, `shard`)"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod shard_keys;
#[cfg(test)]
mod tests;

pub use shard_keys::ShardKeys;
