//! Finds writes to the task's tables in the statement summary of all tidb-servers (TiDB manual,
//! "Statement Summary Tables").
//!
//! A rollback from TiDB must verify its write block, but TiDB has no binlog. DM does not set
//! `tidb_super_read_only` instead, because that stops every other application of the cluster.
//!
//! The summary has counters of executions and affected rows for each digest. DM remembers them at
//! the mark, which is its first read, and reports a digest whose counters have grown since. It does
//! not use the timestamp `last_seen`, which has whole seconds, comes from several clocks, and also
//! advances for a statement that changes nothing. Only for a server that has not answered before,
//! and so has no earlier counters, do the timestamps decide.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use dm_cutover_rules::writes::{
    Scope as _,
    summary::{Counts, Timing, written_table},
};
use dm_model::TableName;
use dm_mysql::{Result, inspector::Inspector};

use crate::{
    Source,
    tidb::Cluster,
    write_block::{activity, query::rows},
};

/// The DDL that can remove rows.
const DDL: &str = "stmt_type IN ('TruncateTable', 'DropTable', 'AlterTable')";
/// Intervals that have ended this recently are read too, in case a server's clock is behind.
const SKEW_SECONDS: u64 = 60;

/// The counters at the last scan.
#[derive(Clone, Default)]
pub(crate) struct Summary {
    /// In lower case, as in a digest.
    pub(crate) tables: BTreeSet<TableName>,
    /// The Unix time from which writes are reported.
    pub(crate) marked_at_seconds: u64,
    /// For each server that has answered, by a hash of interval, digest and plan.
    counts: BTreeMap<String, BTreeMap<String, Counts>>,
    /// Set after the commit point of a rollback, when DM itself advises to drop the tables in TiDB.
    ignores_ddl: bool,
    /// The first reason why a scan may have missed a write.
    pub(crate) gap: Option<String>,
    pub(crate) age_of_last_write: Option<Duration>,
}

/// A digest that has changed rows.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Write {
    pub(crate) server: String,
    /// `None` for a COMMIT, whose statements may have run before the server froze.
    pub(crate) table: Option<TableName>,
    pub(crate) user: String,
    digest: String,
}

/// The rows of the summary that have the same server and hash.
struct Entry {
    write: Write,
    counts: Counts,
    is_commit: bool,
    /// According to its timestamps, a statement may have ended after the mark.
    may_be_late: bool,
}

/// [`Summary::counts`] as JSON: for each server, the hash, the number of successful executions, and
/// the number of affected rows.
type StoredCounts = BTreeMap<String, Vec<(String, u64, u64)>>;

impl Summary {
    pub(crate) fn of_tables(names: impl Iterator<Item = TableName>) -> Self {
        let tables =
            names.map(|it| TableName::new(it.schema.to_lowercase(), it.table.to_lowercase()));
        Self { tables: tables.collect(), ..Self::default() }
    }

    pub(crate) async fn from_now(source: &Source, server: &mut Inspector) -> Result<Self> {
        let names = server.table_names().await?.into_iter().map(|table| table.name);
        let mut summary = Self::of_tables(names.filter(|name| source.has_table(name)));
        summary.marked_at_seconds =
            server.query("SELECT UNIX_TIMESTAMP()").await?.pop().unwrap_or_default();

        if let Some(entries) = summary.read(&source.tidb, server).await? {
            summary.remember(source.tidb.answering(), &entries);
        }

        Ok(summary)
    }

    /// For [`after_commit`](Self::after_commit), on any leader.
    pub(crate) fn encode(&self) -> String {
        let mut stored = StoredCounts::new();
        for (server, counts) in &self.counts {
            let rows =
                counts.iter().map(|(key, it)| (key.clone(), it.n_successes, it.n_affected_rows));
            stored.insert(server.clone(), rows.collect());
        }

        serde_json::json!([self.tables, self.marked_at_seconds, stored]).to_string()
    }

    /// `None` unless `encoded` is a result of [`encode`](Self::encode).
    pub(crate) fn after_commit(encoded: &str) -> Option<Self> {
        let (tables, seconds, stored): (_, u64, _) = serde_json::from_str(encoded).ok()?;

        // Earlier versions have stored counters without their servers, and subtracted the skew.
        let (stored, marked_at_seconds) = match serde_json::from_value::<StoredCounts>(stored) {
            Ok(stored) => (stored, seconds),
            Err(_) => (StoredCounts::new(), seconds + SKEW_SECONDS),
        };

        let decode =
            |(key, n_successes, n_affected_rows)| (key, Counts { n_successes, n_affected_rows });
        let counts = stored
            .into_iter()
            .map(|(server, rows)| (server, rows.into_iter().map(decode).collect()))
            .collect();

        Some(Self { tables, marked_at_seconds, counts, ignores_ddl: true, ..Self::default() })
    }

