//! Records the files of a release: a cluster that was killed in the middle of its work, with its
//! source and target.
//!
//! | Task | State |
//! |---|---|
//! | `shop` | replicates; has a shard waiting at a DDL, a prepared XA transaction, a difference |
//! | `copy` | paused in its full copy, with an ignored column and a deferred index |
//! | `dump` | finished |
//! | `load` | paused in the load of that dump |

use anyhow::{Result, ensure};

use crate::upgrade::{
    archive::{pack, unpack},
    releases,
    site::{Site, isolated},
};

const TABLES: [&str; 9] = [
    "CREATE DATABASE shop",
    "USE shop",
    "CREATE TABLE users (id INT PRIMARY KEY, name VARCHAR(20)) SELECT seq id, 'é' name \
     FROM seq_1_to_5",
    "CREATE TABLE events (n INT) SELECT 1 n",
    "CREATE TABLE orders_1 (id INT PRIMARY KEY, total DECIMAL(8,2)) SELECT 1 id, 1.5 total",
    "CREATE TABLE orders_2 (id INT PRIMARY KEY, total DECIMAL(8,2)) SELECT 2 id, 2.5 total",
    "CREATE TABLE edited (id INT PRIMARY KEY, v INT) SELECT 1 id, 1 v",
    "CREATE DATABASE stock",
    "CREATE TABLE stock.items (id INT PRIMARY KEY, v INT, cost INT, KEY (v)) \
     SELECT seq id, seq % 7 v, 1 cost FROM seq_1_to_600",
];

const SOURCE: &str = "source-id: s\nenable-gtid: true\nenable-relay: true\nrelay-dir: relay
from: {host: 127.0.0.1, port: 3306, user: dm, password-env: DB_PASSWORD}";
const TARGET: &str =
    "target-database: {host: 127.0.0.1, port: 4000, user: dm, password-env: DB_PASSWORD}";

const SHOP: &str = "name: shop\ntask-mode: all\nshard-mode: pessimistic
mysql-instances: [{source-id: s, block-allow-list: b, route-rules: [r], validator-config-name: v, \
    syncer: {worker-count: 2}}]
block-allow-list: {b: {do-dbs: [shop]}}
routes: {r: {schema-pattern: shop, table-pattern: 'orders_*', target-schema: shop, \
    target-table: orders}}
validators: {v: {mode: full}}";

const STOCK: &str = "block-allow-list: {b: {do-dbs: [stock]}}";

const DUMP: &str = "name: dump\ntask-mode: dump
mysql-instances: [{source-id: s, block-allow-list: b, loader: {dir: dump}, \
    mydumper: {extra-args: '-F 16KiB -s 1024'}}]";

const COPY: &str = "name: copy\ntask-mode: all\nthrottle: {copy-rows-per-second: 5}
ignore-columns: [{schema-pattern: stock, table-pattern: items, columns: [cost], \
    optional-columns: [note], source-ids: [s]}]
mysql-instances: [{source-id: s, block-allow-list: b, loader: {defer-indexes: always}, \
    syncer: {worker-count: 2}}]";

const LOAD: &str = "name: load\ntask-mode: load&sync\nthrottle: {copy-rows-per-second: 5}
mysql-instances: [{source-id: s, block-allow-list: b, route-rules: [r], loader: {dir: dump}, \
    syncer: {worker-count: 2}}]
routes: {r: {schema-pattern: stock, target-schema: loaded}}";

#[tokio::test(flavor = "multi_thread")]
async fn this_build_continues_from_its_own_recording_in_a_namespace() -> Result<()> {
    isolated(async |site| {
        dump(site).await?;
        replicate(site).await?;

        for (task, yaml, table) in [("copy", COPY, "stock.items"), ("load", LOAD, "loaded.items")] {
            site.submit("start-task", &[yaml, STOCK, TARGET].join("\n")).await?;
            site.wait_for_row(table).await?;
            site.ok(&format!("pause-task {task}")).await?;
            site.wait_for(&format!("query-status {task}"), "Paused").await?;
            ensure!(site.target.number(&format!("SELECT COUNT(*) FROM {table}")).await? < 600);
        }

        leave_work_pending(site).await?;
        let archive = pack(site, releases::ARCHIVE, "store backup.dmb relay dump").await?;
        unpack(site, &archive).await?;

        releases::continue_tasks(site).await
    })
    .await
}

/// Ends with a restore, so that the store has a snapshot as well as a log.
async fn dump(site: &mut Site) -> Result<()> {
    site.source.execute(&TABLES).await?;
    site.start_cluster().await?;
    site.submit("operate-source create", SOURCE).await?;
    site.submit("start-task", &[DUMP, STOCK].join("\n")).await?;
    site.wait_for("query-status dump", "Finished").await?;
    site.wait_for("backup --output backup.dmb", "backup.dmb").await?;

    site.kill_cluster()?;
    ensure!(site.restore().await?.code == Some(0));

    site.shell("rm backup.dmb").await?;
    site.start_cluster().await?;
    site.wait_for("operate-source show", "w1").await
}

async fn replicate(site: &Site) -> Result<()> {
    site.submit("start-task", &[SHOP, TARGET].join("\n")).await?;
    site.wait_for("query-status shop", "\"Sync\"").await?;
    site.source
        .execute(&["ALTER TABLE shop.users ADD age INT", "UPDATE shop.users SET age = id"])
        .await?;
    site.wait_for_row("shop.users WHERE age = 5").await?;

    site.target.execute(&["UPDATE shop.edited SET v = 2"]).await?;
    site.ok("validation start shop --mode full --again").await?;
    site.wait_for("validation show-error shop", "edited").await
}

async fn leave_work_pending(site: &mut Site) -> Result<()> {
    site.source
        .execute(&[
            "ALTER TABLE shop.orders_1 ADD c INT",
            "INSERT INTO shop.orders_1 VALUES (3, 3, 3)",
        ])
        .await?;
    site.wait_for("shard-ddl-lock shop", "orders_2").await?;

    site.source
        .execute(&[
            "XA START 'x'",
            "INSERT INTO shop.events VALUES (2)",
            "XA END 'x'",
            "XA PREPARE 'x'",
        ])
        .await?;
    site.source.execute(&["INSERT INTO shop.events VALUES (3)"]).await?;
    site.wait_for_row("shop.events WHERE n = 3").await?;
    site.wait_for("backup --output backup.dmb", "backup.dmb").await?;
    site.kill_cluster()?;

    let missed = [
        "XA COMMIT 'x'",
        "INSERT INTO shop.events VALUES (4)",
        "UPDATE stock.items SET v = 9 WHERE id IN (1, 600)",
    ];

    site.source.execute(&missed).await
}
