//! Continues after `SET GLOBAL gtid_purged`, with which a dump of MySQL begins.
//!
//! The statement adds GTIDs to `gtid_executed` that are in no binlog (MySQL manual, "GTID Life
//! Cycle"). Replication can then never reach the source's GTID set, and the source refuses the next
//! stream. So [`watch`] ends the run, and the next start [`adopt`]s these GTIDs: it adds them to
//! every stored location.
//!
//! The dump's rows are not in the binlog either, and it may have replaced replicated tables. A task
//! that reconciles its shards finds new tables by itself, and compares all others with the source.
//! Any other task needs the user's consent.

use std::{future::pending, time::Duration};

use dm_config::SubtaskConfig;
use dm_feed::{Source, log_end::LogEnd};
use dm_fence::{ProgressRow, Resume, StreamId};
use dm_model::{
    Flavor, GtidSet, Location,
    error::{Class, Code, Level, Report, Retry, Scope},
};
use dm_mysql::{Purpose, binlog_gap::BinlogSettings, connector::background, schema};
use dm_replication::{name_case::Spelling, tables::table_list};
use dm_store::fence::{SqlWrite, stream, table_check};
use dm_subtask::{
    end::{EarlyEnd, UnitEnd},
    ownership::Ownership,
};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::EngineStart;
use crate::{idle_row, table_defs};

const UNLOGGED: Code = Code::new(
    63320,
    Class::SyncUnit,
    Scope::Upstream,
    Level::High,
    "To continue without these transactions, add `gtid_purged` to `ignore-checking-items` with \
     `config task update`, and run `resume-task`. Then run `table copy` for each replicated table \
     that the dump has loaded. A dump with `--set-gtid-purged=OFF` needs none of this.",
);

/// The error with which the source's refusal of a stream is reported.
const CANNOT_READ: u32 = 36069;
const PERIOD: Duration = Duration::from_secs(3);
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// Returns when the source has unlogged GTIDs, with the request to take over again.
///
/// The source is asked for them only if replication has not reached the GTID set that the source
/// had one `PERIOD` ago, and has either not advanced or already passed the position of that set.
pub(crate) async fn watch(ownership: &Ownership) -> EarlyEnd {
    if ownership.source.flavor != Flavor::MySql || !ownership.config.enable_gtid {
        return pending().await;
    }

    let mut end = LogEnd::follow(&ownership.source);
    let progress = || ownership.context.cell.read().progress.location;

    loop {
        let goal = end.last().location;
        let earlier = progress();
        sleep(PERIOD).await;

        let applied = progress();
        if !goal.is_empty()
            && !applied.has_reached(&goal)
            && (applied == earlier || applied.position.has_reached(&goal.position))
            && let Some(restart) = restart(ownership).await
        {
            return restart;
        }
    }
}

/// Replaces the failure of a stream that was opened before [`watch`] could notice the GTIDs.
pub(crate) async fn explain(ownership: &Ownership, end: EarlyEnd) -> EarlyEnd {
    match &end {
        EarlyEnd::End(UnitEnd::Failed(failure))
            if failure.report.code == CANNOT_READ && failure.report.retry == Retry::Never =>
        {
            restart(ownership).await.unwrap_or(end)
        }
        EarlyEnd::End(_) | EarlyEnd::TakeOverAgain(_) => end,
    }
}

/// Adds the unlogged GTIDs, if there are any, to all locations: streams can only meet if their sets
/// are equal. The main stream comes last, so the next start repeats an interrupted attempt.
/// `known` is the result of [`purged`], if this start has one.
pub(super) async fn adopt(
    ownership: &Ownership,
    start: &mut EngineStart,
    known: Option<GtidSet>,
) -> Result<(), EarlyEnd> {
    if let (Some(purged), Some(read)) = (known, &start.resume.location.gtid)
        && purged.minus(read).is_empty()
    {
        return Ok(());
    }
    let Some(gtids) = find(ownership, &start.resume).await? else { return Ok(()) };

    let mut statements = if ignores(&ownership.config, "gtid_purged") {
        start.replicated.iter().for_each(|table| ownership.validator.suspect(table.clone()));
        Vec::new()
    } else if reconciles(&ownership.config) && are_foreign(&gtids, &start.resume) {
        compare_all(ownership, start)
    } else {
        return Err(Report::new(UNLOGGED, Retry::Never, describe(&gtids)).into());
    };

    for row in &mut start.detached {
        add(&mut row.progress.start.location, &gtids);
        row.progress.gtids.iter_mut().for_each(|set| set.union(&gtids));
        statements.push(table_defs::put_table(&ownership.target, row));
    }

    for stream in StreamId::CATCH_UP {
        store(ownership, &mut stored_rows(ownership, stream).await?, &gtids, &[]).await?;
    }
    store(ownership, &mut start.rows, &gtids, &statements).await?;
    add(&mut start.resume.location, &gtids);

    warn!(%gtids, "the source has unlogged GTIDs; replication continues without them");
    let text = format!("{}; replication continues", describe(&gtids));
    ownership.context.cell.recent_ddls().push(text);

    Ok(())
}

/// The `gtid_purged` of a MySQL.
pub(super) async fn purged(source: &Source) -> dm_mysql::Result<GtidSet> {
    let mut conn = source.borrow_connection().await?;
    let purged = schema::gtid_purged(&mut conn, Flavor::MySql).await?;
    conn.give_back().await;

    Ok(purged)
}

