//! Tables that leave their stream by themselves while a DDL is blocked in the target, and return
//! afterwards.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_model::TableName;
use dm_shard::Unlock;
use dm_subtask::{
    assignment::{Operator, OperatorKind, TableAction},
    status::{DetachedState, DetachedTable},
};
use dm_tests::{Server, ServerKind, Version, subtask::LIMIT, wait};
use mysql_async::{Conn, prelude::Queryable};
use tokio::{
    io,
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::sync::{
    failover::{caught_up, promote, replica_of},
    fixture::{Pair, Run},
    on_pairs,
    shard_group::Group,
    waiting::reader,
};

async fn script(pair: &Pair, script: &str) -> Result<()> {
    pair.on_source(
        &format!("CREATE DATABASE IF NOT EXISTS app; USE app; {script}")
            .split("; ")
            .collect::<Vec<_>>(),
    )
    .await
}

async fn until_rows(target: &Server, table: &str, wanted: u64) -> Result<()> {
    let sql = format!("SELECT COUNT(*) FROM {table}");
    wait::until(&sql, LIMIT, || async {
        Ok((target.number(&sql).await.ok() == Some(wanted)).then_some(()))
    })
    .await
}

/// Exactly these tables are detached, and the status shows the DDL for which they wait.
async fn until_waiting(run: &Run, tables: &[&str], statement: &str) -> Result<()> {
    run.until(&format!("{tables:?} wait for their DDL"), |view| {
        view.detached
            .iter()
            .map(|detached| detached.table.table.as_str())
            .eq(tables.iter().copied())
            && view.detached.iter().all(|detached| {
                detached.state == DetachedState::WaitingForDdl && detached.command.is_empty()
            })
            && view.detached.iter().any(|detached| detached.reason.contains(statement))
    })
    .await
}

/// How many ALTERs the server has begun.
async fn n_alters(target: &Server) -> Result<u64> {
    let row: Option<(String, u64)> =
        target.root().await?.query_first("SHOW GLOBAL STATUS LIKE 'Com_alter_table'").await?;
    Ok(row.context("no counter")?.1)
}

async fn rows_that_fill_the_memory_wait_alone(pair: Pair) -> Result<()> {
    let run = pair.begin().await?;
    script(
        &pair,
        "CREATE TABLE a (id INT PRIMARY KEY, v INT, big LONGBLOB); CREATE TABLE other (id INT); \
         CREATE TABLE x (n INT); CREATE TABLE child (id INT, FOREIGN KEY (id) \
         REFERENCES a (id) ON DELETE CASCADE)",
    )
    .await?;
    pair.settle(&run).await?;

    let mut reader = reader(&pair, "app.a").await?;
    let n_before = n_alters(&pair.target).await?;
    script(&pair, "ALTER TABLE a ADD UNIQUE (v)").await?;

    let insert = |id| {
        format!(
            "BEGIN; INSERT INTO a VALUES ({id}, {id}, REPEAT('x', 1 << 20)); \
             INSERT INTO other VALUES ({id}); COMMIT"
        )
    };

    script(&pair, &(1..=50).map(insert).collect::<Vec<_>>().join("; ")).await?;
    until_rows(&pair.target, "app.other", 50).await?;
    until_waiting(&run, &["a", "child"], "(ALTER TABLE a ADD UNIQUE (v))").await?;
    run.until("the DDL is shown", |view| {
        view.running_ddls.iter().any(|ddl| ddl.contains("metadata lock"))
    })
    .await?;

    script(
        &pair,
        "INSERT INTO child VALUES (1), (50); DELETE FROM a WHERE id > 1; UPDATE a SET big = ''; \
         INSERT INTO x VALUES (1); RENAME TABLE a TO b, x TO a; INSERT INTO a VALUES (2); \
         INSERT INTO other VALUES (51)",
    )
    .await?;
    until_rows(&pair.target, "app.other", 51).await?;

    reader.query_drop("ROLLBACK").await?;
    pair.settle_same(&run, &["app"]).await?;
    ensure!(n_alters(&pair.target).await? == n_before + 1, "the DDL was begun again");

    run.drain().await
}

on_pairs!(rows_that_fill_the_memory_wait_alone:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// With one applier, each DDL stops all other tables. There are more of them than catch-up streams.
async fn each_table_returns_when_its_own_ddl_ends(mut pair: Pair) -> Result<()> {
    pair.syncer = "worker-count: 1".to_owned();
    let run = pair.begin().await?;

    script(
        &pair,
        &["a", "b", "c", "other"].map(|it| format!("CREATE TABLE {it} (v INT)")).join("; "),
    )
    .await?;
    pair.settle(&run).await?;
    pair.on_target(&["INSERT INTO app.b VALUES (0), (0)"]).await?;

    let mut a = reader(&pair, "app.a").await?;
    let mut b = reader(&pair, "app.b").await?;
    let mut c = reader(&pair, "app.c").await?;
    let n_before = n_alters(&pair.target).await?;

    script(
        &pair,
        "ALTER TABLE a ADD w INT; ALTER TABLE b ADD UNIQUE (v); ALTER TABLE c ENGINE = InnoDB",
    )
    .await?;

    script(
        &pair,
        &["a", "b", "c", "other"].map(|it| format!("INSERT INTO {it} (v) VALUES (1)")).join("; "),
    )
    .await?;
    until_rows(&pair.target, "app.other", 1).await?;

    // Only their answers tell that the first has run, and that the second is refused.
    c.query_drop("ROLLBACK").await?;
    until_waiting(&run, &["a", "b"], "ADD w INT").await?;
    until_rows(&pair.target, "app.c", 1).await?;

    b.query_drop("ROLLBACK").await?;
    let report = run.failure().await?.report;
    ensure!(
        report.raw_cause.contains("1062") && report.workaround.contains("GROUP BY"),
        "{report:?}"
    );
    ensure!(n_alters(&pair.target).await? == n_before + 3, "a DDL was begun again");

    pair.on_target(&["DELETE FROM app.b"]).await?;
    pair.begin().await?.abort().await;

    let run = pair.begin().await?;
    until_waiting(&run, &["a"], "ADD w INT").await?;
    run.abort().await;
    a.query_drop("ROLLBACK").await?;

    let run = pair.begin().await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await
}

on_pairs!(each_table_returns_when_its_own_ddl_ends:
    mariadb_to_mariadb = (MariaDb, MariaDb, false),
);

async fn ddls_of_other_tables_pass_a_blocked_one(pair: Pair) -> Result<()> {
    let run = pair.begin().await?;
    script(&pair, &["a", "b", "c"].map(|it| format!("CREATE TABLE {it} (v INT)")).join("; "))
        .await?;
    pair.settle(&run).await?;

    let mut reader = reader(&pair, "app.a").await?;
    script(
        &pair,
        "ALTER TABLE a ADD w INT; DROP TABLE a; DROP TABLE b; CREATE DATABASE more; \
         CREATE TABLE more.t LIKE c",
    )
    .await?;

    script(
        &pair,
        "RENAME TABLE c TO b; ALTER TABLE b ADD w INT; INSERT INTO b VALUES (1, 2); \
         INSERT INTO more.t VALUES (1)",
    )
    .await?;
    until_rows(&pair.target, "app.b WHERE w = 2", 1).await?;
    until_rows(&pair.target, "more.t", 1).await?;
    run.until("no table has left", |view| view.detached.is_empty() && view.running_ddls.len() == 1)
        .await?;
    run.abort().await;

    let run = pair.begin().await?;
    script(&pair, "CREATE TABLE a (n INT); INSERT INTO a VALUES (3)").await?;
    reader.query_drop("ROLLBACK").await?;
    pair.settle_same(&run, &["app", "more"]).await?;

    run.drain().await
}

on_pairs!(ddls_of_other_tables_pass_a_blocked_one:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

async fn a_routed_table_is_created_beside_a_blocked_ddl(mut pair: Pair) -> Result<()> {
    pair.sections = "routes: {r: {schema-pattern: app, table-pattern: new, target-schema: more, \
                      target-table: new}}"
        .to_owned();
    pair.instance = "route-rules: [r]".to_owned();

    let run = pair.begin().await?;
    script(&pair, "CREATE DATABASE more; CREATE TABLE more.a (v INT)").await?;
    pair.settle(&run).await?;

    let mut reader = reader(&pair, "more.a").await?;
    script(&pair, "ALTER TABLE more.a ADD w INT").await?;
    run.until("the ALTER runs", |view| !view.running_ddls.is_empty()).await?;

    script(&pair, "CREATE TABLE new (v INT); INSERT INTO new VALUES (1)").await?;
    until_rows(&pair.target, "more.new", 1).await?;
    reader.query_drop("ROLLBACK").await?;
    pair.settle(&run).await?;

    run.drain().await
}

on_pairs!(a_routed_table_is_created_beside_a_blocked_ddl:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// With one applier, `a` leaves as soon as its DDL is long.
async fn ddls_that_need_a_waiting_table_wait_with_it(mut pair: Pair) -> Result<()> {
    pair.syncer = "worker-count: 1".to_owned();
    let run = pair.begin().await?;
    let key = |name, parent| format!("CONSTRAINT {name} FOREIGN KEY (id) REFERENCES {parent} (id)");
    let create = |table| format!("CREATE TABLE {table} (id INT PRIMARY KEY)");
    script(&pair, &["p", "q", "b", "other"].map(create).join("; ")).await?;
    script(&pair, &format!("CREATE TABLE a (id INT PRIMARY KEY, {})", key("f", "p"))).await?;
    pair.settle(&run).await?;

    let mut reader = reader(&pair, "app.a").await?;
    script(&pair, "ALTER TABLE a ADD w INT; INSERT INTO other VALUES (1)").await?;
    until_waiting(&run, &["a", "p"], "ADD w INT").await?;

    let steps = [
        "ALTER TABLE a DROP FOREIGN KEY f".to_owned(),
        format!("CREATE TABLE c (id INT, {})", key("f", "q")),
        format!("RENAME TABLE p TO old; {}; ALTER TABLE b ADD {}", create("p"), key("g", "p")),
        "INSERT INTO q VALUES (1); INSERT INTO c VALUES (1); INSERT INTO other VALUES (2)"
            .to_owned(),
    ];
    script(&pair, &steps.join("; ")).await?;
    until_rows(&pair.target, "app.other", 2).await?;
    until_waiting(&run, &["a", "b", "c", "old", "p", "q"], "ADD w INT").await?;

    reader.query_drop("ROLLBACK").await?;
    pair.settle_same(&run, &["app"]).await?;

    let keys = "information_schema.referential_constraints \
                WHERE (table_name, referenced_table_name) IN (('b', 'p'), ('c', 'q'))";
    until_rows(&pair.target, keys, 2).await?;

    run.drain().await
}

on_pairs!(ddls_that_need_a_waiting_table_wait_with_it:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// With one applier, a DROP DATABASE that waited in the target would stop all tables, too.
async fn a_dropped_schema_waits_alone_with_its_tables(mut pair: Pair) -> Result<()> {
    pair.syncer = "worker-count: 1".to_owned();
    pair.sections = "routes: {r: {schema-pattern: app, table-pattern: out, target-schema: far, \
                      target-table: out}}"
        .to_owned();
    pair.instance = "route-rules: [r]".to_owned();

    let run = pair.begin().await?;
    script(&pair, &["a", "b", "`out`"].map(|it| format!("CREATE TABLE {it} (v INT)")).join("; "))
        .await?;
    script(
        &pair,
        "INSERT INTO `out` VALUES (1); CREATE DATABASE more; CREATE TABLE more.t (v INT)",
    )
    .await?;
    pair.settle(&run).await?;

    let mut reader = reader(&pair, "app.a").await?;
    let n_before = n_alters(&pair.target).await?;

    script(
        &pair,
        "ALTER TABLE a ADD w INT; INSERT INTO a VALUES (1, 2); RENAME TABLE a TO more.saved",
    )
    .await?;
    script(&pair, "INSERT INTO b VALUES (3); DROP DATABASE app; INSERT INTO more.t VALUES (1)")
        .await?;
    until_rows(&pair.target, "more.t", 1).await?;

    let fill = |table, n| format!("CREATE TABLE {table} (n INT); INSERT INTO {table} VALUES ({n})");
    script(&pair, &[fill("a", 4), fill("gone", 5), "DROP DATABASE app".to_owned()].join("; "))
        .await?;
    run.abort().await;
    script(&pair, &[fill("b", 6), fill("`out`", 7), fill("new", 8)].join("; ")).await?;

    let run = pair.begin().await?;
    script(&pair, "ALTER TABLE more.t ADD w INT; INSERT INTO more.t VALUES (2, 2)").await?;
    until_rows(&pair.target, "more.t", 2).await?;
    until_waiting(&run, &["", "a", "b", "gone", "new", "out", "saved"], "ADD w INT").await?;

    reader.query_drop("ROLLBACK").await?;
    pair.settle(&run).await?;
    until_rows(&pair.target, "far.out WHERE n = 7", 1).await?;

    // The takeover may have sent the blocked one again.
    ensure!(n_alters(&pair.target).await? <= n_before + 3, "a DDL was begun again");
    script(&pair, "DROP TABLE `out`").await?;
    pair.settle_same(&run, &["app", "more"]).await?;

    run.drain().await
}

on_pairs!(a_dropped_schema_waits_alone_with_its_tables:
    mariadb_to_mariadb = (MariaDb, MariaDb, false),
    mysql_to_mysql = (MySql, MySql, true),
);

/// Tables that have one target one after the other do not share it, however late the DROP runs.
async fn a_new_table_does_not_find_the_rows_of_a_dropped_one(mut pair: Pair) -> Result<()> {
    pair.syncer = "worker-count: 1".to_owned();
    pair.sections = "routes: {r: {schema-pattern: '*', table-pattern: 'out*', target-schema: far, \
         target-table: t}}"
        .to_owned();
    pair.instance = "route-rules: [r]".to_owned();

    let run = pair.begin().await?;
    script(&pair, "CREATE DATABASE more; CREATE TABLE more.t (v INT)").await?;

    let drops = ["DROP DATABASE app", "DROP DATABASE app", "DROP DATABASE app", "DROP TABLE out1"];
    for (n, (drop, new)) in
        (1..).zip(drops.into_iter().zip(["app.out2", "more.out2", "app.out2", "app.out2"]))
    {
        script(&pair, "CREATE TABLE out1 (v INT); INSERT INTO out1 VALUES (1), (2)").await?;
        pair.settle(&run).await?;
        let mut reader = reader(&pair, "far.t").await?;

        script(
            &pair,
            &format!("ALTER TABLE out1 ADD w INT; INSERT INTO more.t VALUES (1); {drop}"),
        )
        .await?;
        script(&pair, &format!("CREATE TABLE {new} (v INT); INSERT INTO {new} VALUES (3)")).await?;
        script(&pair, "INSERT INTO more.t VALUES (2)").await?;
        until_rows(&pair.target, "more.t", 2 * n).await?;

        reader.query_drop("ROLLBACK").await?;
        pair.settle(&run).await?;
        let sum = pair.number_on_target("SELECT SUM(v) FROM far.t").await?;
        ensure!(sum == 3, "after {drop} and {new}, the sum is {sum}");
        script(&pair, &format!("DROP TABLE {new}")).await?;
    }

    run.drain().await
}

on_pairs!(
    a_new_table_does_not_find_the_rows_of_a_dropped_one: mariadb_to_mariadb
        = (MariaDb, MariaDb, true)
);

/// MariaDB lets the ALTER DATABASE wait for the blocked DDL, and it occupies the only applier.
/// MySQL must not get it yet, because it would lock the whole schema.
async fn a_schema_waits_alone_for_its_own_ddl(mut pair: Pair) -> Result<()> {
    pair.syncer = "worker-count: 1".to_owned();
    let run = pair.begin().await?;
    script(
        &pair,
        "ALTER DATABASE app CHARACTER SET utf8mb4; CREATE TABLE a (v INT); CREATE TABLE b (v INT)",
    )
    .await?;
    pair.settle(&run).await?;

    let mut reader = reader(&pair, "app.a").await?;
    script(
        &pair,
        "ALTER TABLE a ADD w INT; ALTER DATABASE app CHARACTER SET latin1; \
         INSERT INTO b VALUES (1)",
    )
    .await?;

    script(
        &pair,
        "CREATE TABLE new (v TEXT); INSERT INTO new VALUES ('x'); INSERT INTO b VALUES (2)",
    )
    .await?;
    until_waiting(&run, &["", "a", "new"], "ADD w INT").await?;
    run.abort().await;

    let run = pair.begin().await?;
    let waits =
        |it: &DetachedTable| it.table.table == "a" && it.state == DetachedState::WaitingForDdl;
    run.until("`a` waits again", |view| view.detached.iter().any(waits)).await?;

    script(&pair, "INSERT INTO b VALUES (3)").await?;
    timeout(LIMIT, until_rows(&pair.target, "app.b", 3)).await??;
    reader.query_drop("ROLLBACK").await?;
    pair.settle_same(&run, &["app"]).await?;

    // The main stream knows the charset that the catch-up stream has set.
    script(&pair, "CREATE TABLE late (v TEXT)").await?;
    let columns =
        "information_schema.columns WHERE table_schema = 'app' AND character_set_name = 'latin1'";
    until_rows(&pair.target, columns, 2).await?;

    run.drain().await
}

on_pairs!(a_schema_waits_alone_for_its_own_ddl:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// A table that waits for its DDL is behind in the same way.
async fn a_table_that_is_behind_gets_the_charset_that_its_schema_had(pair: Pair) -> Result<()> {
    let run = pair.begin().await?;
    script(
        &pair,
        "ALTER DATABASE app CHARACTER SET utf8mb4; CREATE TABLE a (v VARCHAR(9)) CHARSET ascii",
    )
    .await?;
    pair.settle(&run).await?;
    crate::sync::suspended::command(&run, "a", TableAction::Suspend).await?;

    script(
        &pair,
        "ALTER TABLE a CONVERT TO CHARACTER SET DEFAULT; INSERT INTO a VALUES (_utf8mb4 X'C3A4'); \
         ALTER DATABASE app CHARACTER SET latin1; CREATE TABLE other (id INT); \
         INSERT INTO other VALUES (1)",
    )
    .await?;
    until_rows(&pair.target, "app.other", 1).await?;

    crate::sync::suspended::command(&run, "a", TableAction::Resume).await?;
    pair.settle(&run).await?;
    ensure!(pair.number_on_target("SELECT COUNT(*) FROM app.a WHERE HEX(v) = 'C3A4'").await? == 1);

    run.drain().await
}

on_pairs!(a_table_that_is_behind_gets_the_charset_that_its_schema_had:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ddl_of_a_merged_table_passes_three_blocked_ones() -> Result<()> {
    let mut group = Group::start(ServerKind::MariaDb, "optimistic", 2).await?;
    for shard in group.shards() {
        group.on(shard, "CREATE TABLE x_# (id INT); CREATE TABLE y_# (id INT)").await?;
        group.settle().await?;
    }

    let mut reader = group.target.connect().await?;
    reader.query_drop("BEGIN; SELECT * FROM app.orders, app.log, app.x").await?;

    let alter = |name| format!("ALTER TABLE {name}_# ADD c INT");
    group.on((0, 0), &["orders", "log", "x"].map(alter).join("; ")).await?;
    group.runs[0].until("three are blocked", |view| view.running_ddls.len() == 3).await?;

    group.on((0, 0), &alter("y")).await?;
    until_rows(
        &group.target,
        "information_schema.columns WHERE table_name = 'y' AND column_name = 'c'",
        1,
    )
    .await?;

    group.fail_over(0).await?;
    reader.query_drop("ROLLBACK").await?;
    for shard in group.shards().into_iter().skip(1) {
        group.on(shard, &["orders", "log", "x", "y"].map(alter).join("; ")).await?;
    }

    group.write().await?;
    group.finish().await
}

/// The blocked ALTER makes the server hold back the rows of all shards, also those of the other
/// source.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_wait_alone_for_the_ddl_of_their_target() -> Result<()> {
    let mut group = Group::start(ServerKind::MariaDb, "optimistic", 2).await?;
    let mut reader = group.target.connect().await?;
    reader.query_drop("BEGIN; SELECT * FROM app.orders").await?;
    group.on((0, 0), "ALTER TABLE orders_# ADD c INT").await?;
    group.runs[0]
        .until("it is blocked", |view| {
            view.running_ddls.iter().any(|ddl| ddl.contains("metadata lock"))
        })
        .await?;

    group.write().await?;
    until_rows(&group.target, "app.log", 8).await?;
    until_waiting(&group.runs[1], &["orders_0", "orders_1"], "ADD").await?;

    group.fail_over(1).await?;
    group.write().await?;
    until_rows(&group.target, "app.log", 12).await?;
    until_waiting(&group.runs[1], &["orders_0", "orders_1"], "ADD").await?;

    reader.query_drop("ROLLBACK").await?;
    for shard in group.shards().into_iter().skip(1) {
        group.on(shard, "ALTER TABLE orders_# ADD c INT").await?;
    }

    group.finish().await
}

/// `app.t_*` are shards of `app.t`, which marks their rows.
async fn with_shards(pair: &mut Pair) -> Result<()> {
    // A TRUNCATE deletes by mark only if DM has seen the merged table empty, as a copy does.
    pair.mode = "all";
    pair.instance = "route-rules: [r]".to_owned();
    pair.sections = "shard-mode: pessimistic\ndeparted-shards: keep\n\
                      routes: {r: {schema-pattern: app, \
                      table-pattern: 't_*', target-schema: app, target-table: t, \
                      extract-table: {table-regexp: 't_(.*)', target-column: shard}}}"
        .to_owned();

    let schema = "CREATE DATABASE app CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";
    let shard = |name| format!("CREATE TABLE app.{name} (id INT PRIMARY KEY, v INT)");
    pair.on_source(&[schema, &shard("t_a"), &shard("t_b")]).await?;
    pair.on_target(&[schema, "CREATE TABLE app.t (id INT PRIMARY KEY, v INT, shard CHAR(1))"]).await
}

/// A connection whose transaction has locked these rows.
async fn locker(pair: &Pair, rows: &str) -> Result<Conn> {
    let mut conn = pair.target.root().await?;
    conn.query_drop(format!("BEGIN; SELECT * FROM {rows} FOR UPDATE")).await?;
    Ok(conn)
}

/// Names the try of the one step that runs.
async fn step_id(pair: &Pair) -> Result<String> {
    let sql =
        "SELECT uuid FROM dm_meta.dm_ddl_intent WHERE state = 'sent' AND stmt LIKE '%; COMMIT'";
    wait::until(sql, LIMIT, || async {
        Ok(pair.target.root().await?.query_first::<String, _>(sql).await?)
    })
    .await
}

/// The DELETE also keeps out a row of the other shard, which takes over one of its keys.
async fn a_blocked_truncate_of_a_shard_stops_only_its_table(mut pair: Pair) -> Result<()> {
    with_shards(&mut pair).await?;
    let run = pair.begin().await?;
    script(
        &pair,
        "CREATE TABLE other (id INT PRIMARY KEY); INSERT INTO t_a VALUES (1, 0), (2, 0); \
         INSERT INTO t_b VALUES (3, 0)",
    )
    .await?;
    pair.settle(&run).await?;

    let mut locker = locker(&pair, "app.t WHERE id = 2").await?;
    script(&pair, "TRUNCATE t_a; INSERT INTO t_b VALUES (2, 1)").await?;
    script(&pair, "BEGIN; INSERT INTO t_a VALUES (1, 1); INSERT INTO other VALUES (1); COMMIT")
        .await?;
    let first = step_id(&pair).await?;

    // It needs the transaction before it, so the shard has to leave.
    script(&pair, "UPDATE other SET id = 0").await?;
    until_rows(&pair.target, "app.other WHERE id = 0", 1).await?;
    script(&pair, "INSERT INTO other VALUES (2)").await?;
    until_rows(&pair.target, "app.other", 2).await?;

    let kill = format!("`KILL {}`", locker.id());
    run.until(&kill, |view| {
        view.running_ddls.iter().any(|ddl| ddl.contains("row lock") && ddl.contains(&kill))
    })
    .await?;
    ensure!(step_id(&pair).await? == first, "the step was begun again");

    run.abort().await;
    let run = pair.begin().await?;
    script(&pair, "INSERT INTO other VALUES (3)").await?;
    until_rows(&pair.target, "app.other", 3).await?;
    run.until("the step is shown", |view| {
        view.running_ddls.iter().any(|ddl| ddl.contains("row lock"))
    })
    .await?;

    locker.query_drop("ROLLBACK").await?;
    pair.settle(&run).await?;

    let rows: Vec<String> = pair
        .target
        .root()
        .await?
        .query("SELECT CONCAT(id, shard, v) FROM app.t ORDER BY id")
        .await?;
    ensure!(rows == ["1a1", "2b1", "3b0"], "{rows:?}");

    run.drain().await
}

on_pairs!(a_blocked_truncate_of_a_shard_stops_only_its_table:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// Ways to leave a TRUNCATE while the target still executes its DELETE.
#[derive(Debug, Clone, Copy, PartialEq)]
enum WorkaroundKind {
    Skip,
    Filter,
    StartTime,
    Copy,
}

/// A port that leads to the server. The server does not hear that a client has gone, as if that
/// were frozen.
async fn port_without_goodbye(server: &Server) -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = server.port();
    let own = listener.local_addr()?.port();

    tokio::spawn(async move {
        while let (Ok((mut client, _)), Ok(mut server)) =
            (listener.accept().await, TcpStream::connect(("127.0.0.1", port)).await)
        {
            tokio::spawn(async move {
                let _fast = (client.set_nodelay(true), server.set_nodelay(true));
                let (mut from_client, mut to_client) = client.split();
                let (mut from_server, mut to_server) = server.split();
                tokio::select! {
                    _ = io::copy(&mut from_server, &mut to_client) => {}
                    _ = io::copy(&mut from_client, &mut to_server) => {
                        drop(io::copy(&mut from_server, &mut io::sink()).await)
                    }
                }
            });
        }
    });

    Ok(own)
}

/// The DELETE waits at a row. If it went on afterwards, it would take the later rows of its shard
/// along.
async fn a_step_that_is_given_up_deletes_no_later_row(mut pair: Pair) -> Result<()> {
    with_shards(&mut pair).await?;
    script(&pair, "CREATE TABLE t_c LIKE t_a; CREATE TABLE t_d LIKE t_a").await?;
    let instance = pair.instance.clone();
    let sections = pair.sections.clone();
    pair.target_port = Some(port_without_goodbye(&pair.target).await?);

    let mut lost = Vec::new();
    // A TRUNCATE that is given up leaves rows that the shard's next one must spare.
    for (n, (way, shard)) in (1..).zip([
        (WorkaroundKind::Copy, "t_a"),
        (WorkaroundKind::Skip, "t_b"),
        (WorkaroundKind::StartTime, "t_c"),
        (WorkaroundKind::Filter, "t_d"),
    ]) {
        let locked = 10 * n;
        let later = 1000 + n;
        (pair.instance, pair.sections) = (instance.clone(), sections.clone());

        let run = pair.begin().await?;
        script(&pair, &format!("INSERT INTO {shard} VALUES ({locked}, 0)")).await?;
        pair.settle(&run).await?;

        // This stores the checkpoint, so the TRUNCATE is the first transaction of each later run.
        run.drain().await?;
        let mut run = pair.begin().await?;

        let mut locker = locker(&pair, &format!("app.t WHERE id = {locked}")).await?;
        let position = pair.source_end().await?.position;
        pair.on_source(&[&format!("TRUNCATE app.{shard}")]).await?;
        run.until("the step is blocked", |view| {
            view.running_ddls.iter().any(|ddl| ddl.contains("row lock"))
        })
        .await?;

        let mut operators = Vec::new();
        match way {
            WorkaroundKind::Skip => {
                operators.push(Operator { id: 1, kind: OperatorKind::Skip, position })
            }
            WorkaroundKind::Filter => {
                pair.instance += ", filter-rules: [f]";
                pair.sections += "\nfilters: {f: {schema-pattern: app, events: [truncate table], \
                                   action: Ignore}}";
            }
            WorkaroundKind::StartTime => {
                tokio::time::sleep(Duration::from_millis(1100)).await;
                pair.start_time =
                    pair.source.root().await?.query_first("SELECT CAST(NOW() AS CHAR)").await?;
            }
            WorkaroundKind::Copy => {
                crate::sync::suspended::command(&run, shard, TableAction::Copy).await?
            }
        }

        script(&pair, &format!("INSERT INTO {shard} VALUES ({later}, 0)")).await?;
        let row = format!("app.t WHERE id = {later}");
        if way != WorkaroundKind::Copy {
            run.abort().await;
            run = pair.begin_with(operators).await?;
            until_rows(&pair.target, &row, 1).await.with_context(|| format!("{way:?}"))?;
        }

        locker.query_drop("ROLLBACK").await?;
        until_rows(&pair.target, "information_schema.processlist WHERE info LIKE '/* dm:%'", 0)
            .await?;
        pair.settle(&run).await?;

        let n_rows =
            pair.number_on_target(&format!("SELECT COUNT(*) FROM {row} FOR UPDATE")).await?;
        lost.extend((n_rows != 1).then_some(way));
        run.drain().await?;
    }

    ensure!(lost.is_empty(), "{lost:?}");

    Ok(())
}

on_pairs!(a_step_that_is_given_up_deletes_no_later_row:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
);

/// The first DDL after the start time gets the number of the ALTER that still waits in the target.
async fn a_start_time_ends_a_ddl_that_still_runs(mut pair: Pair) -> Result<()> {
    pair.target_port = Some(port_without_goodbye(&pair.target).await?);
    let run = pair.begin().await?;
    script(&pair, "CREATE TABLE a (v INT); CREATE TABLE b (v INT); INSERT INTO b VALUES (1)")
        .await?;
    pair.settle(&run).await?;

    let mut reader = reader(&pair, "app.a").await?;
    pair.on_source(&["ALTER TABLE app.a ADD w INT"]).await?;
    run.until("the DDL is shown", |view| !view.running_ddls.is_empty()).await?;

    run.abort().await;
    pair.on_source(&["ALTER TABLE app.a DROP w", "DO SLEEP(1.1)"]).await?;
    pair.start_time = pair.source.root().await?.query_first("SELECT CAST(NOW() AS CHAR)").await?;
    pair.on_source(&["TRUNCATE app.b", "INSERT INTO app.a VALUES (2)"]).await?;

    let run = pair.spawn().await?;
    let ended = match pair.target.version() {
        // Its job cannot end before the reader does.
        Version::TIDB => "information_schema.ddl_jobs WHERE state IN ('cancelling', 'rollingback')",
        _ => "dm_meta.dm_task_fact WHERE start_time IS NOT NULL",
    };
    until_rows(&pair.target, ended, 1).await?;

    reader.query_drop("ROLLBACK").await?;
    pair.settle_same(&run, &["app"]).await?;
    let n_columns = "SELECT COUNT(*) FROM information_schema.columns \
                     WHERE table_schema = 'app' AND table_name = 'a'";
    ensure!(
        pair.number_on_target(n_columns).await? == 1,
        "the ALTER from before the start time has run"
    );

    run.drain().await
}

on_pairs!(a_start_time_ends_a_ddl_that_still_runs:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
);

/// The owner freezes in the DELETE of a TRUNCATE, and the source fails over. If `renumbers`, the
/// replica has logged a transaction of its own before the TRUNCATE.
async fn failover_during_a_step(pair: &mut Pair, renumbers: bool) -> Result<(Conn, Server)> {
    let mut replica = replica_of(pair).await?;
    with_shards(pair).await?;
    pair.target_port = Some(port_without_goodbye(&pair.target).await?);

    let run = pair.begin().await?;
    script(pair, "CREATE TABLE other (id INT PRIMARY KEY); INSERT INTO t_a VALUES (1, 0), (2, 0)")
        .await?;
    pair.settle(&run).await?;
    caught_up(&pair.source, &replica).await?;

    if renumbers {
        let mut conn = replica.root().await?;
        if replica.kind() == ServerKind::MariaDb {
            conn.query_drop("SET SESSION gtid_domain_id = 7").await?;
        }
        conn.query_drop("INSERT INTO app.other VALUES (1)").await?;
    }

    let locker = locker(pair, "app.t WHERE id = 2").await?;
    pair.on_source(&["TRUNCATE app.t_a"]).await?;
    run.until("the step is blocked", |view| {
        view.running_ddls.iter().any(|ddl| ddl.contains("row lock"))
    })
    .await?;

    run.abort().await;
    pair.on_source(&["INSERT INTO app.t_a VALUES (1000, 0)"]).await?;
    until_rows(&replica, "app.t_a WHERE id = 1000", 1).await?;
    promote(&replica).await?;
    std::mem::swap(&mut pair.source, &mut replica);

    Ok((locker, replica))
}

async fn a_step_is_adopted_after_a_failover(mut pair: Pair) -> Result<()> {
    let (mut locker, _old) = failover_during_a_step(&mut pair, false).await?;
    let first = step_id(&pair).await?;
    let run = pair.begin().await?;
    run.until("the step is shown", |view| {
        view.running_ddls.iter().any(|ddl| ddl.contains("row lock"))
    })
    .await?;
    ensure!(step_id(&pair).await? == first, "the step was begun again");

    locker.query_drop("ROLLBACK").await?;
    pair.settle(&run).await?;
    until_rows(&pair.target, "app.t WHERE id = 1000", 1).await?;
    until_rows(&pair.target, "app.t", 1).await?;

    run.drain().await
}

on_pairs!(a_step_is_adopted_after_a_failover:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
);

/// Under another number the step would run a second time, and the first one would go on behind
/// later rows.
async fn a_failover_that_renumbers_a_running_step_stops(mut pair: Pair) -> Result<()> {
    let (mut locker, mut old) = failover_during_a_step(&mut pair, true).await?;
    for _ in 0..2 {
        let report = pair.spawn().await?.failure().await?.report;
        ensure!(report.code == 60027, "{report:?}");
    }

    // The workaround: the old server until the step is over.
    std::mem::swap(&mut pair.source, &mut old);
    let run = pair.begin().await?;
    locker.query_drop("ROLLBACK").await?;
    pair.settle(&run).await?;
    run.drain().await?;
    std::mem::swap(&mut pair.source, &mut old);

    let run = pair.begin().await?;
    until_rows(&pair.target, "app.other, app.t WHERE t.id = 1000", 1).await?;
    until_rows(&pair.target, "app.t", 1).await?;

    run.drain().await
}

on_pairs!(a_failover_that_renumbers_a_running_step_stops:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

/// MySQL has no ALTER IGNORE, so a DELETE comes first.
async fn rows_that_fill_the_memory_wait_alone_for_a_step(pair: Pair) -> Result<()> {
    let run = pair.begin().await?;
    script(&pair, "ALTER DATABASE app CHARACTER SET utf8mb4 COLLATE utf8mb4_bin").await?;
    script(
        &pair,
        "CREATE TABLE a (id INT PRIMARY KEY, v INT, big LONGBLOB); CREATE TABLE other (id INT)",
    )
    .await?;
    script(&pair, "INSERT INTO a (id, v) VALUES (-2, 0), (-1, 0)").await?;
    pair.settle(&run).await?;

    let mut locker = locker(&pair, "app.a WHERE id = -1").await?;
    script(&pair, "ALTER IGNORE TABLE a ADD UNIQUE (v)").await?;

    let first = step_id(&pair).await?;
    let insert = |id| {
        format!(
            "BEGIN; INSERT INTO a VALUES ({id}, {id}, REPEAT('x', 1 << 20)); \
             INSERT INTO other VALUES ({id}); COMMIT"
        )
    };

    script(&pair, &(1..=50).map(insert).collect::<Vec<_>>().join("; ")).await?;
    until_rows(&pair.target, "app.other", 50).await?;
    until_waiting(&run, &["a"], "ADD UNIQUE (v)").await?;
    ensure!(step_id(&pair).await? == first, "the step was begun again");

    locker.query_drop("ROLLBACK").await?;
    pair.settle_same(&run, &["app"]).await?;
    run.drain().await
}

on_pairs!(rows_that_fill_the_memory_wait_alone_for_a_step:
    mariadb_to_mysql = (MariaDb, MySql, true),
);

/// The second shard waits for its new parent, the parent for the first shard, and that for the
/// lock.
async fn a_lock_that_waits_for_a_swapped_parent_says_so(mut pair: Pair) -> Result<()> {
    with_shards(&mut pair).await?;
    let run = pair.begin().await?;
    let key =
        |shard| format!("ALTER TABLE {shard} ADD CONSTRAINT FOREIGN KEY (v) REFERENCES p (id)");
    let create = "CREATE TABLE p (id INT PRIMARY KEY)";
    script(&pair, &[create, &key("t_a"), "RENAME TABLE p TO old", create, &key("t_b")].join("; "))
        .await?;

    run.until("the status names the way out", |view| {
        view.detached.iter().any(|detached| {
            detached.table.table == "t_b"
                && detached.reason.contains("only an unlock ends the wait")
        })
    })
    .await?;

    script(
        &pair,
        "INSERT INTO p VALUES (1); INSERT INTO t_a VALUES (1, NULL); INSERT INTO t_b VALUES (2, 1)",
    )
    .await?;

    let unlock = || {
        run.leader.with(|locks| {
            locks.unlock(&TableName::new("app", "t"), &Unlock::Execute { member: None })
        })
    };

    wait::until("the unlock", LIMIT, || async { Ok(unlock().ok()) }).await?;
    run.until(
        "only the shard is detached",
        |view| matches!(&view.detached[..], [it] if it.state == DetachedState::NeedsCopy),
    )
    .await?;

    crate::sync::suspended::command(&run, "t_b", TableAction::Copy).await?;
    pair.settle(&run).await?;
    until_rows(&pair.target, "app.t, app.p", 2).await?;

    run.drain().await
}

on_pairs!(a_lock_that_waits_for_a_swapped_parent_says_so:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
);

/// Each key must refer to the table that had the name `p` when the source added the key.
async fn with_shards_a_new_key_follows_the_renames_of_its_parent(mut pair: Pair) -> Result<()> {
    with_shards(&mut pair).await?;
    let run = pair.begin().await?;
    let create = |table| format!("CREATE TABLE {table} (id INT PRIMARY KEY)");
    let key = |child| {
        format!("ALTER TABLE {child} ADD CONSTRAINT f_{child} FOREIGN KEY (id) REFERENCES p (id)")
    };
    let replace = |old| format!("RENAME TABLE p TO {old}; {}", create("p"));
    script(&pair, &["p", "b", "c", "other"].map(create).join("; ")).await?;

    for (n, (detached, first, second)) in
        (1..).zip([("b", key("b"), replace("p1")), ("p", replace("p2"), key("c"))])
    {
        pair.settle(&run).await?;
        crate::sync::suspended::command(&run, detached, TableAction::Suspend).await?;
        script(&pair, &format!("{first}; {second}; INSERT INTO other VALUES ({n})")).await?;
        until_rows(&pair.target, "app.other", n).await?;
        crate::sync::suspended::command(&run, detached, TableAction::Resume).await?;
    }

    // The first shard is two keys ahead when the second one begins, and the parent is renamed
    // before the lock decides.
    let keys = |shard| {
        format!(
            "ALTER TABLE {shard} ADD FOREIGN KEY (v) REFERENCES p (id); \
             ALTER TABLE {shard} ADD FOREIGN KEY (id) REFERENCES p (id)"
        )
    };

    pair.settle(&run).await?;
    script(&pair, &[keys("t_a"), keys("t_b"), replace("p3")].join("; ")).await?;
    pair.settle(&run).await?;

    let sql = "SELECT CONCAT(table_name, '>', referenced_table_name) \
               FROM information_schema.referential_constraints WHERE constraint_schema = 'app' \
               ORDER BY 1";
    let found: Vec<String> = pair.target.root().await?.query(sql).await?;
    ensure!(found == ["b>p1", "c>p3", "t>p3", "t>p3"], "{found:?}");

    run.drain().await
}

on_pairs!(with_shards_a_new_key_follows_the_renames_of_its_parent:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
);

mod into_tidb {
    use super::*;

    macro_rules! cases {
        ($($case:ident),+) => {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs TiDB"]
            async fn $case() -> Result<()> {
                super::$case(Pair::start(ServerKind::MariaDb, Version::TIDB, true).await?).await
            }
        )+};
    }

    cases!(
        a_blocked_truncate_of_a_shard_stops_only_its_table,
        a_step_that_is_given_up_deletes_no_later_row,
        a_start_time_ends_a_ddl_that_still_runs,
        rows_that_fill_the_memory_wait_alone_for_a_step,
        with_shards_a_new_key_follows_the_renames_of_its_parent
    );
}
