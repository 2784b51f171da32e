//! Decides how `start-task` continues from the state that the original DM left in the target:
//! import its checkpoint, redo its full copy ("load"), or refuse. The plan's `Display` is shown to
//! the user. Below, "DM" is the original, and "our" and `own` refer to this program.
//!
//! A state from which rows could be lost or doubled without anybody noticing is refused.
//!
//! DM's checkpoint table in the target has a global row, before whose location all changes are
//! applied, and a row for each table, which may be further ahead. DM may have applied the changes
//! in the replay range, so they are repeated in safe mode (as REPLACE and DELETE).
//!
//! Until the worker has done the handover, DM can still resume.
//!
//! `Binlog::Same` means that a position belongs to the current source server, and `Binlog::Other`
//! that it may date from before a failover.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use dm_ddl::table::{ForeignKey, IndexOn, Table};
use dm_model::{
    Location, TableName,
    error::{Class, Code, Coded, Level, Scope},
    gtid::mariadb,
    human::list,
};

use crate::{
    order::{Binlog, GtidsBefore, has_reached, has_reached_own, seems_reached},
    replay::Replay,
    stored::{GlobalPoint, LastWriter, LoadProgress, StoredCheckpoint},
    table_info,
};

/// Stands for the server of a position that the source does not have.
const FORMER_SERVER: &str = "the server that DM has read";

/// What is known besides DM's tables.
#[derive(Debug, Clone, Default)]
pub struct Situation {
    /// The location in our own progress rows.
    pub own: Option<Location>,
    /// The server that its position belongs to.
    pub own_server: String,
    /// What an earlier start has left to replay.
    pub replay: Option<Replay>,
    /// An earlier start has left a handover that no worker has done. Then there is no `own` and no
    /// `replay`.
    pub has_handover: bool,
    /// The end of the source's binlog.
    pub source_end: Location,
    /// The identity of the source's server.
    pub server: String,
    /// The source's GTIDs before each of [`StoredCheckpoint::positions_to_ask`].
    pub gtids_before: GtidsBefore,
    /// The last transactions of each server id before DM's checkpoint, if [`needs_earlier_gtids`]
    /// says so.
    pub earlier_gtids: Vec<mariadb::Gtid>,
    /// The source has not executed the GTIDs of DM's checkpoint.
    pub lacks_gtids: bool,
    /// The replicated tables as the source has them now.
    pub tables: BTreeMap<TableName, Table>,
    /// Target tables in which a repeated change may hit a row of another shard.
    pub merged: BTreeSet<TableName>,
    /// Target tables of a task with `shard-mode` whose shards have different columns in DM's
    /// checkpoint.
    pub unequal: BTreeSet<TableName>,
    /// Target tables without a key that identifies every row.
    pub keyless: BTreeSet<TableName>,
    /// Target tables that have rows. Only needed when DM has no checkpoint.
    pub filled: BTreeSet<TableName>,
    /// Target tables to which other sources of the task write, too.
    pub shared: BTreeSet<TableName>,
    /// The task's `checkpoint-flush-interval`.
    pub flush_interval_secs: u64,
    /// `--accept-replay`.
    pub accepts_replay: bool,
    /// `--discard-load`.
    pub discards_load: bool,
    /// `--start-time` is given.
    pub has_start_time: bool,
}

/// What is done before the subtask writes its first row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportPlan {
    /// DM's load is forgotten, and the full copy begins from nothing.
    CopyFromScratch {
        /// Target tables whose rows are deleted first.
        emptied: BTreeSet<TableName>,
    },
    Import(Box<Import>),
    /// The checkpoint was imported before, and now the user accepts the replay.
    Accept {
        replay: Replay,
        keyless: BTreeSet<TableName>,
    },
}

