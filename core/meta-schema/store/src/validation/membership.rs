//! Which target tables of a task have [`Omissions`], and a checksum that says when to read the
//! [`Roster`] again.
//!
//! Nothing here is fenced. A write names the records that were read before it, so it never affects
//! a later omission.
//!
//! An omission is a DDL that DM has not executed in the target. It is either a departure
//! (`dm_departure`), or a DDL that the user has filtered or skipped (`dm_kept_rows`). An omission
//! is open until it is swept or its entry is removed.

use std::collections::BTreeMap;

use dm_config::SubtaskConfig;
use dm_fence::departure::{Cause, EndedBy, State, StoredDeparture};
use dm_model::{SubtaskId, TableName, quoting::literal};
use dm_mysql::{Error, Result, error_number, query::typed};
use dm_validation::record::{Leftovers, Omissions};

use super::{RecordScope, ValidationStore, limited};
use crate::{
    fence::{
        departure, ensure_meta_tables,
        table_stream::IS_CANDIDATE,
        tables::{DEPARTURE, KEPT_ROWS, PROGRESS, TABLE_STREAM},
    },
    roster::{Detail, Roster},
};

/// The sums of the records, as one statement has read them. It is cheap enough to be polled.
#[derive(Debug, Default)]
pub struct OmissionSummary {
    /// A checksum of the omissions and the candidates.
    pub version: u64,
    /// Grows while a sweep advances.
    pub n_sweep_batches: u64,
    /// Whether a shard waits to join.
    pub has_candidates: bool,
    omissions: BTreeMap<TableName, Omissions>,
    ignores_case: bool,
}

/// Reads and ends those records. Its methods fail like those of [`ValidationStore`].
#[derive(Debug)]
pub struct MembershipStore<'a>(pub(super) &'a mut ValidationStore);

/// The open records of one target table.
struct OpenRecords {
    departures: Vec<u64>,
    /// The statements that remove its entries from `dm_kept_rows`.
    kept_entries: Vec<String>,
}

impl OmissionSummary {
    /// The query whose rows [`add`](Self::add) takes. Departures are summed, because it is polled.
    pub fn query(scope: &RecordScope) -> String {
        let task = of_task(scope);
        let [departures, kept, streams] =
            [DEPARTURE, KEPT_ROWS, TABLE_STREAM].map(|it| scope.table(it));

        format!(
            "SELECT records.*, @@lower_case_table_names FROM (\
             SELECT state, '' source, target_schema, target_table, SUM(CRC32(CONCAT(id, state))) \
             checksum, SUM(n_batches) n_batches FROM {departures} WHERE {task} \
             GROUP BY state, target_schema, target_table \
             UNION ALL SELECT 'kept', source, target_schema, target_table, \
             CRC32(CONCAT(source, version)), 0 FROM {kept} WHERE {task} \
             UNION ALL SELECT 'candidate', source, src_schema, src_table, \
             CRC32(CONCAT(source, src_schema, src_table)), 0 FROM {streams} \
             WHERE {task} AND {IS_CANDIDATE}) records ORDER BY 3, 4"
        )
    }

    /// Adds one row of the query. Its `kind` is the state of a departure, `kept` for an entry of
    /// `dm_kept_rows`, or `candidate`. The last names a source table, and the others a target
    /// table.
    pub fn add(&mut self, row: [String; 7]) {
        let [kind, _source, schema, table, checksum, n_batches, lower_case_table_names] = row;
        let name = TableName { schema, table };

        let checksum =
            checksum.bytes().fold(0_u64, |sum, it| sum.wrapping_mul(31).wrapping_add(it.into()));
        self.version = self.version.wrapping_add(checksum);
        if kind == "candidate" {
            self.has_candidates = true;
            return;
        }

        self.n_sweep_batches += n_batches.parse().unwrap_or(0);
        self.ignores_case = lower_case_table_names != "0";
        let omissions = self.omissions.entry(self.key(&name)).or_insert(Omissions {
            target: name,
            version: 0,
            is_pending: false,
            is_kept: false,
        });
        omissions.version = omissions.version.wrapping_add(checksum);
        omissions.is_pending |= kind == "pending";
        omissions.is_kept |= kind == "kept";
    }

