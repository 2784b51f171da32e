//! Finds the start location of replication. The first of these that exists is used: a `--start-time` that was not used
//! yet, the progress rows, the position of the full copy, the task's `meta`. A new start
//! location is written to the progress rows before anything is read, so that the next owner begins at the same
//! position.

use std::collections::BTreeSet;

use dm_config::task::OnRefused;
use dm_copy_plan::coverage::Unfinished;
use dm_feed::{gtids_at, start_time};
use dm_fence::{Intent, Progress, ProgressRow, ReadPoint, Resume, StreamId, intent::discard_at_start_time, resume};
use dm_model::{
    BinlogPosition, GtidSet, Location, TableName,
    error::{Class, Code, Coded, Level, Report, Retry, Scope},
};
use dm_mysql::{Purpose, foreign_keys, schema, schema::TableEntry, time_zone::system_time_zone};
use dm_original_checkpoint::{plan::ImportRefusal, replay::Replay};
use dm_replication::{
    coordinator::FIRST_EXECUTION_NUMBER,
    engine::{Merges, Views},
    merges::repeated_targets,
    name_case::Spelling,
    source::xa::Xid,
    table_check::TablesToCheck,
    table_stream::TableStream,
    tables::table_list,
};
use dm_schema::StoredTableDef;
use dm_store::{
    fence::{
        SqlWrite, chunk, outcome::OWNERSHIP_ENDED, prepared_xa, stream, table_check, table_def, table_stream,
        task_fact, task_fact::Fact,
    },
    source_position,
};
use dm_subtask::{
    end::{EarlyEnd, Failure},
    ownership::{FullCopy, Ownership},
    target::{
        no_appliers, triggers,
        writer::{WriteRefusal, Writer},
    },
};
use mysql_async::prelude::Queryable;
use tracing::{info, warn};

use crate::{file_identity, table_defs};

const BAD_META: Code = Code::new(
    20011,
    Class::Config,
    Scope::Internal,
    Level::High,
    "Please check `meta` of the source in the task configuration file.",
);

const NO_START: Code = Code::new(
    60820,
    Class::SyncUnit,
    Scope::Downstream,
    Level::High,
    "Run `stop-task`, set `meta` to the binlog position that the target has reached, and run `start-task --remove-meta`.",
);

/// Everything an engine starts from.
#[derive(Debug)]
pub(super) struct EngineStart {
    pub(super) resume: Resume,
    pub(super) rows: Vec<ProgressRow>,
    pub(super) table_defs: Vec<StoredTableDef>,
    /// The DDL intents of earlier owners, which the streams resume.
    pub(super) intents: Vec<Intent>,
    /// Tables to compare with the source, because an ALTER may have given their rows other values in the target.
    pub(super) to_check: TablesToCheck,
    /// The full copy has stored the definitions of all tables.
    pub(super) is_copied: bool,
    pub(super) unfinished: Unfinished,
    /// Changes that the original DM may have written before its checkpoint was imported.
    pub(super) replay: Option<Replay>,
    /// Prepared XA transactions that are neither committed nor rolled back, with their events.
    pub(super) prepared: Vec<(Xid, Vec<u8>)>,
    /// Which target tables have several source tables.
    pub(super) merges: Merges,
    /// The source's tables that have foreign keys; empty unless replication applies their cascades.
    pub(super) children: Vec<TableName>,
    /// Names of the time zone that the source calls `SYSTEM`.
    pub(super) source_zone: Vec<String>,
    pub(super) views: Views,
    /// The source's replicated tables as of now.
    pub(super) replicated: Vec<TableName>,
    pub(super) detached: Vec<TableStream>,
    /// Empty while no table can leave the main stream.
    pub(super) control_rows: Vec<ProgressRow>,
}

/// What has to be in the progress rows before anything is read.
enum First {
    /// Keep the stored progress.
    AsStored,
    /// The first location of a new subtask. `server` is empty if the full copy has stored it.
    Fresh { location: Location, server: String },
    /// Restart at a `--start-time`. The committed-above sets belong to the old position and are emptied. So are the
    /// stored table definitions, unless a dump has just been loaded with them.
    Reset { location: Location, forgets_table_defs: bool },
}

