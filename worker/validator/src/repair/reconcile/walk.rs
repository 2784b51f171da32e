//! Walks through one table in chunks, and repairs the suspects of each chunk in batches.
//!
//! Every statement changes only the rows of its own keys, and those are read back. So one walk both
//! repairs the table and proves it equal.
//!
//! A write fails with a duplicate key while another row still has the unique value that it needs.
//! Such a key is *blocked*. At the end of the walk only blocked rows are wrong, so they can only be
//! in each other's way. One transaction then deletes them all and inserts them again. If there are
//! too many for the memory, they are deleted at once, and a second walk inserts them.

use std::collections::{BTreeMap, BTreeSet};

use dm_store::repair_fence::{Write, Writer};
use dm_validation::{
    digest::Digest,
    reader::Chunk,
    reconciliation::Tally,
    record::RowKey,
    repair::{Action, correction},
    row::{Found, Key, Row},
    table_plan::{Server, Traversal},
};

use super::{
    error::{Error, Result},
    statements::{Table, Values},
};
use crate::{
    scan::{
        CHUNK_ROWS,
        chunk::{Side, digests},
    },
    servers::Connection,
};

/// The most keys of one transaction. Without a unique key, each batch reads the whole table, so it
/// has more.
const BATCH_KEYS: usize = 1_000;
const BATCH_KEYS_WITHOUT_INDEX: usize = 10_000;
/// A batch whose values are larger is halved.
const BATCH_BYTES: usize = 16 << 20;
/// The memory for the blocked keys of one table.
const BLOCKED_BYTES: usize = 16 << 20;

pub(super) struct Servers {
    pub(super) source: Connection,
    pub(super) target: Connection,
    /// `None` if the job only compares.
    pub(super) writer: Option<Writer>,
    /// Nobody writes to the target, and no row may remain different.
    pub(super) is_final: bool,
}

pub(super) struct Walk<'a> {
    table: &'a Table,
    servers: &'a mut Servers,
    tally: &'a mut Tally,
    n_batch_keys: usize,
    blocked: BTreeSet<Key>,
    n_blocked_bytes: usize,
    eviction: Eviction,
}

/// Whether blocked rows were deleted for want of memory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Eviction {
    None,
    Done,
    /// The second walk is inserting them.
    Refilling,
}

/// What both sides have under one key.
#[derive(Default)]
struct Versions {
    in_source: Found,
    in_target: Found,
    /// The former source's hashes of the key.
    hashes: BTreeSet<String>,
    /// One of the target's rows.
    values: Values,
    /// The former source's kept columns, if they were read.
    kept: Values,
}

type Batch = BTreeMap<Key, Versions>;

/// Which values of a batch are read, besides the compared form of both sides.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    None,
    Target,
    TargetAndKept,
}

impl<'a> Walk<'a> {
    pub(super) fn new(table: &'a Table, servers: &'a mut Servers, tally: &'a mut Tally) -> Self {
        let n_batch_keys =
            if table.plan.has_unique_key { BATCH_KEYS } else { BATCH_KEYS_WITHOUT_INDEX };

        Self {
            table,
            servers,
            tally,
            n_batch_keys,
            blocked: BTreeSet::new(),
            n_blocked_bytes: 0,
            eviction: Eviction::None,
        }
    }

    pub(super) async fn run(mut self) -> Result<()> {
        Box::pin(self.walk()).await?;

        if self.eviction == Eviction::Done {
            // The first walk has counted these rows.
            let counted = *self.tally;
            self.eviction = Eviction::Refilling;
            Box::pin(self.walk()).await?;
            *self.tally = counted;
        }

        Ok(())
    }

