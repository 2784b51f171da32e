//! Tables and servers join and leave a merge through the commands for task files.

use std::fs;

use anyhow::{Result, ensure};
use dm_tests::{
    ServerKind, Version,
    cluster::{Cluster, Options},
    wait,
};
use mysql_async::prelude::Queryable;

use super::fixture::{App, TABLES};
use crate::migrate::fixture::LIMIT;

const NOTES: &str = "CREATE TABLE notes (id INT PRIMARY KEY, item INT, \
    CONSTRAINT about FOREIGN KEY (item) REFERENCES items (id) ON DELETE CASCADE);\
    INSERT INTO notes SELECT id, id FROM items";

/// A new copy of `orders` would restore this value.
const MARK: &str = "UPDATE app.orders SET total = -1 WHERE id = 2000";
const N_MARKED: &str = "SELECT COUNT(*) FROM app.orders WHERE total = -1";

const CHECKLIST: &str = "cutover app --dry-run --recompare";

struct Merge {
    cluster: Cluster,
    app: App,
    /// Further keys of the route.
    route: &'static str,
}

impl Merge {
    async fn start(target: impl Into<Version>, route: &'static str) -> Result<Self> {
        let app = App::start(target, &format!("{TABLES};{NOTES}")).await?;
        let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
        let mut cluster = Cluster::start(app.shop.folder(), options).await?;
        cluster.wait_workers().await?;

        let merge = Self { cluster, app, route };
        merge.create_source(0).await?;
        merge.create_source(1).await?;
        Ok(merge)
    }

    async fn create_source(&self, shard_idx: usize) -> Result<()> {
        let port = self.app.shard(shard_idx).port();
        let text = format!(
            "source-id: s{shard_idx}\n\
             from: {{host: 127.0.0.1, port: {port}, user: dm, password: dm}}"
        );
        self.send("operate-source create", &text).await.map(drop)
    }

    /// Runs `command` with a task file for the first shards, and a regular expression of tables.
    async fn task(&self, command: &str, n_shards: usize, tables: &str) -> Result<String> {
        let rules = "block-allow-list: b, route-rules: [r], validator-config-name: v";
        let instances = (0..n_shards).map(|idx| format!("{{source-id: s{idx}, {rules}}}"));
        let text = format!(
            "name: app\ntask-mode: all\nshard-mode: optimistic\n\
             target-database: {{host: 127.0.0.1, port: {}, user: dm, password: dm}}\n\
             mysql-instances: [{}]\nvalidators: {{v: {{mode: full}}}}\n\
             routes: {{r: {{schema-pattern: app, target-schema: app{}}}}}\n\
             block-allow-list: {{b: {{do-tables: [{{db-name: app, tbl-name: '~^({tables})$'}}]}}}}",
            self.app.target().port(),
            instances.into_iter().collect::<Vec<_>>().join(", "),
            self.route
        );

        self.send(command, &text).await
    }

    async fn send(&self, command: &str, text: &str) -> Result<String> {
        let path = self.cluster.folder().join("file.yaml");
        fs::write(&path, text)?;
        self.ok(&format!("{command} {}", path.display())).await
    }

    async fn ok(&self, line: &str) -> Result<String> {
        Ok(self.cluster.dmctl().ok(&line.split(' ').collect::<Vec<_>>()).await?.to_string())
    }

    /// Repeats a command until its output has `text`.
    async fn prints(&self, line: &str, text: &str) -> Result<()> {
        wait::until(text, LIMIT, || async {
            let output = self.cluster.dmctl().run(&line.split(' ').collect::<Vec<_>>()).await?;
            ensure!(output.stdout.contains(text), "{}{}", output.stdout, output.stderr);
            Ok(Some(()))
        })
        .await
    }

    /// Waits until these tables have the ids of all shards, and no table is detached.
    async fn settle(&self, tables: &str) -> Result<()> {
        wait::until(tables, LIMIT, || async {
            let status = self.ok("query-status app").await?;
            for table in tables.split('|') {
                let sql = format!("SELECT id FROM app.{table} ORDER BY id");
                let mut expected: Vec<u32> = Vec::new();
                for idx in 0..=self.app.others.len() {
                    let ids: Vec<u32> = self.app.shard(idx).root().await?.query(&sql).await?;
                    expected.extend(ids);
                }
                expected.sort_unstable();

                let found = self.app.target().root().await?.query::<u32, _>(&sql).await;
                let found = found.unwrap_or_default();
                let counts = (found.len(), expected.len());
                ensure!(found == expected, "{table} has {counts:?} rows: {status}");
            }

            let is_done = !status.contains("\"reason\"") && !status.contains("\"Load\"");
            ensure!(is_done, "{status}");
            Ok(Some(()))
        })
        .await
    }
}

