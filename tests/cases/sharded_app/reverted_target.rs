//! The target goes back to a snapshot from before a shard DDL, and must get that DDL again.
//!
//! The sources write nothing after a revert, so the workers have to notice it while they are idle.

use anyhow::{Context, Result, ensure};
use dm_tests::{
    ServerKind, Version,
    cluster::{Cluster, Options},
    server::{mysqldump, snapshot::Snapshot},
};
use mysql_async::{Row, prelude::Queryable};

use super::fixture::App;

const TABLES: &str = "\
    CREATE TABLE prices (id INT PRIMARY KEY, price DECIMAL(10,2));\
    CREATE TABLE notes (id INT PRIMARY KEY);\
    INSERT INTO prices VALUES (@shard, 1.25); INSERT INTO notes VALUES (@shard)";

/// Without this DDL, the target rounds the value and reports no error.
const MODIFY: &str = "ALTER TABLE prices MODIFY price DECIMAL(12,4);\
    INSERT INTO prices VALUES (10 + @shard, 0.0049)";
const ADD: &str = "ALTER TABLE notes ADD c INT DEFAULT 1;\
    INSERT INTO notes VALUES (10 + @shard, 7)";

struct Merge {
    cluster: Cluster,
    app: App,
    task_file: String,
}

#[tokio::test]
async fn under_a_running_task() -> Result<()> {
    let mut merge = Box::pin(Merge::start(ServerKind::MariaDb, "optimistic")).await?;
    let before = merge.snapshot().await?;

    merge.app.on(0, MODIFY).await?;
    merge.app.on(0, ADD).await?;
    merge.app.target_has("SELECT MAX(c) FROM app.notes", "7").await?;
    let during = merge.snapshot().await?;

    merge.app.on(1, MODIFY).await?;
    merge.app.on(1, ADD).await?;
    merge.converged().await?;

    // The second snapshot belongs to a history that the first revert has abandoned.
    for snapshot in [before, during] {
        merge.revert(&snapshot).await?;
        merge.converged().await?;
    }

    Ok(())
}

