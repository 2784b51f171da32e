//! DDL that the target does not take as the source has written it arrives all the same, by the copy
//! and by replication.
//!
//! `DM_PAIRS=all` runs every pair of versions, `DM_PAIRS=mysql-8.0:tidb,…` some. `DM_RECORD=1`
//! writes TiDB's verdicts.

mod forms;
mod offers;
pub(crate) mod recording;
mod together;

use std::{collections::BTreeMap, path::Path};

use anyhow::{Result, ensure};
use dm_ddl::CollationPolicy;
use dm_model::{BinlogPosition, UnixMillis};
use dm_mysql::{capabilities, facts};
use dm_subtask::status::UnitView;
use dm_tests::{Pair, Server, ServerOptions, Version, contents, subtask::Run};
use dm_translate::Translator;
use mysql_async::prelude::Queryable;

use self::forms::Form;

/// Every version is in one of them.
const PAIRS: &str =
    "mysql-9.7:mariadb-10.11,mariadb-11.8:mysql-5.7,mariadb-10.11:mysql-8.4,mysql-5.7:mysql-8.0";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_one_version_takes_arrives_in_another() -> Result<()> {
    let wanted = std::env::var("DM_PAIRS").unwrap_or_else(|_| PAIRS.to_owned());
    let tidb = dm_tests::server::tidb::origin().map(|_| Version::TIDB);
    let mut failures = Vec::new();

    for source in Version::ALL {
        for target in Version::ALL.into_iter().chain(tidb) {
            let name = format!("{source}:{target}");
            if wanted != "all" && !wanted.split(',').any(|it| it == name) {
                continue;
            }
            if let Err(error) = Box::pin(migrate(source, target, &[forms::DIALECTS])).await {
                failures.push(format!("{name}: {error:#}"));
            }
        }
    }

    ensure!(failures.is_empty(), "{}", failures.join("\n"));

    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn alters_of_mysql_arrive_in_tidb() -> Result<()> {
    alters_arrive(Version::MYSQL_9_7).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn alters_of_mariadb_arrive_in_tidb() -> Result<()> {
    alters_arrive(Version::MARIADB_10_11).await
}

async fn alters_arrive(source: Version) -> Result<()> {
    let (translator, verdicts) =
        Box::pin(migrate(source, Version::TIDB, &[forms::DIALECTS, forms::ALTERS])).await?;
    if std::env::var("DM_RECORD").is_ok() {
        recording::write(&translator, source, &verdicts)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strict_refuses_a_substitute_and_loose_never_merges_rows() -> Result<()> {
    let mut pair = Pair::start(Version::newest_mysql(), Version::MARIADB_10_11, true).await?;
    pair.mode = "all";

    for sql in ["CREATE DATABASE app", "CREATE TABLE app.t (s CHAR(1) PRIMARY KEY)"] {
        pair.on_source(&[sql]).await?;
        pair.sections = "collation_compatible: strict".to_owned();
        let report = pair.spawn().await?.failure().await?.report;
        ensure!(
            report.code == 60500 && report.to_string().contains("utf8mb4_0900_ai_ci"),
            "{report}"
        );

        pair.sections.clear();
        let run = pair.begin().await?;
        pair.settle_same(&run, &["app"]).await?;
        run.drain().await?;
    }

    // Unicode 9 does not know these letters. For Unicode 14 they are one letter in upper and lower
    // case.
    pair.on_source(&["INSERT INTO app.t VALUES ('\u{a7b8}'), ('\u{a7b9}')"]).await?;
    let report = pair.spawn().await?.failure().await?.report;
    ensure!(report.workaround.contains("binary-columns"), "{report}");

    Ok(())
}

/// Copies the forms of the first list and replicates those of all lists. Returns the verdicts by
/// line.
async fn migrate(
    source: Version,
    target: Version,
    lists: &[&'static str],
) -> Result<(Translator, BTreeMap<&'static str, String>)> {
    let dir = tempfile::tempdir()?;
    let mut options = ServerOptions::default()
        .with_gtid(true)
        .with(format!("--loose-innodb-directories={}", dir.path().display()));
    if [Version::MYSQL_5_7, Version::MYSQL_8_0].contains(&source) {
        options = options
            .with("--early-plugin-load=keyring_file.so")
            .with(format!("--loose-keyring-file-data={}/keys", dir.path().display()));
    }

    let mut pair = Pair::start_with(source, options, target).await?;
    pair.mode = "all";

    let _not_in_mariadb = pair.on_source(&["CREATE TABLESPACE ts1 ADD DATAFILE 'ts1.ibd'"]).await;
    let copied = execute(&pair.source, "copied", forms::parse(&lists[..1]), dir.path()).await?;
    let run = pair.begin().await?;
    let live = execute(&pair.source, "live", forms::parse(lists), dir.path()).await?;
    let mut verdicts: BTreeMap<&str, String> =
        live.iter().map(|form| (form.line, "done".to_owned())).collect();
    let mut failures = Vec::new();
    let events = replicate(&pair, &run).await?;

    for form in &live {
        let is_copied = events
            .iter()
            .any(|it| it.contains(&format!("`live`.`{}`: the automatic copy", form.table)));
        if is_copied {
            verdicts.insert(form.line, "done by a copy".to_owned());
            failures.extend((!form.may_stop).then(|| format!("{}: needed a copy", form.line)));
        }
    }

    let translator = translator(&pair).await?;
    let all =
        || copied.iter().map(|form| ("copied", form)).chain(live.iter().map(|form| ("live", form)));
    for (schema, form) in all() {
        if let Err(error) = compare(&pair, &translator, schema, form).await {
            failures.push(format!("{}: {error:#}", form.line));
        }
    }

    ensure!(failures.is_empty(), "{}", failures.join("\n"));

    // Later changes find the rows.
    let updates: Vec<String> = all()
        .map(|(schema, it)| format!("UPDATE {schema}.{} SET id = 9 WHERE id = 1", it.table))
        .collect();
    let updates =
        std::iter::once("SET foreign_key_checks = 0").chain(updates.iter().map(String::as_str));
    pair.on_source(&updates.collect::<Vec<_>>()).await?;
    pair.settle_same(&run, &["copied", "live"]).await?;
    run.drain().await?;
    println!("{source} to {target}: {} forms copied, {} replicated", copied.len(), live.len());

    Ok((translator, verdicts))
}

/// Executes forms in a new schema, and returns those that the source takes.
async fn execute(source: &Server, schema: &str, forms: Vec<Form>, dir: &Path) -> Result<Vec<Form>> {
    let mut conn = source.session().await?;
    conn.query_drop(format!("CREATE DATABASE {schema}_default")).await?;
    conn.query_drop(format!("CREATE DATABASE {schema} COLLATE {}", recording::COLLATION)).await?;
    conn.query_drop(format!("USE {schema}")).await?;

    let n_forms = forms.len();
    let mut taken = Vec::new();
    'forms: for form in forms {
        for sql in &form.statements {
            if conn.query_drop(sql.replace("$dir", &dir.display().to_string())).await.is_err() {
                conn.query_drop("SET sql_mode = ''").await?;
                conn.query_drop(format!("DROP TABLE IF EXISTS {}", form.table)).await?;
                continue 'forms;
            }
        }
        taken.push(form);
    }

    ensure!(taken.len() * 3 > n_forms, "the source takes only {} of {n_forms} forms", taken.len());

    Ok(taken)
}

/// Replicates to the end of the log, and returns the events for the timeline.
async fn replicate(pair: &Pair, run: &Run) -> Result<Vec<String>> {
    loop {
        let reached = progress(run);
        match pair.settle(run).await {
            Ok(()) => {
                return Ok(run
                    .cell
                    .recent_ddls()
                    .list(UnixMillis(0))
                    .into_iter()
                    .map(|it| it.text)
                    .collect());
            }
            // Hundreds of DDLs may take longer than one wait.
            Err(_) if progress(run) > reached => {}
            Err(error) => return Err(error),
        }
    }
}

/// The number of replicated rows, and the binlog position. The position alone stands still while a
/// table waits for its automatic copy, although the other tables advance.
fn progress(run: &Run) -> (u64, Option<BinlogPosition>) {
    let view = run.view();
    let position = if let UnitView::Sync(sync) = &view.unit_view {
        Some(sync.synced.position.clone())
    } else {
        None
    };

    (view.counts.n_rows_synced, position)
}

pub(crate) async fn translator(pair: &Pair) -> Result<Translator> {
    let mut from = pair.source.session().await?;
    let mut to = pair.target.session().await?;
    let source = facts(&mut from).await?;
    let target = facts(&mut to).await?;
    let source = capabilities::of_source(&mut from, &source).await?;

    Ok(Translator::new(
        source,
        capabilities::of_target(&mut to, &target).await?,
        CollationPolicy::Loose,
    ))
}

/// Rows and columns are the same. So are keys and collations, unless a warning is about them.
async fn compare(pair: &Pair, translator: &Translator, schema: &str, form: &Form) -> Result<()> {
    contents::same_rows((&pair.source, schema), (&pair.target, schema), &form.table).await?;
    let translations = recording::translate(translator, pair.source.version(), form)?;
    let warnings: String = translations.into_iter().flatten().flat_map(|it| it.warnings).collect();
    let mut from = pair.source.connect().await?;
    let mut to = pair.target.connect().await?;

    for (what, view, excuses) in [
        ("ordinal_position, column_name", "columns", &[][..]),
        (
            "column_name, REPLACE(collation_name, 'mb3', '')",
            "columns",
            &["collation", "the type", "JSON", " UUID"],
        ),
        (
            "index_name, non_unique, seq_in_index, NULLIF(column_name, 'NULL')",
            "statistics",
            &["key", "attribute UNIQUE"],
        ),
    ] {
        // In MariaDB, JSON is a text with a collation. Elsewhere, UUID is.
        if excuses.iter().any(|word| warnings.contains(word) || form.line.contains(word)) {
            continue;
        }

        let sql = format!(
            "SELECT CONCAT_WS(' ', {what}) FROM information_schema.{view} \
             WHERE table_schema = '{schema}' AND table_name = '{}'",
            form.table
        );
        let mut there: Vec<String> = from.query(&sql).await?;
        let mut here: Vec<String> = to.query(&sql).await?;

        there.sort();
        here.sort();
        ensure!(there == here, "{schema}: {there:?} in the source, {here:?} in the target");
    }

    Ok(())
}