/// The request to take over again, if the source has unlogged GTIDs. `None` also if a server does
/// not answer, which replication reports by itself.
async fn restart(ownership: &Ownership) -> Option<EarlyEnd> {
    let search = Box::pin(async {
        let rows = stored_rows(ownership, StreamId::MAIN).await.ok()?;
        find(ownership, &dm_fence::resume(&rows, StreamId::MAIN)?).await.ok()?
    });

    let gtids = timeout(ANSWER_LIMIT, background::run(search)).await.ok()??;
    Some(EarlyEnd::TakeOverAgain(Report::new(UNLOGGED, Retry::Backoff, describe(&gtids))))
}

/// The GTIDs in the source's `gtid_purged` that `resume` lacks, if they were never logged. That is
/// certain if `resume` is a position of this server, and the server still has its binlog file: no
/// transaction after it can have been purged.
async fn find(ownership: &Ownership, resume: &Resume) -> dm_mysql::Result<Option<GtidSet>> {
    let Some(read @ GtidSet::MySql(_)) = &resume.location.gtid else { return Ok(None) };

    let mut conn = ownership.source.borrow_connection().await?;
    let missing = schema::gtid_purged(&mut conn, Flavor::MySql).await?.minus(read);

    let mut is_unlogged = false;
    if !missing.is_empty() {
        let server = conn.facts().await?;
        let files = schema::binary_logs(&mut conn).await?;
        let settings = BinlogSettings::read(&mut conn, &server).await?;

        // A replica that does not log its updates keeps adding such GTIDs, and has its own error.
        is_unlogged = server.server_uuid == resume.source_uuid
            && files.iter().any(|file| file.name == resume.location.position.file)
            && settings.replica_gap(&mut conn, &server).await?.is_none();
    }

    conn.give_back().await;
    Ok(is_unlogged.then_some(missing))
}

fn ignores(config: &SubtaskConfig, item: &str) -> bool {
    config.ignore_checking_items.iter().any(|ignored| ignored == item)
}

/// Whether the task can repair the effects of a dump by comparing its tables with the source. With
/// filters it cannot, because the target then differs from the source on purpose.
fn reconciles(config: &SubtaskConfig) -> bool {
    config.reconciles_shards()
        && config.filters.is_empty()
        && config.expression_filters.is_empty()
        && config.dump.row_condition().is_none()
}

/// Whether all GTIDs are of servers that have no part in the source's history, as those of a dump
/// are. Any others are transactions that the source has lost or skipped.
fn are_foreign(gtids: &GtidSet, resume: &Resume) -> bool {
    let (GtidSet::MySql(gtids), Some(GtidSet::MySql(read))) = (gtids, &resume.location.gtid) else {
        return false;
    };

    gtids.iter().all(|(sid, ..)| {
        sid.uuid != resume.source_uuid && read.iter().all(|(known, ..)| known.uuid != sid.uuid)
    })
}

/// Schedules a comparison of each table that replication knows. The cutover waits for them.
fn compare_all(ownership: &Ownership, start: &mut EngineStart) -> Vec<SqlWrite> {
    let spelling = Spelling::with_case(ownership.source.facts.lower_case_table_names == 0);
    let known = table_list::newest(spelling, &start.table_defs);

    let mut statements = Vec::new();
    for table in start.replicated.iter().map(|table| spelling.of_table(table)) {
        if known.get(&table).is_some_and(|row| row.table_def.is_some()) {
            let number = start.to_check.entry(table.clone()).or_insert(start.resume.low_watermark);
            statements.push(table_check::put(&ownership.target, &table, *number));
        }
    }

    statements
}

/// Adds `gtids` to those `rows` from which their stream resumes, and commits `statements` with the
/// first of them.
async fn store(
    ownership: &Ownership,
    rows: &mut [ProgressRow],
    gtids: &GtidSet,
    mut statements: &[SqlWrite],
) -> Result<(), EarlyEnd> {
    let highest = rows.iter().map(|row| row.low_watermark).max();
    let is_current = |row: &&mut ProgressRow| {
        Some(row.low_watermark) == highest && row.low_watermark_location.gtid.is_some()
    };

    for row in rows.iter_mut().filter(is_current) {
        let mut progress = idle_row::progress_of(row);
        add(&mut progress.low_watermark_location, gtids);
        idle_row::advance(ownership, row, progress, std::mem::take(&mut statements)).await?;
    }

    Ok(())
}

pub(super) async fn stored_rows(
    ownership: &Ownership,
    id: StreamId,
) -> Result<Vec<ProgressRow>, EarlyEnd> {
    let mut conn = ownership.target.connector().for_purpose(Purpose::Check).borrow().await?;
    let rows = stream::rows(&mut conn, &ownership.target, id).await?;
    conn.give_back().await;
    Ok(rows)
}

fn add(location: &mut Location, gtids: &GtidSet) {
    location.gtid.iter_mut().for_each(|set| set.union(gtids));
}

fn describe(gtids: &GtidSet) -> String {
    format!(
        "the source's GTIDs {gtids} are not in its binlog, as after a dump that sets GTID_PURGED"
    )
}
