//! The parents of a batch share their cascades, and the target still gets the source's rows.
//!
//! A source transaction is never split below the size of a slice, so each one is a large batch
//! whatever the timing is. `DM_SEED` and `DM_SEEDS` choose the random graphs.

mod graph;
mod long;

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Pair, Server, Version, pair::BeginsAt, subtask::Run};
use mysql_async::{Conn, prelude::Queryable};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use self::graph::{Graph, N_TABLES};

/// The databases `marked_0` and `marked_1` are merged with a shard column, and `unmarked_*`
/// without.
const ROUTES: &str = "routes: {u: {schema-pattern: 'unmarked_*', target-schema: unmarked}, \
    m: {schema-pattern: 'marked_*', table-pattern: '*', target-schema: marked, \
    extract-schema: {schema-regexp: 'marked_(.)', target-column: shard}}}";

const ORDERS: [&str; 4] = [
    "CREATE TABLE t0 (id INT PRIMARY KEY)",
    "CREATE TABLE t1 (id INT, n INT, PRIMARY KEY (id, n), \
     FOREIGN KEY (id) REFERENCES t0 (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE t2 (id INT PRIMARY KEY, up INT, n INT, \
     FOREIGN KEY (up, n) REFERENCES t1 (id, n) ON DELETE SET NULL ON UPDATE CASCADE)",
    "CREATE TABLE t3 (id INT PRIMARY KEY, up INT, \
     FOREIGN KEY (up) REFERENCES t3 (id) ON DELETE CASCADE)",
];

