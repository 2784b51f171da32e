//! The status of all streams together. Lag and rates are the main stream's; the position is the oldest of any table.

use std::time::Duration;

use dm_fence::{SequenceNumber, StreamId};
use dm_model::{
    Location, TableName,
    error::{Report, Retry},
};
use dm_replication::{
    engine::Status,
    table_stream::{TableState, TableStream},
};
use dm_runtime::clock;
use dm_schema::is_schema;
use tokio::time::timeout;
use tracing::warn;

use super::{SourceEnd, Streams, config};
use crate::{
    status::{AwayState, AwayTable, Pause, StatusCell, UnitView},
    unit::sync::{driver::TargetWaits, status},
};

/// If the appliers end within this time after an error, the error need not be shown earlier.
const SOON: Duration = Duration::from_secs(2);

impl Streams {
    pub(super) fn on_status(&mut self, stream: StreamId, status: Status, waits: TargetWaits) {
        let Some(handle) = self.running.get_mut(&stream) else { return };
        let n_rows = status.counters.n_rows_committed.saturating_sub(handle.status.counters.n_rows_committed);
        (handle.status, handle.waits) = (status, waits);
        if stream == StreamId::MAIN {
            return self.show();
        }
        let cell = &self.ownership.context.cell;
        cell.update(|view| view.n_rows_synced += n_rows);
        cell.metrics().add("syncer_finished_rows_total", &[], n_rows);
    }

    /// The oldest place from which the binlog is read again for a table that is away.
    pub(super) fn oldest_away(&self) -> Option<(SequenceNumber, &Location)> {
        self.core.rows().filter(|row| row.is_away()).map(|row| self.place(row)).min_by_key(|(number, _)| *number)
    }

