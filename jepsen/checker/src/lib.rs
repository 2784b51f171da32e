//! Proves from the binlogs of sources and target that every change took effect exactly once, in
//! order, written by the right owner.
//!
//! This crate does no I/O: it gets texts and returns a [`ProofResult`]. The texts are what the
//! servers' own tools print (`-vv --base64-output=decode-rows`), so the proof does not depend on
//! our own decoder. [`check`] reads the target's log once, and each source's binlog up to the
//! position that the target has reached. It keeps in memory the transactions that are not committed
//! yet, and about fifty bytes for each key that was ever written.
//!
//! # What is proven
//!
//! A progress row is written in the same transaction as the rows that it describes. So the
//! following is checked for every subtask and for the whole log, not only for samples:
//!
//! - **Appliers**: each progress row is as the log left it. `row_version` increases by one.
//!   `epoch`, `low_watermark` and the committed-above sets never go back. After a newer epoch was
//!   seen on any applier, no older one writes. A takeover changes nothing else.
//! - **Transactions**: the source's transactions are counted again from its log. At every
//!   `low_watermark`, the position in the progress row must be the position where that transaction
//!   ends. Every transaction is committed once. `low_watermark` never includes a transaction that
//!   has changes but was not committed.
//! - **Changes**: the rows of a target transaction are exactly those of the source transactions
//!   that it commits, after routing. For each key, the row before must be the source's before the
//!   first of these transactions, and the row after must be the source's after the last one. So
//!   several changes may be combined into one, and changes that cancel out may be missing.
//!   Transactions that change the same key are committed in their order. Rows without a key are
//!   counted.
//! - **Nobody else writes**: if transactions or chunks write a table, no transaction without a
//!   progress row writes it, and each row is as the log left it. A DDL is announced, then executed,
//!   then completed.
//! - **The end** ([`Tail::Settled`]): every transaction of the source's binlog is in the target.
//!   For each key in the source's binlog, the last row is equal in the target.
//!
//! # What is proven of streams and merged tables
//!
//! A table may leave the main stream. Then each stream commits its part of a transaction, and the
//! rules above hold for each part. A change stays in memory until one stream has applied it, so no
//! second one can.
//!
//! - A stream applies exactly the changes of the tables that `dm_table_stream` gives to it. That
//!   table is only written under a fence.
//! - When a table moves, it lacks no change before its `since`, and none that its next stream has
//!   passed.
//! - Progress goes back only when the control stream resets a catch-up stream that has no table, or
//!   when a table copy resets its own.
//! - With `shard-mode`, values are compared by the names of their columns. The target must have
//!   every column that the shard had. A column that the shard lacks is compared from the row's
//!   first change after the shard has got it.
//! - A merged table does not get the same DDL twice in a row under two announcements, whichever
//!   subtasks make them.
//!
//! # What is proven of copies
//!
//! The same holds for the first copy and for `table copy`.
//!
//! - When a chunk is written, the stored progress of its table's stream is exactly the position of
//!   the read view. Replication starts at the position of the first round.
//! - Each chunk is finished once, under the epoch of its fence, in the table to which it is routed,
//!   with as many rows as its checkpoint says.
//! - Each copied row is compared with the row that the source's binlog gives for the position of
//!   the chunk. This is not possible for rows that are older than the log.
//!   [`ProofResult::n_confirmed`] says how many rows were compared. The others are checked at their
//!   next change, because its row before must be the copied one.
//! - A change is applied if and only if its key is in a covered range.
//! - A chunk removes no row. Only one with `is_replicated` overwrites rows, each by its own key.
//!
//! # What is not proven
//!
//! - FLOAT values are compared with six digits only. MariaDB's tool prints a control character and
//!   its escape sequence in the same way.
//! - Values that have different types on both sides (JSON of one server, text of the other) look
//!   different.
//! - Changes that are dropped by an expression filter or by an operator's command are reported as
//!   lost.
//! - Sources that moved to another server, and XA transactions, are not supported. Neither is a
//!   transaction of more than 32 MiB that is cut between rows with JSON, because the text does not
//!   show their size.
//! - The effect of a DDL is only visible in later rows. The columns of a key must keep their
//!   positions.
//! - The names of columns come from the DDL in the logs, read by the product's `dm-ddl`. If a log
//!   lacks the CREATE TABLE, values are compared by position.
//! - The order of keys is known for integers only. In an unfinished table, another key counts as
//!   covered if the target has or gets its row. A wrong decision shows later: the row is copied
//!   twice, or is missing at the end.
//! - The DELETE for a truncated shard, the repair of new AUTO_INCREMENT values, and the REPLACE of
//!   a resumed copy without replication are reported as violations.

mod apply;
mod checker;
mod columns;
mod copy;
mod ddl;
mod due;
mod log;
mod meta;
mod ranges;
mod rows;
mod source;
mod statement;
mod streams;
mod subtask;
mod tables;
mod text;
mod verdict;

pub use checker::{Config, SubtaskLog, Tail, check};
pub use log::{Log, LogFile, LogPosition};
pub use source::Rules;
pub use tables::TableFacts;
pub use text::Error;
pub use verdict::ProofResult;