    async fn walk(&mut self) -> Result<()> {
        for traversal in self.table.plan.traversals() {
            let mut lower = None;
            let mut driver = traversal.driver;
            loop {
                let mut upper = self.bound(&traversal, driver, lower.as_ref()).await?;

                // The target may have many new rows after the former source's last one.
                if upper.is_none() && !traversal.looks_up && driver == Server::Source {
                    driver = Server::Target;
                    upper = self.bound(&traversal, driver, lower.as_ref()).await?;
                }

                Box::pin(self.chunk(&traversal, &Chunk { lower, upper: upper.clone() })).await?;
                if upper.is_none() {
                    break;
                }

                lower = upper;
            }
        }

        Box::pin(self.exchange()).await
    }

    /// `None` if the rest of the table is one chunk.
    async fn bound(
        &mut self,
        traversal: &Traversal,
        driver: Server,
        lower: Option<&RowKey>,
    ) -> Result<Option<RowKey>> {
        let server = match driver {
            Server::Source => &mut self.servers.source,
            Server::Target => &mut self.servers.target,
        };
        let reader = &self.table.plan.readers(driver)[0];

        Ok(server.bound(reader, &traversal.order, lower, CHUNK_ROWS).await?)
    }

    async fn chunk(&mut self, traversal: &Traversal, chunk: &Chunk) -> Result<()> {
        let [source, target] = self.digests(traversal, chunk, None).await?;
        if !traversal.looks_up || traversal.driver == Server::Target {
            self.tally.n_compared += target.n_rows();
        }

        if let Some(suspects) = source.suspects(&target) {
            return Box::pin(self.settle(traversal, suspects)).await;
        }

        for buckets in source.rereads(&target) {
            let [source, target] = self.digests(traversal, chunk, Some(buckets)).await?;
            let suspects = source.suspects(&target).unwrap_or_default();
            Box::pin(self.settle(traversal, suspects)).await?;
        }

        Ok(())
    }

    async fn digests(
        &mut self,
        traversal: &Traversal,
        chunk: &Chunk,
        only: Option<BTreeSet<usize>>,
    ) -> Result<[Digest; 2]> {
        let source = Side::Table(&mut self.servers.source, self.table.in_source());
        let target = Side::Table(&mut self.servers.target, &self.table.plan.target);
        Ok(Box::pin(digests(source, target, traversal, chunk, only)).await?)
    }

    /// Repairs the suspects, each of which comes with whether the former source and the target have
    /// its key.
    async fn settle(
        &mut self,
        traversal: &Traversal,
        suspects: Vec<(Key, [bool; 2])>,
    ) -> Result<()> {
        // An earlier traversal has covered the keys of the former source.
        let wants_only_missing = traversal.looks_up && traversal.driver == Server::Target;
        let mut suspects = BTreeMap::from_iter(suspects);
        suspects.retain(|key, [in_source, _]| {
            let is_covered = wants_only_missing && *in_source;
            !is_covered && !self.blocked.contains(key)
        });

        let keys: Vec<Key> = suspects.keys().cloned().collect();
        let detail = if self.servers.writer.is_some() { Detail::Target } else { Detail::None };

        let mut n_done = 0;
        while n_done < keys.len() {
            let mut batch = self.read(&keys[n_done..], detail).await?;
            n_done += batch.len();

            // A row that the scan has seen and the lookup has not must not pass for a deleted one.
            let n_read = batch.len();
            batch.retain(|key, versions| {
                let [in_source, in_target] = suspects[key];
                let left_source = in_source && versions.in_source.is_absent();
                let left_target = in_target && versions.in_target.is_absent();
                !left_source && !left_target
            });
            if self.servers.is_final && batch.len() < n_read {
                return Err(Error::Vanished);
            }

            Box::pin(self.repair(batch)).await?;
            if self.n_blocked_bytes > BLOCKED_BYTES {
                Box::pin(self.evict()).await?;
            }
        }

        Ok(())
    }