/// Finds the start location and stores it.
pub(super) async fn find(ownership: &Ownership) -> Result<EngineStart, EarlyEnd> {
    let copy = ownership.copy.as_ref();
    let target = &ownership.target;
    let StartTables { mut merges, targets, children, source_zone, views, replicated } =
        StartTables::of_source(ownership).await?;
    let mut conn = target.connector().for_purpose(Purpose::Check).connect().await?;
    let mut table_defs = table_defs::load(&mut conn, target).await?;
    let facts = task_fact::load(&mut conn, target).await?;
    let mut replay = task_fact::replay(&mut conn, target).await?;
    let stored = prepared_xa::load(&mut conn, target).await?;
    let mut detached = table_defs::load_tables(&mut conn, target).await?;
    let mut unfinished = table_defs::load_unfinished(&mut conn, target).await?;
    let to_check = table_check::load(&mut conn, target).await?;
    let triggers = triggers::find(&mut conn, &targets, &ownership.takeover.facts).await;
    let _ = conn.disconnect().await;
    // A trigger on a target table would fire for replicated rows, and make changes that the source did not make.
    if let Some(triggers) = triggers? {
        return Err(Failure::new(Report::of(&triggers, Retry::Never)).into());
    }
    // Stored definitions prove an earlier run, so the missing location means that its progress rows were lost.
    if ownership.takeover.taken.resume.location.is_empty() && !table_defs.is_empty() {
        return Err(Failure::new(no_appliers()).into());
    }

    // Choose the location. `facts` are the subtask's notes in the target, such as the `--start-time` last used.
    let first = choose(ownership, copy, facts.start_time.as_deref()).await?;
    // After a reset, the stored XA transactions are discarded: their PREPARE may be read again.
    let is_reset = matches!(first, First::Reset { .. });
    if matches!(first, First::Reset { forgets_table_defs: true, .. }) {
        table_defs.clear();
    }
    for row in detached.iter().filter(|row| is_reset && row.is_detached()) {
        warn!(table = %row.table, "the table was detached from the main stream, and begins at the start time like all others");
    }
    detached.retain(|_| !is_reset);
    let stored = if is_reset { Vec::new() } else { stored };
    let prepared = stored.into_iter().map(|(xid, events)| (Xid::stored(xid), events)).collect();
    let mut rows = ownership.takeover.taken.rows.clone();
    let mut intents = ownership.takeover.taken.intents.clone();
    // A reset reuses sequence numbers, so the old intents are dropped, and their DDLs are stopped if they may still
    // run. DDLs of merged tables are numbered separately, from `FIRST_EXECUTION_NUMBER`, and are kept.
    let sent = if is_reset { discard_at_start_time(&mut intents, FIRST_EXECUTION_NUMBER) } else { Vec::new() };
    if let Some(row) = rows.first_mut() {
        for old in sent {
            warn!(table = %old.target, "ending a DDL from before the start time");
            with_writer(ownership, row, async |writer| writer.end_ddl(&old).await).await?;
        }
    }
    // The positions imported from the original DM do not apply to a new start location.
    if is_reset
        && replay.take().is_some()
        && let Some(row) = rows.first_mut()
    {
        write_in_place(ownership, row, &[task_fact::put(target, &Fact::Replay(None))]).await?;
    }
    persist(ownership, &mut rows, first, facts.start_time.is_some()).await?;
    // A new start time abandons table copies.
    if let Some(row) = rows.first_mut().filter(|_| is_reset && !unfinished.is_empty()) {
        let removed = Vec::from_iter(std::mem::take(&mut unfinished).keys().map(|it| chunk::remove(target, it)));
        write_in_place(ownership, row, &removed).await?;
    }
    let mut resume = resume(&rows, StreamId::MAIN).unwrap_or_else(|| ownership.takeover.taken.resume.clone());
    if !ownership.config.enable_gtid {
        resume.location.gtid = None;
    }
    // Check that the source's binlog was not reset since the position was stored.
    let is_as_stored =
        rows.iter().zip(&ownership.takeover.taken.rows).all(|(now, then)| now.row_version == then.row_version);
    let stored = facts.binlog_file.as_ref().filter(|_| is_as_stored);
    if let Some(identity) = file_identity::check(&ownership.source, &resume, stored).await?
        && let Some(row) = rows.first_mut()
    {
        write_in_place(ownership, row, &[task_fact::put(target, &Fact::BinlogFile(identity))]).await?;
    }
    if ownership.config.enable_gtid && resume.location.gtid.is_none() {
        add_gtids(ownership, &mut rows, &mut resume).await?;
    }
    // The original DM's positions matter until every table has passed them, and are valid only on the same server.
    let is_needed = |replay: &Replay| {
        detached.iter().any(TableStream::is_detached) || !replay.is_passed(&resume.source_uuid, &resume.location)
    };
    let on_source = |replay: Replay| replay.on(&ownership.source.facts.server_uuid).ok_or(ImportRefusal::OtherServer);
    let replay = replay.filter(is_needed).map(on_source).transpose();
    let replay = replay.map_err(|refusal| Failure::new(Report::of(&refusal, Retry::Never)))?;
    let n_appliers = u16::try_from(rows.len()).unwrap_or(u16::MAX);
    // Record the number of progress rows, so that a later start notices if some were deleted.
    if facts.n_appliers < n_appliers
        && let Some(row) = rows.first_mut()
    {
        write_in_place(ownership, row, &[task_fact::put(target, &Fact::Appliers(n_appliers))]).await?;
    }
    // The task's other sources read this list to determine which target tables they share with this one.
    merges.unseen = unseen_tables(ownership, &replicated, &table_defs);
    if let Some(row) = rows.first_mut().filter(|_| !ownership.others.rules().is_empty()) {
        write_in_place(ownership, row, &[task_fact::put(target, &Fact::UnseenTables(merges.unseen.clone()))]).await?;
    }
    let control_rows = control_rows(ownership, &mut rows).await?;
    dm_subtask::fail_point::pass("begin");
    let is_copied = copy.is_some_and(|copy| copy.is_fresh) && !ownership.config.mode.reads_dump();
    Ok(EngineStart {
        resume,
        rows,
        table_defs,
        intents,
        to_check,
        is_copied,
        unfinished,
        replay,
        prepared,
        merges,
        children,
        source_zone,
        views,
        replicated,
        detached,
        control_rows,
    })
}

