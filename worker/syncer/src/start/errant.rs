//! Lets a subtask switch between a replica and its primary although the replica has errant GTIDs.
//!
//! A checkpoint from the replica contains these GTIDs, so the GTID check would refuse the primary.
//! At a start on a server that lacks them, they are therefore removed from all stored positions,
//! and restored on one that has them again. [`dm_fence::errant`] decides whether that is safe.
//!
//! Each progress row needs a transaction of its own. So the decision is stored first, as `pending`,
//! and the next start completes an interrupted adjustment, on whichever server.

use std::{future::pending, time::Duration};

use dm_feed::log_end::LogEnd;
use dm_fence::{
    ProgressRow, StreamId, TableProgress,
    errant::{Adjustment, Record, Server},
};
use dm_model::{
    Flavor, GtidSet,
    error::{Report, Retry},
    server::Channels,
};
use dm_mysql::{
    Purpose,
    connector::background,
    gtid_check::MISSING,
    replica_status::{self, Replication},
};
use dm_store::{errant, fence::SqlWrite, validation::ValidationStore};
use dm_subtask::{end::EarlyEnd, ownership::Ownership};
use mysql_async::Conn;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{
    EngineStart,
    unlogged::{self, stored_rows},
};
use crate::{idle_row, table_defs};

/// How often a replica is identified again, because its address may lead to another one by now.
const ROLE_PERIOD: Duration = Duration::from_secs(60);
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// The target's positions, and its record of errant GTIDs.
pub(super) struct Stored {
    streams: Vec<TableProgress>,
    record: Record,
}

/// What [`adjust`] compares. It holds until a position is written.
pub(super) struct Reading {
    stored: Stored,
    server: Option<Server>,
    is_replica: bool,
    /// The source's `gtid_purged`.
    pub(super) purged: GtidSet,
}

impl Stored {
    /// `conn` leads to the target.
    pub(super) async fn read(conn: &mut Conn, ownership: &Ownership) -> dm_mysql::Result<Self> {
        let Ownership { target, config, .. } = ownership;
        let streams = errant::streams(conn, target).await?;
        Ok(Self { streams, record: errant::load(conn, target, config).await? })
    }
}

impl Reading {
    /// Asks the source, on two connections at once.
    pub(super) async fn with_source(
        ownership: &Ownership,
        stored: Stored,
    ) -> dm_mysql::Result<Self> {
        let source = &ownership.source;
        // The role is stored under the server's name, so both must come from one connection.
        let of_server = async {
            let mut conn = source.borrow_connection().await?;
            let found = conn.facts().await?;
            let server = errant::server(&mut conn, &found).await?;
            let replication = replica_status::replication(&mut conn, &found).await?;
            conn.give_back().await;
            Ok((server, replication != Replication::None))
        };

        let ((server, is_replica), purged) =
            futures::try_join!(of_server, unlogged::purged(source))?;
        Ok(Self { stored, server, is_replica, purged })
    }
}

/// Makes all positions fit the source's current server, and records whether that is a replica. It
/// reads both servers, unless that was done already.
///
/// # Errors
/// 60032 if errant GTIDs cannot be removed, as for all GTIDs that another server may still have.
pub(super) async fn adjust(
    ownership: &Ownership,
    start: &mut EngineStart,
    reading: Option<Reading>,
) -> Result<(), EarlyEnd> {
    let Ownership { target, config, .. } = ownership;
    if !matches!(start.resume.location.gtid, Some(GtidSet::MySql(_))) {
        return Ok(());
    }

    let Reading { stored: Stored { streams, record: stored }, server, is_replica, .. } =
        if let Some(reading) = reading {
            reading
        } else {
            let mut conn = target.connector().for_purpose(Purpose::Check).borrow().await?;
            let stored = Stored::read(&mut conn, ownership).await?;
            conn.give_back().await;
            Reading::with_source(ownership, stored).await?
        };
    let Some(server) = server else { return Ok(()) };

    let mut record = stored
        .plan(&streams, &server, &config.accepted_errant_gtids)
        .map_err(|it| Report { code: MISSING.number, ..Report::of(&it, Retry::Backoff) })?;
    record.set_role(&server.uuid, is_replica);
    if record != stored {
        write(ownership, start, &[errant::put(target, config, &record)]).await?;
    }

    if let Some(adjustment) = record.pending.take() {
        // The target may have changes of errant transactions that this server lacks, or the
        // reverse. So the validator is asked for a new pass.
        ValidationStore::connect(config).await?.request_pass().await?;

        let mut statements = apply(ownership, start, &adjustment).await?;
        statements.push(errant::put(target, config, &record));
        write(ownership, start, &statements).await?;
        report(ownership, &adjustment);
    }

    ownership.errant.begin(record);
    Ok(())
}

