//! Suspends the tables that wait for a long-running DDL in the target, so that the others keep
//! replicating.
//!
//! They are stored as `Ready`, but get no stream while this worker sees the DDL running. The wait
//! is not persisted: the next owner gives them a catch-up stream, which adopts the running DDL, and
//! then suspends them again. A mistake here can therefore delay a table, but never lets its rows
//! overtake the DDL.

use std::{collections::BTreeSet, time::Duration};

use dm_fence::{SequenceNumber, StreamId};
use dm_model::TableName;
use dm_schema::is_schema;

use super::Coordinator;
use crate::{
    engine::LongDdl,
    tables::{catalog::is_reached_by_schema, fk_group::FkGroups},
};

/// How long a DDL must run before its tables may be suspended. Suspension has a cost: a source
/// transaction may then reach the target in two parts.
pub const LONG_DDL: Duration = Duration::from_secs(5);

/// The DDLs of merged tables that a subtask executes at one time. Each needs a connection to the
/// target.
pub const MAX_MERGED_DDLS: usize = 64;

/// Whether the DDL of another merged table may begin beside those that have run for these times.
/// Only a few begin together, to spare the target. Long ones do not count for that, because they
/// may wait for hours.
pub fn may_start_merged_ddl(running: &[Duration]) -> bool {
    const MAX_NEW: usize = 3;
    running.len() < MAX_MERGED_DDLS
        && running.iter().filter(|age| **age < LONG_DDL).count() < MAX_NEW
}

/// A running DDL, and the tables that wait for its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DdlWait {
    pub number: SequenceNumber,
    pub statement: String,
    pub tables: Vec<TableName>,
}

/// Determines which tables wait for long DDLs. It changes nothing.
#[derive(Clone, Copy)]
pub struct LongDdlPlanner<'a> {
    coordinator: &'a Coordinator,
}

impl Coordinator {
    pub fn long_ddl_planner(&self) -> LongDdlPlanner<'_> {
        LongDdlPlanner { coordinator: self }
    }

    /// Keeps the tables out of all streams until [`ddl_ended`](Self::ddl_ended). Repeated calls for
    /// one DDL add tables.
    pub fn wait_for_ddl(&mut self, wait: DdlWait) {
        let (_, tables) =
            self.ddl_waits.entry(wait.number).or_insert_with(|| (wait.statement, BTreeSet::new()));
        tables.extend(wait.tables);
    }

    /// Releases the DDL's tables. An early call is harmless: a catch-up stream adopts the DDL, and
    /// they are suspended again.
    pub fn ddl_ended(&mut self, number: SequenceNumber) {
        self.ddl_waits.remove(&number);
    }
}

impl<'a> LongDdlPlanner<'a> {
    /// The tables that must leave a stream because of its long DDLs. `is_awaited`: another stream
    /// waits for this one's progress. Tables always leave a catch-up stream, because there are only
    /// a few such streams, and the DDL would occupy one.
    pub fn leaving(self, stream: StreamId, ddls: &[LongDdl], is_awaited: bool) -> Vec<DdlWait> {
        let must_leave = |ddl: &&LongDdl| {
            (ddl.holds_back_others || is_awaited || stream != StreamId::MAIN)
                && ddl.tables.iter().any(|table| self.coordinator.stream_of(table) == Some(stream))
        };

        let wait = |ddl: &LongDdl| DdlWait {
            number: ddl.number,
            statement: ddl.statement.clone(),
            tables: self.tied(&ddl.tables),
        };

        ddls.iter().filter(must_leave).map(wait).collect()
    }

    /// The shards that wait for a DDL on their merged target, which any source of the task may have
    /// begun.
    pub fn shards_behind(
        self,
        number: SequenceNumber,
        statement: String,
        target: &TableName,
    ) -> DdlWait {
        let shards = self
            .coordinator
            .existing()
            .map(|(table, _)| table)
            .filter(|it| self.coordinator.target_of(it).as_ref() == Some(target));
        let tables =
            self.coordinator.fk_group(&shards.cloned().collect::<Vec<_>>()).into_iter().collect();
        DdlWait { number, statement, tables }
    }

    /// The statement for whose end the table waits.
    pub fn awaited_ddl(self, table: &TableName) -> Option<&'a str> {
        let is_for = |tables: &BTreeSet<TableName>| {
            tables.contains(table)
                || (is_schema(table) && tables.iter().any(|other| self.would_lock(table, other)))
        };
        self.coordinator
            .ddl_waits
            .values()
            .find(|(_, tables)| is_for(tables))
            .map(|(statement, _)| statement.as_str())
    }

    /// Whether a catch-up stream applies a table of this schema, and so may be waiting for a long
    /// DDL that it has adopted. The schema's own DDL must not start then; see `would_lock`.
    pub(super) fn is_schema_busy(self, schema: &TableName) -> bool {
        let mut applied =
            StreamId::CATCH_UP.into_iter().flat_map(|stream| self.coordinator.tables_of(stream));
        is_schema(schema) && applied.any(|row| self.would_lock(schema, &row.table))
    }

    /// Whether an ALTER DATABASE of `schema` would wait for a running DDL of `table`, and meanwhile
    /// block queries that must open another table of that database, as in a MySQL target. See
    /// `a_waiting_alter_database_blocks_other_tables` in `tests/cases/servers/behaviour.txt`.
    fn would_lock(self, schema: &TableName, table: &TableName) -> bool {
        self.coordinator.config.dialect.alters_schema_under_lock()
            && !is_schema(table)
            && is_reached_by_schema(&self.coordinator.config, &schema.schema, table)
    }

    /// The tables and schemas to suspend together with `tables`. Every foreign key counts, because
    /// the target may reject a parent's DDL that overtakes a DDL of its child.
    fn tied(self, tables: &[TableName]) -> Vec<TableName> {
        let mut tied =
            FkGroups::by_keys(&self.coordinator.config, self.coordinator.existing(), |_, _| true)
                .of(tables);
        let schemas =
            self.coordinator.rows().filter(|row| row.is_schema_detached()).map(|row| &row.table);
        tied.extend(
            schemas
                .filter(|schema| tables.iter().any(|table| self.would_lock(schema, table)))
                .cloned(),
        );
        tied.into_iter().collect()
    }
}
