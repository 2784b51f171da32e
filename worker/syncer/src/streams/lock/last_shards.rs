//! Cleans up after the last shard of a merged table has left, in a reconciled task.
//!
//! An inspection reads the meta tables from time to time. If the rows of all former shards have
//! been swept, the next report asks the lock to drop the table. If the shards were renamed into
//! another merged table, foreign keys that still reference the old one are altered to reference the
//! new one. Both run in the background, and a failure does not pause the subtask.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_fence::{DdlEffect, ProgressRow, SequenceNumber, departure::provenance::Permit};
use dm_model::{BinlogPosition, ExponentialBackoff, TableName};
use dm_mysql::{Purpose, connector::background, schema};
use dm_replication::{coordinator::execution_number, engine::Config};
use dm_store::{
    fence::{DdlPiece, DdlSettings, stream},
    roster::{Detail, Roster},
};
use dm_subtask::{
    end::EarlyEnd,
    ownership::Ownership,
    target::writer::{WriteRefusal, Writer},
};
use tokio::time::Instant;
use tracing::{Instrument, info, warn};

use super::LockEvent;
use crate::{departures::vacated::VacatedTables, streams::Streams};

/// The pauses between inspections. They begin again whenever a table of this source changes.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// No ALTER of a foreign key starts while this many DDLs run, which leaves appliers for the
/// executions of the lock.
const MAX_ALTERS: usize = 4;

#[derive(Debug)]
pub(super) struct LastShards {
    /// `None` while an inspection runs.
    due_at: Option<Instant>,
    backoff: ExponentialBackoff,
    /// The coordinator's revision when `backoff` began.
    revision: u64,
    /// The tables that the target has refused to drop.
    pub(super) refused: BTreeSet<TableName>,
}

#[derive(Debug)]
pub(in crate::streams) enum Event {
    Inspected(Result<Findings, EarlyEnd>),
    Altered { child: TableName, row: Box<ProgressRow>, outcome: Result<(), WriteRefusal> },
}

#[derive(Debug, Default)]
pub(in crate::streams) struct Findings {
    /// The merged tables that may be dropped, each with the number that identifies its departures.
    unused: Vec<(Permit, u64)>,
    /// Child tables, each with the statements that point its foreign keys to the renamed parent.
    outdated_keys: Vec<(TableName, Vec<String>)>,
    /// A table cannot be dropped until its sweep ends, so the pauses must not grow.
    waits_for_sweep: bool,
}

impl LastShards {
    pub(super) fn new() -> Self {
        Self {
            due_at: Some(Instant::now()),
            backoff: BACKOFF,
            revision: 0,
            refused: BTreeSet::new(),
        }
    }
}

/// Starts an inspection if one is due.
pub(super) fn steer(streams: &mut Streams) {
    let state = &mut streams.lock.last_shards;
    let Some(due_at) = &mut state.due_at else { return };
    let now = Instant::now();

    if state.revision != streams.core.revision() {
        state.revision = streams.core.revision();
        state.backoff = BACKOFF;
        *due_at = (now + state.backoff.after_failure()).min(*due_at);
    }

    // Statements that were planned during an ALTER would be outdated.
    if now < *due_at || !streams.config.merges.is_reconciled || !streams.lock.executing.is_empty() {
        return;
    }

    let targets = streams.core.targets_without_members();
    if targets.is_empty() {
        *due_at = now + state.backoff.after_failure();
        return;
    }

    state.due_at = None;
    let ownership = Arc::clone(&streams.ownership);
    let config = Arc::clone(&streams.config);
    let inspected = async move {
        let findings = background::run(inspect(&ownership, &config, &targets)).await;
        LockEvent::LastShard(Box::new(Event::Inspected(findings)))
    };
    streams.lock.tasks.spawn(inspected.in_current_span());
}

