//! Compares chunks and tables side by side, counts their differences, and notes where they are. It
//! never writes, so a pass knows what it would change before it changes anything.
//!
//! People often roll back because the target is damaged, and a repair could copy that damage over
//! the only good copy of the data. Counting the losses while writing would be too late: a TRUNCATE
//! in the target after the plan would cost half of the table before the count reached its limit. So
//! every pass makes a dry run over all tables first.
//!
//! This is part of a rollback by comparison, which gives the former source (`source`) the target's
//! rows. `Mode::Compare` is the pass that only measures, for the rollback's plan. A table's
//! `relaxations` are the ALTER TABLE clauses that will run in the former source before its rows are
//! repaired.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_model::TableName;
use dm_validation::{
    reader::Chunk,
    reconciliation::{Mode, TablePair, Tally},
    record::RowKey,
    row::Key,
    table_plan::{Server, Traversal},
};
use futures::{StreamExt, stream::FuturesUnordered};

use super::{
    Failed, Pass, Subject,
    differences::{Detail, Differences, ReaderPair, Suspects, count},
    error::{Error, Result},
};
use crate::{job::spawn, scan::CHUNK_ROWS, servers::Connection};

/// Each reader pair has two connections to each server, and runs one query there at a time.
const N_LANES: usize = 4;
/// The memory for the differing keys of one chunk, and of all. Beyond it, a chunk is read again.
const CHUNK_KEY_BYTES: usize = 4 << 20;
const KEY_BYTES: usize = 32 << 20;
/// How long a server may take to notice that the other reader pairs have disconnected.
const DISCONNECT_TIME: Duration = Duration::from_millis(500);

/// The result for one table.
#[derive(Default)]
pub(super) struct DryRunResult {
    pub(super) tally: Tally,
    /// The columns that only the target has.
    pub(super) new_columns: Vec<String>,
    /// The rows were only counted, because the rollback will convert the key.
    pub(super) gets_other_key: bool,
    pub(super) suspects: Suspects,
    /// `None` if there are no suspects.
    pub(super) subject: Option<Arc<Subject>>,
}

/// What a reader pair does for a table.
enum Work {
    Open,
    /// Finds the end of the chunk after `lower`, in the rows of `driver`.
    Cut {
        subject: Arc<Subject>,
        traversal: Traversal,
        driver: Server,
        lower: Option<RowKey>,
    },
    Compare {
        subject: Arc<Subject>,
        traversal: Traversal,
        chunk: Chunk,
    },
}

/// Makes a dry run over these tables of the request. `reader_pairs` are the idle ones, before and
/// afterwards.
pub(super) async fn run(
    pass: &Arc<Pass>,
    table_idxs: &[usize],
    reader_pairs: &mut Vec<ReaderPair>,
) -> std::result::Result<BTreeMap<usize, DryRunResult>, Failed> {
    match Box::pin(with_lanes(pass, table_idxs, reader_pairs, N_LANES)).await {
        // A server allows too few connections, so start over with a single lane.
        Err((_, Error::Read(error))) if error.is_connection_limit() => {
            reader_pairs.clear();
            tokio::time::sleep(DISCONNECT_TIME).await;
            Box::pin(with_lanes(pass, table_idxs, reader_pairs, 1)).await
        }
        outcome => outcome,
    }
}

