//! Prepares replication after a takeover: finds the location at which it starts, and loads the
//! state that goes with it.
//!
//! A worker keeps nothing on disk, so all that an earlier owner knew is read from the target's meta
//! tables. Usually replication then continues where the progress rows say. [`origin`] covers the
//! other cases: a new subtask, and an operator's `--start-time`.
//!
//! Whatever is decided here is written to the target, under the fence, before the first binlog
//! event is read. A transaction's sequence number counts from the start location. If an owner
//! crashed and its successor chose another location, the numbers in the progress rows would denote
//! other transactions (exactly-once.md rule 10).

mod added_tables;
pub(crate) mod errant;
mod gtids;
mod origin;
mod source_tables;
mod start_time;
pub(crate) mod unlogged;

use std::collections::BTreeSet;

use dm_config::task::OnRefused;
use dm_copy_plan::coverage::Unfinished;
use dm_fence::{Intent, Progress, ProgressRow, Resume, StreamId};
use dm_model::{
    GtidSet, Location, TableName,
    error::{Report, Retry},
};
use dm_mysql::{Borrowed, Purpose, batch};
use dm_original_checkpoint::{plan::ImportRefusal, replay::Replay};
use dm_replication::{
    engine::{Merges, Views},
    name_case::Spelling,
    source::xa::Xid,
    table_check::TablesToCheck,
    table_stream::TableStream,
    tables::table_list,
};
use dm_schema::StoredTableDef;
use dm_shard::MergedTable;
use dm_store::fence::{
    copy_incident::newer_rows,
    merged_table, prepared_xa,
    selection::{self, Selection},
    table_check,
    task_fact::{self, BinlogFileIdentity, Fact, TaskFacts},
};
use dm_subtask::{
    end::{EarlyEnd, Failure},
    ownership::Ownership,
    target::{no_appliers, triggers},
};
use futures::TryFutureExt as _;

use self::origin::Origin;
pub(super) use self::{added_tables::AddedTables, source_tables::SourceTables};
use crate::{file_identity, idle_row, table_defs};

/// Everything that replication starts from.
#[derive(Debug)]
pub(super) struct EngineStart {
    /// Where the main stream starts to read, and which transactions after that are committed
    /// already.
    pub(super) resume: Resume,
    /// The main stream's progress rows, one for each applier.
    pub(super) rows: Vec<ProgressRow>,
    /// The definitions of the source tables as of `resume`. The source itself shows only the
    /// current ones.
    pub(super) table_defs: Vec<StoredTableDef>,
    /// The DDL statements that earlier owners have begun. The streams complete them instead of
    /// sending them again.
    pub(super) intents: Vec<Intent>,
    /// Tables to compare with the source, because an ALTER may have given their rows other values
    /// in the target.
    pub(super) to_check: TablesToCheck,
    /// The full copy has stored the definitions of all tables.
    pub(super) is_copied: bool,
    /// The tables whose copy is incomplete, with the key ranges that the target has.
    pub(super) unfinished: Unfinished,
    /// The tables that were copied without a snapshot.
    pub(super) newer_rows: newer_rows::Records,
    /// Changes that the original DM may have written before its checkpoint was imported.
    pub(super) replay: Option<Replay>,
    /// Prepared XA transactions that are neither committed nor rolled back, with their events.
    pub(super) prepared: Vec<(Xid, Vec<u8>)>,
    /// Which target tables have several source tables.
    pub(super) merges: Merges,
    /// See [`SourceTables::children`].
    pub(super) children: Vec<TableName>,
    /// Names of the time zone that the source calls `SYSTEM`.
    pub(super) source_zone: Vec<String>,
    pub(super) views: Views,
    /// The source's current tables that the task replicates.
    pub(super) replicated: Vec<TableName>,
    /// The stream and the progress of each table that has left the main stream.
    pub(super) detached: Vec<TableStream>,
    /// The progress rows of the control stream. Empty while no table can leave the main stream.
    pub(super) control_rows: Vec<ProgressRow>,
    /// The state of the shard-DDL lock of each merged table.
    pub(super) merged: Vec<MergedTable>,
    /// The id of the last command for a table that was executed.
    pub(super) last_command: Option<u64>,
    /// What the subtask has migrated until now.
    selection: Option<Selection>,
}

