//! ON DELETE and ON UPDATE change child rows in the source. The same rows must change in the
//! target, which checks no foreign keys.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{ServerKind, ServerOptions, Version, gate::Gate, wait};
use mysql_async::{Conn, prelude::Queryable};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::sync::{fixture::Pair, on_pairs};

const LIMIT: Duration = Duration::from_secs(60);
const SCHEMA: &str = "CREATE DATABASE app DEFAULT CHARSET utf8mb4 COLLATE utf8mb4_general_ci";

/// Several levels, a tree, foreign keys with several columns or with text, and one that refers to a
/// unique key other than the primary key.
const TABLES: [&str; 7] = [
    "CREATE TABLE app.customer (id INT PRIMARY KEY, code VARCHAR(20), UNIQUE KEY (code))",
    "CREATE TABLE app.orders (tenant INT, id INT, customer INT, PRIMARY KEY (tenant, id), \
     FOREIGN KEY (customer) REFERENCES app.customer (id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE app.line (id INT PRIMARY KEY, tenant INT, order_id INT, n INT, FOREIGN KEY \
     (tenant, order_id) REFERENCES app.orders (tenant, id) ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE app.note (id INT PRIMARY KEY, line INT, at DATETIME(6) \
     ON UPDATE CURRENT_TIMESTAMP(6), FOREIGN KEY (line) REFERENCES app.line (id) \
     ON DELETE SET NULL ON UPDATE SET NULL)",
    "CREATE TABLE app.badge (id INT PRIMARY KEY, code VARCHAR(20), \
     FOREIGN KEY (code) REFERENCES app.customer (code) ON DELETE SET NULL ON UPDATE CASCADE)",
    "CREATE TABLE app.tree (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) \
     REFERENCES app.tree (id) ON DELETE CASCADE)",
    "CREATE TABLE app.leaf (id INT PRIMARY KEY, tree INT, FOREIGN KEY (tree) \
     REFERENCES app.tree (id) ON DELETE CASCADE)",
];

/// A statement that uses only a few ids, so that it often affects both parents and children.
fn statement(rng: &mut StdRng) -> String {
    let a = rng.random_range(1..30);
    let b = rng.random_range(1..30);
    let c = rng.random_range(1..1_000_000);
    let tenant = rng.random_range(1..3);
    let inserts = [
        format!("INSERT INTO app.customer VALUES ({a}, 'c{b}')"),
        format!("INSERT INTO app.orders VALUES ({tenant}, {a}, {b})"),
        format!("INSERT INTO app.orders VALUES ({tenant}, {a}, {b})"),
        format!("INSERT INTO app.line VALUES ({c}, {tenant}, {a}, {b})"),
        format!("INSERT INTO app.line SELECT {c} + id, tenant, id, 0 FROM app.orders"),
        format!("INSERT INTO app.note SELECT {c} + id, id, NULL FROM app.line ORDER BY id LIMIT 3"),
        format!("INSERT INTO app.badge VALUES ({c}, 'C{b}')"),
        format!("INSERT INTO app.tree VALUES ({a}, NULL)"),
        format!("INSERT INTO app.tree VALUES ({a}, {b})"),
        format!("INSERT INTO app.leaf VALUES ({c}, {a})"),
    ];

    let others = [
        format!("DELETE FROM app.customer WHERE id = {a}"),
        format!("DELETE FROM app.orders WHERE id IN ({a}, {b})"),
        format!("DELETE FROM app.line WHERE order_id = {a} LIMIT 2"),
        format!("DELETE FROM app.tree WHERE id = {a}"),
        format!("UPDATE app.customer SET id = {a} WHERE id = {b}"),
        format!("UPDATE app.customer SET code = 'c{a}' WHERE id = {b}"),
        format!("UPDATE app.orders SET id = {a} WHERE tenant = {tenant} AND id = {b}"),
        format!("UPDATE app.orders SET tenant = 3 - tenant WHERE id = {b}"),
        format!("UPDATE app.line SET id = id + 1 WHERE order_id = {a} ORDER BY id DESC LIMIT 1"),
        format!("REPLACE INTO app.customer VALUES ({a}, 'c{b}')"),
        format!("SET SESSION foreign_key_checks = {}", u8::from(rng.random_bool(0.9))),
    ];

    let choices = if rng.random_bool(0.8) { &inserts[..] } else { &others[..] };
    choices.choose(rng).cloned().unwrap_or_default()
}