/// The replicated tables without a stored definition, spelled as in the binlog.
fn unseen_tables(ownership: &Ownership, replicated: &[TableName], table_defs: &[StoredTableDef]) -> Vec<TableName> {
    let spelling = Spelling::with_case(ownership.source.facts.lower_case_table_names == 0);
    let newest = table_list::newest(spelling, table_defs);
    let is_unseen = |table: &TableName| newest.get(table).is_none_or(|row| row.table_def.is_none());
    replicated.iter().map(|table| spelling.of_table(table)).filter(is_unseen).collect()
}

/// Adds the GTID set to a stored binlog position, so that replication can continue after a failover of the source.
async fn add_gtids(ownership: &Ownership, rows: &mut [ProgressRow], resume: &mut Resume) -> Result<(), EarlyEnd> {
    let (source, location) = (&ownership.source, resume.location.clone());
    let server = &source.facts.server_uuid;
    let mut conn = ownership.target.connector().for_purpose(Purpose::Check).connect().await?;
    let is_all = source_position::is_all_progress(&mut conn, &ownership.target, resume).await;
    let _closed = conn.disconnect().await;
    // A GTID set can replace the position only if the position alone describes the progress, on this same server.
    if !is_all? || !(resume.source_uuid.is_empty() || resume.source_uuid == *server) {
        warn!(%location, "replication continues by position: a later start with nothing committed ahead finds its GTIDs");
        return Ok(());
    }
    let gtid = match gtids_at::find(source, &location.position).await {
        // Replication will hit the same error, and report it with its position.
        Err(report) if report.retry == Retry::Never => None,
        found => found?,
    };
    if gtid.is_none() {
        warn!(%location, "replication continues by position: the binlog does not show its GTIDs");
        return Ok(());
    }
    resume.location.gtid = gtid;
    resume.source_uuid.clone_from(server);
    for row in rows.iter_mut().filter(|row| row.low_watermark == resume.low_watermark) {
        let progress =
            Progress { low_watermark_location: resume.location.clone(), source_uuid: server.clone(), ..unchanged(row) };
        write(ownership, row, progress, &[]).await?;
    }
    info!(location = %resume.location, "replication continues by GTIDs");
    Ok(())
}

