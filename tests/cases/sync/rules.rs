//! Block-allow-lists, event filters, routes and merged shards.

use anyhow::{Result, ensure};
use dm_tests::{Version, contents};

use crate::sync::{fixture::Pair, on_pairs, table_copy::script};

async fn rows_go_where_the_rules_say(mut pair: Pair) -> Result<()> {
    pair.instance =
        "block-allow-list: ba, route-rules: [orders, users, keep], filter-rules: [f]".to_owned();
    pair.sections = r#"
block-allow-list:
  ba: {do-dbs: ["~^shop_[0-9]+$", "plain"], ignore-tables: [{db-name: "shop_*", tbl-name: "tmp_*"}]}
routes:
  orders: {schema-pattern: "shop_*", table-pattern: "orders_*", target-schema: shop, target-table: orders, extract-table: {table-regexp: "orders_(.*)", target-column: c_table}, extract-schema: {schema-regexp: "shop_(.*)", target-column: c_schema}, extract-source: {source-regexp: "(.*)", target-column: c_source}}
  users: {schema-pattern: "~^shop_[0-9]+$", table-pattern: "~^users_?[0-9]*$", target-schema: shop, target-table: users}
  keep: {schema-pattern: "plain", target-schema: kept}
filters:
  f: {schema-pattern: "plain", table-pattern: "*", events: ["truncate table", "drop table", "delete"], action: Ignore}
"#
    .to_owned();

    pair.on_source(&[
        "CREATE DATABASE shop_01",
        "CREATE DATABASE shop_02",
        "CREATE DATABASE other",
        "CREATE DATABASE plain",
        "CREATE TABLE shop_01.orders_1 (id INT, v VARCHAR(10), PRIMARY KEY (id))",
        "CREATE TABLE shop_01.orders_2 LIKE shop_01.orders_1",
        "CREATE TABLE shop_02.orders_1 LIKE shop_01.orders_1",
        "CREATE TABLE shop_01.users (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE shop_02.users_7 LIKE shop_01.users",
        "CREATE TABLE shop_01.tmp_x (a INT)",
        "CREATE TABLE other.t (a INT)",
        "CREATE TABLE plain.t (a INT PRIMARY KEY)",
    ])
    .await?;

    pair.on_target(&[
        "CREATE DATABASE shop",
        "CREATE DATABASE kept",
        "CREATE TABLE shop.orders (id INT, v VARCHAR(10), c_table VARCHAR(9), c_schema \
             VARCHAR(9), c_source VARCHAR(9), PRIMARY KEY (id, c_table, c_schema, c_source))",
        "CREATE TABLE shop.users (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE kept.t (a INT PRIMARY KEY)",
    ])
    .await?;

    let run = pair.begin().await?;
    pair.on_source(&[
        "INSERT INTO shop_01.orders_1 VALUES (1, 'a'), (2, 'b')",
        "INSERT INTO shop_01.orders_2 VALUES (1, 'c'), (2, 'd')",
        "INSERT INTO shop_02.orders_1 VALUES (1, 'e')",
        "UPDATE shop_01.orders_2 SET id = 9 WHERE id = 1",
        "DELETE FROM shop_01.orders_1 WHERE id = 1",
        "INSERT INTO shop_01.users VALUES (1, 1)",
        "INSERT INTO shop_02.users_7 VALUES (2, 2), (3, 3)",
        "DELETE FROM shop_02.users_7 WHERE id = 3",
        "INSERT INTO shop_01.tmp_x VALUES (1)",
        "INSERT INTO other.t VALUES (1)",
        "DROP TABLE other.t",
        "INSERT INTO plain.t VALUES (1), (2), (3)",
        "DELETE FROM plain.t WHERE a = 1",
        "TRUNCATE TABLE plain.t",
        "CREATE TABLE plain.u (a INT PRIMARY KEY)",
        "INSERT INTO plain.u VALUES (1)",
        "DROP TABLE plain.u",
    ])
    .await?;

    pair.settle(&run).await?;
    let orders = "SELECT COUNT(*) FROM shop.orders WHERE (c_source, c_schema, c_table, id, \
                  v) IN (('one','01','1',2,'b'), ('one','01','2',9,'c'), ('one','01','2',2,'d'), \
                  ('one','02','1',1,'e'))";
    ensure!(pair.number_on_target(orders).await? == 4);
    ensure!(pair.number_on_target("SELECT COUNT(*) FROM shop.orders").await? == 4);
    ensure!(pair.number_on_target("SELECT SUM(id) FROM shop.users").await? == 3);
    ensure!(pair.number_on_target("SELECT COUNT(*) FROM kept.t").await? == 3);
    ensure!(pair.number_on_target("SELECT COUNT(*) FROM kept.u").await? == 1);

    let schemas = "SELECT COUNT(*) FROM information_schema.schemata \
                   WHERE schema_name IN ('other', 'plain', 'shop_01')";
    ensure!(pair.number_on_target(schemas).await? == 0);

    // several tables are merged into `shop.users`, so a change of its definition waits for an
    // operator
    pair.on_source(&["ALTER TABLE shop_01.users ADD COLUMN n INT"]).await?;
    let failure = run.failure().await?;
    ensure!(failure.ddl_at.is_some(), "{failure:#?}");

    Ok(())
}