/// Our progress, made from DM's checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    pub global: GlobalPoint,
    /// The server that the position belongs to.
    pub server: String,
    pub table_defs: Vec<(TableName, Table)>,
    pub replay: Option<Replay>,
    /// Sentences for the user.
    notes: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImportRefusal {
    #[error(
        "DM may have written changes after its checkpoint, and repeating them may overwrite rows \
         of other shards in {tables}"
    )]
    Merged { tables: String },
    #[error(
        "DM may hold a shard DDL lock: in its checkpoint, the shards of {tables} have \
         different columns"
    )]
    ShardLock { tables: String },
    #[error("DM is in the middle of shard DDLs of {tables}")]
    ShardDdls { tables: String },
    #[error("DM has saved the DDL of an unfinished online schema change: {tables}")]
    OnlineDdl { tables: String },
    #[error(
        "DM's load is {state}, and there is no binlog position to resume from; \
         these target tables have rows: {tables}"
    )]
    Loaded { state: &'static str, tables: String },
    #[error("`--discard-load` would delete rows of other sources in {tables}")]
    LoadShared { tables: String },
    #[error(
        "the GTID set of DM's checkpoint [{dm}] lacks transactions that the source has before this \
         position: {missing}"
    )]
    IncompleteGtids { dm: String, missing: String },
    #[error("DM's checkpoint [{dm}] is before the progress that this task has made here [{own}]")]
    Behind { dm: String, own: String },
    #[error(
        "the source has failed over, and it cannot be determined whether DM's checkpoint [{dm}] is \
         before this task's progress [{own}]"
    )]
    Unordered { dm: String, own: String },
    #[error("DM's checkpoint [{dm}] is not in the source's binlog, which ends at [{end}]")]
    NotInSource { dm: String, end: String },
    #[error(
        "DM may have written changes after its checkpoint, and has read them from another \
         server of MariaDB"
    )]
    OtherServer,
    #[error(
        "DM seems to run this task: it wrote its checkpoint {age_secs} s ago, \
         and has not paused since"
    )]
    Recent { age_secs: u64 },
    #[error(
        "DM has written the checkpoint of this task meanwhile, so it runs the task or has run it"
    )]
    DmRuns,
    #[error(
        "an earlier start has begun to take this task over, and what DM had left is gone since"
    )]
    Gone,
}

impl Coded for ImportRefusal {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Merged { .. } => (
                60562,
                "Let DM catch up and finish its shard DDLs, then `stop-task` there. Or start with \
                 `--accept-replay`, which repeats the changes as DM does after a crash.",
            ),
            Self::ShardLock { .. } => (
                60660,
                "Run the DDL on the other shards until `shard-ddl-lock` in DM shows no lock, \
                 then `stop-task` there. If it shows none and the shards differ on purpose, \
                 start with `--accept-replay`.",
            ),
            Self::ShardDdls { .. } => {
                (60563, "Let DM finish the schema change, then `stop-task` there.")
            }
            Self::OnlineDdl { .. } => (
                60563,
                "Let DM finish the schema change, then `stop-task` there. \
                 If the tool has given up, delete the rows of its ghost table from \
                 `<task>_onlineddl` in the meta schema.",
            ),
            Self::Loaded { .. } => (
                60564,
                "Let DM go on until it replicates, then `stop-task` there; a finished task of mode \
                 `full` needs nothing more. Or, if all rows in these tables are from DM's load, \
                 start with `--discard-load`: it empties them and copies them again.",
            ),
            Self::LoadShared { .. } => (
                60564,
                "Let DM go on until it replicates, then `stop-task` there. \
                 Or drop the target tables of all sources, and start with `--remove-meta`.",
            ),
            Self::IncompleteGtids { .. } => (
                60566,
                "If DM ran without `enable-gtid`, start without it here, too, \
                 and switch it on later with `operate-source update`. If the source has failed \
                 over since DM stopped, let DM replicate from the new server first.",
            ),
            Self::Behind { .. } => (
                60565,
                "Let DM catch up, then `stop-task` there. If DM has not run since this task \
                 began here, delete the source's rows from `<task>_syncer_checkpoint` in \
                 the meta schema.",
            ),
            Self::Unordered { .. } => (
                60565,
                "If DM has gone on from this task's progress, start with `--accept-replay`: that \
                 orders the two by their sequence numbers, which is correct unless somebody has \
                 written to a replica. Or make source and target equal, and use `--start-time`.",
            ),
            Self::NotInSource { .. } => (
                60566,
                "Use the same server and the same `enable-gtid` in the source file as DM did.",
            ),
            Self::OtherServer => (
                60566,
                "Use the server that DM has read until the task has caught up. If it is gone, \
                 `stop-task` and `start-task --accept-replay`: that orders changes by their \
                 sequence numbers, which is correct unless somebody has written to a replica.",
            ),
            Self::Recent { .. } => (
                60560,
                "Use `stop-task` in DM. If DM was killed, wait for three times \
                 `checkpoint-flush-interval`.",
            ),
            Self::DmRuns => (
                60560,
                "Let DM catch up and `stop-task` there, then `stop-task` and `start-task` here. \
                 If both have run at the same time, compare the tables.",
            ),
            Self::Gone => (
                60565,
                "Let DM replicate, then `stop-task` there. Or start over with `--remove-meta`.",
            ),
        };

        Code::new(number, Class::Checkpoint, Scope::Downstream, Level::High, workaround)
    }
}