/// The rows of the control stream. They are created when a table may first leave the main stream.
async fn control_rows(ownership: &Ownership, main_rows: &mut [ProgressRow]) -> Result<Vec<ProgressRow>, EarlyEnd> {
    let Ownership { config, context, control_rows, .. } = ownership;
    let is_needed = config.is_sharded()
        || [config.on_refused_row, config.on_refused_ddl].contains(&OnRefused::Suspend)
        || !context.desired.borrow().table_commands.is_empty();
    match main_rows.first_mut().filter(|_| is_needed && control_rows.is_empty()) {
        Some(row) => create_control_rows(ownership, row).await,
        None => Ok(control_rows.clone()),
    }
}

/// Creates the progress rows of the control stream. The write is fenced by `row`, a row of the main stream that no
/// applier is using.
pub(super) async fn create_control_rows(
    ownership: &Ownership,
    row: &mut ProgressRow,
) -> Result<Vec<ProgressRow>, EarlyEnd> {
    /// One applier moves tables between streams. The others execute the DDL of merged tables, and more are added if
    /// these are busy for long.
    const N_APPLIERS: u16 = 4;
    let target = &ownership.target;
    let (progress, slicing) = (unchanged(row), row.slicing);
    write(
        ownership,
        row,
        progress,
        &stream::reset(target, StreamId::CONTROL, N_APPLIERS, slicing, &ReadPoint::default()),
    )
    .await?;
    let first =
        |applier| ProgressRow::first(StreamId::CONTROL, applier, target.cluster_id.clone(), target.epoch, slicing);
    Ok((0..N_APPLIERS).map(first).collect())
}

/// Chooses the start location, in the order of precedence that the module header gives.
async fn choose(
    ownership: &Ownership,
    copy: Option<&FullCopy>,
    used_start_time: Option<&str>,
) -> Result<First, EarlyEnd> {
    let context = &ownership.context;
    if let Some(text) = &context.assignment.start_time {
        let is_used = used_start_time == context.assignment.start_time_note().as_deref();
        context.cell.update(|view| view.consumed.start_time = is_used);
        if !is_used {
            let location = start_time::find(&ownership.source, text).await?;
            info!(%location, start_time = %text, "beginning at the start time");
            return Ok(First::Reset { location, forgets_table_defs: !copy.is_some_and(|copy| copy.is_fresh) });
        }
    }
    if !ownership.takeover.taken.resume.location.is_empty() {
        return Ok(First::AsStored);
    }
    if let Some(copy) = copy {
        return Ok(First::Fresh { location: copy.location.clone(), server: String::new() });
    }
    let location = match &ownership.config.meta {
        Some(meta) => of_meta(ownership, meta).await?,
        None => {
            // Without `meta`, `start-task` stores a position unless the source has no binlog; `end_of_log` reports that
            // case. Guessing a position here would lose or repeat rows.
            ownership.source.end_of_log().await?;
            let message = "the task has no `meta`, and the target has no checkpoint of it";
            return Err(Report::new(NO_START, Retry::Never, message).into());
        }
    };
    Ok(First::Fresh { location, server: ownership.source.facts.server_uuid.clone() })
}

async fn of_meta(ownership: &Ownership, meta: &dm_config::task::Meta) -> Result<Location, EarlyEnd> {
    if meta.is_empty() {
        return Err(
            Failure::new(Report::new(BAD_META, Retry::Never, "`meta` is empty, and no start time is given")).into()
        );
    }
    let position = BinlogPosition::new(meta.binlog_name.clone(), meta.binlog_pos.max(BinlogPosition::FIRST_OFFSET));
    let gtid = match Some(meta.binlog_gtid.as_str()).filter(|text| !text.trim().is_empty()) {
        Some(text) => Some(GtidSet::parse(ownership.source.flavor, text).map_err(|error| {
            Failure::new(Report::new(BAD_META, Retry::Never, "binlog-gtid is not valid").with_cause(error.to_string()))
        })?),
        None if ownership.config.enable_gtid => gtid_at(ownership, &position).await?,
        None => None,
    };
    Ok(Location::new(position, gtid))
}