async fn only_what_is_new_is_copied(target: impl Into<Version>, route: &'static str) -> Result<()> {
    let mut merge = Merge::start(target, route).await?;
    merge.task("start-task", 2, "orders").await?;
    merge.settle("orders").await?;
    merge.app.target().execute(&[MARK]).await?;

    // The parent's backlog has a cascade that must not reach the newer child of the same order.
    merge.ok("stop-task app").await?;
    let backlog = "DELETE FROM orders WHERE id < 100; ALTER TABLE orders ADD note INT;\
                   INSERT INTO orders (id) VALUES (10 + @shard);\
                   INSERT INTO items VALUES (1 + @shard, 10 + @shard, 0)";
    merge.app.on_all(backlog).await?;

    let answer = merge.task("start-task", 2, "orders|items").await?;
    ensure!(answer.contains("`app`.`items` of s1 is copied"), "{answer}");
    merge.settle("orders|items").await?;

    // This child is younger than a DDL at which its parent waits for the other shard.
    merge.ok("stop-task app").await?;
    let rollout = "ALTER TABLE orders CHANGE note remark INT;\
                   CREATE TABLE tags (id INT PRIMARY KEY, \
                   FOREIGN KEY (id) REFERENCES orders (id) ON DELETE CASCADE);\
                   INSERT INTO tags SELECT id FROM orders";
    merge.app.on(0, rollout).await?;
    merge.task("start-task", 2, "orders|items|tags").await?;
    merge.prints("shard-ddl-lock app", "remark").await?;

    let reuse = "DELETE FROM orders WHERE id = 150; INSERT INTO orders (id) VALUES (150);\
                 INSERT INTO tags VALUES (150)";
    merge.app.on(0, reuse).await?;
    merge.app.on(1, rollout).await?;
    merge.settle("orders|items|tags").await?;

    let all = "orders|items|tags|notes";
    merge.task("config task update", 2, all).await?;
    for id in (200..500).step_by(10) {
        merge.app.on_all(&format!("DELETE FROM orders WHERE id = {id} + @shard")).await?;
    }
    merge.settle(all).await?;

    merge.app.add_shard(&format!("{TABLES};{NOTES};ALTER TABLE orders ADD note INT")).await?;
    merge.app.on(2, rollout).await?;
    merge.create_source(2).await?;
    merge.task("start-task", 3, all).await?;
    merge.app.on_all("DELETE FROM orders WHERE id BETWEEN 600 AND 700").await?;
    merge.settle(all).await?;

    let answer = merge.task("config task update", 3, all).await?;
    ensure!(answer.contains("nothing changes"), "the old sources lack the new one: {answer}");
    ensure!(merge.app.target().number(N_MARKED).await? == 1, "`orders` was copied again");

    Ok(())
}

#[tokio::test]
async fn children_and_shards_are_added_beside_global_ids() -> Result<()> {
    Box::pin(only_what_is_new_is_copied(ServerKind::MariaDb, "")).await
}

#[tokio::test]
async fn children_and_shards_are_added_beside_a_shard_column() -> Result<()> {
    Box::pin(only_what_is_new_is_copied(ServerKind::MariaDb, ", shard-column: shard")).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn children_and_shards_are_added_in_tidb() -> Result<()> {
    Box::pin(only_what_is_new_is_copied(Version::TIDB, "")).await
}

async fn removed_rows_stay(target: impl Into<Version>) -> Result<()> {
    let merge = Merge::start(target, "").await?;
    let target = merge.app.target();
    merge.task("start-task", 2, "orders").await?;
    merge.settle("orders").await?;
    merge.ok("stop-task app -s s1").await?;
    merge.prints(CHECKLIST, "61532").await?;

    // The masters forget a stopped task, so only the target knows of the second server.
    merge.ok("stop-task app").await?;
    target.execute(&["DELETE FROM app.orders WHERE id = 10"]).await?;
    merge.task("start-task", 1, "orders").await?;
    merge.prints(CHECKLIST, "60544").await?;
    merge.ok("validation repair app --all").await?;
    merge.settle("orders").await?;

    target.execute(&["DELETE FROM app.orders WHERE id = 20"]).await?;
    merge.ok("table copy app app.orders").await?;
    merge.settle("orders").await?;

    merge.app.on(0, "ALTER TABLE orders ADD note INT; INSERT INTO orders (id) VALUES (5)").await?;
    merge.settle("orders").await?;

    // After a new beginning, the server's old checkpoint must not replace its copy.
    merge.ok("stop-task app").await?;
    target.execute(&["DROP DATABASE app"]).await?;
    merge.app.on(1, "ALTER TABLE orders ADD note INT").await?;
    merge.task("start-task --remove-meta", 1, "orders").await?;
    merge.task("start-task", 2, "orders").await?;
    merge.settle("orders").await
}

#[tokio::test]
async fn a_removed_server_keeps_its_rows_through_repair_and_copy() -> Result<()> {
    Box::pin(removed_rows_stay(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn a_removed_server_keeps_its_rows_in_tidb() -> Result<()> {
    Box::pin(removed_rows_stay(Version::TIDB)).await
}

#[tokio::test]
async fn a_table_is_renamed_into_the_task_leaves_it_and_returns() -> Result<()> {
    let merge = Box::pin(Merge::start(ServerKind::MariaDb, ", shard-column: shard")).await?;
    merge.app.on_all("CREATE TABLE staged (PRIMARY KEY (id)) SELECT id FROM orders").await?;
    merge.task("start-task", 2, "orders|live").await?;
    merge.settle("orders").await?;

    // The rows were excluded, so each shard waits for the operator.
    merge.app.on_all("RENAME TABLE staged TO live").await?;
    for source in ["s0", "s1"] {
        merge.prints(&format!("query-status app -s {source}"), "63600").await?;
    }
    merge.ok("table copy app app.live").await?;
    merge.settle("orders|live").await?;

    merge.ok("stop-task app").await?;
    merge.task("start-task", 2, "orders").await?;
    merge.app.on_all("DELETE FROM live WHERE id < 99; DELETE FROM orders WHERE id < 99").await?;
    merge.settle("orders").await?;

    merge.ok("stop-task app").await?;
    merge.task("start-task", 2, "orders|live").await?;
    merge.settle("orders|live").await
}
