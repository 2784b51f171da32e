//! The sweep deletes exactly the rows of departed tenants, and only with a proof.

mod waits;

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, Version};

use super::fixture::Tenants;

/// Keys of several kinds. All tenants have identical rows in `visits`.
const TABLES: &str = "
    CREATE TABLE orders (id INT PRIMARY KEY, n INT);
    INSERT INTO orders SELECT seq * 10 + {t}, 0 FROM seq_1_to_50;
    CREATE TABLE items (o INT, line INT, PRIMARY KEY (o, line),
        FOREIGN KEY (o) REFERENCES orders (id) ON DELETE CASCADE ON UPDATE CASCADE);
    INSERT INTO items SELECT id, 1 FROM orders;
    CREATE TABLE sessions (id VARCHAR(40) PRIMARY KEY) CHARSET utf8mb4;
    INSERT INTO sessions VALUES ('ä''{t}'), ('B{t}');
    CREATE TABLE days (day DATE PRIMARY KEY);
    INSERT INTO days VALUES ('2024-01-0{t}');
    CREATE TABLE rates (rate DECIMAL(5,5) PRIMARY KEY);
    INSERT INTO rates VALUES (0.{t});
    CREATE TABLE visits (page VARCHAR(9), at DATETIME, price DECIMAL(5,2)) CHARSET utf8mb4;
    INSERT INTO visits VALUES ('home', NULL, 1), ('home', NULL, 1),
        (IF({t} = 2, 'CART', 'cart'), '2024-01-02', 0.5), ('own{t}', NULL, NULL)";

/// Waits until the departure from `table` has a state and a reason that match `pattern`.
pub(super) async fn departure_is(app: &Tenants, table: &str, pattern: &str) -> Result<()> {
    let sql = format!(
        "SELECT IFNULL(MAX(IF(shown LIKE '{pattern}', 'yes', shown)), 'none') \
         FROM (SELECT CONCAT(state, ': ', reason) shown FROM dm_meta.dm_departure \
         WHERE target_table = '{table}') departures"
    );
    app.target_has(&sql, "yes").await
}

async fn all_swept(app: &Tenants) -> Result<()> {
    let sql = "SELECT IFNULL(GROUP_CONCAT(DISTINCT state, reason), '') FROM dm_meta.dm_departure";
    app.target_has(sql, "swept").await
}

/// Returns when the validators of all sources have stopped.
pub(super) async fn stop_validation(app: &Tenants) -> Result<()> {
    app.output_of("validation stop app").await?;

    let running =
        "SELECT COUNT(*) FROM dm_meta.dm_validation WHERE status LIKE '%stopped\":false%'";
    app.target_has(running, "0").await
}

/// The statement that hides a session's writes, which would stop the sweep if the target's binlog
/// had them. TiDB has no binlog.
fn unlogged(target: Version) -> &'static str {
    if target == Version::TIDB { "DO 0" } else { "SET sql_log_bin = 0" }
}

async fn has_rows(app: &Tenants, table: &str, expected: u32) -> Result<()> {
    let n_rows = app.target().text(&format!("SELECT COUNT(*) FROM app.{table}")).await?;
    ensure!(n_rows == expected.to_string(), "{table} has {n_rows} rows instead of {expected}");
    Ok(())
}

