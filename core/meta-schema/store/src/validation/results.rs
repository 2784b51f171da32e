//! The writes of a validator. Each statement checks the epoch in the subtask's `dm_validation` row.
//!
//! A takeover writes a higher epoch to the progress rows (`PROGRESS`). Once `claim` has copied it
//! to `dm_validation`, the writes of earlier validators silently match no row.
//!
//! A difference is ignored once an operator has accepted it.

use std::collections::BTreeMap;

use dm_fence::departure::provenance::Fact;
use dm_model::{Epoch, TableName, quoting::literal};
use dm_mysql::Result;
use dm_validation::record::{Difference, DifferenceState, Inheritance, Status, TableStatus};
use sha2::{Digest, Sha256};

use super::{RecordScope, Selection, ValidationStore, decode, encode};
use crate::fence::{
    departure::provenance,
    tables::{DIFFERENCE, PROGRESS, VALIDATION, VALIDATION_TABLE},
};

/// A statement takes no further row once it has this size.
const STATEMENT_BYTES: usize = 64 << 10;

impl ValidationStore {
    /// Locks earlier validators out. Has no effect unless `epoch` has taken the target over.
    pub async fn claim(&mut self, epoch: Epoch) -> Result<()> {
        // Read first: a validator that is frozen from here on cannot overwrite the claim of its
        // successor.
        let former = self.select::<u64>("epoch", VALIDATION, "").await?.pop().unwrap_or(0);
        if self
            .select::<u64>("epoch", PROGRESS, &format!("AND epoch = {epoch} LIMIT 1"))
            .await?
            .is_empty()
        {
            return Ok(());
        }

        let table = self.scope.table(VALIDATION);
        let key = self.scope.key();
        let sql = format!(
            // If the epoch is still `former`, ours replaces it. If another validator has claimed
            // the row since that read, the higher epoch wins.
            "INSERT INTO {table} (task, source, epoch) VALUES ({key}, {epoch}) ON DUPLICATE KEY \
             UPDATE epoch = IF(epoch = {former}, {epoch}, GREATEST(epoch, {epoch}))"
        );

        self.write(&sql).await.map(drop)
    }