async fn with_lanes(
    pass: &Arc<Pass>,
    table_idxs: &[usize],
    reader_pairs: &mut Vec<ReaderPair>,
    n_lanes: usize,
) -> std::result::Result<BTreeMap<usize, DryRunResult>, Failed> {
    // A stack, so that few tables are open at a time.
    let mut waiting: Vec<_> = table_idxs.iter().rev().map(|idx| (*idx, Work::Open)).collect();
    let mut running = FuturesUnordered::new();
    let mut tables: BTreeMap<usize, DryRunResult> = BTreeMap::new();
    let mut n_free_bytes = KEY_BYTES;

    loop {
        while running.len() < n_lanes
            && let Some((idx, work)) = waiting.pop()
        {
            let max_key_bytes = n_free_bytes.min(CHUNK_KEY_BYTES);
            let step =
                Box::pin(step(Arc::clone(pass), reader_pairs.pop(), idx, work, max_key_bytes));
            running.push(spawn(async move { (idx, step.await) }));
        }

        let Some(joined) = running.next().await else {
            // The writer needs a connection, too.
            reader_pairs.truncate(1);
            return Ok(tables);
        };
        let (idx, outcome) = joined.map_err(|_| (None, Error::Read(crate::error::Error::Panic)))?;
        let (reader_pair, part, next) = outcome.map_err(|error| (Some(idx), error))?;

        reader_pairs.push(reader_pair);
        waiting.extend(next.into_iter().map(|work| (idx, work)));
        n_free_bytes = n_free_bytes.saturating_sub(size_bytes(part.suspects.keys.keys()));

        let table = tables.entry(idx).or_default();
        table.tally += part.tally;
        table.new_columns.extend(part.new_columns);
        table.gets_other_key |= part.gets_other_key;
        table.suspects.keys.extend(part.suspects.keys);
        table.suspects.chunks.extend(part.suspects.chunks);
        table.subject = table.subject.take().or(part.subject);
    }
}

/// Returns the reader pair, a part of the table's result with at most `max_key_bytes` of keys, and
/// the work that follows.
async fn step(
    pass: Arc<Pass>,
    reader_pair: Option<ReaderPair>,
    table_idx: usize,
    work: Work,
    max_key_bytes: usize,
) -> Result<(ReaderPair, DryRunResult, Vec<Work>)> {
    let mut reader_pair = pass.reader_pair(reader_pair).await?;
    let (part, next) = match work {
        Work::Open => Box::pin(open(&pass, &mut reader_pair, table_idx)).await?,
        Work::Cut { subject, traversal, driver, lower } => {
            let next = Box::pin(cut(&mut reader_pair, subject, traversal, driver, lower)).await?;
            (DryRunResult::default(), next)
        }
        Work::Compare { subject, traversal, chunk } => (
            Box::pin(compare(&mut reader_pair, subject, traversal, chunk, max_key_bytes)).await?,
            Vec::new(),
        ),
    };

    Ok((reader_pair, part, next))
}

async fn open(
    pass: &Pass,
    reader_pair: &mut ReaderPair,
    table_idx: usize,
) -> Result<(DryRunResult, Vec<Work>)> {
    let job = &pass.request.tables[table_idx];
    let definitions = tokio::try_join!(
        reader_pair.source.create_table(&job.pair.source),
        reader_pair.target.create_table(&job.pair.target)
    )?;

    let is_measuring = pass.request.mode == Mode::Compare;
    let (source_sql, target_sql) = match definitions {
        (Some(source_sql), Some(target_sql)) => (source_sql, target_sql),
        // The rollback will create the table.
        (None, Some(_)) if is_measuring => {
            return Box::pin(all_new(reader_pair, &job.pair.target)).await;
        }
        (None, _) | (_, None) => return Err(Error::Definition),
    };

    let table = match pass.table(reader_pair, job, &job.pair.source, [&source_sql, &target_sql]) {
        // The rollback will replace all of its columns.
        Err(Error::Definition) if is_measuring && !job.relaxations.is_empty() => {
            return Box::pin(all_new(reader_pair, &job.pair.target)).await;
        }
        table => table?,
    };

    // The rollback will convert the key. Until then, the former source cannot look up the target's
    // keys.
    if is_measuring && !job.relaxations.is_empty() && table.has_text_for_binary_key() {
        return Box::pin(all_replaced(reader_pair, &job.pair)).await;
    }

    let mut new_columns = table.plan.ignored_columns.clone();
    new_columns.retain(|name| table.in_source().side.table_def.column(name).is_none());

    let subject = Arc::new(Subject { job: job.clone(), table, source_sql, target_sql });
    let cuts = subject.table.plan.traversals().into_iter().map(|traversal| Work::Cut {
        subject: Arc::clone(&subject),
        driver: traversal.driver,
        traversal,
        lower: None,
    });

    Ok((DryRunResult { new_columns, ..DryRunResult::default() }, cuts.collect()))
}