    /// The writes since the last scan. For a server that answers for the first time, those since
    /// the mark.
    pub(crate) async fn writes(
        &mut self,
        cluster: &Cluster,
        server: &mut Inspector,
    ) -> Result<BTreeSet<Write>> {
        let Some(entries) = self.read(cluster, server).await? else { return Ok(BTreeSet::new()) };
        let earlier = self.counts.clone();
        self.remember(cluster.answering(), &entries);

        let mut writes = BTreeSet::new();
        for ((name, key), Entry { write, counts, is_commit, may_be_late }) in entries {
            let is_new = match earlier.get(&name) {
                // A COMMIT names no table, and counts only for a server that answers for the first
                // time.
                Some(_) if is_commit => false,
                Some(known) => {
                    counts.shows_write_since(known.get(&key).copied().unwrap_or_default())
                }
                None => may_be_late && counts.n_successes > 0,
            };

            if is_new && write.digest.is_empty() {
                self.gap.get_or_insert_with(|| "it has evicted digests".to_owned());
            } else if is_new {
                writes.insert(write);
            }
        }

        Ok(writes)
    }

    /// A server that does not answer keeps its counters.
    fn remember(
        &mut self,
        answering: BTreeSet<String>,
        entries: &BTreeMap<(String, String), Entry>,
    ) {
        self.counts.extend(answering.into_iter().map(|name| (name, BTreeMap::new())));
        for ((name, key), entry) in entries.iter().filter(|(_, entry)| !entry.is_commit) {
            self.counts.entry(name.clone()).or_default().insert(key.clone(), entry.counts);
        }
    }

    /// By server and hash. `None` if there is an [`obstacle`].
    async fn read(
        &mut self,
        cluster: &Cluster,
        server: &mut Inspector,
    ) -> Result<Option<BTreeMap<(String, String), Entry>>> {
        if let Some(reason) = obstacle(server).await? {
            self.gap.get_or_insert_with(|| reason.to_owned());
            return Ok(None);
        }

        // The history includes the current interval. The row without a digest sums up evicted ones.
        let is_ddl = if self.ignores_ddl { "FALSE" } else { DDL };
        // The columns are: the hash, five that describe the statement, and the five numbers that
        // are parsed below. A DDL counts as one affected row for each execution.
        let columns = format!(
            "MD5(CONCAT_WS(' ', summary_begin_time, schema_name, digest, plan_digest, \
             IF(stmt_type = 'Commit', sample_user, ''))), \
             digest_text, schema_name, sample_user, digest, stmt_type, exec_count - sum_errors, \
             CAST(exec_count * IF({is_ddl}, 1, avg_affected_rows) AS UNSIGNED), \
             TIMESTAMPDIFF(SECOND, last_seen, NOW()), FLOOR(UNIX_TIMESTAMP(last_seen)), max_latency"
        );
        let condition = format!(
            "summary_end_time >= FROM_UNIXTIME({}) AND (avg_affected_rows > 0 OR {is_ddl} \
             OR (stmt_type = 'Commit' AND max_write_keys > 0))",
            self.marked_at_seconds.saturating_sub(SKEW_SECONDS)
        );
        let listed = cluster.rows::<11>(&columns, "statements_summary_history", &condition).await?;

        let mut entries = BTreeMap::new();
        let mut ages = Vec::new();
        for (server, [key, text, schema, user, digest, kind, numbers @ ..]) in listed {
            let [n_successes, n_rows, age, last_seen_seconds, max_latency_ns] =
                numbers.map(|text| text.parse::<u64>().unwrap_or_default());
            let is_commit = kind == "Commit";
            let table = written_table(&text, &schema, &self.tables);
            if table.is_some() {
                ages.push(Duration::from_secs(age));
            } else if !is_commit && !digest.is_empty() {
                continue;
            }

            let entry = entries.entry((server.clone(), key)).or_insert(Entry {
                write: Write { server, table, user, digest },
                counts: Counts::default(),
                is_commit,
                may_be_late: false,
            });
            let timing = Timing { last_seen_seconds, max_latency_ns };
            entry.counts.n_successes = entry.counts.n_successes.saturating_add(n_successes);
            entry.counts.n_affected_rows = entry.counts.n_affected_rows.saturating_add(n_rows);
            entry.may_be_late |= timing.may_have_ended_after(self.marked_at_seconds);
        }
        self.age_of_last_write = ages.into_iter().min();

        Ok(Some(entries))
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { server, table, user, digest } = self;
        match table {
            Some(table) => write!(f, "rows of {table}")?,
            None => f.write_str("the COMMIT of a transaction")?,
        }
        write!(f, ", by digest {digest} (sample user {user}) on tidb-server {server}")
    }
}

/// Why the summary does not show the statements of all users.
pub(crate) async fn obstacle(server: &mut Inspector) -> Result<Option<&'static str>> {
    let sql =
        "SELECT @@global.tidb_enable_stmt_summary AND @@global.tidb_stmt_summary_history_size";
    if rows::<1>(server, sql).await?.concat() != ["1"] {
        return Ok(Some("it is switched off"));
    }

    Ok((!activity::sees_all_of_tidb(server).await?).then_some("DM's user may not read it"))
}