/// False when the start has nothing to do with DM, whatever the tables are. Needs only `own`,
/// `replay`, `has_handover` and `accepts_replay`.
pub fn is_needed(stored: &StoredCheckpoint, situation: &Situation) -> bool {
    let is_of_dm = match &stored.global {
        Some(global) => global.writer == LastWriter::Dm,
        None => stored.load.is_some() && situation.own.is_none(),
    };
    is_of_dm || situation.has_handover || (situation.accepts_replay && situation.replay.is_some())
}

/// Whether a binlog file of the source must be read to determine if DM has reached this task's
/// position.
pub fn needs_earlier_gtids(dm: &Location, situation: &Situation) -> bool {
    let gtids = dm.mariadb_gtids().zip(situation.own.as_ref().and_then(Location::mariadb_gtids));
    situation.own_server != situation.server
        && situation.gtids_before.binlog_of(dm) == Binlog::Same
        && gtids.is_some_and(|(dm, own)| has_reached_own(dm, own).is_none())
}

/// Chooses the plan. `None` if the original DM has left nothing to import, so that the subtask
/// starts like any other.
pub fn decide(
    stored: &StoredCheckpoint,
    situation: &Situation,
) -> Result<Option<ImportPlan>, ImportRefusal> {
    if !is_needed(stored, situation) {
        return Ok(None);
    }
    if let Some(global) = stored.global.as_ref().filter(|global| global.writer == LastWriter::Dm) {
        return Ok(Some(ImportPlan::Import(Box::new(import(stored, global, situation)?))));
    }

    // An earlier start has imported DM's state, but neither a checkpoint written by DM nor a load
    // without a checkpoint is there any more.
    if situation.has_handover && (stored.global.is_some() || stored.load.is_none()) {
        return Err(ImportRefusal::Gone);
    }
    // `is_needed` lets an imported checkpoint get here only with `--accept-replay`.
    if let Some(replay) = &situation.replay {
        let replay = Replay { is_accepted: true, ..replay.clone() };
        return Ok(Some(ImportPlan::Accept { replay, keyless: situation.keyless.clone() }));
    }

    if situation.filled.is_empty() || situation.discards_load {
        if !situation.filled.is_disjoint(&situation.shared) {
            return Err(ImportRefusal::LoadShared {
                tables: list(situation.filled.intersection(&situation.shared)),
            });
        }
        return Ok(Some(ImportPlan::CopyFromScratch { emptied: situation.filled.clone() }));
    }

    // A copy over these rows would keep those that the source has deleted since DM's dump.
    let state = if stored.load == Some(LoadProgress::Finished) { "finished" } else { "half done" };
    Err(ImportRefusal::Loaded { state, tables: list(&situation.filled) })
}

/// Plans the import of a checkpoint that DM has written last.
fn import(
    stored: &StoredCheckpoint,
    global: &GlobalPoint,
    situation: &Situation,
) -> Result<Import, ImportRefusal> {
    // Without an exit point, DM was killed or still runs. It is assumed to run until it has missed
    // three flushes of its checkpoint.
    if let Some(age_secs) = stored
        .age_secs
        .filter(|age| global.exit.is_none() && *age < 3 * situation.flush_interval_secs)
    {
        return Err(ImportRefusal::Recent { age_secs });
    }

    let binlog = situation.gtids_before.binlog_of(&global.location);
    let server =
        if binlog == Binlog::Same { situation.server.clone() } else { FORMER_SERVER.to_owned() };
    let mut import = Import {
        global: global.clone(),
        server,
        table_defs: Vec::new(),
        replay: None,
        notes: Vec::new(),
    };

    if situation.has_start_time {
        import.notes.push("Replication begins at `--start-time` instead.".to_owned());
        return Ok(import);
    }

    check(stored, &global.location, binlog, situation)?;
    // `check` has shown that our progress is not after the checkpoint. Record that in the location,
    // because MariaDB's GTIDs alone do not show it.
    situation.own.iter().for_each(|own| import.global.location.add_earlier(own));

    for point in &stored.tables {
        let table_def = table_def(&point.table_info, situation.tables.get(&point.table));
        import.table_defs.extend(table_def.map(|table_def| (point.table.clone(), table_def)));
    }

    import.notes.push(format!(
        "Replication continues there with DM's definitions of {} tables; \
         those of other tables are read from the source.",
        import.table_defs.len()
    ));

    let (exit, ahead) = later_points(stored, global, binlog, &situation.gtids_before);
    let replay = Replay {
        server: if binlog == Binlog::Same { situation.server.clone() } else { String::new() },
        until: exit.unwrap_or(&situation.source_end).clone(),
        ahead,
        is_accepted: situation.accepts_replay,
    };

    if global.exit.is_none() {
        import
            .notes
            .push("DM was killed or STILL RUNS this task: make sure that it does not.".to_owned());
    }

    if replay.is_passed(&import.server, &global.location) {
        import.notes.push("No change is repeated.".to_owned());
        return Ok(import);
    }

    // The source's end is not named, because it moves between showing the plan and carrying it out.
    let until =
        exit.map_or("the end of the source's binlog".to_owned(), |exit| format!("[{exit}]"));
    import.notes.push(format!(
        "Changes up to {until} are written in safe mode, as DM may have written them."
    ));

    if binlog == Binlog::Other {
        replay.clone().on(&situation.server).ok_or(ImportRefusal::OtherServer)?;
        import.notes.push(
            "DM has read another server. As accepted, sequence numbers determine the order."
                .to_owned(),
        );
    }

    if !situation.merged.is_empty() {
        let tables = list(&situation.merged);
        if !replay.is_accepted {
            return Err(ImportRefusal::Merged { tables });
        }
        import
            .notes
            .push(format!("As accepted, they may overwrite rows of other shards in {tables}."));
    }

    import.notes.extend(keyless_note(&replay, &situation.keyless));

    Ok(Import { replay: Some(replay), ..import })
}

