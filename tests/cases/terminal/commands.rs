//! Commands answer with a sentence or a table, on success and on failure.

use anyhow::Result;
use dm_tests::ServerKind::MariaDb;

use crate::terminal::fixture::Shop;

#[tokio::test(flavor = "multi_thread")]
async fn commands_answer_without_json() -> Result<()> {
    let shop = Shop::start(MariaDb, MariaDb).await?;
    shop.source
        .execute(&["CREATE TABLE shop.t (id INT PRIMARY KEY)", "INSERT INTO shop.t VALUES (1)"])
        .await?;
    shop.says("start-task task.yaml", &["Precheck passed", "Task shop started."]).await?;
    shop.soon_says("query-status", &["synced"]).await?;

    let master = &shop.cluster.master_names()[0];
    let worker = &shop.cluster.worker_names()[0];
    for (line, part) in [
        ("start-task task.yaml", "(error 46014)"),
        ("operate-source show", "WORKER"),
        ("operate-source stop s1", "Error: "),
        ("config task shop", "\ntask-mode: all\n"),
        ("config task update task.yaml --dry-run", "Dry run"),
        ("config export", "exported to configs"),
        ("config import", "imported from configs"),
        ("show-refused-row shop", "no refused row"),
        ("show-refused-row nothing", "Error: "),
        ("binlog skip shop", "has no error"),
        ("binlog list shop", "no pending binlog operations"),
        ("binlog-schema list shop shop -s s1", "- t"),
        ("binlog-schema list shop shop t -s s1", "CREATE TABLE"),
        ("shard-ddl-lock unlock nothing", "Error: "),
        ("table copy shop shop.t --dry-run", "Dry run"),
        ("pause-task shop", "Task shop paused"),
        ("resume-task -s s1", "Task shop resumed"),
        ("stop-task shops", "Did you mean `shop`?"),
        ("stop-task shop", "Task shop stopped"),
        (&format!("transfer-source s1 {worker}"), "transferred"),
        (&format!("drain-worker {worker} --cancel"), "accepts sources"),
        (&format!("offline-member -w -n {worker}"), "Error: "),
        (&format!("operate-leader cancel-evict {master}"), "may become the leader"),
        ("transfer-leader nobody", "Error: "),
        ("rebalance off", "is off"),
        ("backup -o dm.backup", "Backup written to dm.backup"),
        ("operate-source stop s1", "Source s1 removed"),
    ] {
        shop.says(line, &[part]).await?;
    }

    Ok(())
}
