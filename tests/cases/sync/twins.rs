//! Names that the source distinguishes and the target does not, such as `t` and `T`. The servers
//! are the oracle: for the rule, and for which tables exist at once.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use dm_model::{NameRule, TableName};
use dm_tests::{Server, ServerKind, ServerOptions, Version, contents};
use mysql_async::{Conn, prelude::Queryable};
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};

use crate::sync::fixture::{Pair, Run};

const IGNORING: &str = "--lower-case-table-names=1";
const WITHOUT_T: &str =
    "block-allow-list: {b: {except-tables: [{db-name: '~(?-i)^app$', tbl-name: '~(?-i)^T$'}]}}\n";

async fn folding(version: Version) -> Result<Server> {
    let options = ServerOptions::default().with_server_id(2);
    let options = if version == Version::TIDB { options } else { options.with(IGNORING) };
    Server::start(version, options).await
}

async fn pair(target: Version) -> Result<Pair> {
    let source = Server::start(ServerKind::MariaDb, ServerOptions::default());
    let (source, target) = tokio::try_join!(source, folding(target))?;
    Ok(Pair::between(source, target))
}

/// Whether the server finds what `sql` names.
async fn finds(conn: &mut Conn, sql: String) -> Result<bool> {
    match conn.query_drop(&sql).await {
        Err(mysql_async::Error::Server(error)) if [1049, 1146].contains(&error.code) => Ok(false),
        outcome => outcome.map(|()| true).context(sql),
    }
}

/// Each object is named with 30 letters, and is then asked for with one of them changed.
async fn the_rule_is_that_of_the_server(server: &Server) -> Result<()> {
    let mut conn = server.session().await?;
    let rule = NameRule::of(&dm_mysql::facts(&mut conn).await?);
    conn.query_drop("SET NAMES utf8mb4; CREATE DATABASE x; USE x").await?;

    let mut letters: Vec<char> =
        ('A'..='\u{FFFF}').filter(|it| it.to_lowercase().ne([*it])).collect();
    letters.shuffle(&mut StdRng::seed_from_u64(1));
    let mut wrong = Vec::new();

    for (idx, letters) in letters.chunks(30).enumerate() {
        let name: String = letters.iter().collect();
        let [create, ask] = [
            ["CREATE TABLE `?` (n INT)", "SELECT 1 FROM `?`"],
            ["CREATE VIEW `?` AS SELECT 1", "SELECT 1 FROM `?`"],
            ["CREATE DATABASE `?`", "SHOW TABLES FROM `?`"],
        ][idx % 3];
        conn.query_drop(create.replace('?', &name)).await?;

        for letter in letters {
            // The round trip through upper case leads to relatives such as `K` for the Kelvin sign.
            let lower = letter.to_lowercase().next().context("a letter")?;
            let relatives = lower.to_uppercase().take(1).chain([lower, 'e', 'ς', 'ı']);

            for other in relatives.map(|it| name.replace(*letter, &it.to_string())) {
                if finds(&mut conn, ask.replace('?', &other)).await? != rule.same(&name, &other) {
                    wrong.push(letter.escape_unicode().to_string());
                }
            }
        }
    }

    ensure!(wrong.is_empty(), "{rule:?} is wrong for {}", wrong.join(" "));
    Ok(())
}

#[tokio::test]
async fn the_rule_is_that_of_mariadb() -> Result<()> {
    the_rule_is_that_of_the_server(&folding(Version::MARIADB_10_11).await?).await
}