/// `s0` executes the DDL. `s1` loses nothing, so only the id of the other source's report shows it
/// that the lock is wrong.
#[tokio::test]
async fn the_lock_waits_for_a_paused_source() -> Result<()> {
    let mut merge = Box::pin(Merge::start(ServerKind::MariaDb, "optimistic")).await?;
    merge.app.on(0, MODIFY).await?;
    merge.shows("shard-ddl-lock app", "1 of 2", 1).await?;
    merge.ok("pause-task app -s s1").await?;
    let snapshot = merge.snapshot().await?;

    merge.app.on_all(ADD).await?;
    merge.app.on(1, MODIFY).await?;
    merge.app.target_has("SELECT MAX(c) FROM app.notes", "7").await?;
    merge.ok("pause-task app -s s0").await?;
    merge.revert(&snapshot).await?;

    merge.ok("resume-task app -s s1").await?;
    merge.shows("shard-ddl-lock app", "until source `s0` has reported", 2).await?;
    merge.shows("query-status app -s s1", r#""synced":false"#, 1).await?;

    merge.ok("resume-task app -s s0").await?;
    merge.converged().await
}

#[tokio::test]
async fn in_every_stage_of_the_task_for_mysql() -> Result<()> {
    Box::pin(in_every_stage(ServerKind::MySql.into(), "pessimistic")).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn in_every_stage_of_the_task_for_tidb() -> Result<()> {
    Box::pin(in_every_stage(Version::TIDB, "optimistic")).await
}

async fn in_every_stage(target: Version, mode: &str) -> Result<()> {
    let mut merge = Box::pin(Merge::start(target, mode)).await?;
    let snapshot = merge.snapshot().await?;
    merge.alter_all().await?;

    merge.revert(&snapshot).await?;
    merge.converged().await?;

    let start = format!("start-task {}", merge.task_file);
    for (halt, proceed) in [("pause-task app", "resume-task app"), ("stop-task app", &start)] {
        merge.ok(halt).await?;
        merge.revert(&snapshot).await?;
        merge.ok(proceed).await?;
        merge.converged().await.context(halt)?;
    }

    Ok(())
}

#[tokio::test]
async fn a_dump_is_loaded_under_a_stopped_task() -> Result<()> {
    let merge = Box::pin(Merge::start(ServerKind::MariaDb, "pessimistic")).await?;
    let dump = merge.app.shop.folder().join("target.sql");
    mysqldump::run(merge.app.target(), &dump, &["--databases", "app", "dm_meta"]).await?;
    merge.alter_all().await?;

    merge.ok("stop-task app").await?;
    mysqldump::restore(merge.app.target(), &dump, &[]).await?;
    merge.ok(&format!("start-task {}", merge.task_file)).await?;
    merge.converged().await
}

#[tokio::test]
async fn a_binlog_command_is_accepted_again() -> Result<()> {
    let mut merge = Box::pin(Merge::start(ServerKind::MariaDb, "optimistic")).await?;
    merge.ok("pause-task app").await?;
    let snapshot = merge.snapshot().await?;

    let end: Option<Row> =
        merge.app.shard(0).root().await?.query_first("SHOW MASTER STATUS").await?;
    let end = end.context("read the end of the binlog")?;
    let file: String = end.get(0).context("read the file")?;
    let offset: u64 = end.get(1).context("read the offset")?;
    let skip = format!("binlog skip app -s s0 -b {file}:{offset}");

    merge.app.on(0, "CREATE TABLE unwanted (id INT PRIMARY KEY)").await?;
    merge.ok(&skip).await?;
    merge.ok("resume-task app").await?;
    merge.alter_all().await?;
    merge.shows(&skip, "code=60833:", 1).await?;

    merge.ok("pause-task app").await?;
    merge.revert(&snapshot).await?;
    merge.ok(&skip).await?;

    merge.ok("resume-task app").await?;
    merge.converged().await?;
    let sql = "SELECT COUNT(*) FROM information_schema.tables WHERE table_name = 'unwanted'";
    merge.app.target_has(sql, "0").await
}

impl Merge {
    async fn start(target: impl Into<Version>, mode: &str) -> Result<Self> {
        let app = App::start(target, TABLES).await?;
        let options = Options { n_masters: 1, n_workers: 2, ..Options::default() };
        let mut cluster = Cluster::start(app.shop.folder(), options).await?;
        cluster.wait_workers().await?;

        let file = app.shop.folder().join("config.yaml").display().to_string();
        let login = |port| format!("{{host: 127.0.0.1, port: {port}, user: dm, password: dm}}");
        for shard_idx in 0..2 {
            let from = login(app.shard(shard_idx).port());
            std::fs::write(&file, format!("source-id: s{shard_idx}\nfrom: {from}"))?;
            cluster.dmctl().ok(&["operate-source", "create", &file]).await?;
        }

        let rules = "block-allow-list: b, syncer-thread: 2";
        let task = format!(
            "name: app\ntask-mode: all\nshard-mode: {mode}\ntarget-database: {}\n\
             mysql-instances: [{{source-id: s0, {rules}}}, {{source-id: s1, {rules}}}]\n\
             block-allow-list: {{b: {{do-dbs: [app]}}}}",
            login(app.target().port())
        );
        std::fs::write(&file, task)?;

        let merge = Self { cluster, app, task_file: file };
        merge.ok(&format!("start-task {}", merge.task_file)).await?;
        merge.shows("query-status app", r#""synced":true"#, 2).await?;
        Ok(merge)
    }

    async fn snapshot(&self) -> Result<Snapshot> {
        Snapshot::take(self.app.target()).await
    }

    async fn revert(&mut self, snapshot: &Snapshot) -> Result<()> {
        snapshot.revert(&mut self.app.shop.target).await
    }

    async fn alter_all(&self) -> Result<()> {
        self.app.on_all(MODIFY).await?;
        self.app.on_all(ADD).await?;
        self.converged().await
    }

    async fn converged(&self) -> Result<()> {
        self.app.merged("prices", "id, price").await.with_context(|| self.cluster.log_tails())?;
        self.app.merged("notes", "id, c").await.with_context(|| self.cluster.log_tails())?;
        self.shows("query-status app", r#""synced":true"#, 2).await?;
        self.shows("shard-ddl-lock app", "no DDL lock exists", 1).await
    }

    async fn ok(&self, line: &str) -> Result<()> {
        let words: Vec<&str> = line.split(' ').collect();
        self.cluster.dmctl().ok(&words).await.map(drop)
    }

    /// Repeats the command until its answer has `part` at least `n_times`.
    async fn shows(&self, line: &str, part: &str, n_times: usize) -> Result<()> {
        let words: Vec<&str> = line.split(' ').collect();
        let ask = || async {
            let answer = self.cluster.dmctl().json(&words).await?.to_string();
            ensure!(answer.matches(part).count() >= n_times, "{answer}");
            Ok(Some(()))
        };

        self.app.until(part, ask).await
    }
}