/// The GTID set at a position. Only MariaDB has a function for it; otherwise [`add_gtids`] reads the binlog.
async fn gtid_at(ownership: &Ownership, position: &BinlogPosition) -> Result<Option<GtidSet>, EarlyEnd> {
    if ownership.source.flavor != dm_model::Flavor::MariaDb {
        return Ok(None);
    }
    let mut conn = ownership.source.check_connection().await?;
    let asked: mysql_async::Result<Option<Option<String>>> =
        conn.exec_first("SELECT BINLOG_GTID_POS(?, ?)", (position.file.as_str(), position.offset)).await;
    let _ = conn.disconnect().await;
    let text = asked.ok().flatten().flatten().unwrap_or_default();
    Ok(GtidSet::parse(ownership.source.flavor, &text).ok().filter(|set| !set.is_empty()))
}

/// Writes the start location through the appliers' progress rows, under the fence. `has_used_one`: the target has a
/// note of an earlier `--start-time`.
async fn persist(
    ownership: &Ownership,
    rows: &mut [ProgressRow],
    first: First,
    has_used_one: bool,
) -> Result<(), EarlyEnd> {
    let wanted_time = ownership.context.assignment.start_time_note();
    match first {
        First::AsStored => {
            // the start time was used and the leader has forgotten it: the same text may be given again later
            if has_used_one
                && wanted_time.is_none()
                && let Some(row) = rows.first_mut()
            {
                let statements = [task_fact::put(&ownership.target, &Fact::StartTime(None))];
                let progress = unchanged(row);
                write(ownership, row, progress, &statements).await?;
            }
            Ok(())
        }
        First::Fresh { location, server } => {
            if let Some(row) = rows.first_mut() {
                let source_uuid = if server.is_empty() { row.source_uuid.clone() } else { server };
                let progress = Progress { low_watermark_location: location, source_uuid, ..unchanged(row) };
                write(ownership, row, progress, &[]).await?;
            }
            Ok(())
        }
        First::Reset { location, forgets_table_defs } => {
            // Numbering continues after the highest committed transaction, so that no watermark moves backwards.
            let highest = rows
                .iter()
                .map(|row| row.committed_above.last().unwrap_or(row.low_watermark).max(row.low_watermark))
                .max()
                .unwrap_or_default();
            for (idx, row) in rows.iter_mut().enumerate() {
                let mut statements = Vec::new();
                if idx == 0 {
                    // Mark the start time as used together with the first new location. Otherwise a restart would
                    // rewind again, and apply changes twice.
                    let used = wanted_time.clone().map(|text| Fact::StartTime(Some(text)));
                    statements.extend(used.map(|fact| task_fact::put(&ownership.target, &fact)));
                    statements.push(prepared_xa::clear(&ownership.target));
                    statements.push(table_stream::clear(&ownership.target));
                    if forgets_table_defs {
                        statements.push(table_def::clear(&ownership.target));
                        statements.push(task_fact::put(&ownership.target, &Fact::ListedRules(None)));
                    }
                    statements.push(stream::clear_intents(&ownership.target, FIRST_EXECUTION_NUMBER));
                }
                let progress = Progress {
                    low_watermark: highest,
                    low_watermark_location: location.clone(),
                    committed_above: dm_fence::CommittedAbove::new(),
                    committed_above_gtid: None,
                    source_uuid: ownership.source.facts.server_uuid.clone(),
                    ..unchanged(row)
                };
                write(ownership, row, progress, &statements).await?;
            }
            ownership.context.cell.announce(|view| view.consumed.start_time = true);
            Ok(())
        }
    }
}

fn unchanged(row: &ProgressRow) -> Progress {
    Progress {
        transactions: Vec::new(),
        low_watermark: row.low_watermark,
        low_watermark_location: row.low_watermark_location.clone(),
        committed_above: dm_fence::CommittedAbove::new(),
        committed_above_gtid: row.committed_above_gtid.clone(),
        source_uuid: row.source_uuid.clone(),
        src_ts: row.src_ts,
    }
}