/// Records a promotion or demotion of the source while the subtask runs. A shared poll already
/// lists the source's replication channels, but does not say which server has answered. So a change
/// in it only triggers a query of our own.
pub(crate) async fn watch_role(ownership: &Ownership) -> ! {
    if ownership.source.flavor != Flavor::MySql || !ownership.config.enable_gtid {
        pending::<!>().await
    }

    let mut polls = LogEnd::follow(&ownership.source);

    // Whether the source was a replica at the last query, and the time of that query.
    let mut last: Option<(bool, Instant)> = None;
    loop {
        let reading = polls.next_channels().await;
        let Some(Channels::Listed(channels)) = &reading.channels else { continue };
        let is_current = match last {
            Some((true, asked_at)) => !channels.is_empty() && asked_at.elapsed() < ROLE_PERIOD,
            Some((false, _)) => channels.is_empty(),
            None => false,
        };

        if !is_current
            && let Ok(Ok((server, is_replica))) =
                timeout(ANSWER_LIMIT, background::run(Box::pin(role(ownership)))).await
        {
            ownership.errant.update(|record| record.set_role(&server, is_replica));
            last = Some((is_replica, Instant::now()));
        }
    }
}

/// Deletes the record of errant GTIDs for `--start-time`. That may follow a reset of the source,
/// after which the server assigns the same GTIDs to other transactions. See the MySQL manual, "GTID
/// Life Cycle".
pub(super) async fn forget(ownership: &Ownership, start: &mut EngineStart) -> Result<(), EarlyEnd> {
    let Ownership { target, config, .. } = ownership;
    let mut conn = target.connector().for_purpose(Purpose::Check).borrow().await?;
    let stored = errant::load(&mut conn, target, config).await?;
    conn.give_back().await;

    if stored != Record::default() {
        write(ownership, start, &[errant::put(target, config, &Record::default())]).await?;
    }
    Ok(())
}

/// The UUID of the source's server, and whether it is a replica.
async fn role(ownership: &Ownership) -> dm_mysql::Result<(String, bool)> {
    let mut conn = ownership.source.check_connection().await?;
    let found = dm_mysql::facts(&mut conn).await?;
    let replication = replica_status::replication(&mut conn, &found).await?;
    let _closed = conn.disconnect().await;

    Ok((found.server_uuid, replication != Replication::None))
}

/// Adjusts `start` and all progress rows. Returns the statements for the detached tables.
async fn apply(
    ownership: &Ownership,
    start: &mut EngineStart,
    adjustment: &Adjustment,
) -> Result<Vec<SqlWrite>, EarlyEnd> {
    for stream in StreamId::CATCH_UP.into_iter().chain([StreamId::TABLE_COPY]) {
        apply_to_rows(ownership, &mut stored_rows(ownership, stream).await?, adjustment).await?;
    }

    apply_to_rows(ownership, &mut start.rows, adjustment).await?;
    if let Some(resume) = dm_fence::resume(&start.rows, StreamId::MAIN) {
        start.resume = resume;
    }

    let mut statements = Vec::new();
    for row in &mut start.detached {
        adjustment.apply_to_table(&mut row.progress);
        statements.push(table_defs::put_table(&ownership.target, row));
    }

    Ok(statements)
}

async fn apply_to_rows(
    ownership: &Ownership,
    rows: &mut [ProgressRow],
    adjustment: &Adjustment,
) -> Result<(), EarlyEnd> {
    let removed = GtidSet::MySql(adjustment.removed.clone());

    for row in rows {
        let mut progress = idle_row::progress_of(row);
        adjustment.apply(&mut progress.low_watermark_location.gtid);
        progress.committed_above_gtid = progress.committed_above_gtid.map(|it| it.minus(&removed));

        if progress != idle_row::progress_of(row) {
            idle_row::advance(ownership, row, progress, &[]).await?;
        }
    }

    Ok(())
}

async fn write(
    ownership: &Ownership,
    start: &mut EngineStart,
    statements: &[SqlWrite],
) -> Result<(), EarlyEnd> {
    let Some(row) = start.rows.first_mut() else { return Ok(()) };
    idle_row::write(ownership, row, statements).await
}

fn report(ownership: &Ownership, Adjustment { removed, restored }: &Adjustment) {
    warn!(%removed, %restored, "the checkpoint's errant GTIDs were adjusted to the source");

    for (gtids, verb) in [(removed, "without"), (restored, "after")] {
        if !gtids.is_empty() {
            let text = format!("replication continues {verb} the errant GTIDs {gtids}");
            ownership.context.cell.recent_ddls().push(text);
        }
    }
}