#[tokio::test]
async fn the_rule_is_that_of_other_versions() -> Result<()> {
    for version in [Version::MARIADB_11_8, Version::MYSQL_5_7] {
        the_rule_is_that_of_the_server(&folding(version).await?).await?;
    }

    let exact = Server::start(Version::MYSQL_8_4, ServerOptions::default()).await?;
    the_rule_is_that_of_the_server(&exact).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn the_rule_is_that_of_tidb() -> Result<()> {
    the_rule_is_that_of_the_server(&folding(Version::TIDB).await?).await
}

async fn stops(run: Run, code: u32) -> Result<String> {
    let failure = run.failure().await?;
    ensure!(failure.report.code == code, "expected {code}: {failure:#?}");
    Ok(failure.report.workaround)
}

/// The target has exactly the source's tables in `app`, apart from `excluded`, with their rows.
async fn same(pair: &Pair, excluded: &str) -> Result<()> {
    let mut tables = contents::tables(&pair.source, "app").await?;
    tables.retain(|table| table != excluded);
    let folded = |names: &[String]| names.iter().map(|name| name.to_lowercase()).collect();
    let [there, here]: [BTreeSet<String>; 2] =
        [folded(&tables), folded(&contents::tables(&pair.target, "app").await?)];
    ensure!(there == here, "the source has {there:?}, and the target {here:?}");

    for table in tables {
        let sql = format!(
            "SELECT IFNULL(GROUP_CONCAT(id ORDER BY id), '') FROM {}",
            TableName::new("app", table)
        );
        let (there, here) = tokio::try_join!(pair.source.text(&sql), pair.target.text(&sql))?;
        ensure!(there == here, "{sql}: {there} in the source, and {here} in the target");
    }

    Ok(())
}

/// `t` has a row, and the task has read none of its changes, so that only the catalog shows it.
async fn with_t(target: Version, mode: &'static str) -> Result<Pair> {
    let mut pair = pair(target).await?;
    pair.mode = mode;
    let schema = [
        "CREATE DATABASE app",
        "CREATE TABLE app.t (id INT PRIMARY KEY)",
        "INSERT INTO app.t VALUES (1)",
    ];

    pair.on_source(&schema).await?;
    if mode == "incremental" {
        pair.on_target(&schema).await?;
    }
    Ok(pair)
}

async fn a_twin_stops_the_task_until_it_is_excluded(mut pair: Pair) -> Result<()> {
    let run = pair.begin().await?;
    pair.on_source(&["DROP TABLE IF EXISTS app.T", "DROP DATABASE IF EXISTS APP"]).await?;
    pair.settle(&run).await?;
    same(&pair, "").await?;

    pair.on_source(&[
        "CREATE TABLE IF NOT EXISTS app.T (id INT PRIMARY KEY)",
        "INSERT INTO app.T VALUES (2)",
        "DROP TABLE app.T",
        "INSERT INTO app.t VALUES (3)",
    ])
    .await?;
    let fix = stops(run, 64060).await?;
    ensure!(fix.contains("{db-name: '~(?-i)^app$', tbl-name: '~(?-i)^T$'}"), "{fix}");
    stops(pair.spawn().await?, 64060).await?;

    (pair.instance, pair.sections) = ("block-allow-list: b".into(), WITHOUT_T.into());
    let run = pair.begin().await?;
    pair.settle(&run).await?;
    same(&pair, "").await?;

    pair.on_source(&["CREATE TABLE app.T (other INT)", "CREATE TABLE app.u LIKE app.T"]).await?;
    stops(run, 64062).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_twin_stops_a_task_with_a_copy() -> Result<()> {
    a_twin_stops_the_task_until_it_is_excluded(with_t(Version::MARIADB_10_11, "all").await?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_twin_stops_an_incremental_task() -> Result<()> {
    let pair = with_t(Version::MARIADB_10_11, "incremental").await?;
    a_twin_stops_the_task_until_it_is_excluded(pair).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn a_twin_stops_a_task_into_tidb() -> Result<()> {
    a_twin_stops_the_task_until_it_is_excluded(with_t(Version::TIDB, "all").await?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twins_are_not_copied_and_routes_separate_them() -> Result<()> {
    let mut pair = with_t(Version::MARIADB_10_11, "all").await?;
    pair.on_source(&["CREATE TABLE app.T (id INT PRIMARY KEY)", "INSERT INTO app.T VALUES (2)"])
        .await?;
    stops(pair.spawn().await?, 64060).await?;

    let route = "r: {schema-pattern: app, table-pattern: '~(?-i)^T$', target-schema: app, \
                 target-table: t2}";
    (pair.instance, pair.sections) = ("route-rules: [r]".into(), format!("routes: {{{route}}}\n"));
    let run = pair.begin().await?;
    pair.on_source(&["INSERT INTO app.T VALUES (3)", "CREATE DATABASE App"]).await?;
    let fix = stops(run, 64061).await?;
    ensure!(fix.contains("'~(?-i)^App$' to `except-dbs`"), "{fix}");

    let route = format!("{route}, d: {{schema-pattern: '~(?-i)^App$', target-schema: app2}}")
        .replace("schema-pattern: app,", "schema-pattern: '~(?-i)^app$',");
    pair.instance = "route-rules: [r, d]".into();
    pair.sections = format!("routes: {{{route}}}\n");
    let run = pair.begin().await?;
    pair.on_source(&["CREATE TABLE App.t SELECT 4 AS id"]).await?;
    pair.settle(&run).await?;

    for (table, sum) in [("app.t", 1), ("app.t2", 5), ("app2.t", 4)] {
        ensure!(pair.number_on_target(&format!("SELECT SUM(id) FROM {table}")).await? == sum);
    }
    run.drain().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rows_of_an_unlogged_twin_stop_the_task() -> Result<()> {
    let pair = with_t(Version::MARIADB_10_11, "all").await?;
    let run = pair.begin().await?;
    pair.settle(&run).await?;

    let unlogged = ["SET sql_log_bin = 0", "CREATE TABLE app.T (id INT PRIMARY KEY)"];
    pair.source.execute_as_root(&unlogged).await?;
    pair.on_source(&["INSERT INTO app.T VALUES (2)"]).await?;

    stops(run, 64060).await?;
    same(&pair, "T").await
}

/// `$` is a random name, and `#` a new number.
const STEPS: [&str; 14] = [
    "CREATE TABLE $ (id INT PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS $ (id INT PRIMARY KEY)",
    "CREATE TABLE $ LIKE $",
    "DROP TABLE $",
    "DROP TABLE IF EXISTS $, $",
    "TRUNCATE $",
    "RENAME TABLE $ TO $",
    "RENAME TABLE $ TO $, $ TO $",
    "RENAME TABLE $ TO tmp, tmp TO $",
    "ALTER TABLE $ RENAME TO $",
    "ALTER TABLE $ ADD c# INT, RENAME TO $",
    "ALTER TABLE $ ADD c# INT",
    "DROP DATABASE IF EXISTS APP",
    "CREATE DATABASE IF NOT EXISTS app",
];
const NAMES: [&str; 5] = ["t", "T", "é", "É", "e"];

/// Whether a statement that succeeds would leave twins, or has them between two of its renames.
fn makes_twins(tables: &[String], sql: &str) -> bool {
    let words: Vec<&str> = sql.split([' ', ',']).filter(|word| !word.is_empty()).collect();
    let is_name = |word: &&str| NAMES.contains(word) || *word == "tmp";
    let names: Vec<&str> = words.iter().copied().filter(is_name).collect();
    let mut tables: Vec<&str> = tables.iter().map(String::as_str).collect();
    let mut takes = |old: &str, new| {
        tables.retain(|table| *table != old);
        let has_twin = tables.iter().any(|other| *other != new && NameRule::MySql.same(other, new));
        tables.push(new);
        has_twin
    };

    match (words.contains(&"RENAME"), words[0], names.first()) {
        (true, ..) => names.chunks(2).any(|pair| takes(pair[0], pair[1])),
        (false, "CREATE", Some(name)) => takes("", name),
        _ => false,
    }
}

/// Runs a random statement that the source accepts, and that makes twins or not as `wants_twins`
/// says. Then each table gets a row.
async fn step(pair: &Pair, rng: &mut StdRng, number: u32, wants_twins: bool) -> Result<String> {
    let before = contents::tables(&pair.source, "app").await?;
    let mut conn = pair.source.session().await?;
    conn.query_drop("SET NAMES utf8mb4; USE app").await?;

    let sql = loop {
        let mut sql = STEPS.choose(rng).context("a step")?.replace('#', &number.to_string());
        while sql.contains('$') {
            sql = sql.replacen('$', NAMES.choose(rng).context("a name")?, 1);
        }
        if makes_twins(&before, &sql) == wants_twins && conn.query_drop(&sql).await.is_ok() {
            break sql;
        }
    };

    for table in contents::tables(&pair.source, "app").await? {
        let id = number * 1000 + rng.random_range(0..1000);
        conn.query_drop(format!("INSERT INTO `{table}` (id) VALUES ({id})")).await?;
    }
    Ok(sql)
}

/// Twins that follow each other never stop the task, even if the worker is down meanwhile. The
/// first statement that makes twins does, before the target changes.
async fn histories(mut pair: Pair, n_rounds: u32) -> Result<()> {
    let given = std::env::var("DM_SEED").ok().and_then(|text| text.parse().ok());
    let seed = given.unwrap_or_else(rand::random);
    let mut rng = StdRng::seed_from_u64(seed);
    let mut history = Vec::new();
    pair.gtid = rng.random_bool(0.5);

    let play = async {
        let mut run = pair.begin().await?;
        for round in 0..n_rounds {
            pair.settle(&run).await?;
            let running =
                if round % 2 == 0 { Some(run) } else { run.kill().await.map(|_| None)? };
            for number in 1..=6 {
                history.push(step(&pair, &mut rng, round * 6 + number, false).await?);
            }

            run = if let Some(run) = running { run } else { pair.begin().await? };
            pair.settle(&run).await?;
            same(&pair, "").await?;
        }

        pair.on_source(&["CREATE TABLE IF NOT EXISTS app.e (id INT PRIMARY KEY)"]).await?;
        while contents::tables(&pair.source, "app").await?.len() < 3 {
            let number = u32::try_from(history.len())? + 1;
            history.push(step(&pair, &mut rng, number, false).await?);
        }
        pair.settle(&run).await?;

        let before = contents::tables(&pair.target, "app").await?;
        history.push(step(&pair, &mut rng, 100_000, true).await?);
        stops(run, 64060).await?;
        ensure!(contents::tables(&pair.target, "app").await? == before);
        anyhow::Ok(())
    };

    Box::pin(play).await.with_context(|| format!("seed {seed}: {}", history.join("; ")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn histories_after_a_copy() -> Result<()> {
    histories(with_t(Version::MARIADB_10_11, "all").await?, 12).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn histories_of_an_incremental_task() -> Result<()> {
    histories(with_t(Version::MARIADB_10_11, "incremental").await?, 20).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn histories_into_tidb() -> Result<()> {
    histories(with_t(Version::TIDB, "all").await?, 10).await
}