    /// The omissions of a target table, even if all its departures are swept.
    pub fn omissions_of(&self, target: &TableName) -> Option<&Omissions> {
        self.omissions.get(&self.key(target))
    }

    /// The omissions of the target tables that may still have leftover rows.
    pub fn open_omissions(&self) -> impl Iterator<Item = &Omissions> {
        self.omissions.values().filter(|omissions| omissions.are_open())
    }

    fn key(&self, target: &TableName) -> TableName {
        if self.ignores_case { fold(target) } else { target.clone() }
    }
}

impl MembershipStore<'_> {
    pub async fn read(&mut self) -> Result<OmissionSummary> {
        type Row = (String, String, String, String, String, String, String);

        let store = &mut *self.0;
        let sql = OmissionSummary::query(&store.scope);
        let rows: Vec<Row> = match limited(typed::rows(&mut store.conn, &sql)).await? {
            // A meta table or its column is missing. A task that has been paused since an upgrade
            // may have kept rows nevertheless.
            Err(error)
                if error_number::number(&error).is_some_and(error_number::is_table_changed) =>
            {
                if store.select::<u64>("epoch", PROGRESS, "LIMIT 1").await?.is_empty() {
                    return Ok(OmissionSummary::default());
                }

                ensure_meta_tables(&mut store.conn, &store.scope.meta_schema).await?;
                store.rows(&sql).await?
            }
            rows => rows.map_err(Error::query("read which shards have joined or left"))?,
        };

        let mut summary = OmissionSummary::default();
        rows.into_iter().for_each(|row| summary.add(row.into()));

        Ok(summary)
    }

    pub async fn departures(&mut self, config: &SubtaskConfig) -> Result<Vec<StoredDeparture>> {
        limited(departure::load(&mut self.0.conn, config)).await?
    }

    pub async fn roster(&mut self, config: &SubtaskConfig) -> Result<Roster> {
        Roster::read(&mut self.0.conn, config, Detail::Phases).await
    }

    /// The CREATE TABLE statements of the shards that a RENAME has taken out of `target`.
    pub async fn renamed_shards(&mut self, target: &TableName) -> Result<Vec<String>> {
        let sql = format!(
            "SELECT create_sql FROM {} WHERE {} AND target_schema = {} AND target_table = {} \
             AND cause = '{}' AND create_sql IS NOT NULL",
            self.0.scope.table(DEPARTURE),
            of_task(&self.0.scope),
            literal(&target.schema),
            literal(&target.table),
            Cause::Rename.as_str()
        );
        self.0.rows(&sql).await
    }

    /// The rows of a target table, up to `limit`; 0 if it does not exist.
    pub async fn count_rows(&mut self, target: &TableName, limit: u64) -> Result<u64> {
        let sql = format!("SELECT COUNT(*) FROM (SELECT 1 FROM {target} LIMIT {limit}) found");
        Ok(self.0.rows::<u64>(&sql).await?.into_iter().sum())
    }

    /// The target tables whose leftover rows no sweep will delete, each with the current count of
    /// the validators of `subtasks`, if they have one.
    pub async fn leftovers(&mut self, subtasks: &[SubtaskId]) -> Result<Vec<Leftovers>> {
        let summary = self.read().await?;
        let kept: Vec<_> = summary.open_omissions().filter(|it| it.is_kept).collect();
        if kept.is_empty() {
            return Ok(Vec::new());
        }

        let own = self.0.scope.subtask.clone();
        let mut stored = Vec::new();
        for subtask in subtasks {
            self.0.switch_to(subtask);
            stored.extend(self.0.status().await?.leftovers.abandoned);
            stored.extend(self.0.tables().await?.into_iter().filter_map(|table| table.leftovers));
        }
        self.0.switch_to(&own);

        let mut all = Vec::new();
        for omissions in kept {
            let current = stored.iter().filter(|it| it.omissions == *omissions);
            let newest = current.max_by_key(|it| it.n_rows).cloned();
            let leftovers = newest.unwrap_or_else(|| Leftovers::uncounted(omissions.clone()));

            // A record outlives its table.
            if leftovers.n_rows != Some(0) && self.count_rows(&omissions.target, 1).await? > 0 {
                all.push(leftovers);
            }
        }

        Ok(all)
    }

    /// The target tables whose sweep waits for an operator. Their leftover rows are not counted.
    pub async fn blocked_sweeps(&mut self, config: &SubtaskConfig) -> Result<Vec<Leftovers>> {
        let summary = self.read().await?;
        let mut blocked = self.departures(config).await?;
        blocked.retain(|stored| {
            stored.delay.as_ref().is_some_and(|delay| delay.ended_by == EndedBy::Operator)
        });

        let is_blocked = |omissions: &&Omissions| {
            let mut targets = blocked.iter().map(|stored| summary.key(&stored.departure.target));
            !omissions.is_kept && targets.any(|target| target == summary.key(&omissions.target))
        };
        Ok(summary.open_omissions().filter(is_blocked).cloned().map(Leftovers::uncounted).collect())
    }

    /// Ends omissions that have left no row. It does nothing if they are no longer current.
    pub async fn close(&mut self, config: &SubtaskConfig, omissions: &Omissions) -> Result<()> {
        let records = self.open_records(config, &omissions.target).await?;
        if self.read().await?.omissions_of(&omissions.target) != Some(omissions) {
            return Ok(());
        }

        let swept = |id| departure::finish_sql(config, id, &State::Swept);
        for sql in records.departures.into_iter().map(swept).chain(records.kept_entries) {
            self.0.write(&sql).await?;
        }

        Ok(())
    }

    /// Has the sweep delete every row of `target` that no source table has, as an operator demands.
    pub async fn request_sweep(
        &mut self,
        config: &SubtaskConfig,
        target: &TableName,
    ) -> Result<()> {
        let kept_entries = self.open_records(config, target).await?.kept_entries;

        // This departure has no *mark*, the column values that would limit it to one shard's rows.
        // So its sweep covers all rows that were counted. It is stored first, so that the table has
        // an open omission wherever this function is interrupted.
        let name = format!("{}, {}", literal(&target.schema), literal(&target.table));
        let insert = format!(
            "INSERT INTO {} (task, source, src_schema, src_table, target_schema, target_table, \
             cause, mark, state, reason) VALUES ({}, {name}, {name}, '{}', '[]', 'kept', \
             'the request to delete them is incomplete')",
            self.0.scope.table(DEPARTURE),
            self.0.scope.key(),
            Cause::Repair.as_str()
        );
        self.0.write(&insert).await?;

        let departures = self.open_records(config, target).await?.departures;
        let consent = (!departures.is_empty()).then(|| departure::consent_sql(config, &departures));
        for sql in kept_entries.into_iter().chain(consent) {
            self.0.write(&sql).await?;
        }

        Ok(())
    }

    async fn open_records(
        &mut self,
        config: &SubtaskConfig,
        target: &TableName,
    ) -> Result<OpenRecords> {
        let summary = self.read().await?;
        let is_target = |name: &TableName| summary.key(name) == summary.key(target);

        let mut departures = self.departures(config).await?;
        departures
            .retain(|it| is_target(&it.departure.target) && it.departure.state != State::Swept);

        let from =
            format!("FROM {} WHERE {}", self.0.scope.table(KEPT_ROWS), of_task(&self.0.scope));
        let mut kept: Vec<(String, String, i64)> =
            self.0.rows(&format!("SELECT target_schema, target_table, version {from}")).await?;
        kept.retain(|(schema, table, _)| is_target(&TableName::new(schema, table)));

        let deletes = kept.iter().map(|(schema, table, version)| {
            format!(
                "DELETE {from} AND target_schema = {} AND target_table = {} \
                 AND version = {version}",
                literal(schema),
                literal(table)
            )
        });

        Ok(OpenRecords {
            departures: departures.iter().map(|it| it.id).collect(),
            kept_entries: deletes.collect(),
        })
    }
}

fn of_task(scope: &RecordScope) -> String {
    format!("task = {}", literal(scope.subtask.task.as_str()))
}

/// The name in lower case. Unlike the folding of key values, this uses no collation.
fn fold(name: &TableName) -> TableName {
    TableName::new(name.schema.to_lowercase(), name.table.to_lowercase())
}
