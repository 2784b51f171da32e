//! An ALTER that changes a column's type gives the target the values of the source, or stops the
//! task.

use anyhow::{Context as _, Result, ensure};
use dm_ddl::{ParseContext, SqlMode, table::parse_create};
use dm_model::TableName;
use dm_subtask::assignment::{Operator, OperatorKind, TableAction};
use dm_tests::{Pair, Version, contents};
use dm_translate::{Subject, Translator};
use mysql_async::prelude::Queryable;

use crate::servers::translation::translator;

/// Each line has a type and some of its values.
const TYPES: &str = include_str!("conversions.txt");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql_and_mariadb_agree_on_all_values_that_pass_the_check() -> Result<()> {
    convert_all(Version::MYSQL_9_7, Version::MARIADB_10_11).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn tidb_agrees_on_all_values_that_pass_the_check() -> Result<()> {
    convert_all(Version::MYSQL_9_7, Version::TIDB).await?;
    convert_all(Version::MARIADB_10_11, Version::TIDB).await
}

/// Converts each type to each other one without strict mode, after deleting the rows that the check
/// finds.
async fn convert_all(source: Version, target: Version) -> Result<()> {
    let pair = Pair::start(source, target, false).await?;
    let translator = translator(&pair).await?;
    let mut conns = [pair.source.session().await?, pair.target.session().await?];
    for conn in &mut conns {
        conn.query_drop("CREATE DATABASE app; USE app").await?;
    }

    let types = || TYPES.lines().filter_map(|line| line.split_once('|'));
    let mut n_compared = 0;
    let mut differences = Vec::new();

    'pairs: for ((from, values), (to, _)) in
        types().flat_map(|from| types().map(move |to| (from, to)))
    {
        let create =
            format!("CREATE TABLE t (id INT PRIMARY KEY, c {from}) COLLATE utf8mb4_general_ci");
        let alter = format!("ALTER TABLE t MODIFY c {to}, ALGORITHM = COPY");
        let risky_rows = condition(&translator, &create, &alter)?;
        if risky_rows.starts_with("`c` IS NOT NULL") {
            continue;
        }

        let rows: Vec<String> =
            values.split('|').enumerate().map(|(id, value)| format!("({id}, {value})")).collect();
        let fill =
            format!("DROP TABLE IF EXISTS t; {create}; INSERT INTO t VALUES {}", rows.join(", "));
        for conn in &mut conns {
            conn.query_drop(format!(
                "SET sql_mode = 'ALLOW_INVALID_DATES'; {fill}; SET sql_mode = ''"
            ))
            .await?;
        }

        let found: Vec<String> =
            conns[1].query(format!("SELECT id FROM t WHERE {risky_rows}")).await?;
        for (conn, alter) in
            conns.iter_mut().zip([alter.as_str(), alter.trim_end_matches(", ALGORITHM = COPY")])
        {
            conn.query_drop(format!("DELETE FROM t WHERE FIND_IN_SET(id, '{}')", found.join(",")))
                .await?;
            if conn.query_drop(alter).await.is_err() {
                continue 'pairs;
            }
        }

        n_compared += rows.len() - found.len();
        if let Err(error) =
            contents::same_rows((&pair.source, "app"), (&pair.target, "app"), "t").await
        {
            differences.push(format!("{from} to {to}: {error:#}"));
        }
    }

    println!("{source} to {target}: {n_compared} converted values compared");
    ensure!(differences.is_empty() && n_compared > 1500, "{}", differences.join("\n"));

    Ok(())
}

/// Where the check offers to accept TiDB's own results, TiDB executes the ALTER with all values
/// that the source takes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn tidb_executes_the_alters_that_a_check_offers() -> Result<()> {
    let pair = Pair::start(Version::MYSQL_9_7, Version::TIDB, false).await?;
    let translator = translator(&pair).await?;
    let mut runners = tokio::task::JoinSet::new();
    let types = || TYPES.lines().filter_map(|line| line.split_once('|'));
    for (number, (from, values)) in types().enumerate() {
        let translator = translator.clone();
        let mut conns = [pair.source.session().await?, pair.target.session().await?];
        runners.spawn(async move {
            let create =
                format!("CREATE TABLE t (id INT PRIMARY KEY, c {from}) COLLATE utf8mb4_general_ci");
            let before = parse_create(&create, SqlMode::default())?.2;

            let rows: Vec<String> =
                values.split('|').enumerate().map(|(id, it)| format!("({id}, {it})")).collect();
            let fill = format!(
                "DROP DATABASE IF EXISTS d{number}; CREATE DATABASE d{number}; USE d{number}; \
                 SET sql_mode = 'ALLOW_INVALID_DATES'; {create}; INSERT INTO t VALUES {}",
                rows.join(", ")
            );
            let mut results = Vec::new();

            for ((to, _), sql_mode) in
                types().flat_map(|to| [(to, SqlMode::default()), (to, SqlMode::STRICT)])
            {
                let alter = format!("ALTER TABLE t MODIFY c {to}");
                let piece = dm_ddl::pieces(
                    &alter,
                    &ParseContext { sql_mode, ..ParseContext::default() },
                    "d",
                )?
                .remove(0);

                let steps = translator
                    .translate(&piece, Subject { before: Some(&before), ..Subject::default() })?
                    .steps;
                if !steps[0].if_unsupported.as_ref().is_some_and(|it| it.advice.contains("DIFFER"))
                {
                    continue;
                }

                let sql = format!(
                    "{fill}; SET sql_mode = '{}'",
                    if sql_mode.is_strict() { "STRICT_ALL_TABLES" } else { "" }
                );
                conns[0].query_drop(&sql).await?;

                if conns[0].query_drop(&alter).await.is_ok() {
                    conns[1].query_drop(&sql).await?;
                    let refused = conns[1].query_drop(&alter).await.err();
                    results.push(
                        refused.map(|error| format!("{from} to {to}, {sql_mode:?}: {error}")),
                    );
                }
            }

            anyhow::Ok(results)
        });
    }

    let results = runners.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat();
    let refused: Vec<String> = results.iter().flatten().cloned().collect();
    println!("{} offered ALTERs were executed", results.len());
    ensure!(refused.is_empty() && results.len() > 50, "{}", refused.join("\n"));

    Ok(())
}