    async fn repair(&mut self, mut batch: Batch) -> Result<()> {
        batch.retain(|_, versions| versions.in_source != versions.in_target);
        self.count(&batch)?;
        if batch.is_empty() || self.servers.writer.is_none() {
            return Ok(());
        }

        let (deletes, writes, written_keys) = self.statements(&batch)?;
        let writer = self.begin().await?;
        writer.execute(&deletes).await?;
        let duplicates = writer.execute(&writes).await?;
        writer.commit().await?;

        for idx in duplicates {
            let key = &written_keys[idx];
            batch.remove(key);
            self.n_blocked_bytes += key.len() + size_of::<Key>();
            self.blocked.insert(key.clone());
        }

        let keys: Vec<Key> = batch.keys().cloned().collect();
        let mut stored: BTreeMap<Key, Found> = BTreeMap::new();
        let add = |row: &Row, _: &[Option<&[u8]>]| {
            stored.entry(row.key().to_vec()).or_default().add(row);
        };
        self.servers.source.look_up_with(self.table.in_source(), ("NULL", 1), &keys, add).await?;

        let is_equal = batch
            .iter()
            .all(|(key, versions)| stored.remove(key).unwrap_or_default() == versions.in_target);
        if is_equal { Ok(()) } else { Err(Error::ValueNotKept) }
    }

    fn action(&self, versions: &Versions) -> Action {
        correction(&versions.in_target, &versions.in_source, self.table.plan.has_unique_key)
    }

    fn count(&mut self, batch: &Batch) -> Result<()> {
        for versions in batch.values() {
            match self.action(versions) {
                Action::Nothing => {}
                Action::Insert(n_rows) => self.tally.n_inserted += n_rows,
                Action::Update => self.tally.n_updated += 1,
                Action::Delete(n_rows) => self.tally.n_deleted += n_rows,
                Action::Retry | Action::Refuse(_) => return Err(Error::Duplicate),
            }
        }
        Ok(())
    }

    /// The deletes, which free unique values and so come first; the other statements; and the key
    /// of each of those.
    fn statements(&self, batch: &Batch) -> Result<(Vec<Write>, Vec<Write>, Vec<Key>)> {
        let delete_extra = self.delete_all(batch, |versions| versions.in_target.is_absent())?;
        let mut deletes = Vec::from_iter(delete_extra);
        let mut writes = Vec::new();
        let mut keys = Vec::new();

        for (key, versions) in batch {
            let Versions { hashes, values, kept, .. } = versions;
            let write = match self.action(versions) {
                Action::Insert(n_rows) => self.table.insert(values, kept, n_rows)?,
                Action::Update => self.table.update(key, hashes, values)?,
                Action::Delete(n_rows) if !versions.in_target.is_absent() => {
                    deletes.push(self.table.delete(std::slice::from_ref(key), hashes, n_rows)?);
                    continue;
                }
                Action::Delete(_) | Action::Nothing | Action::Retry | Action::Refuse(_) => continue,
            };
            writes.push(write);
            keys.push(key.clone());
        }

        Ok((deletes, writes, keys))
    }

    /// The statement that deletes all rows of the selected keys, if the former source has any.
    fn delete_all(
        &self,
        batch: &Batch,
        is_selected: impl Fn(&Versions) -> bool,
    ) -> Result<Option<Write>> {
        let mut keys = Vec::new();
        let mut hashes = BTreeSet::new();
        let mut n_rows = 0;
        for (key, versions) in batch {
            if is_selected(versions) && !versions.in_source.is_absent() {
                keys.push(key.clone());
                hashes.extend(versions.hashes.iter().cloned());
                n_rows += versions.in_source.n_rows();
            }
        }

        if keys.is_empty() { Ok(None) } else { self.table.delete(&keys, &hashes, n_rows).map(Some) }
    }