/// Finds the start location, stores it, and returns it with the state that belongs to it.
///
/// # Errors
/// A server has failed, another worker has taken over, or it would be unsafe to replicate: the
/// target has triggers, the progress is lost, or the stored location belongs to another binlog.
pub(super) async fn find(ownership: &Ownership) -> Result<EngineStart, EarlyEnd> {
    let Survey { mut start, facts, checked, reading } = Box::pin(survey(ownership)).await?;
    let purged = reading.as_ref().map(|reading| reading.purged.clone());

    match origin::choose(ownership, facts.start_time.as_deref()).await? {
        Origin::Stored => start_time::forget_used(ownership, &mut start, &facts).await?,
        Origin::FullCopy(location) => start.store_first_location(ownership, location, None).await?,
        Origin::Meta(location) => {
            let server_uuid = ownership.source.facts.server_uuid.clone();
            start.store_first_location(ownership, location, Some(server_uuid)).await?;
        }
        Origin::StartTime(location) => {
            Box::pin(errant::forget(ownership, &mut start)).await?;
            start_time::restart_at(ownership, &mut start, location).await?
        }
    }

    // The steps above may have written a new location to the progress rows.
    if let Some(resume) = dm_fence::resume(&start.rows, StreamId::MAIN) {
        start.resume = resume;
    }
    if !ownership.config.enable_gtid {
        start.resume.location.gtid = None;
    }

    // Make sure that the location is valid on the server that the source's address leads to now.
    let new_identity = match checked {
        Some(checked) => checked?,
        None => start.check_binlog_identity(ownership, facts.binlog_file.as_ref()).await?,
    };
    if let Some(identity) = new_identity {
        start.store_fact(ownership, Fact::BinlogFile(identity)).await?;
    }
    if ownership.config.enable_gtid && start.resume.location.gtid.is_none() {
        gtids::add(ownership, &mut start.rows, &mut start.resume).await?;
    }

    // Remove from the location the GTIDs that a replica has created itself and this server lacks.
    // Then add those that `SET GLOBAL gtid_purged` has declared without logging them.
    Box::pin(errant::adjust(ownership, &mut start, reading)).await?;
    Box::pin(unlogged::adopt(ownership, &mut start, purged)).await?;
    start.check_replay(ownership)?;

    start.store_applier_count(ownership, facts.n_appliers).await?;
    start.publish_unseen_tables(ownership).await?;
    start.ensure_control_rows(ownership).await?;
    dm_subtask::fail_point::pass("begin");

    Ok(start)
}

/// What a start has read before it writes anything.
struct Survey {
    start: EngineStart,
    facts: TaskFacts,
    /// The result of [`file_identity::check`], if replication continues at the stored location.
    checked: Option<Result<Option<BinlogFileIdentity>, Report>>,
    /// Likewise, and only for a location with GTIDs of MySQL.
    reading: Option<errant::Reading>,
}

/// Reads the source's tables, and the state in which the previous owner has left the target.
async fn survey(ownership: &Ownership) -> Result<Survey, EarlyEnd> {
    let Ownership { config, target, takeover, source, context, begun, .. } = ownership;
    let mut conn = target.connector().for_purpose(Purpose::Check).borrow().await?;
    let (mut start, facts) = Box::pin(EngineStart::load(ownership, &mut conn)).await?;

    // If replication continues at the stored location, the reads for its checks run meanwhile.
    let resume = &takeover.taken.resume;
    let is_resumed = !resume.location.is_empty()
        && context.assignment.start_time.is_none()
        && facts.start_time.is_none();
    let check_file = Box::pin(async {
        let stored = facts.binlog_file.as_ref();
        if is_resumed {
            Some(file_identity::check(source, resume, stored, *begun).await)
        } else {
            None
        }
    });
    let has_gtids =
        is_resumed && config.enable_gtid && matches!(resume.location.gtid, Some(GtidSet::MySql(_)));
    let list = Box::pin(async {
        let of_target = async {
            if has_gtids {
                errant::Stored::read(&mut conn, ownership).await.map(Some)
            } else {
                Ok(None)
            }
        };
        let (tables, stored) = tokio::join!(SourceTables::read_at_start(ownership), of_target);
        let targets = start.add_source_tables(tables?);

        let of_source = async {
            let Some(stored) = stored? else { return Ok(None) };
            errant::Reading::with_source(ownership, stored).await.map(Some)
        };
        let (triggers, reading) =
            tokio::join!(refuse_triggers(ownership, conn, &targets), of_source);
        triggers.and(reading.map_err(|error: dm_mysql::Error| error.into()))
    });
    let (listed, checked) = tokio::join!(list, check_file);
    let reading = listed?;

    // Stored definitions prove an earlier run, so a missing location means that its progress rows
    // were deleted. Starting like a new subtask would apply its changes again.
    if resume.location.is_empty() && !start.table_defs.is_empty() {
        return Err(Failure::new(no_appliers()).into());
    }

    Ok(Survey { start, facts, checked, reading })
}