    fn place<'a>(&'a self, row: &'a TableStream) -> (SequenceNumber, &'a Location) {
        let start = &row.progress.start;
        match row.stream().and_then(|stream| self.running.get(&stream)).map(|handle| &handle.status.reached) {
            // Also if that is before the table's own start: a stream begins again at its watermark.
            Some(reached) => (reached.low_watermark, &reached.location),
            None => (start.number, &start.location),
        }
    }

    /// Updates the status that users and the leader see.
    fn show(&mut self) {
        let Some(main) = self.running.get(&StreamId::MAIN) else { return };
        let source = self.source_end.borrow().clone();
        let held = self.core.catch_up_planner().held_back(clock::wall());
        let away = self.core.rows().filter(|it| it.is_away());
        let mut away: Vec<AwayTable> = away.map(|it| self.describe(it, held.get(&it.table), &source)).collect();
        away.extend(self.describe_checks(&main.status));
        let mut status = main.status.clone();
        if let Some((number, location)) =
            self.oldest_away().filter(|(number, _)| *number <= status.reached.low_watermark)
        {
            (status.reached.low_watermark, status.reached.location) = (number, location.clone());
        }
        let desired = self.desired.borrow();
        // A catch-up stream reads from the oldest of its tables on, and needs the operators from there on, too.
        let positions = self.running.values().map(|handle| &handle.status.reached.location.position);
        let mut used = config::used_up(&desired.operators, positions.fold(&status.reached.location.position, Ord::min));
        used.extend(
            desired.table_commands.iter().map(|command| command.id).filter(|id| Some(*id) <= self.last_command),
        );
        let mut running_ddls = self.lock.texts();
        running_ddls.extend(self.running.values().flat_map(|handle| handle.waits.running_ddls.clone()));
        self.long_ddls.show(&mut running_ddls);
        let awaited_ddl = Self::explain_standstill(&main.waits);
        let (cell, totals) = (&self.ownership.context.cell, &mut self.totals);
        cell.update(|view| {
            status::show(view, &status, &source, clock::wall(), clock::monotonic_ms(), totals, cell.metrics());
            if let UnitView::Sync(sync) = &mut view.unit_view {
                if !away.is_empty() {
                    (sync.is_synced, sync.synced) = (false, status.reached.location.clone());
                    (sync.remaining_bytes, sync.remaining_seconds) = (None, None);
                }
                sync.blocked_on = awaited_ddl.or(sync.blocked_on.take());
                (sync.running_ddls, sync.away) = (running_ddls, away);
            }
            view.consumed_operators = used;
        });
    }

    /// The long DDL for which the main stream waits.
    fn explain_standstill(waits: &TargetWaits) -> Option<String> {
        let ddl = waits.long_ddls.iter().find(|ddl| ddl.stops_reading)?;
        let next = match ddl.tables.first() {
            Some(table) => format!("the other tables go on without {table} in a moment"),
            None => "all tables stand still until it ends".to_owned(),
        };
        Some(format!("a DDL in the target ({}); {next}", ddl.statement))
    }

    fn describe(&self, row: &TableStream, held_by: Option<&TableName>, source: &SourceEnd) -> AwayTable {
        let schema = || {
            self.core.copy_planner().schema_before_copy(std::slice::from_ref(&row.table)).filter(|it| **it != row.table)
        };
        let held_by = held_by.or_else(|| row.is_to_copy().then(schema)?);
        let (state, mut reason, command) = held_by.map_or_else(|| self.explain(row), |it| self.explain_partner(it));
        if is_schema(&row.table) {
            reason.insert_str(0, "this is the schema itself, with its DROP, CREATE or ALTER DATABASE: ");
        }
        let position = self.place(row).1.position.clone();
        let needs_log = !row.is_to_copy() && row.progress.start.source_uuid == self.ownership.source.facts.server_uuid;
        match source.files.iter().position(|file| file.name == position.file) {
            Some(0) if needs_log && source.files.len() > 1 => {
                reason.push_str("; it needs the source's oldest binlog: do not purge it")
            }
            None if needs_log && source.files.first().is_some_and(|first| first.name > position.file) => {
                reason.push_str("; the binlog that it needs is purged, so it has to be copied again");
            }
            Some(_) | None => {}
        }
        AwayTable {
            table: row.table.clone(),
            target: self.core.target_of(&row.table).unwrap_or_else(|| row.table.clone()),
            state,
            reason,
            since: row.reason.since,
            position,
            ddls: if let TableState::AtShardDdl(ddl) = &row.reason.state { ddl.statements.clone() } else { Vec::new() },
            command,
            is_held_back: held_by.is_some(),
        }
    }

    /// Such a table is in the main stream, but not known to be equal to its source.
    fn describe_checks(&self, main: &Status) -> impl Iterator<Item = AwayTable> {
        self.core.open_checks().map(|(table, since, error)| {
            let next = match error {
                None => "it is compared with its source when replication has caught up".to_owned(),
                Some(error) => format!("the comparison with its source has failed: {error}"),
            };
            AwayTable {
                table: table.clone(),
                target: self.core.target_of(table).unwrap_or_else(|| table.clone()),
                state: AwayState::CatchingUp,
                reason: format!("the target has numbered its rows for a new AUTO_INCREMENT column; {next}"),
                since: since.unwrap_or_else(clock::wall),
                position: main.reached.location.position.clone(),
                ddls: Vec::new(),
                command: String::new(),
                is_held_back: false,
            }
        })
    }

    /// What ends the partner's wait also ends that of the table which it holds back.
    fn explain_partner(&self, partner: &TableName) -> (AwayState, String, String) {
        let together = format!("it goes on together with {partner}, because of a foreign key or a DDL");
        let Some(row) = self.core.row(partner).filter(|row| row.is_away()) else {
            return (AwayState::CatchingUp, together, String::new());
        };
        let (state, reason, command) = self.explain(row);
        let circle = if state == AwayState::WaitingForLock {
            "If the lock waits for this table, only an unlock ends the wait. "
        } else {
            ""
        };
        (state, format!("{together}. {circle}{partner} is away: {reason}"), command)
    }

    fn command(&self, verb: &str, TableName { schema, table }: &TableName) -> String {
        let id = &self.ownership.context.id;
        format!("dmctl table {verb} {} {schema}.{table} -s {}", id.task, id.source)
    }

    /// The state, the reason, and what an operator can type.
    fn explain(&self, row: &TableStream) -> (AwayState, String, String) {
        let (id, command) = (&self.ownership.context.id, |verb| self.command(verb, &row.table));
        match &row.reason.state {
            TableState::SetAside(why) => (AwayState::SetAside, why.clone(), command("copy")),
            _ if row.reason.is_paused => {
                (AwayState::Suspended, "an operator has suspended it".to_owned(), command("resume"))
            }
            TableState::Applied(stream) => {
                (AwayState::CatchingUp, format!("stream {stream} applies its changes"), String::new())
            }
            TableState::Ready | TableState::AtJointDdl => match self.core.awaited_ddl(&row.table) {
                Some(statement) => {
                    let reason = format!("it waits for a DDL in the target ({statement}), and then goes on by itself");
                    (AwayState::WaitingForDdl, reason, String::new())
                }
                None => (AwayState::CatchingUp, "it waits for a catch-up stream".to_owned(), String::new()),
            },
            TableState::AtShardDdl(_) => {
                let refusal = self.core.target_of(&row.table).and_then(|target| self.core.refusal_of(&target));
                if let Some(error) = refusal.filter(|it| it.tables.contains(&row.table)) {
                    return (AwayState::Suspended, error.to_string(), command("resume"));
                }
                let reason = self.core.waits_for(&row.table).unwrap_or("it waits for the answer of the shard-DDL lock");
                (AwayState::WaitingForLock, reason.to_owned(), format!("dmctl shard-ddl-lock {}", id.task))
            }
            TableState::DuplicateKey(report) => {
                let reason = format!("another shard has one of its keys; it is tried again by itself: {report}");
                (AwayState::Suspended, reason, command("resume"))
            }
            TableState::Refused(report) => (AwayState::Suspended, report.to_string(), command("resume")),
            TableState::Copy { .. } => self.explain_copy(&row.table, command("copy")),
        }
    }
}

/// Waits for the end of a run that has failed. If that takes long, the error is shown meanwhile. Afterwards the
/// supervisor shows it.
pub(super) async fn show_until(closed: impl Future<Output = ()>, report: &Report, cell: &StatusCell) {
    let mut closed = std::pin::pin!(closed);
    if timeout(SOON, &mut closed).await.is_ok() {
        return;
    }
    warn!(error = %report, "replication failed and ends when the statements in flight are through");
    let resumes_at = (report.retry == Retry::Backoff).then(clock::wall);
    cell.announce(|view| view.pause = Some(Pause::Error { report: report.clone(), resumes_at }));
    closed.await;
}
