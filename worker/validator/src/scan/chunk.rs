//! Compares one chunk of a table between source and target. A `Digest` sums the row hashes of each
//! side, and yields the suspects: the keys whose rows mismatch. If the keys do not fit into memory,
//! the chunk is read again for a few hash buckets at a time.
//!
//! Suspects then go through the rule, which waits for replication and reads the window, so that lag
//! is not reported as a difference. A rollback by comparison also uses `digests`.

use std::{collections::BTreeSet, sync::Arc};

use dm_mysql::LargeRows;
use dm_validation::{
    digest::Digest,
    reader::{Chunk, Reader},
    row::{Key, Row},
    rule::Outcome,
    table_plan::{Server, Traversal},
};

use super::leftovers;
use crate::{
    catalog::Comparison,
    compare::{MAX_KEYS, glance, judge},
    context::{Checkout, ChunkCounter},
    error::{Error, Result},
    job::Job,
    servers::{Connection, Servers, Sources},
};

/// After so many undecided attempts, other tables are scanned first.
const MAX_ATTEMPTS: usize = 10;

/// Where the rows of one side of a comparison are read.
pub(crate) enum Side<'a> {
    /// One table in one server.
    Table(&'a mut Connection, &'a Reader),
    /// All source tables of the comparison. The counter reports their rows as the scan's progress.
    Shards(&'a Job, &'a mut Sources, &'a Comparison, Option<&'a mut ChunkCounter>),
}

#[derive(Clone, Copy)]
enum Rows<'a> {
    Range(&'a Chunk, &'a LargeRows),
    Keys(&'a [Key]),
}

/// The rows that were read for a chunk, and the leftover rows among them.
pub(super) struct Tally {
    pub(super) counter: Option<ChunkCounter>,
    pub(super) n_leftovers: u64,
}

pub(super) async fn compare(
    job: Job,
    comparison: Arc<Comparison>,
    traversal: Traversal,
    chunk: Chunk,
    mut counter: Option<ChunkCounter>,
) -> Result<Tally> {
    let mut n_leftovers = 0;
    let mut checkout = job.check_out().await?;

    let permit = checkout.row_permit().await;
    let [source, target] = sides(&job, &mut checkout.servers, &comparison, counter.as_mut());
    let [source, target] = digests(source, target, &traversal, &chunk, None).await?;
    drop(permit);

    if let Some(suspects) = source.suspects(&target) {
        n_leftovers += settle(&job, &mut checkout, &comparison, suspects).await?;
    } else {
        // The chunk has too many keys for the memory, so read it again for a few buckets at a time.
        for buckets in source.rereads(&target) {
            let [source, target] = sides(&job, &mut checkout.servers, &comparison, None);
            let [source, target] =
                digests(source, target, &traversal, &chunk, Some(buckets)).await?;
            let suspects = source
                .suspects(&target)
                .expect("invariant: a digest of chosen buckets keeps all their keys");
            n_leftovers += settle(&job, &mut checkout, &comparison, suspects).await?;
        }
    }

    checkout.release();

    Ok(Tally { counter, n_leftovers })
}

fn sides<'a>(
    job: &'a Job,
    servers: &'a mut Servers,
    comparison: &'a Comparison,
    counter: Option<&'a mut ChunkCounter>,
) -> [Side<'a>; 2] {
    [
        Side::Shards(job, &mut servers.sources, comparison, counter),
        Side::Table(&mut servers.target, &comparison.plan.target),
    ]
}

/// The digests of the source and of the target. The traversal's `driver` side is read by range.
/// With `looks_up`, the other side is read by the keys found there, if they fit into memory.
pub(crate) async fn digests(
    mut source: Side<'_>,
    mut target: Side<'_>,
    traversal: &Traversal,
    chunk: &Chunk,
    only: Option<BTreeSet<usize>>,
) -> Result<[Digest; 2]> {
    let large_rows = match &source {
        Side::Shards(job, ..) => job.context.large_rows.clone(),
        Side::Table(..) => LargeRows::default(),
    };
    let range = Rows::Range(chunk, &large_rows);
    let mut of_source = Digest::new(only.clone());
    let mut of_target = Digest::new(only);

    match (traversal.looks_up, traversal.driver) {
        (false, _) => {
            tokio::try_join!(
                source.read(range, &mut of_source),
                target.read(range, &mut of_target)
            )?;
        }
        (true, Server::Source) => {
            source.read(range, &mut of_source).await?;
            target
                .read(of_source.keys().as_deref().map_or(range, Rows::Keys), &mut of_target)
                .await?;
        }
        (true, Server::Target) => {
            target.read(range, &mut of_target).await?;
            source
                .read(of_target.keys().as_deref().map_or(range, Rows::Keys), &mut of_source)
                .await?;
        }
    }

    Ok([of_source, of_target])
}

impl Side<'_> {
    async fn read(&mut self, rows: Rows<'_>, digest: &mut Digest) -> Result<()> {
        match self {
            Self::Table(server, reader) => add(server, reader, rows, |row| digest.add(row)).await,
            Self::Shards(job, sources, comparison, counter) => {
                let mut take = |row: &Row| {
                    digest.add(row);
                    if let Some(counter) = counter {
                        counter.add(row);
                    }
                };

                for (shard, reader) in comparison.shards.iter().zip(&comparison.plan.sources) {
                    add(job.scanned(sources, shard.source_idx).await?, reader, rows, &mut take)
                        .await?;
                }
                Ok(())
            }
        }
    }
}

async fn add(
    server: &mut Connection,
    reader: &Reader,
    rows: Rows<'_>,
    take: impl FnMut(&Row),
) -> Result<()> {
    match rows {
        Rows::Range(chunk, large_rows) => server.scan(reader, chunk, large_rows, take).await,
        Rows::Keys(keys) => server.look_up(reader, keys, take).await,
    }
}

/// Decides each suspect, which comes with whether source and target have its key. `glance` simply
/// reads the rows again. For those that still mismatch, `judge` rules out replication lag and
/// reports the differences. Returns the number of leftover rows, if the comparison counts them.
async fn settle(
    job: &Job,
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
    suspects: Vec<(Key, [bool; 2])>,
) -> Result<u64> {
    let plan = &comparison.plan;
    let suspects: Vec<Key> =
        suspects.into_iter().filter(|(_, sides)| plan.covers(*sides)).map(|(key, _)| key).collect();
    if leftovers::is_counting(comparison) {
        return Box::pin(leftovers::count(checkout, comparison, &suspects)).await;
    }

    for batch in suspects.chunks(MAX_KEYS) {
        let seen = glance(checkout, comparison, batch).await?;
        let mut keys: Vec<Key> =
            seen.into_iter().filter(|(_, seen)| !seen.matches(plan)).map(|(key, _)| key).collect();

        for attempt in 0.. {
            match attempt {
                _ if keys.is_empty() => break,
                0 => {}
                MAX_ATTEMPTS => {
                    return Err(Error::Waiting(format!(
                        "transactions on {} to end",
                        comparison.name()
                    )));
                }
                _ => checkout.pause().await,
            }

            let outcomes = judge(job, checkout, comparison, &keys).await?;
            keys = outcomes
                .into_iter()
                .filter(|(_, it)| *it == Outcome::Undecided)
                .map(|(key, _)| key)
                .collect();
        }
    }

    Ok(0)
}
