//! The decisions of incremental replication: binlog events in, target transactions and checkpoints
//! out.
//!
//! An [`engine::Engine`] is the state machine of one binlog stream. It groups events into numbered
//! transactions, routes their [`tables`], and lets [`apply`] schedule them. The [`coordinator`]
//! moves a table to another stream while it waits for a shard DDL lock, a long DDL or a
//! [`table_copy`]. Rows, chunks and definitions are the subjects of [`dm_row`], [`dm_copy_plan`]
//! and [`dm_schema`].
//!
//! There is no clock, file, socket or randomness here: the worker passes inputs and executes the
//! returned commands.
//!
//! Transactions are applied in parallel unless they have a conflict key in common:
//!
//! ```
//! use dm_fence::SequenceNumber;
//! use dm_replication::apply::{batch::Limit, graph::{Graph, TransactionLoad}};
//!
//! let mut graph = Graph::default();
//! for (number, key) in [(1, 0xA), (2, 0xA), (3, 0xB)] {
//!     graph.add(
//!         SequenceNumber(number),
//!         TransactionLoad::Rows { n_rows: 1, n_bytes: 10 },
//!         vec![key],
//!         vec![],
//!     );
//! }
//! let one_row = Limit { n_rows: 1, n_bytes: 1024 };
//! assert_eq!(graph.batch(one_row), [SequenceNumber(1)]);
//! assert_eq!(graph.batch(one_row), [SequenceNumber(3)]);
//! assert!(graph.batch(one_row).is_empty());
//!
//! graph.commit(SequenceNumber(1));
//! assert_eq!(graph.batch(one_row), [SequenceNumber(2)]);
//! ```

pub mod apply;
pub mod config;
pub mod coordinator;
pub mod engine;
pub mod merges;
#[cfg(test)]
mod mutants;
pub mod name_case;
pub mod source;
mod statement_format;
pub mod stop;
mod stream;
pub mod table_check;
pub mod table_copy;
pub mod table_stream;
pub mod tables;
mod transaction;
