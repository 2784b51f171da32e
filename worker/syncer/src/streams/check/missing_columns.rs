//! Watches the target tables that lack a column since a skipped DDL, and starts to write such a
//! column once an operator has added it. [`MissingColumns`] has the rules.
//!
//! A stream reads a target's definition only once, and no binlog event announces the operator's
//! ALTER TABLE. So these tables are polled, and the main stream is restarted.

use std::{collections::BTreeMap, time::Duration};

use dm_ddl::table::Table;
use dm_fence::StreamId;
use dm_model::{TableName, error::Report};
use dm_mysql::connector::background;
use dm_replication::{
    apply::batch::Metadata,
    coordinator::{Coordinator, MissingColumns},
};
use dm_subtask::end::EarlyEnd;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};
use tracing::{Instrument, debug, info};

use crate::{
    streams::{Streams, rounds::Rounds},
    table_defs::{self, TableDefReader},
};

/// The shortest time between two polls. With many tables, the pause is longer than the poll by
/// `REST_FACTOR`.
const PAUSE: Duration = Duration::from_secs(1);
const REST_FACTOR: u32 = 10;

/// The target tables that were found in the last poll.
type Definitions = BTreeMap<TableName, Table>;

/// Dropping it ends the polls.
#[derive(Default)]
pub(in crate::streams) struct Watch {
    /// As of the coordinator's `revision`.
    tables: Vec<MissingColumns>,
    revision: Option<u64>,
    found: watch::Sender<Definitions>,
    poller: JoinSet<()>,
}

impl Watch {
    /// The problems for the status. A column counts as missing until it is written, except in a
    /// table that is behind for another reason, and is not in sync anyway.
    pub(in crate::streams) fn reports(
        &mut self,
        core: &Coordinator,
        rounds: &Rounds,
    ) -> Vec<Report> {
        self.follow(core);
        let found = self.found.borrow();
        let report = |missing: &MissingColumns| {
            let is_behind = !is_in_main(core, rounds, missing);
            missing.report(if is_behind { found.get(&missing.target) } else { None })
        };

        self.tables.iter().filter_map(report).collect()
    }

    /// Starts over if the columns have changed, because earlier polls may precede that DDL.
    fn follow(&mut self, core: &Coordinator) {
        if self.revision.replace(core.revision()) == Some(core.revision()) {
            return;
        }

        let tables = MissingColumns::all(core);
        if tables != self.tables {
            *self = Self { tables, revision: self.revision, ..Self::default() };
        }
    }

    /// The tables of the main stream whose target has got a column, with the target's definition.
    fn arrived(&self, core: &Coordinator, rounds: &Rounds) -> Vec<(MissingColumns, Table)> {
        let found = self.found.borrow();
        let mut arrived = Vec::new();
        for missing in self.tables.iter().filter(|it| is_in_main(core, rounds, it)) {
            let there = found.get(&missing.target).filter(|it| missing.has_arrived(it));
            arrived.extend(there.map(|there| (missing.clone(), there.clone())));
        }

        arrived
    }
}

/// Keeps the polls running, and has the columns that they have found written and filled.
pub(in crate::streams) async fn steer(streams: &mut Streams) -> Result<(), EarlyEnd> {
    let watch = &mut streams.checks.missing_columns;
    watch.follow(&streams.core);
    if watch.poller.is_empty() && !watch.tables.is_empty() {
        let reader = TableDefReader::new(streams.ownership.target.connector().clone());
        let targets = watch.tables.iter().map(|missing| missing.target.clone()).collect();
        let run = Box::pin(poll(reader, targets, watch.found.clone()));
        watch.poller.spawn(background::run(run).in_current_span());
    }

    if watch.arrived(&streams.core, &streams.rounds).is_empty() {
        return Ok(());
    }

    Box::pin(streams.begin_control()).await?;
    streams.close_stream(StreamId::MAIN).await?;

    // The stream's last commits may have altered or suspended a table.
    streams.checks.missing_columns.follow(&streams.core);
    for (missing, there) in streams.checks.missing_columns.arrived(&streams.core, &streams.rounds) {
        let Some(entry) = missing.unmarked(&streams.core, &there) else { continue };
        let statements =
            table_defs::put(&streams.ownership.target, std::slice::from_ref(&entry), &[]);
        streams.control.write(&statements).await?;
        info!(table = %entry.table, "the target has got a skipped column, which is filled now");

        // A comparison that has begun earlier does not cover the column.
        streams.core.end_check(&entry.table, entry.from_sequence_number);
        streams.checks.running.take_if(|check| check.comparison.table == entry.table);
        streams.core.committed(Metadata { table_defs: vec![entry], suspended: Vec::new() });
    }

    streams.send_checks();
    streams.notify_validator();

    Ok(())
}

fn is_in_main(core: &Coordinator, rounds: &Rounds, missing: &MissingColumns) -> bool {
    !rounds.is_first_copy() && core.stream_of(&missing.table) == Some(StreamId::MAIN)
}

async fn poll(
    mut reader: TableDefReader,
    targets: Vec<TableName>,
    found: watch::Sender<Definitions>,
) {
    loop {
        let began = Instant::now();
        let mut definitions = Definitions::new();
        for target in &targets {
            match reader.read(target).await {
                Ok(table_def) => definitions.extend(table_def.map(|it| (target.clone(), it))),
                Err(error) => debug!(table = %target, %error, "cannot look for a skipped column"),
            }
        }

        found.send_replace(definitions);
        sleep(began.elapsed().saturating_mul(REST_FACTOR).clamp(PAUSE, 60 * PAUSE)).await;
    }
}
