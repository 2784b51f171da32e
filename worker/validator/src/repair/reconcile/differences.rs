//! Reads the rows of one table that differ between the former source and the target, in batches of
//! a bounded size. It never writes.
//!
//! This is part of a rollback by comparison, which gives the former source (`source`) the target's
//! rows. A `Digest` sums the row hashes of a chunk in *buckets*, so that a chunk with too many keys
//! for the memory can be read again for a few buckets at a time.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::SubtaskConfig;
use dm_validation::{
    reader::Chunk,
    reconciliation::{Mode, RowBaseline, Tally},
    repair::{Action, correction},
    row::{Found, Key, Row},
    table_plan::{Server, Traversal},
};

use super::{
    error::{Error, Result},
    statements::{Table, Values},
};
use crate::{
    scan::chunk::{Side, digests},
    servers::{Connection, Isolation},
};

/// The most keys of one transaction. Without a unique key, each batch reads the whole table, so it
/// has more.
const BATCH_KEYS: usize = 1_000;
const BATCH_KEYS_WITHOUT_INDEX: usize = 10_000;
/// A batch whose values are larger is halved.
const BATCH_BYTES: usize = 16 << 20;

/// A reading connection to each side.
pub(super) struct ReaderPair {
    pub(super) source: Connection,
    pub(super) target: Connection,
    /// Nobody writes to the target, and no row may remain different.
    pub(super) is_final: bool,
}

/// Where rows may differ.
#[derive(Default)]
pub(super) struct Suspects {
    /// Each with whether the former source and the target have it.
    pub(super) keys: BTreeMap<Key, [bool; 2]>,
    /// Each with the hash buckets to read, or `None` for all.
    pub(super) chunks: Vec<(Traversal, Chunk, Option<BTreeSet<usize>>)>,
}

/// A cursor over the [`Suspects`] that really differ.
pub(super) struct Differences<'a> {
    table: &'a Table,
    reader_pair: &'a mut ReaderPair,
    suspects: Suspects,
    n_batch_keys: usize,
    /// The rows of both sides in the chunks that were read.
    pub(super) scanned: Tally,
}

/// What both sides have under one key.
#[derive(Default)]
pub(super) struct Versions {
    pub(super) in_source: Found,
    pub(super) in_target: Found,
    /// The former source's hashes of the key.
    pub(super) hashes: BTreeSet<String>,
    /// One of the target's rows.
    pub(super) values: Values,
    /// The former source's kept columns, if they were read.
    pub(super) kept: Values,
    /// The sides sort the key differently, and the former source has it in another chunk.
    is_in_other_chunk: bool,
}

pub(super) type Batch = BTreeMap<Key, Versions>;

/// Which values of a batch are read, besides the compared form of both sides.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    None,
    Target,
    TargetAndKept,
}

impl ReaderPair {
    pub(super) async fn connect(config: &SubtaskConfig, mode: Mode) -> Result<Self> {
        let (mut source, target) = tokio::try_join!(
            Box::pin(Connection::open(config, &config.from, "former source".to_owned())),
            Box::pin(Connection::open(config, &config.target, "target".to_owned()))
        )?;
        source.set_isolation(Isolation::Committed).await?;

        Ok(Self { source, target, is_final: matches!(mode, Mode::FinalPass(_)) })
    }
}

impl Suspects {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.chunks.is_empty()
    }
}

impl Versions {
    pub(super) fn action(&self, table: &Table) -> Action {
        correction(&self.in_target, &self.in_source, table.plan.has_unique_key)
    }
}

/// Counts the changes that would repair `batch`. An update is a loss unless it only fills columns
/// that the former source lacked (`baseline.new_columns`).
pub(super) fn count(table: &Table, baseline: &RowBaseline, batch: &Batch) -> Tally {
    let mut tally = Tally::default();
    for versions in batch.values().filter(|versions| !versions.is_in_other_chunk) {
        match versions.action(table) {
            Action::Nothing => {}
            Action::Insert(n_rows) => tally.n_inserted += n_rows,
            Action::Delete(n_rows) => tally.n_deleted += n_rows,
            Action::Update | Action::Retry | Action::Refuse(_) => {
                let columns =
                    table.plan.differing_columns(&versions.in_source, &versions.in_target);
                let overwrites =
                    columns.into_iter().any(|name| !baseline.new_columns.contains(name));
                tally.n_updated += 1;
                tally.n_lost += u64::from(overwrites);
            }
        }
    }

    tally.n_lost += tally.n_deleted;
    tally
}

impl<'a> Differences<'a> {
    pub(super) fn new(
        table: &'a Table,
        reader_pair: &'a mut ReaderPair,
        suspects: Suspects,
    ) -> Self {
        let n_batch_keys =
            if table.plan.has_unique_key { BATCH_KEYS } else { BATCH_KEYS_WITHOUT_INDEX };
        Self { table, reader_pair, suspects, n_batch_keys, scanned: Tally::default() }
    }

    pub(super) fn reader_pair(&mut self) -> &mut ReaderPair {
        self.reader_pair
    }

