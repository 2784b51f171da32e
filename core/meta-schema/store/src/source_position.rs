//! Reads how far a subtask has got in the source's binlog, from the meta tables in the target. It
//! only reads, so it may run beside the subtask's worker.
//!
//! Replication stores its position in progress rows. The full copy stores a snapshot position for
//! each chunk.

use dm_config::subtask::copy_rules::CopyRules;
use dm_fence::{
    ChunkRow, Resume, StreamId,
    source_position::{self, OtherProgress, SourcePosition},
};
use dm_model::TableName;
use dm_mysql::{Purpose, Result};
use dm_original_checkpoint::plan::Situation;
use mysql_async::{Conn, prelude::Queryable};

use crate::{
    fence::{
        FenceTarget,
        records::{chunk, selection, table_stream, task_fact},
        row,
        row::{Lock, RowColumns, Which},
        tables::{CHUNK, FACT, PROGRESS},
    },
    original_checkpoint::tables::exists,
};

/// The position of replication, or else the snapshot positions of a full copy in its first round.
pub async fn read(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<SourcePosition>> {
    if !has_meta_tables(conn, target).await? {
        return Ok(Vec::new());
    }
    match resume(conn, target).await? {
        Some(resume) => Ok(vec![SourcePosition::of_stream(resume)]),
        None => Ok(SourcePosition::of_copy(chunk::load(conn, target).await?)),
    }
}

/// Where the main stream resumes. `None` until it has a location.
pub async fn resume(conn: &mut Conn, target: &FenceTarget) -> Result<Option<Resume>> {
    if !has_meta_tables(conn, target).await? {
        return Ok(None);
    }
    let rows = row::read(conn, target, Which::All, Lock::Without, RowColumns::Trusted).await?.rows;
    Ok(dm_fence::resume(&rows, StreamId::MAIN).filter(|resume| !resume.location.is_empty()))
}

/// Whether the subtask has a start position, or has ever begun to copy or replicate, even if its
/// progress rows are gone.
///
/// # Errors
/// The meta tables cannot be read.
pub async fn has_run(target: &FenceTarget) -> Result<bool> {
    let mut conn = target.connector().for_purpose(Purpose::Check).connect().await?;
    let has_run = has_facts(&mut conn, target).await?
        && (task_fact::load(&mut conn, target).await?.n_appliers > 0
            || !read(&mut conn, target).await?.is_empty());
    let _closed = conn.disconnect().await;
    Ok(has_run)
}

/// Whether the subtask has a binlog position, or chunks of a full copy. Parses no GTID.
///
/// # Errors
/// The meta tables are missing, or cannot be read.
pub async fn has_checkpoint(conn: &mut Conn, target: &FenceTarget) -> Result<bool> {
    let subtask = target.condition();
    let sql = format!(
        "SELECT EXISTS (SELECT 1 FROM {} WHERE {subtask} \
         AND (low_watermark_file <> '' OR low_watermark_gtid <> '')) \
         OR EXISTS (SELECT 1 FROM {} WHERE {subtask})",
        target.table(PROGRESS),
        target.table(CHUNK)
    );
    let found = conn.query_first(sql).await;

    Ok(found.map_err(dm_mysql::Error::query("look for the checkpoint"))? == Some(true))
}

/// The rules with which the subtask has last run, if it has stored any.
pub async fn last_rules(conn: &mut Conn, target: &FenceTarget) -> Result<Option<CopyRules>> {
    if !has_facts(conn, target).await? {
        return Ok(None);
    }

    match task_fact::listed_rules(conn, target).await? {
        Some(rules) => Ok(Some(rules)),
        None => task_fact::copy_rules(conn, target).await,
    }
}

/// What restricts a change of the task's rules during its full copy.
#[derive(Debug)]
pub struct CopyPlan {
    pub rules: CopyRules,
    /// The first round has ended. `chunks` then has only the unfinished tables of the main stream.
    pub is_replicating: bool,
    pub chunks: Vec<ChunkRow>,
}

/// `None` unless the full copy is planned and unfinished.
pub async fn copy_plan(conn: &mut Conn, target: &FenceTarget) -> Result<Option<CopyPlan>> {
    if !has_facts(conn, target).await? {
        return Ok(None);
    }
    let Some(rules) = task_fact::copy_rules(conn, target).await? else { return Ok(None) };

    if resume(conn, target).await?.is_none() {
        return Ok(Some(CopyPlan {
            rules,
            is_replicating: false,
            chunks: chunk::load(conn, target).await?,
        }));
    }

    let detached = table_stream::detached_tables(conn, target).await?;
    let mut chunks = chunk::load_unfinished(conn, target).await?;
    chunks.retain(|chunk| !detached.contains(&chunk.table));

    Ok((!chunks.is_empty()).then_some(CopyPlan { rules, is_replicating: true, chunks }))
}

/// The full copy with all its chunks, as in its first round. `None` unless it was planned.
pub async fn whole_copy_plan(conn: &mut Conn, target: &FenceTarget) -> Result<Option<CopyPlan>> {
    if !has_facts(conn, target).await? {
        return Ok(None);
    }

    let rules = match selection::load(conn, target).await? {
        Some(last) => Some(last.rules),
        None => task_fact::copy_rules(conn, target).await?,
    };
    let chunks = chunk::load(conn, target).await?;

    Ok(rules.map(|rules| CopyPlan { rules, is_replicating: false, chunks }))
}

/// Whether the start of the task has stored a handover that no worker has completed yet.
pub async fn has_handover(conn: &mut Conn, target: &FenceTarget) -> Result<bool> {
    Ok(has_facts(conn, target).await? && task_fact::handover(conn, target).await?.is_some())
}

/// Adds the location in the subtask's progress rows, and what is left to replay. Creates nothing.
pub async fn add_own_progress(
    conn: &mut Conn,
    target: &FenceTarget,
    situation: &mut Situation,
) -> Result<()> {
    if let Some(resume) = resume(conn, target).await? {
        (situation.own, situation.own_server) = (Some(resume.location), resume.source_uuid);
        situation.replay = task_fact::replay(conn, target).await?;
    }
    Ok(())
}

/// Whether the location in `resume` alone describes what is committed; see
/// [`source_position::is_all_progress`].
pub async fn is_all_progress(
    conn: &mut Conn,
    target: &FenceTarget,
    resume: &Resume,
) -> Result<bool> {
    let replay = task_fact::replay(conn, target).await?;
    let other = OtherProgress {
        has_detached_tables: !table_stream::is_empty(conn, target).await?,
        has_replay: replay
            .is_some_and(|replay| !replay.is_passed(&resume.source_uuid, &resume.location)),
    };

    Ok(source_position::is_all_progress(resume, other))
}

async fn has_meta_tables(conn: &mut Conn, target: &FenceTarget) -> Result<bool> {
    exists(conn, &TableName::new(target.meta_schema.clone(), PROGRESS)).await
}

async fn has_facts(conn: &mut Conn, target: &FenceTarget) -> Result<bool> {
    exists(conn, &TableName::new(target.meta_schema.clone(), FACT)).await
}