/// What the check before the ALTER looks for.
fn condition(translator: &Translator, create: &str, alter: &str) -> Result<String> {
    let before = parse_create(create, SqlMode::default())?.2;
    let piece = dm_ddl::pieces(alter, &ParseContext::default(), "app")?.remove(0);
    let steps = translator
        .translate(&piece, Subject { before: Some(&before), ..Subject::default() })?
        .steps;
    let found = steps[0]
        .piece
        .text()
        .split_once(" WHERE ")
        .and_then(|(_, rest)| rest.rsplit_once(" LIMIT "));

    Ok(found.map_or("FALSE", |(condition, _)| condition).to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_that_may_convert_differently_stops_the_task_and_both_workarounds_work()
-> Result<()> {
    stop_and_go_on(Version::MARIADB_10_11, "TIME_ROUND_FRACTIONAL").await?;
    stop_and_go_on(Version::newest_mysql(), "STRICT_TRANS_TABLES").await?;

    stop_and_go_on(Version::MYSQL_5_7, "STRICT_TRANS_TABLES").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn a_value_that_may_convert_differently_stops_a_task_into_tidb() -> Result<()> {
    stop_and_go_on(Version::TIDB, "STRICT_TRANS_TABLES").await
}

/// A table without a key cannot be repaired automatically.
async fn stop_and_go_on(target: Version, sql_mode: &str) -> Result<()> {
    let mut pair = Pair::start(Version::MARIADB_10_11, target, true).await?;
    pair.sections = "auto-table-copy: false".to_owned();

    let run = pair.begin().await?;
    let alter = |table| format!("ALTER TABLE app.{table} MODIFY c DATETIME");
    pair.on_source(&["CREATE DATABASE app"]).await?;

    for (table, fraction) in [("whole", 0), ("accepted", 1), ("copied", 7)] {
        pair.on_source(&[
            &format!("SET sql_mode = '{sql_mode}'"),
            &format!("CREATE TABLE app.{table} (id INT, c DATETIME(6))"),
            &format!(
                "INSERT INTO app.{table} VALUES (1, '2021-02-03 04:05:06.{fraction}'), (2, NULL)"
            ),
            &alter(table),
        ])
        .await?;
    }

    let failure = run.failure().await?;
    ensure!(
        failure.report.code == 60501 && failure.report.message.contains("accepted"),
        "{}",
        failure.report
    );

    let kind = OperatorKind::Replace(vec![alter("accepted")]);
    let position = failure.ddl_at.context("a position")?;
    pair.sections.push_str("\non-refused-ddl: suspend");

    let run = pair.spawn_with(vec![Operator { id: 1, kind, position }]).await?;
    run.until("the second refusal", |view| {
        view.detached.iter().any(|detached| detached.reason.contains("table copy"))
    })
    .await?;

    run.command(TableName::new("app", "copied"), TableAction::Copy).await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await
}