/// Counts every row of the target's `table` as an insert.
async fn all_new(
    reader_pair: &mut ReaderPair,
    table: &TableName,
) -> Result<(DryRunResult, Vec<Work>)> {
    let n_rows = count_rows(&mut reader_pair.target, table).await?;
    let tally = Tally { n_compared: n_rows, n_inserted: n_rows, ..Tally::default() };

    Ok((DryRunResult { tally, ..DryRunResult::default() }, Vec::new()))
}

/// As [`all_new`], and counts every row of the former source as a delete.
async fn all_replaced(
    reader_pair: &mut ReaderPair,
    pair: &TablePair,
) -> Result<(DryRunResult, Vec<Work>)> {
    let n_old = count_rows(&mut reader_pair.source, &pair.source).await?;
    let (DryRunResult { tally, .. }, next) = all_new(reader_pair, &pair.target).await?;
    let tally = Tally { n_present: n_old, n_deleted: n_old, n_lost: n_old, ..tally };

    Ok((DryRunResult { tally, gets_other_key: true, ..DryRunResult::default() }, next))
}

async fn count_rows(server: &mut Connection, table: &TableName) -> Result<u64> {
    let mut n_rows = 0;
    let take = |row: &[Option<&[u8]>]| {
        if let [Some(digits)] = row {
            n_rows = String::from_utf8_lossy(digits).parse().unwrap_or(0);
        }
    };
    server.query(&format!("SELECT COUNT(*) FROM {table}"), take).await?;

    Ok(n_rows)
}

/// Finds the end of the chunk after `lower`. Returns the work of comparing that chunk, and of
/// cutting the next one if rows remain.
async fn cut(
    reader_pair: &mut ReaderPair,
    subject: Arc<Subject>,
    traversal: Traversal,
    driver: Server,
    lower: Option<RowKey>,
) -> Result<Vec<Work>> {
    let server = match driver {
        Server::Source => &mut reader_pair.source,
        Server::Target => &mut reader_pair.target,
    };
    let reader = &subject.table.plan.readers(driver)[0];
    let upper = server.bound(reader, &traversal.order, lower.as_ref(), CHUNK_ROWS).await?;

    // The target may have many new rows after the former source's last one.
    if upper.is_none() && !traversal.looks_up && driver == Server::Source {
        return Ok(vec![Work::Cut { subject, traversal, driver: Server::Target, lower }]);
    }

    let rest = upper.is_some().then(|| Work::Cut {
        subject: Arc::clone(&subject),
        traversal: traversal.clone(),
        driver,
        lower: upper.clone(),
    });
    let chunk = Chunk { lower, upper };

    Ok(rest.into_iter().chain([Work::Compare { subject, traversal, chunk }]).collect())
}

/// Counts the differences of one chunk. Their keys become suspects; if they exceed `max_key_bytes`,
/// the whole chunk does instead.
async fn compare(
    reader_pair: &mut ReaderPair,
    subject: Arc<Subject>,
    traversal: Traversal,
    chunk: Chunk,
    max_key_bytes: usize,
) -> Result<DryRunResult> {
    let whole = || Suspects {
        keys: BTreeMap::new(),
        chunks: vec![(traversal.clone(), chunk.clone(), None)],
    };
    let mut rows = Differences::new(&subject.table, reader_pair, whole());
    let mut part = DryRunResult::default();
    let mut n_bytes = 0;

    while let Some(batch) = rows.next(Detail::None).await? {
        part.tally += count(&subject.table, &subject.job.baseline, &batch);
        n_bytes += size_bytes(batch.keys());
        if n_bytes > max_key_bytes {
            part.suspects = whole();
            continue;
        }

        for (key, versions) in batch {
            let sides = [!versions.in_source.is_absent(), !versions.in_target.is_absent()];
            part.suspects.keys.insert(key, sides);
        }
    }

    part.tally += rows.scanned;
    part.subject = (!part.suspects.is_empty()).then(|| Arc::clone(&subject));
    Ok(part)
}

fn size_bytes<'a>(keys: impl Iterator<Item = &'a Key>) -> usize {
    keys.map(|key| key.len() + size_of::<Key>()).sum()
}
