//! Repairs the differences of one table in batches.
//!
//! Every statement changes only the rows of its own keys, and those are read back. So the dry run
//! and one walk both repair the table and prove it equal.
//!
//! A write fails with a duplicate key while another row still has the unique value that it needs.
//! Such a key is *blocked*. At the end of the walk only blocked rows are wrong, so they can only be
//! in each other's way. One transaction then deletes them all and inserts them again. If there are
//! too many for the memory, they are deleted at once, and a second walk inserts them.
//!
//! There is only one writer. Parallel ones would gain nothing, because each transaction locks the
//! same row of `dm_repair_fence`.
//!
//! This is part of a rollback by comparison, which gives the former source (`source`) the target's
//! rows. The *dry run* has found the suspects before. A row that is deleted and inserted again must
//! carry its kept columns over.

use std::collections::{BTreeMap, BTreeSet};

use dm_store::repair_fence::{Write, Writer};
use dm_validation::{
    reconciliation::{TableJob, Tally},
    repair::Action,
    row::{Found, Key, Row},
};

use super::{
    differences::{Batch, Detail, Differences, ReaderPair, Suspects, Versions, count},
    error::{Error, Result},
    statements::Table,
};

/// The memory for the blocked keys of one table.
const BLOCKED_BYTES: usize = 16 << 20;

pub(super) struct Walk<'a> {
    table: &'a Table,
    rows: Differences<'a>,
    writer: &'a mut Writer,
    blocked: BTreeSet<Key>,
    n_blocked_bytes: usize,
    has_evicted: bool,
}

/// How a walk has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Repaired,
    /// Blocked rows were deleted for want of memory, and need a second walk.
    Evicted,
    /// The next batch would have completed a large loss.
    Stopped,
}

impl<'a> Walk<'a> {
    pub(super) fn new(
        table: &'a Table,
        suspects: Suspects,
        reader_pair: &'a mut ReaderPair,
        writer: &'a mut Writer,
    ) -> Self {
        Self {
            table,
            rows: Differences::new(table, reader_pair, suspects),
            writer,
            blocked: BTreeSet::new(),
            n_blocked_bytes: 0,
            has_evicted: false,
        }
    }

    /// Adds its changes to `tally`. The target may have changed since the dry run, so the loss is
    /// judged again before each batch.
    pub(super) async fn run(mut self, job: &TableJob, tally: &mut Tally) -> Result<End> {
        while let Some(mut batch) = self.rows.next(Detail::Target).await? {
            batch.retain(|key, _| !self.blocked.contains(key));
            *tally += count(self.table, &job.baseline, &batch);
            if job.forbids(*tally) {
                return Ok(End::Stopped);
            }

            Box::pin(self.repair(batch)).await?;
            if self.n_blocked_bytes > BLOCKED_BYTES {
                Box::pin(self.evict()).await?;
            }
        }

        Box::pin(self.exchange()).await?;
        Ok(if self.has_evicted { End::Evicted } else { End::Repaired })
    }

    async fn repair(&mut self, mut batch: Batch) -> Result<()> {
        if batch.is_empty() {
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
        self.rows
            .reader_pair()
            .source
            .look_up_with(self.table.in_source(), ("NULL", 1), &keys, add)
            .await?;

        let is_equal = batch
            .iter()
            .all(|(key, versions)| stored.remove(key).unwrap_or_default() == versions.in_target);
        if is_equal { Ok(()) } else { Err(Error::ValueNotKept) }
    }

    /// The deletes, which free unique values and so come first; the other statements; and the key
    /// of each of those.
    fn statements(&self, batch: &Batch) -> Result<(Vec<Write>, Vec<Write>, Vec<Key>)> {
        let delete_extra = self.delete_all(batch, |versions| versions.in_target.is_absent())?;
        let mut deletes: Vec<_> = delete_extra.into_iter().collect();
        let mut writes = Vec::new();
        let mut keys = Vec::new();

        for (key, versions) in batch {
            let Versions { hashes, values, kept, .. } = versions;
            let write = match versions.action(self.table) {
                Action::Insert(n_rows) => self.table.insert(values, kept, n_rows)?,
                Action::Update => self.table.update(key, hashes, values)?,
                Action::Delete(n_rows) if !versions.in_target.is_absent() => {
                    deletes.push(self.table.delete(std::slice::from_ref(key), hashes, n_rows)?);
                    continue;
                }
                Action::Delete(_) | Action::Nothing => continue,
                Action::Retry | Action::Refuse(_) => return Err(Error::Duplicate),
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
        // Without transactions, the DELETE would remove the kept values before they are read.
        if self.table.kept_list().is_some() && !self.table.has_transactions() {
            return Err(Error::Exchange);
        }

        let keys = self.begin_deleting_blocked().await?;
        let mut n_done = 0;
        while n_done < keys.len() {
            let batch = self.rows.read(&keys[n_done..], Detail::TargetAndKept).await?;
            n_done += batch.len();

            let mut inserts = Vec::new();
            for Versions { in_target, values, kept, .. } in batch.values() {
                if !in_target.is_absent() {
                    inserts.push(self.table.insert(values, kept, in_target.n_rows())?);
                }
            }

            let duplicates = self.writer.execute(&inserts).await?;
            if !duplicates.is_empty() {
                self.writer.roll_back().await?;
                // While the target changes, rows that were read at different times may well
                // conflict.
                return if self.rows.reader_pair().is_final {
                    Err(Error::Duplicate)
                } else {
                    Ok(())
                };
            }
        }
        self.writer.commit().await?;

        let mut n_verified = 0;
        while self.rows.reader_pair().is_final && n_verified < keys.len() {
            let batch = self.rows.read(&keys[n_verified..], Detail::None).await?;
            n_verified += batch.len();
            if batch.values().any(|versions| versions.in_source != versions.in_target) {
                return Err(Error::ValueNotKept);
            }
        }

        Ok(())
    }

    /// Deletes the blocked rows to free the memory of their keys; a second walk inserts them. Fails
    /// if the table has kept columns, whose values would be lost.
    async fn evict(&mut self) -> Result<()> {
        if self.table.kept_list().is_some() {
            return Err(Error::Exchange);
        }

        self.has_evicted = true;
        self.begin_deleting_blocked().await?;
        Ok(self.writer.commit().await?)
    }

    /// Begins a transaction, deletes the blocked rows in it, and returns their keys, which are no
    /// longer blocked.
    async fn begin_deleting_blocked(&mut self) -> Result<Vec<Key>> {
        let keys: Vec<_> = std::mem::take(&mut self.blocked).into_iter().collect();
        self.n_blocked_bytes = 0;
        self.begin().await?;

        let mut n_done = 0;
        while n_done < keys.len() {
            let batch = self.rows.read(&keys[n_done..], Detail::None).await?;
            n_done += batch.len();

            let deletes: Vec<_> = self.delete_all(&batch, |_| true)?.into_iter().collect();
            self.writer.execute(&deletes).await?;
        }

        Ok(keys)
    }

    /// Begins a transaction under the repair's fence. Fails if the leader has revoked the repair.
    async fn begin(&mut self) -> Result<&mut Writer> {
        let has_transactions = self.table.has_transactions();
        let writer = &mut *self.writer;
        let is_granted =
            if has_transactions { writer.begin().await? } else { writer.begin_unmarked().await? };
        if is_granted { Ok(writer) } else { Err(Error::Revoked) }
    }
}