/// Refuses a checkpoint with unfinished DDL or incomplete GTIDs, behind our own progress, or
/// unknown to the source.
fn check(
    stored: &StoredCheckpoint,
    location: &Location,
    binlog: Binlog,
    situation: &Situation,
) -> Result<(), ImportRefusal> {
    if !stored.shard_ddls.is_empty() {
        return Err(ImportRefusal::ShardDdls { tables: list(&stored.shard_ddls) });
    }
    if !stored.ghost_tables.is_empty() {
        return Err(ImportRefusal::OnlineDdl { tables: list(&stored.ghost_tables) });
    }

    // DM keeps its locks in its masters, where we cannot read them.
    if !situation.unequal.is_empty() && !situation.accepts_replay {
        return Err(ImportRefusal::ShardLock { tables: list(&situation.unequal) });
    }

    // Without `enable-gtid` DM may collect only the GTIDs that it has read. The source would send
    // all others again.
    if let Some(missing) = situation.gtids_before.missing(location) {
        return Err(ImportRefusal::IncompleteGtids {
            dm: location.to_string(),
            missing: missing.to_string(),
        });
    }

    if let Some(own) = &situation.own {
        let of_own = if situation.own_server == situation.server { binlog } else { Binlog::Other };
        let is_reached = match location.mariadb_gtids().zip(own.mariadb_gtids()) {
            Some((dm, ours)) if of_own == Binlog::Other => {
                let mut dm = dm.clone();
                situation.earlier_gtids.iter().for_each(|gtid| dm.add_earlier(gtid));
                has_reached_own(&dm, ours)
                    .or_else(|| situation.accepts_replay.then(|| seems_reached(location, own)))
            }
            _ => Some(has_reached(location, own, of_own)),
        };

        let dm = location.to_string();
        let own = own.to_string();
        match is_reached {
            Some(true) => {}
            Some(false) => return Err(ImportRefusal::Behind { dm, own }),
            None => return Err(ImportRefusal::Unordered { dm, own }),
        }
    }

    let is_in_source = match location.mariadb_gtids() {
        Some(_) => !situation.lacks_gtids,
        None => !location.is_empty() && has_reached(&situation.source_end, location, binlog),
    };
    if !is_in_source {
        return Err(ImportRefusal::NotInSource {
            dm: location.to_string(),
            end: situation.source_end.to_string(),
        });
    }

    Ok(())
}

/// The exit point, unless it belongs to another server than the checkpoint, and the tables whose
/// own checkpoint is later.
fn later_points<'a>(
    stored: &StoredCheckpoint,
    global: &'a GlobalPoint,
    binlog: Binlog,
    gtids: &GtidsBefore,
) -> (Option<&'a Location>, Vec<(TableName, Location)>) {
    let at = &global.location;
    let exit = global.exit.as_ref();
    let is_later = |point: &Location| match binlog {
        Binlog::Same => gtids.is_later(point, at),
        // Such a replay is refused unless the user accepts it.
        Binlog::Other => {
            !seems_reached(at, point) && exit.is_none_or(|exit| seems_reached(exit, point))
        }
    };

    let exit = exit
        .filter(|exit| exit.mariadb_gtids().is_none() || exit.gtid == at.gtid || is_later(exit));
    let ahead = stored.tables.iter().filter(|point| is_later(&point.location));
    (exit, ahead.map(|point| (point.table.clone(), point.location.clone())).collect())
}

