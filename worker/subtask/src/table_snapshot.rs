//! The interface through which replication reads a consistent snapshot of individual tables, for `dmctl table copy`.
//! The full copy implements it, so that neither module depends on the other.
//!
//! `Copy` generates a table's SELECT and INSERT statements, and `Verb` chooses between INSERT, INSERT IGNORE and
//! REPLACE.

use std::{collections::BTreeMap, sync::Arc};

use dm_copy_plan::{
    copy::{Copy, Verb},
    timeline::SnapshotPosition,
};
use dm_ddl::table::Table;
use dm_model::TableName;
use dm_mysql::schema::TableEntry;
use dm_rules::route::RouteTarget;
use dm_store::fence::SqlWrite;
use futures::future::BoxFuture;
use tokio::sync::mpsc;

use crate::{end::EarlyEnd, ownership::Ownership};

/// The tables to copy, with their definitions as read just before the snapshot; `None` for one that no longer exists.
pub type SourceTables = BTreeMap<TableName, Option<(TableEntry, Table)>>;

pub trait Snapshots: Send + Sync {
    /// Whether the task's `where` leaves rows out.
    fn has_condition(&self, ownership: &Ownership) -> bool;

    /// Fails if the snapshot may have other table definitions than these.
    fn open(
        &self,
        ownership: Arc<Ownership>,
        tables: SourceTables,
    ) -> BoxFuture<'static, Result<Box<dyn TableSnapshot>, EarlyEnd>>;
}

/// Some tables of the source at one position of its binlog.
pub trait TableSnapshot: Send {
    fn position(&self) -> SnapshotPosition;

    /// The target's definition. Its schema and the table are created if they are missing.
    fn ensure_target<'a>(
        &'a mut self,
        table: &'a TableName,
        target: &'a RouteTarget,
    ) -> BoxFuture<'a, Result<Table, EarlyEnd>>;

    /// Sends all rows. Fails if the table was altered since the snapshot.
    fn read(&mut self, request: RowRequest) -> BoxFuture<'_, Result<(), EarlyEnd>>;
}

#[derive(Debug)]
pub struct RowRequest {
    pub copy: Copy,
    pub verb: Verb,
    /// Whether to fill `RowBatch::conditions`, with which the caller deletes the same rows by key.
    pub needs_conditions: bool,
    /// How many earlier attempts the target has rejected. Each reduces the transaction size to a quarter.
    pub n_shrinks: u32,
    pub batches: mpsc::Sender<RowBatch>,
}

/// The rows of one target transaction.
#[derive(Debug)]
pub struct RowBatch {
    pub inserts: Vec<SqlWrite>,
    /// For each INSERT, a WHERE condition that matches its rows by key. Empty without a key, or if not requested.
    pub conditions: Vec<Vec<u8>>,
    pub n_rows: u64,
}
