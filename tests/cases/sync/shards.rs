//! DDL that is rolled out over the shards of two sources, under the shard-DDL lock.

use anyhow::{Result, ensure};
use dm_subtask::status::DetachedState;
use dm_tests::{ServerKind, subtask::LIMIT, wait};
use mysql_async::prelude::Queryable;

use crate::sync::{fixture::Pair, online_ddl::run_pt_osc, shard_group::Group};

const ALTERS: [&str; 7] = [
    "ALTER TABLE orders_# ADD c INT NOT NULL DEFAULT 5; UPDATE orders_# SET c = id",
    "ALTER TABLE log_# ADD w INT NOT NULL DEFAULT 1; UPDATE log_# SET w = id",
    "ALTER TABLE orders_# MODIFY note VARCHAR(40); UPDATE orders_# SET note = REPEAT('n', 40)",
    "ALTER TABLE orders_# RENAME COLUMN c TO d; UPDATE orders_# SET d = d + 1",
    "ALTER TABLE orders_# ADD UNIQUE KEY u (id, v)",
    "ALTER TABLE orders_# DROP note; ALTER TABLE orders_# ADD note INT",
    "ALTER TABLE log_# DROP w; DELETE FROM log_# LIMIT 2",
];

async fn roll_out(kind: ServerKind, mode: &'static str) -> Result<()> {
    let mut group = Group::start(kind, mode, 2).await?;
    for (n, alter) in ALTERS.into_iter().enumerate() {
        for (at, shard) in group.shards().into_iter().enumerate() {
            group.on(shard, alter).await?;
            group.write().await?;
            if (n + at) % 5 == 0 {
                group.fail_over(shard.0).await?;
            }
        }
        // Every other DDL follows while tables are still detached.
        if n % 2 == 0 {
            group.same().await?;
        }
    }

    until_number(&group, "SELECT COUNT(*) FROM dm_meta.dm_table_stream", 0).await?;
    ensure!(group.runs[0].leader.with(|locks| locks.list()).is_empty(), "a lock is left");
    group.finish().await
}