async fn waits_for_its_proof(target: Version) -> Result<()> {
    let app = Tenants::start(target, TABLES).await?;
    let _run = app.in_sync("").await?;
    app.output_of("validation stop app").await?;

    let source = &app.shop.source;
    source.execute_as_root(&["REVOKE SELECT ON *.* FROM dm"]).await?;
    for table in ["t_1.items", "t_1.sessions", "t_1.visits", "t_2.*", "mysql.*"] {
        source.execute_as_root(&[&format!("GRANT SELECT ON {table} TO dm")]).await?;
    }

    // No shard has the item of order 13 now, but its DELETE is not applied yet.
    app.output_of("pause-task app -s app-2").await?;
    app.output_of("table suspend app t_1.sessions").await?;
    app.on(3, "DELETE FROM orders WHERE id = 13; DELETE FROM visits LIMIT 1").await?;
    app.on(2, "DROP DATABASE t_2").await?;
    departure_is(&app, "items", "pending: it waits for source app-2 to catch up").await?;
    departure_is(&app, "sessions", "pending: it waits for %t_1%sessions%").await?;
    has_rows(&app, "items", 150).await?;

    app.output_of("resume-task app -s app-2").await?;
    departure_is(&app, "items", "swept: ").await?;
    departure_is(&app, "orders", "pending: it cannot use the source app-1%").await?;
    has_rows(&app, "orders", 149).await?;

    // A committed cutover sets this flag.
    app.target().execute(&["UPDATE dm_meta.dm_validation SET is_cut_over = 1"]).await?;
    source.execute_as_root(&["GRANT SELECT ON *.* TO dm"]).await?;
    departure_is(&app, "orders", "pending: it waits for a worker that may write%").await?;
    has_rows(&app, "orders", 149).await?;

    // A definition that DM cannot parse, here that of a view, does not count as a dropped table,
    // which would end the sweep and leave the rows.
    let swap = "RENAME TABLE app.orders TO app.aside, app.other TO app.orders, \
                app.aside TO app.other";
    let view = "CREATE VIEW app.other AS SELECT 1 AS id";
    app.target().execute_as_root(&[unlogged(target), view, swap]).await?;
    departure_is(&app, "orders", "pending: it waits for a definition of %orders% parse").await?;
    has_rows(&app, "other", 149).await?;

    app.target().execute_as_root(&[unlogged(target), swap, "DROP VIEW app.other"]).await?;
    app.target().execute(&["UPDATE dm_meta.dm_validation SET is_cut_over = 0"]).await?;

    departure_is(&app, "orders", "swept: ").await?;
    has_rows(&app, "sessions", 6).await?;

    // The next owner finishes the rest.
    app.output_of("pause-task app -s app-1").await?;
    app.output_of("resume-task app -s app-1").await?;
    app.output_of("table resume app t_1.sessions").await?;
    all_swept(&app).await?;
    app.merged().await
}