    /// Rewrites the blocked rows in one transaction. The reading connection sees their kept columns
    /// until it commits.
    async fn exchange(&mut self) -> Result<()> {
        if self.blocked.is_empty() {
            return Ok(());
        }
        if self.table.kept_list().is_some() && !self.table.has_transactions() {
            return Err(Error::Exchange);
        }

        let keys = self.begin_deleting_blocked().await?;
        let mut n_done = 0;
        while n_done < keys.len() {
            let batch = self.read(&keys[n_done..], Detail::TargetAndKept).await?;
            n_done += batch.len();

            let mut inserts = Vec::new();
            for Versions { in_target, values, kept, .. } in batch.values() {
                if !in_target.is_absent() {
                    inserts.push(self.table.insert(values, kept, in_target.n_rows())?);
                }
            }

            let duplicates = self.writer()?.execute(&inserts).await?;
            if !duplicates.is_empty() {
                self.writer()?.roll_back().await?;
                // While the target changes, rows that were read at different times may well
                // conflict.
                return if self.servers.is_final { Err(Error::Duplicate) } else { Ok(()) };
            }
        }
        self.writer()?.commit().await?;

        let mut n_verified = 0;
        while self.servers.is_final && n_verified < keys.len() {
            let batch = self.read(&keys[n_verified..], Detail::None).await?;
            n_verified += batch.len();
            if batch.values().any(|versions| versions.in_source != versions.in_target) {
                return Err(Error::ValueNotKept);
            }
        }

        Ok(())
    }

    async fn evict(&mut self) -> Result<()> {
        if self.table.kept_list().is_some() {
            return Err(Error::Exchange);
        }

        // The first walk has left no wrong row that could be in the way.
        if self.eviction == Eviction::Refilling {
            return Err(Error::Duplicate);
        }

        self.eviction = Eviction::Done;
        self.begin_deleting_blocked().await?;
        Ok(self.writer()?.commit().await?)
    }

    /// Begins a transaction, deletes the blocked rows in it, and returns their keys, which are no
    /// longer blocked.
    async fn begin_deleting_blocked(&mut self) -> Result<Vec<Key>> {
        let keys = Vec::from_iter(std::mem::take(&mut self.blocked));
        self.n_blocked_bytes = 0;
        self.begin().await?;

        let mut n_done = 0;
        while n_done < keys.len() {
            let batch = self.read(&keys[n_done..], Detail::None).await?;
            n_done += batch.len();

            let deletes = Vec::from_iter(self.delete_all(&batch, |_| true)?);
            self.writer()?.execute(&deletes).await?;
        }

        Ok(keys)
    }

    async fn begin(&mut self) -> Result<&mut Writer> {
        let has_transactions = self.table.has_transactions();
        let writer = self.writer()?;
        let is_granted =
            if has_transactions { writer.begin().await? } else { writer.begin_unmarked().await? };
        if is_granted { Ok(writer) } else { Err(Error::Revoked) }
    }

    fn writer(&mut self) -> Result<&mut Writer> {
        self.servers.writer.as_mut().ok_or(Error::Revoked)
    }

    /// Reads both sides for as many of the first of `keys` as fit into a batch, at least one. The
    /// keys are distinct.
    async fn read(&mut self, keys: &[Key], detail: Detail) -> Result<Batch> {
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
            self.servers.target.look_up_with(&table.plan.target, list, keys, add).await?;

            if let Some(list) = table.kept_list().filter(|_| detail == Detail::TargetAndKept) {
                let add = |row: &Row, selected: &[Option<&[u8]>]| {
                    if let Some(versions) = batch.get_mut(row.key())
                        && budget.admits(selected)
                    {
                        versions.kept =
                            selected.iter().map(|value| value.map(<[u8]>::to_vec)).collect();
                    }
                };
                self.servers.source.look_up_with(in_source, list, keys, add).await?;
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
            self.servers.source.look_up_with(in_source, (key_hash.as_str(), 1), keys, add).await?;

            return Ok(batch);
        }
    }
}

/// Counts the values of a batch. A single row is read whatever its size.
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