/// Executes transactions with some statements each. The source may refuse a statement, because a
/// key exists or a parent is missing.
async fn write(conn: &mut Conn, rng: &mut StdRng, n: usize) -> Result<()> {
    for _ in 0..n {
        conn.query_drop("BEGIN").await?;
        for _ in 0..rng.random_range(1..5) {
            match conn.query_drop(statement(rng)).await {
                Ok(()) | Err(mysql_async::Error::Server(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }

        conn.query_drop(if rng.random_bool(0.9) { "COMMIT" } else { "ROLLBACK" }).await?;
    }
    Ok(())
}

async fn children_follow_their_parents(mut pair: Pair) -> Result<()> {
    let seed = std::env::var("DM_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(1);
    pair.mode = "all";

    let mut rng = StdRng::seed_from_u64(seed);
    pair.on_source(&[&[SCHEMA][..], &TABLES].concat()).await?;
    let mut conn = pair.source.connect().await?;
    write(&mut conn, &mut rng, 100).await?;

    for round in 0..4 {
        // Safe mode writes parents by REPLACE, which must not take their children along.
        pair.syncer = format!("worker-count: 4, safe-mode: {}", round == 2);
        let run = pair.begin().await?;
        write(&mut conn, &mut rng, 400).await?;
        pair.settle_same(&run, &["app"])
            .await
            .with_context(|| format!("seed {seed}, round {round}"))?;

        // the next owner reads again what was not committed
        write(&mut conn, &mut rng, 100).await?;
        if round % 2 == 0 { run.abort().await } else { run.drain().await? }
    }

    let n = pair
        .source
        .number("SELECT (SELECT COUNT(*) FROM app.line) + (SELECT COUNT(*) FROM app.leaf)")
        .await?;
    ensure!(n > 20, "only {n} children are left: nothing was tested");

    Ok(())
}

/// This server can be configured not to log these changes, as MySQL before 9.6 does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn children_follow_their_parents_from_a_mysql_9_that_logs_nothing() -> Result<()> {
    let source = ServerOptions::default().with("--innodb-native-foreign-keys=ON");
    let target = ServerOptions::default().with_server_id(2);
    children_follow_their_parents(
        Pair::start_both((Version::MYSQL_9_7, source), (ServerKind::MySql, target)).await?,
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn children_follow_their_parents_from_a_mysql_9_that_logs_them() -> Result<()> {
    children_follow_their_parents(Pair::start(Version::MYSQL_9_7, Version::MYSQL_9_7, true).await?)
        .await
}

on_pairs!(children_follow_their_parents:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mariadb_to_mysql = (MariaDb, MySql, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// The target has no foreign keys, its tables have other names, and one child table is not
/// replicated.
async fn the_target_needs_no_keys_of_its_own(mut pair: Pair) -> Result<()> {
    pair.sections = "block-allow-list: {ba: {do-dbs: [app], ignore-tables: [{db-name: app, \
                      tbl-name: left}]}}\n\
                      routes: {r: {schema-pattern: app, target-schema: other}}"
        .to_owned();
    pair.instance = "block-allow-list: ba, route-rules: [r]".to_owned();
    pair.on_target(&[
        "CREATE DATABASE other",
        "CREATE TABLE other.parent (id INT PRIMARY KEY)",
        "CREATE TABLE other.child (id INT PRIMARY KEY, p INT)",
        "CREATE TABLE other.left (id INT PRIMARY KEY, p INT)",
        "INSERT INTO other.left VALUES (1, 1)",
    ])
    .await?;

    pair.on_source(&[
        "SET sql_log_bin = 0",
        SCHEMA,
        "CREATE TABLE app.parent (id INT PRIMARY KEY)",
    ])
    .await?;

    let key = "p INT, FOREIGN KEY (p) REFERENCES app.parent (id) ON DELETE CASCADE";
    for table in ["child", "left"] {
        let create = format!("CREATE TABLE app.{table} (id INT PRIMARY KEY, {key})");
        pair.on_source(&["SET sql_log_bin = 0", &create]).await?;
    }

    let run = pair.begin().await?;
    pair.on_source(&[
        "INSERT INTO app.parent VALUES (1), (2)",
        "INSERT INTO app.child VALUES (1, 1), (2, 1), (3, 2)",
        "INSERT INTO app.left VALUES (1, 1)",
        "DELETE FROM app.parent WHERE id = 1",
    ])
    .await?;
    pair.settle(&run).await?;

    let left = "SELECT (SELECT GROUP_CONCAT(id) FROM other.child) * 10 + \
                (SELECT COUNT(*) FROM other.left)";
    ensure!(pair.number_on_target(left).await? == 31);

    run.drain().await
}

on_pairs!(the_target_needs_no_keys_of_its_own:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
);

/// An owner dies in the middle of the copy. Then parents are deleted and come again with new
/// children, and the next owner copies the remaining rows at a later position.
async fn parents_go_while_a_copy_is_interrupted(mut pair: Pair) -> Result<()> {
    pair.mode = "all";
    pair.on_source(&[
        SCHEMA,
        "USE app",
        "CREATE TABLE parent (id INT PRIMARY KEY)",
        "CREATE TABLE child (id INT PRIMARY KEY, p INT REFERENCES parent (id) \
             ON DELETE CASCADE)",
        "CREATE TABLE grandchild (id INT PRIMARY KEY, c INT \
             REFERENCES child (id) ON DELETE CASCADE)",
        "INSERT INTO parent SELECT seq FROM seq_1_to_100",
        "INSERT INTO child SELECT seq, 1 + seq % 100 FROM seq_1_to_40000",
        "INSERT INTO grandchild SELECT seq, seq * 199 FROM seq_1_to_200",
        "ANALYZE TABLE child",
    ])
    .await?;

    let gate = Gate::close(&pair.target, "t", 25_000).await?;
    let first = pair.spawn().await?;
    wait::until("a part of the children", LIMIT, || async {
        Ok((pair.number_on_target("SELECT COUNT(*) FROM app.child").await? > 5_000).then_some(()))
    })
    .await?;

    first.abort().await;
    pair.on_source(&[
        "USE app",
        "DELETE FROM parent WHERE id % 3 = 0",
        "INSERT INTO parent VALUES (3)",
        "INSERT INTO child VALUES (2, 3), (39902, 3)",
    ])
    .await?;
    gate.open().await?;

    let run = pair.begin().await?;
    pair.on_source(&["DELETE FROM app.parent WHERE id % 5 = 0"]).await?;
    pair.settle_same(&run, &["app"]).await?;

    run.drain().await
}

on_pairs!(parents_go_while_a_copy_is_interrupted:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
);

/// Two shards whose parents have the same keys. Their children are in other schemas.
async fn only_the_own_shard_of_a_merged_table_changes(mut pair: Pair) -> Result<()> {
    pair.mode = "all";
    pair.sections = "routes: {r: {schema-pattern: 'app_*', table-pattern: '*', target-schema: \
                      app, extract-schema: {schema-regexp: 'app_.(.)', target-column: shard}}}"
        .to_owned();
    pair.instance = "route-rules: [r]".to_owned();

    let merged = "CREATE TABLE app.parent (id INT, p INT, shard CHAR(1), PRIMARY KEY (shard, id))";
    pair.on_target(&[SCHEMA, merged, "CREATE TABLE app.child LIKE app.parent"]).await?;

    for n in 1..=2 {
        let script = format!(
            "CREATE DATABASE app_p{n}; CREATE DATABASE app_c{n}; \
             CREATE TABLE app_p{n}.parent (id INT PRIMARY KEY); \
             CREATE TABLE app_c{n}.child (id INT PRIMARY KEY, p INT \
             REFERENCES app_p{n}.parent (id) ON DELETE CASCADE); \
             INSERT INTO app_p{n}.parent VALUES (1); INSERT INTO app_c{n}.child VALUES (1, 1)"
        );
        pair.on_source(&script.split("; ").collect::<Vec<_>>()).await?;
    }

    let run = pair.begin().await?;
    pair.on_source(&["DELETE FROM app_p1.parent"]).await?;
    pair.settle(&run).await?;
    ensure!(pair.target.text("SELECT GROUP_CONCAT(shard) FROM app.child").await? == "2");

    run.drain().await
}

on_pairs!(only_the_own_shard_of_a_merged_table_changes:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
);

/// A task begins before a foreign key was dropped. Only the target can show what the key did.
async fn a_key_that_was_dropped_later_is_asked_for(pair: Pair) -> Result<()> {
    let tables = [
        SCHEMA,
        "CREATE TABLE app.parent (id INT PRIMARY KEY) SELECT 1 AS id",
        "CREATE TABLE app.child (id INT PRIMARY KEY, p INT) SELECT 1 AS id, 1 AS p",
    ];
    let key = "ALTER TABLE app.child ADD CONSTRAINT f FOREIGN KEY (p) \
               REFERENCES app.parent (id) ON DELETE CASCADE";
    pair.on_source(&[&tables[..], &[key]].concat()).await?;

    pair.on_target(&tables).await?;
    pair.begin().await?.drain().await?;
    pair.on_source(&["DELETE FROM app.parent", "ALTER TABLE app.child DROP FOREIGN KEY f"]).await?;
    let failure = pair.spawn().await?.failure().await?;
    ensure!(failure.report.code == 60036, "{failure:?}");

    pair.on_target(&[key]).await?;
    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;

    run.drain().await
}

on_pairs!(a_key_that_was_dropped_later_is_asked_for:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
);

/// Deletes a parent with one child, and returns the children in the target. `there` runs in the
/// target before.
async fn children_after_a_delete(pair: Pair, there: &[&str]) -> Result<u64> {
    let run = pair.begin().await?;
    pair.on_source(&[
        SCHEMA,
        "CREATE TABLE app.parent (id INT PRIMARY KEY)",
        "CREATE TABLE app.child (id INT PRIMARY KEY, p INT REFERENCES app.parent (id) \
             ON DELETE CASCADE)",
        "INSERT INTO app.parent VALUES (1)",
        "INSERT INTO app.child VALUES (1, 1)",
    ])
    .await?;

    pair.settle(&run).await?;
    pair.on_target(there).await?;
    pair.on_source(&["DELETE FROM app.parent"]).await?;
    pair.settle(&run).await?;
    run.drain().await?;

    pair.number_on_target("SELECT COUNT(*) FROM app.child").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_filter_keeps_children_from_being_deleted() -> Result<()> {
    let mut pair = Pair::start(ServerKind::MariaDb, ServerKind::MariaDb, true).await?;
    pair.sections = "filters: {f: {schema-pattern: app, table-pattern: child, events: [delete], \
                      action: Ignore}}"
        .to_owned();
    pair.instance = "filter-rules: [f]".to_owned();
    ensure!(children_after_a_delete(pair, &[]).await? == 1);

    Ok(())
}

/// A child that only the target has shows whether the worker has added a cascade of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cascades_that_mysql_9_logs_are_not_repeated() -> Result<()> {
    let pair = Pair::start(Version::MYSQL_9_7, ServerKind::MariaDb, true).await?;
    ensure!(children_after_a_delete(pair, &["INSERT INTO app.child VALUES (2, 1)"]).await? == 1);
    Ok(())
}