/// Stores that a closed stream has committed or skipped everything up to `point`.
pub(super) async fn store_point(ownership: &Ownership, row: &ProgressRow, point: ReadPoint) -> Result<(), EarlyEnd> {
    let ReadPoint { number: low_watermark, location: low_watermark_location, source_uuid } = point;
    let progress =
        Progress { low_watermark, low_watermark_location, source_uuid, committed_above_gtid: None, ..unchanged(row) };
    let mut writer = ownership.writer(row.clone());
    let written = writer.advance(progress, &[]).await;
    writer.close().await;
    written.map_err(WriteRefusal::into_early_end)
}

/// As [`write`], but leaves the progress unchanged.
pub(super) async fn write_in_place(
    ownership: &Ownership,
    row: &mut ProgressRow,
    statements: &[SqlWrite],
) -> Result<(), EarlyEnd> {
    let progress = unchanged(row);
    write(ownership, row, progress, statements).await
}

/// Writes through the row's own applier, under the fence.
async fn write(
    ownership: &Ownership,
    row: &mut ProgressRow,
    progress: Progress,
    statements: &[SqlWrite],
) -> Result<(), EarlyEnd> {
    with_writer(ownership, row, async |writer| writer.advance(progress, statements).await).await
}

/// Runs `work` on a temporary fenced connection, and updates `row`. The writer is *doubtful* if anything other than a
/// plain commit happened, such as a lost answer.
async fn with_writer(
    ownership: &Ownership,
    row: &mut ProgressRow,
    work: impl AsyncFnOnce(&mut Writer) -> Result<(), WriteRefusal>,
) -> Result<(), EarlyEnd> {
    let mut writer = ownership.writer(row.clone());
    let written = work(&mut writer).await;
    let is_doubtful = writer.is_doubtful();
    *row = writer.close().await;
    written.map_err(WriteRefusal::into_early_end)?;
    if is_doubtful {
        // the row in the target may have a newer version than ours; a takeover reads it
        let report =
            Report::new(OWNERSHIP_ENDED, Retry::Backoff, "the beginning is written; its progress row is read again");
        return Err(EarlyEnd::TakeOverAgain(report));
    }
    Ok(())
}

/// Facts derived from the source's current tables.
pub(super) struct StartTables {
    pub(super) replicated: Vec<TableName>,
    merges: Merges,
    /// The target tables that the replicated tables are routed to.
    targets: BTreeSet<TableName>,
    pub(super) children: Vec<TableName>,
    /// Names of the time zone that the source calls `SYSTEM`.
    source_zone: Vec<String>,
    pub(super) views: Views,
}

impl StartTables {
    pub(super) async fn of_source(ownership: &Ownership) -> Result<Self, EarlyEnd> {
        let mut conn = ownership.source.check_connection().await?;
        let (entries, source_zone) = (schema::table_names(&mut conn).await, system_time_zone(&mut conn).await);
        let needs_keys = ownership.applies_cascades() || ownership.config.is_sharded();
        let children = if needs_keys { foreign_keys::children(&mut conn).await } else { Ok(Vec::new()) };
        // if the disconnect fails, the server closes the connection
        let _ = conn.disconnect().await;
        let mut merges =
            Merges { others: ownership.others.clone(), is_sharded: ownership.config.is_sharded(), ..Merges::default() };
        let (mut targets, mut replicated) = (Vec::new(), Vec::new());
        let is_replicated =
            |entry: &TableEntry| entry.is_table() && ownership.rules.block_allow.allows_table(&entry.name);
        let entries = entries?;
        let views = Views::new(entries.iter().map(|entry| (entry.name.clone(), entry.is_view())));
        for entry in entries.into_iter().filter(is_replicated) {
            let routed = ownership.rules.router.route_table(&entry.name, ownership.context.id.source.as_str());
            let routed = routed.map_err(|error| Failure::new(Report::of(&error as &dyn Coded, Retry::Never)))?;
            targets.push(routed.table);
            replicated.push(entry.name);
        }
        merges.targets = repeated_targets(&targets);
        let targets = BTreeSet::from_iter(targets);
        Ok(Self { replicated, merges, targets, children: children?, source_zone: source_zone?, views })
    }
}