    /// The next rows that differ, which may be none. `None` after the last suspect.
    pub(super) async fn next(&mut self, detail: Detail) -> Result<Option<Batch>> {
        while self.suspects.keys.is_empty() {
            let Some((traversal, chunk, buckets)) = self.suspects.chunks.pop() else {
                return Ok(None);
            };
            Box::pin(self.scan(&traversal, &chunk, buckets)).await?;
        }

        let keys: Vec<Key> = self.suspects.keys.keys().take(self.n_batch_keys).cloned().collect();
        let mut batch = Box::pin(self.read(&keys, detail)).await?;

        // Skip a key that the scan of its chunk has found and the lookup has not. It must not be
        // taken for a deleted row. In the final pass nobody writes, so that is an error.
        let n_read = batch.len();
        batch.retain(|key, versions| {
            let [in_source, in_target] = self.suspects.keys.remove(key).unwrap_or_default();
            versions.is_in_other_chunk = !in_source && !versions.in_source.is_absent();

            let left_source = in_source && versions.in_source.is_absent();
            let left_target = in_target && versions.in_target.is_absent();
            !left_source && !left_target
        });
        if self.reader_pair.is_final && batch.len() < n_read {
            return Err(Error::Vanished);
        }

        batch.retain(|_, versions| versions.in_source != versions.in_target);
        Ok(Some(batch))
    }

    /// Adds the suspect keys of a chunk, or its hash buckets if the keys do not fit into memory.
    async fn scan(
        &mut self,
        traversal: &Traversal,
        chunk: &Chunk,
        buckets: Option<BTreeSet<usize>>,
    ) -> Result<()> {
        let is_whole = buckets.is_none();
        let source = Side::Table(&mut self.reader_pair.source, self.table.in_source());
        let target = Side::Table(&mut self.reader_pair.target, &self.table.plan.target);
        let [source, target] = Box::pin(digests(source, target, traversal, chunk, buckets)).await?;

        // With `looks_up`, only the `driver` side is read by range, and the other by the driver's
        // keys. Rows are counted only on a side that is read by range, and only at the first read.
        let is_read_by_range = |server| !traversal.looks_up || traversal.driver == server;
        if is_whole && is_read_by_range(Server::Source) {
            self.scanned.n_present += source.n_rows();
        }
        if is_whole && is_read_by_range(Server::Target) {
            self.scanned.n_compared += target.n_rows();
        }

        if let Some(mut keys) = source.suspects(&target) {
            // Otherwise the other traversal covers the keys of the former source.
            keys.retain(|(_, [in_source, _])| is_read_by_range(Server::Source) || !*in_source);
            self.suspects.keys.extend(keys);
        } else if is_whole {
            for buckets in source.rereads(&target) {
                self.suspects.chunks.push((traversal.clone(), chunk.clone(), Some(buckets)));
            }
        }

        Ok(())
    }

    /// Reads both sides for as many of the first of `keys` as fit into a batch, at least one. The
    /// keys are distinct.
    pub(super) async fn read(&mut self, keys: &[Key], detail: Detail) -> Result<Batch> {
        let table = self.table;
        let in_source = self.table.in_source();
        let key_hash = in_source.key_hash();

        loop {
            let n_keys = in_source.batch_len(keys, self.n_batch_keys).min(self.n_batch_keys);
            let keys = &keys[..n_keys];
            let mut batch: Batch =
                keys.iter().map(|key| (key.clone(), Versions::default())).collect();
            let mut budget = Budget { n_bytes: 0, is_limited: keys.len() > 1 };

            let list = if detail == Detail::None { ("NULL", 1) } else { table.select_list() };
            let add = |row: &Row, selected: &[Option<&[u8]>]| {
                let Some(versions) = batch.get_mut(row.key()) else { return };

                if versions.in_target.is_absent()
                    && detail != Detail::None
                    && budget.admits(selected)
                {
                    versions.values = table.values(selected);
                }

                versions.in_target.add(row);
            };
            self.reader_pair.target.look_up_with(&table.plan.target, list, keys, add).await?;

            if detail == Detail::TargetAndKept
                && let Some(list) = table.kept_list()
            {
                let add = |row: &Row, selected: &[Option<&[u8]>]| {
                    if let Some(versions) = batch.get_mut(row.key())
                        && budget.admits(selected)
                    {
                        versions.kept =
                            selected.iter().map(|value| value.map(<[u8]>::to_vec)).collect();
                    }
                };
                self.reader_pair.source.look_up_with(in_source, list, keys, add).await?;
            }

            if budget.is_exceeded() {
                self.n_batch_keys = keys.len() / 2;
                continue;
            }

            let add = |row: &Row, selected: &[Option<&[u8]>]| {
                let (Some(versions), [Some(hash)]) = (batch.get_mut(row.key()), selected) else {
                    return;
                };
                versions.in_source.add(row);
                versions.hashes.insert(String::from_utf8_lossy(hash).into_owned());
            };
            self.reader_pair
                .source
                .look_up_with(in_source, (key_hash.as_str(), 1), keys, add)
                .await?;

            return Ok(batch);
        }
    }
}

/// Limits the bytes of a batch's values; it is not the validator's budget of time. A single row is
/// read whatever its size.
struct Budget {
    n_bytes: usize,
    is_limited: bool,
}

impl Budget {
    fn admits(&mut self, values: &[Option<&[u8]>]) -> bool {
        self.n_bytes += values.iter().flatten().map(|value| value.len()).sum::<usize>();
        !self.is_exceeded()
    }

    fn is_exceeded(&self) -> bool {
        self.is_limited && self.n_bytes > BATCH_BYTES
    }
}
