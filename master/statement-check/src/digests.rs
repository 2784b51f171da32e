//! Reads a workload from `performance_schema`. MySQL 8 keeps one sample of each digest; MariaDB and
//! MySQL 5.7 keep none. See the MySQL manual, "Performance Schema Statement Digests and Sampling".
//!
//! The statement check reads this when it has neither a log nor statements from a proxy.

use dm_cutover::{Result, Source};
use dm_model::{
    Product,
    privilege::{Databases, Duty},
};
use dm_mysql::inspector::Inspector;
use dm_statement::verdict::{ReportBuilder, Unchecked};
use dm_workload::{Form, Sample, Settings, Sql, Workload};

const DIGESTS: &str = "performance_schema.events_statements_summary_by_digest";

/// Reads the source's digests, and adds a gap to `builder` for what the source does not record or
/// show. The last argument of `add_coverage_gap` is the number of calls, or 0 if that is unknown.
pub(crate) async fn read(
    source: &Source,
    server: &mut Inspector,
    builder: &mut ReportBuilder,
) -> Result<Workload> {
    let mut workload = Workload::default();
    let id = source.id().to_string();
    if !server.is_on("performance_schema").await? {
        builder.add_coverage_gap(Unchecked::PerformanceSchemaOff { source: id }, 0);
        return Ok(workload);
    }

    if server
        .try_execute(&format!("SELECT 1 FROM {DIGESTS} LIMIT 0"), "read the statement digests")
        .await?
        .is_some()
    {
        let grant = server
            .grants()
            .await?
            .statements_for(&[Duty::ReadDigests], &Databases::default())
            .concat();
        builder.add_coverage_gap(Unchecked::DigestsDenied { source: id, grant }, 0);
        return Ok(workload);
    }

    let has_samples =
        server.facts().product() == Product::MySql && server.facts().is_at_least(8, 0);

    // The two columns are the sample, and whether it is complete. The server truncates a sample at
    // a character boundary, and replaces its last three characters by `...` (`format_sqltext` in
    // MySQL). With characters of four bytes, the first step removes up to three bytes, and the
    // second nine. See the test `truncated_samples_of_mysql`.
    let sample = if has_samples {
        "query_sample_text, LENGTH(query_sample_text) + 12 < \
         @@performance_schema_max_sql_text_length"
    } else {
        "'', 0"
    };

    let sql = format!(
        "SELECT schema_name, digest_text, count_star, {sample} FROM {DIGESTS} \
         WHERE count_star > sum_errors ORDER BY count_star DESC"
    );

    let limit = "SELECT LEAST(@@max_digest_length, @@performance_schema_max_digest_length)";
    let limit_bytes = server.query::<usize>(limit).await?.pop().unwrap_or(0);
    let record = |row: &[Option<&[u8]>]| {
        let text = |idx: usize| {
            String::from_utf8_lossy(row.get(idx).copied().flatten().unwrap_or_default())
        };
        let [database, digest, n_calls, sample, is_complete] = [0, 1, 2, 3, 4].map(text);
        let n_calls = n_calls.parse().unwrap_or(0);
        let (sql, form) = match () {
            // The row with a NULL digest counts the statements for which the table had no room.
            () if digest.is_empty() => return workload.omit(n_calls),
            () if database.is_empty() && is_own(&digest, &sample) => return,
            // DM's sessions configure themselves, too.
            () if database.is_empty()
                && ["SET ", "START "].iter().any(|verb| digest.starts_with(verb)) =>
            {
                return;
            }
            () if is_complete == "1" && !sample.is_empty() => (sample, Form::Complete),
            () => (digest.clone(), Form::of_digest(&digest, limit_bytes)),
        };

        workload.record(
            &database,
            Sample { sql: Sql::new(sql), form, settings: Settings::default() },
            n_calls,
        );
    };

    if server.read_rows(&sql, record).await? == 0 {
        builder.add_coverage_gap(Unchecked::NoDigests { source: id }, 0);
    }

    // Calls of prepared statements are a gap. `Com_stmt_execute` also counts `Com_execute_sql`, the
    // SQL statement EXECUTE, which this check itself uses; so that is subtracted.
    let counters: Vec<(String, u64)> =
        server.query("SHOW GLOBAL STATUS LIKE 'Com%execute%'").await?;
    let count =
        |name| counters.iter().find(|counter| counter.0 == name).map_or(0, |counter| counter.1);
    if let n_calls @ 1.. = count("Com_stmt_execute").saturating_sub(count("Com_execute_sql")) {
        builder.add_coverage_gap(Unchecked::PreparedStatements, n_calls);
    }

    Ok(workload)
}

/// Whether a statement without a default database is probably DM's own. This is a guess, because
/// digests name no account. DM's sessions only read, and qualify every table with its database:
/// with backticks, or with a dot and a tab in the statements that this check tries. A sample that
/// is missing or truncated (`...`) cannot show otherwise, and counts as DM's.
pub(crate) fn is_own(digest: &str, sample: &str) -> bool {
    let is_write =
        ["INSERT", "UPDATE", "DELETE", "REPLACE", "CALL"].iter().any(|it| digest.starts_with(it));
    !is_write
        && (sample.is_empty()
            || sample.contains("`.`")
            || sample.contains(".\t")
            || sample.ends_with("..."))
}