on_pairs!(rows_go_where_the_rules_say:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
    mysql_to_mariadb_by_position = (MySql, MariaDb, false),
);

async fn drops_remove_only_the_tables_of_the_task(mut pair: Pair) -> Result<()> {
    pair.mode = "all";
    pair.instance = "route-rules: [r]".to_owned();
    pair.sections = "routes: {r: {schema-pattern: app, target-schema: warehouse}}".to_owned();
    let tables = "CREATE TABLE p (id INT PRIMARY KEY); INSERT INTO p VALUES (1); \
                  CREATE TABLE c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES p (id))";
    pair.on_source(&["CREATE DATABASE app COLLATE utf8mb4_bin", "CREATE DATABASE plain"]).await?;
    pair.on_source(&["CREATE DATABASE viewed", "CREATE TABLE plain.t (id INT)"]).await?;
    script(&pair.source, &format!("{tables}; CREATE TABLE old LIKE p")).await?;

    let run = pair.begin().await?;
    pair.settle(&run).await?;
    run.drain().await?;
    pair.on_target(&[
        "CREATE TABLE warehouse.reports (id INT PRIMARY KEY)",
        "INSERT INTO warehouse.reports VALUES (7)",
        "CREATE VIEW viewed.v AS SELECT 1",
    ])
    .await?;

    // A restore, whose CREATE DATABASE is that of mysqldump.
    pair.on_source(&[
        "DROP TABLE IF EXISTS app.reports",
        "DROP DATABASE plain",
        "DROP DATABASE viewed",
        "DROP DATABASE app",
        "CREATE DATABASE /*!32312 IF NOT EXISTS*/ app /*!40100 COLLATE utf8mb4_general_ci */",
    ])
    .await?;
    script(&pair.source, &tables.replace("(1)", "(2)")).await?;

    let run = pair.begin().await?;
    pair.settle(&run).await?;
    ensure!(contents::tables(&pair.target, "warehouse").await? == ["c", "p", "reports"]);
    ensure!(pair.number_on_target("SELECT SUM(id) FROM warehouse.p").await? == 2);
    ensure!(pair.number_on_target("SELECT * FROM viewed.v").await? == 1);
    let defaults = "SELECT GROUP_CONCAT(default_collation_name) \
                    FROM information_schema.schemata WHERE schema_name IN ('warehouse', 'plain')";
    ensure!(pair.target.text(defaults).await? == "utf8mb4_general_ci");

    // A new table of the source must not take the user's over.
    let new = "DROP TABLE IF EXISTS reports; CREATE TABLE reports LIKE p; \
               INSERT INTO reports VALUES (8)";
    script(&pair.source, new).await?;
    let failure = run.failure().await?;
    ensure!(failure.report.code == 63601, "{failure:#?}");

    pair.on_target(&["RENAME TABLE warehouse.reports TO warehouse.mine"]).await?;
    let run = pair.begin().await?;
    pair.settle(&run).await?;
    let ids = "SELECT mine.id * 10 + reports.id FROM warehouse.mine, warehouse.reports";
    ensure!(pair.number_on_target(ids).await? == 78);
    run.drain().await
}

on_pairs!(drops_remove_only_the_tables_of_the_task:
    mariadb_to_mariadb = (MariaDb, MariaDb, true),
    mysql_to_mysql = (MySql, MySql, true),
);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn drops_remove_only_the_tables_of_the_task_in_tidb() -> Result<()> {
    let pair = Pair::start(Version::MYSQL_8_4, Version::TIDB, true).await?;
    drops_remove_only_the_tables_of_the_task(pair).await
}

/// The source no longer shows `unwritten` when the second worker begins.
async fn an_incremental_task_remembers_its_tables(pair: Pair) -> Result<()> {
    let tables = ["CREATE DATABASE app", "CREATE TABLE app.unwritten (id INT)"];
    pair.on_source(&tables).await?;
    pair.on_target(&tables).await?;
    pair.on_target(&["CREATE TABLE app.reports (id INT)"]).await?;
    pair.begin().await?.drain().await?;

    pair.on_source(&["DROP TABLE IF EXISTS app.reports", "DROP DATABASE app"]).await?;
    let run = pair.begin().await?;
    pair.settle(&run).await?;
    ensure!(contents::tables(&pair.target, "app").await? == ["reports"]);
    run.drain().await
}

on_pairs!(an_incremental_task_remembers_its_tables: mariadb_to_mariadb = (MariaDb, MariaDb, true));