pub(super) async fn on_event(streams: &mut Streams, event: Event) -> Result<(), EarlyEnd> {
    match event {
        Event::Inspected(findings) => {
            let mut findings = findings.unwrap_or_else(|error| {
                warn!(?error, "cannot inspect the merged tables that have no shard left");
                Findings::default()
            });

            let state = &mut streams.lock.last_shards;
            if findings.waits_for_sweep {
                state.backoff = BACKOFF;
            }
            state.due_at = Some(Instant::now() + state.backoff.after_failure());

            findings.unused.retain(|(permit, _)| !state.refused.contains(permit.target()));
            streams.lock.reports.request_drops(findings.unused);

            for (child, statements) in findings.outdated_keys {
                let executing = &streams.lock.executing;
                if executing.len() < MAX_ALTERS
                    && !executing.contains_key(&child)
                    && !streams.stop.is_requested()
                {
                    start_alter(streams, child, statements).await?;
                }
            }
            Ok(())
        }
        Event::Altered { child, row, outcome } => {
            streams.lock.free.push(*row);
            streams.lock.executing.remove(&child);

            match outcome {
                // More tables may wait for their turn. Another revision makes `steer` reset the
                // backoff.
                Ok(()) => streams.lock.last_shards.revision = 0,
                Err(WriteRefusal::Data { number, message }) => warn!(
                    table = %child, number, %message,
                    "a foreign key cannot follow its renamed parent yet"
                ),
                Err(WriteRefusal::EarlyEnd(early_end)) => return Err(early_end),
            }

            let number = intent_number(&child);
            let remove = stream::remove_intents(&streams.ownership.target, number, number);
            streams.control.write(&[remove]).await
        }
    }
}

/// Whether somebody has written to a table since the inspection that has found it unused. The
/// subtask may have been paused in between.
pub(super) async fn is_in_use(streams: &mut Streams, target: &TableName) -> Result<bool, EarlyEnd> {
    let mut conn = streams.control.connect_reader().await?;
    let has_rows = schema::have_rows(&mut conn, &[target]).await?.contains(&true);
    let _closed = conn.disconnect().await;

    if has_rows {
        warn!(table = %target, "a merged table without shards has got rows, and is not dropped");
    }
    Ok(has_rows)
}

async fn inspect(
    ownership: &Ownership,
    config: &Config,
    targets: &BTreeSet<TableName>,
) -> Result<Findings, EarlyEnd> {
    let connector = ownership.target.connector().for_purpose(Purpose::Check);
    let mut conn = Box::pin(connector.connect()).await?;
    let roster = Roster::read(&mut conn, &ownership.config, Detail::Phases).await?;
    let mut inventory = VacatedTables::new(ownership, config, conn, roster);

    let mut unused = Vec::new();
    let vacated = inventory.vacancies.vacated();
    for target in vacated.intersection(targets) {
        unused.extend(inventory.unused(target).await?);
    }

    let outdated_keys = inventory.outdated_keys().await?;
    let waits_for_sweep = vacated.iter().any(|target| inventory.vacancies.is_being_swept(target));
    inventory.close().await;

    Ok(Findings { unused, outdated_keys, waits_for_sweep })
}

/// Runs the statements on an applier of the lock, which executes nothing on `child` meanwhile.
async fn start_alter(
    streams: &mut Streams,
    child: TableName,
    statements: Vec<String>,
) -> Result<(), EarlyEnd> {
    let row = streams.free_row().await?;
    let mut writer = streams.ownership.writer(row);
    streams.lock.executing.insert(child.clone(), Instant::now());

    let altered = async move {
        let outcome = Box::pin(alter(&mut writer, &child, statements)).await;
        LockEvent::LastShard(Box::new(Event::Altered {
            child,
            row: Box::new(writer.close().await),
            outcome,
        }))
    };
    streams.lock.tasks.spawn(altered.in_current_span());

    Ok(())
}

async fn alter(
    writer: &mut Writer,
    child: &TableName,
    statements: Vec<String>,
) -> Result<(), WriteRefusal> {
    // With checks, the server would copy the table, and refuse rows whose parents are on their way.
    // See the MySQL manual, "Online DDL Operations".
    let mut settings = DdlSettings::default();
    settings.variables.push(("foreign_key_checks".to_owned(), "0".to_owned()));

    for (piece, statement) in (0..).zip(statements) {
        info!(%statement, "a foreign key follows a renamed merged table");
        let piece = DdlPiece {
            transaction: intent_number(child),
            piece,
            statement,
            target: child.clone(),
            effect: DdlEffect::TableDef,
            position: BinlogPosition::default(),
            gtid: None,
            settings: settings.clone(),
            ignorable: &[],
        };
        writer.ddl_piece(&piece, None, &|_| {}).await?;
    }
    Ok(())
}

/// A number that no execution of the lock has, because a table's name cannot end with a space.
fn intent_number(child: &TableName) -> SequenceNumber {
    execution_number(&TableName::new(child.schema.as_str(), format!("{} ", child.table)))
}