impl EngineStart {
    /// Reads the state in which the previous owner has left the target, in one round trip. What the
    /// source's tables determine is left to [`Self::add_source_tables`].
    async fn load(
        ownership: &Ownership,
        conn: &mut Borrowed,
    ) -> Result<(Self, TaskFacts), EarlyEnd> {
        let Ownership { target, takeover, config, context, .. } = ownership;
        let created = context.assignment.created;
        let (
            table_defs,
            facts,
            replay,
            prepared,
            detached,
            unfinished,
            newer_rows,
            to_check,
            merged,
            last_command,
            selection,
            copy_rules,
            mut unseen,
        ) = batch!(conn =>
            table_defs::load(conn, target).err_into::<EarlyEnd>(),
            task_fact::load(conn, target).err_into(),
            task_fact::replay(conn, target).err_into(),
            prepared_xa::load(conn, target).err_into(),
            table_defs::load_tables(conn, target).err_into(),
            table_defs::load_unfinished(conn, target),
            newer_rows::load(conn, target).err_into(),
            table_check::load(conn, target).err_into(),
            merged_table::load(conn, target).err_into(),
            task_fact::last_table_command(conn, target, created).err_into(),
            selection::load(conn, target).err_into(),
            task_fact::copy_rules(conn, target).err_into(),
            task_fact::unseen_tables(conn, target).err_into(),
        )?;

        // `--start-time` discards what is known about the tables of the former position.
        let start_time = context.assignment.start_time_note();
        let is_copied = config.mode.has_load()
            && !config.mode.reads_dump()
            && start_time.is_none()
            && facts.start_time.is_none()
            && copy_rules.is_some();
        let mut merges = Merges { is_copied, ..Merges::default() };
        if !is_copied && (start_time.is_none() || start_time == facts.start_time) {
            merges.unseen.extend(unseen.remove(config.id.source.as_str()).into_iter().flatten());
        }

        let start = Self {
            resume: takeover.taken.resume.clone(),
            rows: takeover.taken.rows.clone(),
            table_defs,
            intents: takeover.taken.intents.clone(),
            to_check,
            is_copied: follows_fresh_copy(ownership) && !config.mode.reads_dump(),
            unfinished,
            newer_rows,
            replay,
            prepared: prepared
                .into_iter()
                .map(|(xid, events)| (Xid::stored(xid), events))
                .collect(),
            merges,
            children: Vec::new(),
            source_zone: ownership.source.system_zone.clone(),
            views: Views::default(),
            replicated: Vec::new(),
            detached,
            control_rows: ownership.control_rows.clone(),
            merged,
            last_command,
            selection,
        };

        Ok((start, facts))
    }

    /// Adds what the source's catalog shows. Returns the target tables.
    fn add_source_tables(&mut self, tables: SourceTables) -> BTreeSet<TableName> {
        let SourceTables { replicated, merges, targets, children, views } = tables;
        let unseen = std::mem::take(&mut self.merges.unseen);
        self.merges = Merges { is_copied: self.merges.is_copied, unseen, ..merges };
        self.replicated = replicated;
        self.children = children;
        self.views = views;

        targets
    }

    /// Stores the location of a new subtask. One row suffices, because a stream resumes from its
    /// most advanced row.
    ///
    /// `server_uuid` names the server whose binlog has the location. It is `None` if the row names
    /// that server already.
    async fn store_first_location(
        &mut self,
        ownership: &Ownership,
        location: Location,
        server_uuid: Option<String>,
    ) -> Result<(), EarlyEnd> {
        let Some(row) = self.rows.first_mut() else { return Ok(()) };
        let source_uuid = server_uuid.unwrap_or_else(|| row.source_uuid.clone());
        let progress = Progress {
            low_watermark_location: location,
            source_uuid,
            ..idle_row::progress_of(row)
        };

        idle_row::advance(ownership, row, progress, &[]).await
    }

    /// Fails if the source's binlog was reset after the location was stored, because the location
    /// would then point at unrelated events. Otherwise it returns the identity of the current file,
    /// if that must be stored for the same check at the next start.
    async fn check_binlog_identity(
        &self,
        ownership: &Ownership,
        stored: Option<&BinlogFileIdentity>,
    ) -> Result<Option<BinlogFileIdentity>, Report> {
        // If this start has written a progress row, the location may be new, and the stored
        // identity need not be that of its binlog. `--start-time` is how an operator continues
        // after a reset.
        let taken = &ownership.takeover.taken.rows;
        let is_untouched =
            self.rows.iter().zip(taken).all(|(row, taken)| row.row_version == taken.row_version);
        let stored = if is_untouched { stored } else { None };
        file_identity::check(&ownership.source, &self.resume, stored, ownership.begun).await
    }

