//! An operator turns batching off and on again in a running task. The target's general log shows
//! what it has executed.

use anyhow::{Context, Result, ensure};
use dm_tests::{
    cluster::{Cluster, Options},
    http, wait,
};
use mysql_async::prelude::Queryable;

use crate::migrate::fixture::{LIMIT, Shop};

/// The rows that [`check`] inserts, updates and deletes in each of the two tables.
const N_ROWS: u64 = 10;
const N_CHANGES: u64 = 2 * 3 * N_ROWS + 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Batching {
    On,
    Off,
}

#[tokio::test]
async fn is_switched_in_a_running_task() -> Result<()> {
    let shop = Shop::start().await?;
    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    let cluster = Cluster::start(shop.folder(), options).await?;
    let master = cluster.master_addr("master1")?;
    let worker = cluster.worker_addr("worker1")?.to_string();
    let migrate = async |flag: &str| {
        let run = shop.migrate(&format!("SRC/shop DST --master-addr={master}{flag}"))?;
        run.prints("In sync").await.map(drop)
    };

    migrate("").await?;
    shop.target.execute_as_root(&["SET GLOBAL log_output = 'TABLE', general_log = 1"]).await?;
    check(&shop, &worker, Batching::On).await?;

    migrate(" --row-by-row").await?;
    check(&shop, &worker, Batching::Off).await?;
    cluster.dmctl().ok(&["config", "task", "shop", "--path", "task.yaml"]).await?;

    migrate(" --row-by-row=false").await?;
    check(&shop, &worker, Batching::On).await?;

    // The exported file hides the password.
    let file = shop.folder().join("task.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file)?.replace("******", "dm"))?;
    cluster.dmctl().ok(&["config", "task", "update", "task.yaml"]).await?;
    check(&shop, &worker, Batching::Off).await
}

/// Replicates a transaction that alternates between a table with a key and one without.
async fn check(shop: &Shop, worker: &str, batching: Batching) -> Result<()> {
    let mut changes = Vec::new();
    for templates in [
        ["INSERT INTO `shop`.`users` VALUES (@, '')", "INSERT INTO `shop`.`log` VALUES (@)"],
        [
            "UPDATE `shop`.`users` SET name = 'x' WHERE id = @",
            "UPDATE `shop`.`log` SET n = -@ WHERE n = @",
        ],
        ["DELETE FROM `shop`.`users` WHERE id = @", "DELETE FROM `shop`.`log` WHERE n = -@"],
    ] {
        for id in (100..100 + N_ROWS).rev() {
            changes.extend(templates.map(|sql| sql.replace('@', &id.to_string())));
        }
    }
    changes.push("INSERT INTO `shop`.`log` VALUES (7)".to_owned());

    let shape = if batching == Batching::Off { "single" } else { "scan" };
    let n_expected = if batching == Batching::Off { N_CHANGES } else { 1 };
    let n_before = n_statements(worker, shape).await?;
    shop.target.execute_as_root(&["TRUNCATE mysql.general_log"]).await?;
    shop.source.execute(&["BEGIN", &changes.join(";"), "COMMIT"]).await?;
    shop.same("log").await?;
    shop.same("users").await?;

    // MariaDB logs a whole packet as one entry.
    let log: Vec<Vec<u8>> =
        shop.target.root().await?.query("SELECT argument FROM mysql.general_log").await?;
    let log = String::from_utf8_lossy(&log.join(&b';')).into_owned();
    let executed: Vec<_> = log.split(';').filter_map(outline).collect();
    let expected: Vec<_> = changes.iter().filter_map(|sql| outline(sql)).collect();

    assert_eq!(expected.len() as u64, N_CHANGES);
    match batching {
        Batching::Off => assert_eq!(executed, expected),
        Batching::On => ensure!((1..N_ROWS).contains(&(executed.len() as u64)), "{executed:?}"),
    }

    wait::until("the metric", LIMIT, || async {
        let n_now = n_statements(worker, shape).await?;
        ensure!(n_now == n_before + n_expected, "{shape}: from {n_before} to {n_now}");
        Ok(Some(()))
    })
    .await
}

/// The verb, the table and the first integer of a statement that writes to `shop`.
fn outline(sql: &str) -> Option<[&str; 3]> {
    let (verb, rest) = sql.trim().split_once(" `shop`.")?;
    let (table, rest) = rest.split_once(' ')?;
    let id = rest.split(|letter: char| !letter.is_ascii_digit()).find(|it| !it.is_empty())?;

    ["INSERT INTO", "UPDATE", "DELETE FROM"].contains(&verb).then_some([verb, table, id])
}

async fn n_statements(worker: &str, shape: &str) -> Result<u64> {
    let metrics = http::get_within(LIMIT, worker, "/metrics").await?.body;
    let label = format!("shape=\"{shape}\"");

    metrics
        .lines()
        .filter(|line| line.starts_with("dm_syncer_statements_total{") && line.contains(&label))
        .map(|line| Ok(line.rsplit_once(' ').context("find the value")?.1.parse::<u64>()?))
        .sum()
}
