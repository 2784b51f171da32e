//! Reads the statement summary of all tidb-servers for writes to the task's tables (ADR 149). It
//! compares counters, because the summary's timestamps have whole seconds and several clocks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_cutover_rules::writes::{
    Scope as _,
    summary::{Counts, written_table},
};
use dm_model::TableName;
use dm_mysql::{Result, inspector::Inspector};

use crate::{
    Source,
    write_block::{
        activity::ask_all_tidb_servers,
        query::{rows, rows_if_allowed},
    },
};

/// The DDL that can remove rows.
const DDL: &str = "stmt_type IN ('TruncateTable', 'DropTable', 'AlterTable')";
/// Intervals that have ended this recently are read too, in case a server's clock is behind.
const SKEW_SECONDS: u64 = 60;

/// The counters at the last look.
#[derive(Clone, Default)]
pub(crate) struct Summary {
    /// In lower case, as in a digest.
    tables: BTreeSet<TableName>,
    /// Intervals that ended before this Unix time are not read.
    since_seconds: u64,
    /// By a hash of server, interval, digest and plan. `None` until the summary could be read.
    counts: Option<BTreeMap<String, Counts>>,
    /// After a rollback, DM itself advises to drop the tables.
    ignores_ddl: bool,
    /// The first reason why a look may have missed a write.
    pub(crate) gap: Option<String>,
    pub(crate) age_of_last_write: Option<Duration>,
}

/// The tables, `since_seconds` and the counters, as JSON.
type Stored = (BTreeSet<TableName>, u64, Option<Vec<(String, u64, u64)>>);

impl Summary {
    pub(crate) async fn from_now(source: &Source, server: &mut Inspector) -> Result<Self> {
        let names = server.table_names().await?.into_iter().map(|table| table.name);
        let tables = names
            .filter(|name| source.has_table(name))
            .map(|name| TableName::new(name.schema.to_lowercase(), name.table.to_lowercase()))
            .collect();
        let now: u64 = server.query("SELECT UNIX_TIMESTAMP()").await?.pop().unwrap_or_default();

        let mut summary =
            Self { tables, since_seconds: now.saturating_sub(SKEW_SECONDS), ..Self::default() };
        summary.look(server).await?;
        Ok(summary)
    }

    /// For [`after_commit`](Self::after_commit), on any leader.
    pub(crate) fn encode(&self) -> String {
        let counts = self.counts.as_ref().map(|counts| {
            let rows = counts.iter();
            Vec::from_iter(rows.map(|(key, row)| (key, row.n_successes, row.n_affected_rows)))
        });
        serde_json::json!([self.tables, self.since_seconds, counts]).to_string()
    }

    /// `None` unless `encoded` is a result of [`encode`](Self::encode).
    pub(crate) fn after_commit(encoded: &str) -> Option<Self> {
        let (tables, since_seconds, counts): Stored = serde_json::from_str(encoded).ok()?;
        let decode =
            |(key, n_successes, n_affected_rows)| (key, Counts { n_successes, n_affected_rows });
        let counts = counts.map(|counts| counts.into_iter().map(decode).collect());
        Some(Self { tables, since_seconds, counts, ignores_ddl: true, ..Self::default() })
    }

    /// Describes a write since the last look, if there was one.
    pub(super) async fn look(&mut self, server: &mut Inspector) -> Result<Option<String>> {
        if let Some(reason) = obstacle(server).await? {
            self.gap.get_or_insert_with(|| reason.to_owned());
            return Ok(None);
        }

        // The history includes the current interval. The row without a digest sums up evicted ones.
        let is_ddl = if self.ignores_ddl { "FALSE" } else { DDL };
        let sql = format!(
            "SELECT MD5(CONCAT_WS(' ', instance, summary_begin_time, schema_name, digest, \
             plan_digest)) AS entry, SUM(exec_count - sum_errors), \
             CAST(SUM(exec_count * IF({is_ddl}, 1, avg_affected_rows)) AS UNSIGNED), \
             MAX(digest_text), MAX(schema_name), MAX(sample_user), MAX(digest), \
             TIMESTAMPDIFF(SECOND, MAX(last_seen), NOW()) \
             FROM information_schema.cluster_statements_summary_history \
             WHERE summary_end_time >= FROM_UNIXTIME({}) AND (avg_affected_rows > 0 OR {is_ddl}) \
             GROUP BY entry",
            self.since_seconds
        );
        let entries = ask_all_tidb_servers(rows::<8>(server, &sql)).await?;

        let number = |text: String| text.parse::<u64>().unwrap_or_default();
        let mut counts = BTreeMap::new();
        let mut ages = Vec::new();
        let mut write = None;

        for [key, n_successes, n_rows, text, schema, user, digest, age] in entries {
            let now = Counts { n_successes: number(n_successes), n_affected_rows: number(n_rows) };
            let is_new = self.counts.as_ref().is_some_and(|earlier| {
                now.shows_write_since(earlier.get(&key).copied().unwrap_or_default())
            });

            if let Some(table) = written_table(&text, &schema, &self.tables) {
                ages.push(Duration::from_secs(number(age)));
                if is_new {
                    write =
                        Some(format!("rows of {table}, by digest {digest} (sample user {user})"));
                }
            } else if !digest.is_empty() {
                continue;
            } else if is_new {
                self.gap.get_or_insert_with(|| "it has evicted digests".to_owned());
            }

            counts.insert(key, now);
        }

        self.counts = Some(counts);
        self.age_of_last_write = ages.into_iter().min();
        Ok(write)
    }
}

/// Why the summary does not show the statements of all users.
pub(crate) async fn obstacle(server: &mut Inspector) -> Result<Option<&'static str>> {
    let sql =
        "SELECT @@global.tidb_enable_stmt_summary AND @@global.tidb_stmt_summary_history_size";
    if rows::<1>(server, sql).await?.concat() != ["1"] {
        return Ok(Some("it is switched off"));
    }

    // Without PROCESS, the summary silently omits other users. This table refuses the query.
    let sql = "SELECT 1 FROM information_schema.statements_summary_evicted LIMIT 1";
    Ok(rows_if_allowed::<1>(server, sql).await?.is_none().then_some("DM's user may not read it"))
}