/// DM's definition of a table, if it can be trusted. Without one, replication finds the table
/// definition from the source and its binlog. `now` is the source's current definition.
fn table_def(table_info: &str, now: Option<&Table>) -> Option<Table> {
    let mut table = table_info::parse(table_info)?;
    let Some(now) = now else { return Some(table) };

    // Where a DDL names no charset or collation, DM assumes TiDB's default and not the source's.
    let differ = |a: Option<&str>, b: Option<&str>| {
        a.zip(b).is_some_and(|(a, b)| a.replace("mb3", "") != b.replace("mb3", ""))
    };

    let is_assumed = table.columns.iter().enumerate().any(|(idx, column)| {
        now.column(&column.name).is_some_and(|(now_idx, _)| {
            differ(table.column_charset(idx), now.column_charset(now_idx))
                || differ(table.column_collation(idx), now.column_collation(now_idx))
        })
    });
    if is_assumed || differ(table.default_charset(), now.default_charset()) {
        return None;
    }

    // DM tracks neither storage engines nor all changes of foreign keys. Only the binlog shows
    // since when a key changes rows.
    if now.foreign_keys.iter().any(ForeignKey::changes_rows) {
        return None;
    }

    table.engine.clone_from(&now.engine);
    let keys = now
        .foreign_keys
        .iter()
        .filter(|key| key.columns.iter().all(|name| table.column(name).is_some()));
    table.foreign_keys = keys.cloned().collect();

    Some(table)
}

/// True when no two shards can have the same value in a unique key of their target table. `shards`:
/// the columns that the route of each shard extracts, with their values.
pub fn keys_separate(target: &Table, shards: &[&[(String, String)]]) -> bool {
    target.unique_keys().all(|key| {
        let value = |shard: &[(String, String)], name: &str| {
            shard
                .iter()
                .find(|(column, _)| column.eq_ignore_ascii_case(name))
                .map(|(_, value)| value.to_lowercase())
        };

        let columns = key.parts.iter().filter_map(|part| match &part.on {
            IndexOn::Column(name) if part.prefix.is_none() => Some(name),
            IndexOn::Column(_) | IndexOn::Expression(_) => None,
        });

        let extracted: Vec<_> = columns
            .filter(|name| shards.iter().all(|shard| value(shard, name).is_some()))
            .collect();
        let values = shards
            .iter()
            .map(|shard| extracted.iter().map(|name| value(shard, name)).collect::<Vec<_>>());

        values.collect::<BTreeSet<_>>().len() == shards.len()
    })
}

/// The target tables whose shards differ in the names or types of their columns. `shards`: each
/// one's target table and `table_info`.
pub fn unequal_shards(shards: &[(&TableName, &str)]) -> BTreeSet<TableName> {
    let mut first = BTreeMap::new();
    let mut unequal = BTreeSet::new();
    for &(target, info) in shards {
        let Some(table) = table_info::parse(info) else { continue };
        let columns: BTreeMap<_, _> =
            table.columns.into_iter().map(|it| (it.name.to_lowercase(), it.data_type)).collect();
        if *first.entry(target).or_insert_with(|| columns.clone()) != columns {
            unequal.insert(target.clone());
        }
    }

    unequal
}

fn keyless_note(replay: &Replay, keyless: &BTreeSet<TableName>) -> Option<String> {
    let what = if replay.is_accepted {
        "As accepted, they may DOUBLE rows in tables without a key"
    } else {
        "The subtask pauses if one of them is in a table without a key"
    };
    (!keyless.is_empty()).then(|| format!("{what}: {}.", list(keyless)))
}

impl fmt::Display for ImportPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CopyFromScratch { emptied } if emptied.is_empty() => f.write_str(
                "DM was in unit Load, and the target tables have no rows. They are copied again.",
            ),
            Self::CopyFromScratch { emptied } => {
                write!(
                    f,
                    "DM was in unit Load. All tables are copied again; \
                     these are EMPTIED first: {}.",
                    list(emptied)
                )
            }
            Self::Import(import) => write!(
                f,
                "DM's checkpoint is in unit Sync at [{}]. Nothing is copied again. {}",
                import.global.location,
                import.notes.join(" ")
            ),
            Self::Accept { replay, keyless } => {
                let note = keyless_note(replay, keyless).unwrap_or_default();
                write!(
                    f,
                    "Changes up to [{}] are written although DM may have written them. {note}",
                    replay.until
                )
            }
        }
    }
}

#[cfg(test)]
mod tests;