    /// Keeps the positions that were imported from the original DM only while some table has yet to
    /// pass them. Fails if the source has failed over by then, because they are positions in the
    /// binlog of the former server.
    fn check_replay(&mut self, ownership: &Ownership) -> Result<(), EarlyEnd> {
        let Some(replay) = self.replay.take() else { return Ok(()) };
        let has_detached_tables = self.detached.iter().any(TableStream::is_detached);
        if !has_detached_tables && replay.is_passed(&self.resume.source_uuid, &self.resume.location)
        {
            return Ok(());
        }
        let Some(replay) = replay.on(&ownership.source.facts.server_uuid) else {
            return Err(Failure::new(Report::of(&ImportRefusal::OtherServer, Retry::Never)).into());
        };

        self.replay = Some(replay);
        Ok(())
    }

    /// Records how many progress rows there are. Deleting the last ones leaves no gap in their
    /// numbers, so a later takeover could not notice that otherwise.
    async fn store_applier_count(
        &mut self,
        ownership: &Ownership,
        n_stored: u16,
    ) -> Result<(), EarlyEnd> {
        let n_appliers = u16::try_from(self.rows.len()).unwrap_or(u16::MAX);
        if n_appliers > n_stored {
            self.store_fact(ownership, Fact::Appliers(n_appliers)).await?;
        }
        Ok(())
    }

    /// Lists the replicated tables that have no stored definition, spelled as in the binlog.
    ///
    /// The task's other sources must know which target tables they share with this one. They learn
    /// its tables from the stored definitions, and from this list.
    async fn publish_unseen_tables(&mut self, ownership: &Ownership) -> Result<(), EarlyEnd> {
        let spelling = Spelling::with_case(ownership.source.facts.lower_case_table_names == 0);
        let newest = table_list::newest(spelling, &self.table_defs);
        let is_unseen =
            |table: &TableName| newest.get(table).is_none_or(|row| row.table_def.is_none());
        let now = self.replicated.iter().map(|table| spelling.of_table(table)).filter(is_unseen);

        // The source may have dropped a table of the last start. It is the task's until replication
        // reads that DROP.
        let earlier = std::mem::take(&mut self.merges.unseen);
        let unread = earlier.iter().filter(|table| {
            !newest.contains_key(table) && ownership.rules.block_allow.allows_table(table)
        });
        let unseen: BTreeSet<TableName> = now.chain(unread.cloned()).collect();
        self.merges.unseen = unseen.into_iter().collect();

        let has_other_sources = !ownership.others.rules().is_empty();
        if has_other_sources || (!self.merges.is_copied && self.merges.unseen != earlier) {
            self.store_fact(ownership, Fact::UnseenTables(self.merges.unseen.clone())).await?;
        }

        Ok(())
    }

    /// Creates the control stream's progress rows if a table is expected to leave the main stream.
    /// They can be created later too, but the main stream then has to be stopped for it.
    async fn ensure_control_rows(&mut self, ownership: &Ownership) -> Result<(), EarlyEnd> {
        let Ownership { config, context, .. } = ownership;
        let may_detach_tables = config.is_sharded()
            || [config.on_refused_row, config.on_refused_ddl].contains(&OnRefused::Suspend)
            || !context.desired.borrow().table_commands.is_empty();
        if may_detach_tables
            && self.control_rows.is_empty()
            && let Some(row) = self.rows.first_mut()
        {
            self.control_rows = idle_row::create_control_rows(ownership, row).await?;
        }

        Ok(())
    }

    /// Stores a fact about the subtask. No applier runs yet, so the first progress row is free to
    /// fence the write.
    async fn store_fact(&mut self, ownership: &Ownership, fact: Fact) -> Result<(), EarlyEnd> {
        let Some(row) = self.rows.first_mut() else { return Ok(()) };
        idle_row::write(ownership, row, &[task_fact::put(&ownership.target, &fact)]).await
    }
}

/// A trigger on a target table would fire for replicated rows, and make changes that the source did
/// not make. `conn` leads to the target.
async fn refuse_triggers(
    ownership: &Ownership,
    mut conn: Borrowed,
    targets: &BTreeSet<TableName>,
) -> Result<(), EarlyEnd> {
    let server = &ownership.takeover.facts;
    let found = match triggers::find(&mut conn, targets, server).await {
        // Listing a source with many tables may have outlasted the target's `wait_timeout`.
        Err(error) if error.retry() == Retry::Backoff => {
            conn = ownership.target.connector().for_purpose(Purpose::Check).borrow().await?;
            triggers::find(&mut conn, targets, server).await?
        }
        found => found?,
    };
    conn.give_back().await;

    found.map_or(Ok(()), |found| Err(Failure::new(Report::of(&found, Retry::Never)).into()))
}

/// Whether the full copy was still incomplete at this takeover, so that it has only just stored its
/// table definitions.
fn follows_fresh_copy(ownership: &Ownership) -> bool {
    ownership.copy.as_ref().is_some_and(|copy| copy.is_fresh)
}