    /// Records that somebody else has written to these target tables, before the results that say
    /// so are removed with their shards.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn note_other_writer(&mut self, targets: Vec<TableName>) -> Result<()> {
        let entries: Vec<_> = targets.into_iter().map(|it| (it, None, Fact::OtherWriter)).collect();
        let RecordScope { meta_schema, subtask } = &self.scope;
        let sql = provenance::insert_sql(
            meta_schema,
            subtask.task.as_str(),
            subtask.source.as_str(),
            &entries,
        );
        self.write(&sql).await.map(drop)
    }

    /// Stores the results with which the validator of a reverse task begins, instead of scanning
    /// all rows. It has no effect once a validator has made its [`claim`](Self::claim). The status
    /// is stored last, and the tables' results do not count without it.
    ///
    /// # Errors
    /// The target does not answer, or lacks the meta tables.
    pub async fn inherit(&mut self, inheritance: &Inheritance) -> Result<()> {
        let unclaimed = Epoch(0);
        let table = self.scope.table(VALIDATION);
        let key = self.scope.key();
        self.write(&format!("INSERT IGNORE INTO {table} (task, source) VALUES ({key})")).await?;

        self.save_tables(unclaimed, &inheritance.tables).await?;
        self.save_status(unclaimed, &inheritance.status).await
    }

    /// The epoch of the subtask's last takeover.
    pub async fn owner(&mut self) -> Result<Option<Epoch>> {
        Ok(self.select::<Option<u64>>("MAX(epoch)", PROGRESS, "").await?.pop().flatten().map(Epoch))
    }

    /// Call it after the tables and differences that `status` accounts for are saved.
    pub async fn save_status(&mut self, epoch: Epoch, status: &Status) -> Result<()> {
        let table = self.scope.table(VALIDATION);
        let own = self.scope.condition();
        let status = literal(&encode(status));
        self.write(&format!("UPDATE {table} SET status = {status} WHERE {own} AND epoch = {epoch}"))
            .await
            .map(drop)
    }

    pub async fn save_tables(&mut self, epoch: Epoch, tables: &[TableStatus]) -> Result<()> {
        let row = |table: &TableStatus| {
            format!("{}, {} c", name_columns(&table.source), literal(&encode(table)))
        };
        let rows = tables.iter().map(row).collect();
        self.upsert(epoch, VALIDATION_TABLE, "status", rows, "status = VALUES(status)").await
    }

    pub async fn remove_table(&mut self, epoch: Epoch, table: &TableName) -> Result<()> {
        let sql = format!(
            "DELETE FROM {} WHERE {} AND src_schema = {} AND src_table = {} AND {}",
            self.scope.table(VALIDATION_TABLE),
            self.scope.condition(),
            literal(&table.schema),
            literal(&table.table),
            self.is_owner(epoch)
        );
        self.write(&sql).await.map(drop)
    }

    /// Stores one difference per table and key. One that was resolved or repaired before it was
    /// found is reopened. An ignored one is never changed.
    pub async fn report(&mut self, epoch: Epoch, differences: &[Difference]) -> Result<()> {
        const REOPENS: &str =
            "state IN ('resolved', 'repaired') AND changed_at <= VALUES(changed_at)";

        let row = |difference: &Difference| {
            let hash = key_hash(difference);
            let name = name_columns(&difference.source);
            let detail = literal(&encode(difference));
            format!("{name}, '{hash}' c, 'open' d, {} e, '' f, {detail} g", difference.found_at)
        };

        let update = format!(
            "detail = IF(state = 'ignored', detail, VALUES(detail)), note = IF({REOPENS}, \
             CONCAT('found again after it was ', state), note), changed_at = IF({REOPENS}, \
             VALUES(changed_at), changed_at), state = IF({REOPENS}, 'open', state)"
        );

        for of_table in differences.chunk_by(|a, b| a.source == b.source) {
            self.archive_superseded(epoch, of_table).await?;
        }

        let rows = differences.iter().map(row).collect();
        self.upsert(epoch, DIFFERENCE, "key_hash, state, changed_at, note, detail", rows, &update)
            .await
    }

    /// If the row of an ignored difference now differs in another way, that needs a new record. So
    /// this replaces the old record's `key_hash`, which is unique, by its id. The old record
    /// remains for the report. `found` belongs to one table, and is not empty.
    async fn archive_superseded(&mut self, epoch: Epoch, found: &[Difference]) -> Result<()> {
        let by_hash: BTreeMap<String, &Difference> =
            found.iter().map(|it| (key_hash(it), it)).collect();
        let hashes = by_hash.keys().map(|hash| literal(hash)).collect::<Vec<_>>().join(",");
        let ignored = Selection {
            table: Some(&found[0].source),
            states: Some(&[DifferenceState::Ignored]),
            ..Selection::default()
        };

        let rest = format!("{} AND key_hash IN ({hashes})", ignored.to_sql());
        for (id, hash, detail) in
            self.select::<(u64, String, String)>("id, key_hash, detail", DIFFERENCE, &rest).await?
        {
            let accepted: Difference = decode(DIFFERENCE, "detail", &detail)?;
            if by_hash.get(&hash).is_some_and(|later| !accepted.includes(later)) {
                let table = self.scope.table(DIFFERENCE);
                let is_owner = self.is_owner(epoch);
                self.write(&format!(
                    "UPDATE {table} SET key_hash = '{id}' WHERE id = {id} AND {is_owner}"
                ))
                .await?;
            }
        }

        Ok(())
    }

    /// Resolves the selected differences; by default those in an open state.
    pub async fn resolve(
        &mut self,
        epoch: Epoch,
        selection: Selection<'_>,
        note: &str,
    ) -> Result<()> {
        let open =
            Selection { states: selection.states.or(Some(&DifferenceState::OPEN)), ..selection };
        let sql = format!(
            "{} AND {}",
            self.scope.mark_sql(open, DifferenceState::Resolved, note),
            self.is_owner(epoch)
        );

        self.write(&sql).await.map(drop)
    }

    /// Inserts or updates `rows`, if `epoch` is still the validator's. They are select lists: the
    /// source table's name, then the values of `columns`. The form INSERT … SELECT allows the WHERE
    /// that checks the epoch. The aliases `a`, `b`, … only give the derived table distinct column
    /// names.
    async fn upsert(
        &mut self,
        epoch: Epoch,
        table: &str,
        columns: &str,
        rows: Vec<String>,
        update: &str,
    ) -> Result<()> {
        let mut rows = rows.into_iter();
        while let Some(mut union) = rows.next() {
            while union.len() < STATEMENT_BYTES
                && let Some(row) = rows.next()
            {
                union.extend([" UNION ALL SELECT ", &row]);
            }

            let sql = format!(
                "INSERT INTO {} (task, source, src_schema, src_table, {columns}) SELECT {}, \
                 given.* FROM (SELECT {union}) given WHERE {} ON DUPLICATE KEY UPDATE {update}",
                self.scope.table(table),
                self.scope.key(),
                self.is_owner(epoch)
            );
            self.write(&sql).await?;
        }

        Ok(())
    }

    fn is_owner(&self, epoch: Epoch) -> String {
        format!(
            "(SELECT epoch FROM {} WHERE {}) = {epoch}",
            self.scope.table(VALIDATION),
            self.scope.condition()
        )
    }
}

fn key_hash(difference: &Difference) -> String {
    hex::encode(&Sha256::digest(encode(&difference.key))[..16])
}

fn name_columns(table: &TableName) -> String {
    format!("{} a, {} b", literal(&table.schema), literal(&table.table))
}