#[tokio::test]
async fn rows_stay_until_every_member_is_known_to_lack_them() -> Result<()> {
    Box::pin(waits_for_its_proof(ServerKind::MariaDb.into())).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn tidb_is_swept_by_proof() -> Result<()> {
    Box::pin(waits_for_its_proof(Version::TIDB)).await
}

#[tokio::test]
async fn tables_that_may_have_other_rows_are_not_swept() -> Result<()> {
    let create = |table| format!("CREATE TABLE {table} (id INT PRIMARY KEY)");
    let tables = ["plain", "older", "written", "shared"]
        .map(|table| format!("{}; INSERT INTO {table} VALUES ({{t}});", create(table)));
    let keyless = "CREATE TABLE altered (n INT); INSERT INTO altered VALUES ({t})";

    let app = Tenants::start(ServerKind::MySql, &(tables.concat() + keyless)).await?;
    let _run = app.in_sync("").await?;

    // Validation files the extra row under the tenant that leaves.
    app.target().execute(&["SET sql_log_bin = 0", "INSERT INTO app.written VALUES (9)"]).await?;
    app.output_of("validation start app --again").await?;
    let found = "SELECT COUNT(*) FROM dm_meta.dm_validation_difference WHERE src_table = 'written'";
    app.target_has(found, "1").await?;
    stop_validation(&app).await?;

    app.target()
        .execute(&[
            "SET sql_log_bin = 0",
            // `migrate` refuses a target that has rows, so these are the records of `start-task`.
            "INSERT INTO app.older VALUES (9)",
            "DELETE FROM dm_meta.dm_provenance WHERE target_table = 'older'",
            "DELETE FROM dm_meta.dm_created_table WHERE target_table = 'older'",
            "UPDATE app.altered SET n = 33 WHERE n = 3",
            "INSERT INTO dm_meta.dm_task_fact (task, source, selection) \
             SELECT 'former', source, selection FROM dm_meta.dm_task_fact",
            "INSERT INTO dm_meta.dm_table_structure (task, source, src_schema, src_table, \
             from_sequence_number) VALUES ('former', 'app-1', 't_9', 'shared', 0)",
        ])
        .await?;
    app.on(1, "DROP DATABASE t_1").await?;

    for (table, pattern, n_rows) in [
        ("plain", "swept: ", 2),
        ("older", "kept: the table had rows before%", 4),
        ("written", "pending: validation has found rows%", 4),
        ("shared", "kept: task former%", 3),
        ("altered", "pending: it waits for a repair%", 3),
    ] {
        departure_is(&app, table, pattern).await?;
        has_rows(&app, table, n_rows).await?;
    }

    Ok(())
}

/// Somebody else writes the item `(order, 9)` to the target. Only the comparison that replication
/// requests after `change` can find it, because validation is stopped.
async fn a_row_found_by_replication_stays(
    [source, target]: [Version; 2],
    order: u32,
    change: &str,
) -> Result<()> {
    let tables = "
        CREATE TABLE orders (id INT PRIMARY KEY);
        INSERT INTO orders VALUES ({t}), (1{t});
        CREATE TABLE items (o INT, line INT, PRIMARY KEY (o, line),
            CONSTRAINT part FOREIGN KEY (o) REFERENCES orders (id) ON DELETE CASCADE);
        INSERT INTO items SELECT id, 1 FROM orders";
    let app = Tenants::start_with(source, target, tables).await?;
    let _run = app.in_sync("").await?;

    stop_validation(&app).await?;

    // Order 11 is missing, so that DM skips the cascade of its DELETE, if it replays cascades.
    let damage = [
        unlogged(target),
        "SET foreign_key_checks = 0",
        &format!("INSERT INTO app.items VALUES ({order}, 9)"),
        "DELETE FROM app.orders WHERE id = 11",
    ];
    app.target().execute(&damage).await?;
    app.on(1, "DELETE FROM orders WHERE id = 11").await?;
    app.on_all(change).await?;

    let is_found = "SELECT COUNT(*) > 0 FROM dm_meta.dm_validation_difference WHERE state = 'open'";
    app.target_has(is_found, "1").await?;
    app.target_has("SELECT COUNT(*) FROM app.items WHERE o = 11", "0").await?;
    app.target_has("SELECT COUNT(*) FROM dm_meta.dm_table_check", "0").await?;

    // A refused repair stops the sweep too, but the tenant might have left before that.
    let excused = "SELECT COUNT(*) FROM dm_meta.dm_validation_difference \
                   WHERE state = 'open' AND detail LIKE '%is_left_by_cascade%'";
    app.target_has(excused, "0").await?;

    app.on(2, "DROP DATABASE t_2").await?;
    departure_is(&app, "items", "pending: validation has found rows%").await?;
    has_rows(&app, "items", 6).await
}

#[tokio::test]
async fn an_orphan_stops_the_sweep_if_the_source_logs_its_cascades() -> Result<()> {
    let change = "ALTER TABLE items ADD next_line INT AS (line + 1) STORED";
    let servers = [Version::MYSQL_9_7, Version::MARIADB_10_11];
    Box::pin(a_row_found_by_replication_stays(servers, 99, change)).await
}

#[tokio::test]
async fn a_row_with_a_parent_stops_the_sweep_after_a_skipped_cascade() -> Result<()> {
    Box::pin(a_row_found_by_replication_stays([Version::MARIADB_10_11; 2], 3, "DO 0")).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn tidb_keeps_a_row_with_a_parent_after_a_skipped_cascade() -> Result<()> {
    let servers = [Version::MARIADB_10_11, Version::TIDB];
    Box::pin(a_row_found_by_replication_stays(servers, 3, "DO 0")).await
}

/// Each table has several chunks, or more keys than fit into memory.
async fn sweeps_under_writes(target: Version, flags: &str) -> Result<()> {
    let tables = "
        CREATE TABLE orders (id INT PRIMARY KEY);
        INSERT INTO orders SELECT seq * 10 + {t} FROM seq_1_to_36000;
        CREATE TABLE sessions (id VARCHAR(40) PRIMARY KEY) CHARSET utf8mb4;
        INSERT INTO sessions SELECT CONCAT(IF(id % 3, 'a', 'B'), id) FROM orders;
        CREATE TABLE visits (n INT, page TEXT);
        INSERT INTO visits SELECT IF(id < 30000, 0, id), REPEAT('x', 300) FROM orders
            WHERE {t} <> 2 OR id < 100000";
    let app = Tenants::start(target, tables).await?;
    let _run = app.in_sync(flags).await?;

    let is_swept = AtomicBool::new(false);
    let write = async {
        for id in (11..).step_by(10).take_while(|_| !is_swept.load(Ordering::Relaxed)) {
            let row = format!("orders VALUES ({id})");
            let visit = format!("INSERT INTO visits VALUES ({id}, 'new')");
            app.on(1, &format!("DELETE FROM orders WHERE id = {id}; INSERT INTO {row}")).await?;
            app.on(3, &format!("INSERT INTO orders VALUES (-{id}); {visit}")).await?;
        }
        Ok(())
    };
    let leave = async {
        app.on(2, "DROP DATABASE t_2").await?;
        all_swept(&app).await.map(|()| is_swept.store(true, Ordering::Relaxed))
    };

    tokio::try_join!(write, leave)?;
    app.merged().await
}

#[tokio::test]
async fn large_tables_are_swept_by_proof_under_writes() -> Result<()> {
    Box::pin(sweeps_under_writes(ServerKind::MySql.into(), "")).await
}

#[tokio::test]
async fn large_tables_are_swept_by_mark_under_writes() -> Result<()> {
    Box::pin(sweeps_under_writes(ServerKind::MariaDb.into(), "--shard-column shard")).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn tidb_is_swept_by_mark() -> Result<()> {
    Box::pin(sweeps_under_writes(Version::TIDB, "--shard-column shard")).await
}