async fn until_number(group: &Group, sql: &str, wanted: u64) -> Result<()> {
    wait::until(sql, LIMIT, || async {
        Ok((group.target.number(sql).await? == wanted).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_kinds_of_ddl_are_rolled_out_pessimistically() -> Result<()> {
    roll_out(ServerKind::MariaDb, "pessimistic").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_kinds_of_ddl_are_rolled_out_optimistically() -> Result<()> {
    roll_out(ServerKind::MySql, "optimistic").await
}

/// Each shard's server names the foreign key after that shard, and replaces its implicit key by
/// itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_key_and_the_successor_of_its_key_are_rolled_out() -> Result<()> {
    const KEYS: &str = "SELECT COUNT(*) FROM information_schema.statistics \
                        WHERE table_schema = 'app' AND table_name = 'orders' AND column_name = 'p'";

    for mode in ["pessimistic", "optimistic"] {
        let group = Group::start(ServerKind::MariaDb, mode, 2).await?;
        for (alter, condition) in [
            (
                "ALTER TABLE orders_# ADD p INT, ADD FOREIGN KEY (p) REFERENCES orders_# (id)",
                "index_name = 'p'",
            ),
            ("ALTER TABLE orders_# ADD KEY k (p, v)", "index_name = 'k'"),
        ] {
            for shard in group.shards() {
                group.on(shard, alter).await?;
                group.write().await?;
            }
            group.same().await?;
            until_number(&group, &format!("{KEYS} AND {condition}"), 1).await?;
            until_number(&group, KEYS, 1).await?;
        }

        for shard in group.shards() {
            group.on(shard, "ALTER TABLE orders_# DROP FOREIGN KEY orders_#_ibfk_1").await?;
            group.write().await?;
        }

        group.same().await?;
        until_number(&group, "SELECT COUNT(*) FROM information_schema.referential_constraints", 0)
            .await?;
        group.finish().await?;
    }

    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_leader_only_the_altered_shard_waits() -> Result<()> {
    let group = Group::start(ServerKind::MariaDb, "optimistic", 2).await?;
    group.runs[0].leader.set_reachable(false);

    // A column that the other shards have no value for.
    let alter = "ALTER TABLE orders_# ADD c INT NOT NULL";
    group.on((0, 0), alter).await?;
    group.write().await?;
    until_number(&group, "SELECT COUNT(*) FROM app.orders", 7).await?;
    group.until_detached(0, "orders_0", DetachedState::WaitingForLock).await?;
    group.runs[0].leader.with(|locks| locks.forget_reports());
    group.runs[0].leader.set_reachable(true);

    for shard in group.shards().into_iter().skip(1) {
        group.write().await?;
        group.on(shard, alter).await?;
    }

    group.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_ddl_of_a_merged_table_is_adopted() -> Result<()> {
    let mut group = Group::start(ServerKind::MariaDb, "pessimistic", 1).await?;
    let mut reader = group.target.connect().await?;
    reader.query_drop("BEGIN; SELECT * FROM app.orders").await?;

    for shard in group.shards() {
        // A second run would undo the first.
        group
            .on(shard, "ALTER TABLE orders_# RENAME COLUMN v TO note, RENAME COLUMN note TO v")
            .await?;
    }

    until_number(&group, "SELECT COUNT(*) FROM dm_meta.dm_ddl_intent WHERE state = 'sent'", 1)
        .await?;
    for source in 0..2 {
        group.fail_over(source).await?;
    }

    group.on((0, 0), "INSERT INTO log_# VALUES (0)").await?;
    until_number(&group, "SELECT COUNT(*) FROM app.log", 3).await?;
    reader.query_drop("ROLLBACK").await?;
    group.write().await?;

    group.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn online_schema_changes_xa_and_new_shards_meet_a_waiting_table() -> Result<()> {
    const GH_OST: &str = "CREATE TABLE _orders_#_gho LIKE orders_#; \
                          ALTER TABLE _orders_#_gho ADD g INT DEFAULT 3; \
                          INSERT INTO _orders_#_gho SELECT *, 3 FROM orders_#; \
                          RENAME TABLE orders_# TO _orders_#_del, _orders_#_gho TO orders_#; \
                          DROP TABLE _orders_#_del";

    let mut group = Group::start(ServerKind::MariaDb, "pessimistic", 2).await?;
    for (at, shard) in group.shards().into_iter().enumerate() {
        group.on(shard, "ALTER TABLE orders_# ADD c INT").await?;
        let id = group.next_number();
        let xa = format!(
            "XA START 'x'; INSERT INTO orders_# (id) VALUES ({id}); INSERT INTO log_# VALUES (0); \
             XA END 'x'"
        );

        group.on(shard, &format!("{xa}; XA PREPARE 'x'; XA COMMIT 'x'")).await?;
        group.on(shard, GH_OST).await?;
        group.write().await?;

        if at == 0 {
            group
                .on(
                    shard,
                    "CREATE TABLE orders_7 LIKE orders_#; INSERT INTO orders_7 (id, g) \
                     VALUES (-7, 7)",
                )
                .await?;
            group.until_detached(0, "orders_7", DetachedState::WaitingForLock).await?;
            group.fail_over(0).await?;
        }
    }

    group.same().await?;

    // A new shard joins through the lock. When it is dropped, nobody waits for it any more.
    group.on((1, 8), "CREATE TABLE log_# (id INT); INSERT INTO log_# VALUES (8)").await?;
    group.same().await?;
    for shard in group.shards() {
        group.on(shard, "ALTER TABLE log_# ADD w INT").await?;
    }

    group.until_detached(1, "log_1", DetachedState::WaitingForLock).await?;
    group.on((1, 8), "DELETE FROM log_#; DROP TABLE log_#").await?;
    group.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pt_osc_on_each_shard_is_one_ddl_for_the_lock() -> Result<()> {
    let mut group = Group::start(ServerKind::MariaDb, "optimistic", 2).await?;
    for (at, (source, shard)) in group.shards().into_iter().enumerate() {
        let table = format!("orders_{shard}");
        run_pt_osc(&group.sources[source], &table, "CHANGE note remark VARCHAR(20)", &[]).await?;
        group.on((source, shard), "UPDATE orders_# SET remark = id").await?;
        group.write().await?;

        if at < 3 {
            group.until_detached(source, &table, DetachedState::WaitingForLock).await?;
            group.fail_over(source).await?;
        }
    }

    group.same().await?;
    ensure!(dm_tests::contents::tables(&group.target, "app").await? == ["log", "orders"]);
    group.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_move_between_shards_while_one_is_away() -> Result<()> {
    let group = Group::start(ServerKind::MariaDb, "optimistic", 2).await?;
    group.on((0, 0), "INSERT INTO orders_0 (id) VALUES (-1)").await?;
    group.same().await?;
    group.runs[0].leader.set_reachable(false);
    group.on((0, 0), "ALTER TABLE orders_0 ADD KEY k (v)").await?;

    // Row -2 passes through the waiting shard and stays in another one. Row -1 leaves the waiting
    // shard.
    let moves = "INSERT INTO orders_0 (id) VALUES (-2); DELETE FROM orders_0 WHERE id < 0; \
                 INSERT INTO orders_1 (id, v) VALUES (-2, 2)";
    group.on((0, 0), moves).await?;
    until_number(&group, "SELECT COUNT(*) FROM app.orders WHERE id = -2", 1).await?;

    group.on((0, 0), "INSERT INTO orders_1 (id, v) VALUES (-1, 1)").await?;
    group.until_detached(0, "orders_1", DetachedState::Suspended).await?;
    group.runs[0].leader.set_reachable(true);

    group.finish().await
}

/// Truncates a marked shard that waits for another one, and returns the sum of the merged rows.
/// The task has no copy, and the other shard has no write before its DDL. `fact` is SQL for the
/// target, which runs before the TRUNCATE.
async fn sum_after_a_truncate(fact: &[&str]) -> Result<u64> {
    let mut pair = Pair::start(ServerKind::MariaDb, ServerKind::MariaDb, true).await?;
    pair.instance = "route-rules: [r]".to_owned();
    pair.sections = "shard-mode: pessimistic\ndeparted-shards: keep\n\
                      routes: {r: {schema-pattern: app, \
                      table-pattern: 't_*', target-schema: app, target-table: t, \
                      extract-table: {table-regexp: 't_(.*)', target-column: shard}}}"
        .to_owned();

    pair.on_source(&[
        "CREATE DATABASE app",
        "CREATE TABLE app.t_a (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE app.t_b LIKE app.t_a",
    ])
    .await?;
    pair.on_target(&[
        "CREATE DATABASE app",
        "CREATE TABLE app.t (id INT, v INT, shard CHAR(1), PRIMARY KEY (id, shard))",
    ])
    .await?;

    let run = pair.begin().await?;
    pair.on_source(&[
        "INSERT INTO app.t_a VALUES (1, 1)",
        "ALTER TABLE app.t_a RENAME COLUMN v TO w",
    ])
    .await?;
    run.until("t_a waits for t_b", |view| {
        view.detached.iter().any(|detached| detached.reason.contains("1 of 2"))
    })
    .await?;

    pair.on_target(fact).await?;
    pair.on_source(&[
        "INSERT INTO app.t_b VALUES (1, 10)",
        "TRUNCATE TABLE app.t_a",
        "INSERT INTO app.t_a VALUES (2, 100)",
        "ALTER TABLE app.t_b RENAME COLUMN v TO w",
    ])
    .await?;
    pair.settle(&run).await?;
    let sum = pair.number_on_target("SELECT SUM(w) FROM app.t").await?;

    run.drain().await?;
    Ok(sum)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn marked_shards_are_truncated_and_silent_ones_are_waited_for() -> Result<()> {
    // A full copy stores this fact when it finds the table empty.
    let clean = "INSERT INTO dm_meta.dm_provenance \
                 SELECT task, source, 'app', 't', '', '', 'clean' FROM dm_meta.dm_task_fact";
    ensure!(Box::pin(sum_after_a_truncate(&[clean])).await? == 110);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_marked_shard_keeps_its_rows_in_a_table_that_dm_has_not_seen_empty() -> Result<()> {
    ensure!(Box::pin(sum_after_a_truncate(&[])).await? == 111);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn tidb_replaces_a_key_of_a_merged_table_whole_or_in_steps() -> Result<()> {
    let group =
        Group::start_into(ServerKind::MariaDb, dm_tests::Version::TIDB, "pessimistic", 1).await?;
    let child = "CREATE TABLE test.child (v INT, FOREIGN KEY (v) REFERENCES app.orders (v))";
    let jobs = "SELECT COUNT(*) FROM mysql.tidb_ddl_history \
                WHERE job_meta LIKE '%ALTER TABLE `app`.`orders`%'";

    for (clauses, n_jobs) in [
        ("ADD KEY k0 (v)", 1),
        ("DROP KEY k0, ADD KEY k1 (v, id)", 2),
        ("DROP KEY k1, ADD KEY k2 (v)", 5),
    ] {
        if n_jobs == 5 {
            group.target.execute(&[child]).await?;
        }

        for shard in group.shards() {
            group.on(shard, &format!("ALTER TABLE orders_# {clauses}")).await?;
        }

        group.same().await?;
        until_number(&group, jobs, n_jobs).await?;
    }

    group.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn tidb_corrects_an_alter_of_a_merged_table() -> Result<()> {
    let mut group =
        Group::start_into(ServerKind::MariaDb, dm_tests::Version::TIDB, "pessimistic", 1).await?;
    let keys = "SELECT GROUP_CONCAT(index_name, ':', non_unique, ':', column_name \
                ORDER BY index_name, seq_in_index) FROM information_schema.statistics \
                WHERE table_name = 'orders' AND index_name <> 'PRIMARY'";

    for (clauses, wanted) in [
        ("ADD KEY (v), ADD KEY (note)", "note:1:note,v:1:v"),
        ("ADD w INT, DROP KEY v, ADD UNIQUE (v, id)", "note:1:note,v:0:v,v:0:id"),
        ("COLLATE utf8mb4_general_ci, MODIFY note VARCHAR(30)", "note:1:note,v:0:v,v:0:id"),
    ] {
        let mut blocker = group.target.root().await?;
        blocker.query_drop("BEGIN; SELECT * FROM app.orders").await?;
        for shard in group.shards() {
            group.on(shard, &format!("ALTER TABLE orders_# {clauses}")).await?;
        }

        until_number(&group, "SELECT COUNT(*) FROM mysql.tidb_ddl_job", 1).await?;
        group.fail_over(0).await?;
        group.fail_over(1).await?;
        blocker.query_drop("COMMIT").await?;
        group.write().await?;
        group.same().await?;
        until_number(&group, &format!("SELECT ({keys}) <=> '{wanted}'"), 1).await?;
    }

    let changed = "SELECT COUNT(*) FROM information_schema.columns WHERE table_name = 'orders' \
                   AND collation_name = 'utf8mb4_general_ci'";
    until_number(&group, changed, 1).await?;

    group.finish().await
}