/// Each is repeated for all numbers `#`, on the rows that the ones before have left.
const WORKLOADS: [&str; 8] = [
    "INSERT t0 VALUES (1#); INSERT t1 VALUES (1#, 1); INSERT t2 VALUES (1#, 1#, 1); \
     INSERT t3 VALUES (1#, NULL), (2#, 1#), (3#, 2#)",
    "INSERT t0 VALUES (2#); INSERT t1 VALUES (2#, 1); INSERT t2 VALUES (2#, 2#, 1); \
     DELETE FROM t0 WHERE id = 1#",
    "REPLACE t0 VALUES (2#); INSERT t1 VALUES (2#, 1); INSERT t2 VALUES (3#, 2#, 1)",
    "UPDATE t0 SET id = 3# WHERE id = 2#; INSERT t1 VALUES (3#, 2)",
    "INSERT t0 VALUES (5#); UPDATE t1 SET id = 5#, n = # WHERE id = 3# AND n = 1",
    "INSERT t2 VALUES (4#, 3#, 2); DELETE FROM t0 WHERE id = 3#",
    "INSERT t0 VALUES (4#); INSERT t1 VALUES (4#, 1); DELETE FROM t0 WHERE id = 4#",
    "INSERT t3 VALUES (4#, 1#); DELETE FROM t3 WHERE id = 2#",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_graphs_into_mariadb() -> Result<()> {
    random_graphs(Version::MARIADB_10_11, Version::MARIADB_10_11, 0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_graphs_into_mysql() -> Result<()> {
    random_graphs(Version::MYSQL_8_0, Version::MYSQL_8_0, 1000).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn random_graphs_into_tidb() -> Result<()> {
    random_graphs(Version::MARIADB_10_11, Version::TIDB, 2000).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_do_not_grow_with_the_parents() -> Result<()> {
    let mut pair = Pair::start(Version::MARIADB_10_11, Version::MARIADB_10_11, true).await?;
    pair.on_target(&["SET GLOBAL log_output = 'TABLE', GLOBAL general_log = ON"]).await?;

    for database in ["plain", "unmarked"] {
        let (run, mut shards) = begin(&mut pair, database, &ORDERS.map(String::from), &[]).await?;
        for workload in WORKLOADS {
            let mut counts = Vec::new();

            // The task reads the foreign keys at its first DELETE, hence the first size.
            for numbers in [900..901, 100..110, 200..290] {
                let each = numbers.map(|number| workload.replace('#', &number.to_string()));
                let sql =
                    format!("BEGIN; {}; COMMIT", each.into_iter().collect::<Vec<_>>().join("; "));
                pair.on_target(&["TRUNCATE mysql.general_log"]).await?;
                shards[0].query_drop(sql).await?;
                pair.settle(&run).await?;

                let count = "SELECT SUM(LENGTH(argument) \
                             - LENGTH(REPLACE(argument, '`.`t', '`.`'))) \
                             FROM mysql.general_log WHERE argument RLIKE '`t[0-9]`'";
                counts.push(pair.number_on_target(count).await?);
            }

            ensure!(counts[1] > 0 && counts[2] <= counts[1], "{database}: {workload}: {counts:?}");
            for (at, columns) in ["id", "id, n", "id, up, n", "id, up"].into_iter().enumerate() {
                same_rows(&pair.target, database, &mut shards, at, columns).await?;
            }
        }
        run.drain().await?;
    }

    Ok(())
}

/// The missing parent proves nothing about the child that references it, which is another shard's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_parent_skips_only_its_own_cascade() -> Result<()> {
    let mut pair = Pair::start(Version::MARIADB_10_11, Version::MARIADB_10_11, true).await?;
    let (run, mut shards) = begin(&mut pair, "unmarked", &ORDERS.map(String::from), &[]).await?;
    shards[0].query_drop("INSERT t0 VALUES (1), (2), (3); INSERT t1 VALUES (1, 1), (3, 1)").await?;
    pair.settle(&run).await?;

    let orphan = "SET foreign_key_checks = 0; INSERT t1 VALUES (2, 1)";
    shards[1].query_drop(format!("SET sql_log_bin = 0; {orphan}")).await?;
    pair.on_target(&["USE unmarked", orphan, "DELETE FROM t0 WHERE id = 2"]).await?;
    pair.on_target(&["CREATE TRIGGER unmarked.keep BEFORE DELETE ON unmarked.t1 FOR EACH ROW \
                      INSERT unmarked.t3 VALUES (OLD.id, NULL)"])
        .await?;
    shards[0].query_drop("DELETE FROM t0").await?;
    pair.settle(&run).await?;

    let deleted = pair.target.text("SELECT GROUP_CONCAT(id ORDER BY id) FROM unmarked.t3").await?;
    ensure!(deleted == "1,3" && run.view().counts.n_rows_diverged == 1, "{deleted}");
    run.drain().await
}

async fn random_graphs(source: Version, target: Version, first: u64) -> Result<()> {
    let setting = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let first = setting("DM_SEED").unwrap_or(first);
    let mut pair = Pair::start(source, target, true).await?;

    for seed in first..first + setting("DM_SEEDS").unwrap_or(8) {
        random_history(&mut pair, seed).await.with_context(|| format!("seed {seed}"))?;
    }
    Ok(())
}

async fn random_history(pair: &mut Pair, seed: u64) -> Result<()> {
    let rng = &mut StdRng::seed_from_u64(seed);
    let mut graph = Graph::new(rng);
    let database = ["plain", "marked", "plain", "unmarked"][usize::try_from(seed % 4)?];

    let tables = |shard| (0..N_TABLES).map(|at| graph.create(at, shard)).collect::<Vec<_>>();
    let in_source = tables(None);
    let in_target = if database == "marked" { tables(Some("shard")) } else { Vec::new() };
    let (run, mut shards) = begin(pair, database, &in_source, &in_target).await?;

    let mut conn = pair.source.connect().await?;
    let mut n_changed = 0;
    for round in 0..6 {
        conn.query_drop("BEGIN").await?;
        for _ in 0..30 {
            let shard = rng.random_range(0..shards.len());
            let checks = round < 4 || database == "unmarked" || rng.random_bool(0.9);
            let name = shard_name(database, shard);
            conn.query_drop(format!("USE {name}; SET foreign_key_checks = {checks}")).await?;

            for _ in 0..8 {
                let digit = if database == "unmarked" { shard } else { 0 };
                match conn.query_drop(graph.statement(digit, rng)).await {
                    Ok(()) => n_changed += conn.affected_rows(),
                    Err(mysql_async::Error::Server(error)) if error.state == "23000" => {}
                    Err(error) => return Err(error.into()),
                }
            }
            if round % 2 == 1 && rng.random_bool(0.3) {
                conn.query_drop("COMMIT AND CHAIN").await?;
            }
        }
        conn.query_drop("COMMIT").await?;
        pair.settle(&run).await?;

        for at in 0..N_TABLES {
            same_rows(&pair.target, database, &mut shards, at, &graph.columns(at))
                .await
                .with_context(|| format!("round {round} on {in_source:#?}"))?;
        }
    }

    ensure!(n_changed > 300, "the source has changed only {n_changed} rows");
    ensure!(run.view().counts.n_rows_diverged == 0, "a row was missing in {in_source:#?}");
    run.drain().await
}

fn shard_name(database: &str, shard: usize) -> String {
    if database == "plain" { database.to_owned() } else { format!("{database}_{shard}") }
}

/// Begins a new task with these tables. Returns a session in each of its source databases.
async fn begin(
    pair: &mut Pair,
    database: &str,
    in_source: &[String],
    in_target: &[String],
) -> Result<(Run, Vec<Conn>)> {
    let create = |name: &str, tables: &[String]| {
        format!(
            "DROP DATABASE IF EXISTS {name}; CREATE DATABASE {name}; USE {name}; {}",
            tables.join("; ")
        )
    };
    let in_target = if in_target.is_empty() { in_source } else { in_target };
    pair.on_target(&["DROP DATABASE IF EXISTS dm_meta"]).await?;
    pair.on_target(&create(database, in_target).split("; ").collect::<Vec<_>>()).await?;

    let mut shards = Vec::new();
    for shard in 0..if database == "plain" { 1 } else { 2 } {
        let mut conn = pair.source.root().await?;
        conn.query_drop(create(&shard_name(database, shard), in_source)).await?;
        shards.push(conn);
    }

    pair.sections = ROUTES.to_owned();
    pair.instance = "route-rules: [u, m]".to_owned();
    pair.begins_at = BeginsAt::End(tokio::sync::OnceCell::new());

    Ok((pair.begin().await?, shards))
}

/// The target's table `at` has the rows of all shards.
async fn same_rows(
    target: &Server,
    database: &str,
    shards: &mut [Conn],
    at: usize,
    columns: &str,
) -> Result<()> {
    let values: Vec<_> = columns.split(", ").map(|name| format!("IFNULL({name}, '-')")).collect();
    let select = format!("SELECT CONCAT_WS(' ', {}) FROM", values.join(", "));
    let mut surplus = BTreeMap::<String, i32>::new();

    for row in target.root().await?.query(format!("{select} {database}.t{at}")).await? {
        *surplus.entry(row).or_default() += 1;
    }
    for shard in shards {
        for row in shard.query(format!("{select} t{at}")).await? {
            *surplus.entry(row).or_default() -= 1;
        }
    }

    surplus.retain(|_, n_rows| *n_rows != 0);
    ensure!(surplus.is_empty(), "{database}.t{at} ({columns}) differs by {surplus:?}");
    Ok(())
}
