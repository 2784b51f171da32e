//! A cluster with real processes and dmctl, and a user of TiDB with only the documented grants.

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Version,
    cluster::{Cluster, Dmctl, Options},
    subtask::LIMIT,
    wait,
};
use serde_json::Value;

use super::setup::{blocker, job, n_finished, nonzero, pair, same_table_def};

/// Waits until the running subtask shows `text`, and returns its worker.
async fn shows(dmctl: &Dmctl, text: &str) -> Result<String> {
    wait::until_every(LIMIT / 300, text, LIMIT, || async {
        let source: Value = dmctl.json(&["query-status", "t"]).await?["sources"][0].take();
        let status = &source["subTaskStatus"][0];
        ensure!(
            status["stage"] == "Running" && status["sync"].to_string().contains(text),
            "{source:#}"
        );
        Ok(source["sourceStatus"]["worker"].as_str().map(str::to_owned))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn an_index_is_added_once_through_pause_move_restarts_and_a_killed_server_on_its_own_tidb()
-> Result<()> {
    let mut pair = pair(Version::TIDB).await?;
    pair.mode = "all";

    let grant = "GRANT CREATE, SELECT, INSERT, UPDATE, DELETE, ALTER, DROP, INDEX ON";
    pair.target
        .execute_as_root(&[
            "DROP DATABASE app",
            "CREATE USER few IDENTIFIED BY 'dm'",
            "GRANT PROCESS ON *.* TO few",
            &format!("{grant} app.* TO few; {grant} dm_meta.* TO few"),
        ])
        .await?;
    pair.instance = "block-allow-list: app".to_owned();
    pair.sections = "block-allow-list: {app: {do-dbs: [app]}}".to_owned();

    let folder = tempfile::tempdir()?;
    let mut cluster =
        Cluster::start(folder.path(), Options { n_masters: 1, ..Options::default() }).await?;
    let [source, task] =
        ["source.yaml", "task.yaml"].map(|name| folder.path().join(name).display().to_string());
    std::fs::write(&source, pair.source_yaml())?;
    std::fs::write(&task, pair.task_yaml().replace("user: dm", "user: few"))?;

    let dmctl = cluster.dmctl();
    dmctl.ok(&["operate-source", "create", &source]).await?;

    let refused = dmctl.json(&["start-task", &task]).await?;
    for table in ["tidb_ddl_job", "tidb_ddl_history", "tidb_mdl_info"] {
        let grant = format!("GRANT SELECT ON mysql.{table} TO");
        ensure!(refused["result"] == false && refused.to_string().contains(&grant), "{refused:#}");
        pair.target.execute_as_root(&[&format!("{grant} few")]).await?;
    }

    dmctl.ok(&["start-task", &task]).await?;
    shows(&dmctl, r#""synced":true"#).await?;

    let blocker = blocker(&pair.target).await?;
    pair.on_source(&["ALTER TABLE app.t ADD INDEX (v)"]).await?;
    shows(&dmctl, "ADMIN CANCEL").await?;

    let cancel =
        format!("ADMIN CANCEL DDL JOBS {}", job(&pair.target, "ALTER TABLE `app`.`t` ADD").await?);
    let owner = shows(&dmctl, &format!("KILL {}", blocker.id())).await?;
    let goes_on = async |id: u32| {
        pair.on_source(&[&format!("INSERT INTO app.t VALUES ({id}, {id})")]).await?;
        nonzero(&pair.target, &format!("SELECT v FROM app.t WHERE id = {id}")).await?;
        shows(&dmctl, &cancel).await
    };

    dmctl.ok(&["pause-task", "t"]).await?;
    dmctl.ok(&["resume-task", "t"]).await?;
    goes_on(3).await?;

    let other = cluster
        .worker_names()
        .into_iter()
        .find(|name| *name != owner)
        .context("a second worker")?;
    dmctl.ok(&["transfer-source", "one", &other]).await?;
    goes_on(4).await?;

    for (id, worker) in [(5, other), (6, owner)] {
        cluster.process(&worker)?.terminate(LIMIT)?;
        cluster.start_worker(&worker)?;
        goes_on(id).await?;
    }

    pair.target.kill();
    pair.target.start_again().await?;
    shows(&dmctl, r#""synced":true"#).await?;
    assert_eq!(n_finished(&pair.target, "ALTER TABLE `app`.`t` ADD").await?, 1);

    pair.on_target(&["ADMIN CHECK INDEX app.t v"]).await?;
    pair.same(&["app"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn an_alter_whose_key_tidb_would_lose_waits_for_the_definition() -> Result<()> {
    let mut pair = pair(Version::TIDB).await?;
    let key = ["ALTER TABLE app.t ADD KEY (v)"];
    tokio::try_join!(pair.on_source(&key), pair.on_target(&key))?;

    let at = pair.source_end().await?.position;
    pair.on_source(&["ALTER TABLE app.t DROP v, ADD v INT", "INSERT INTO app.t VALUES (3, 3)"])
        .await?;
    pair.gtid = false;
    pair.instance = format!(
        "block-allow-list: app, meta: {{binlog-name: {}, binlog-pos: {}}}",
        at.file, at.offset
    );
    pair.sections = "block-allow-list: {app: {do-dbs: [app]}}".to_owned();

    let folder = tempfile::tempdir()?;
    let cluster =
        Cluster::start(folder.path(), Options { n_masters: 1, ..Options::default() }).await?;

    let [source, task, table] =
        ["s.yaml", "t.yaml", "t.sql"].map(|it| folder.path().join(it).display().to_string());
    std::fs::write(&source, pair.source_yaml())?;
    std::fs::write(&task, pair.task_yaml())?;
    std::fs::write(
        &table,
        "CREATE TABLE t (id INT PRIMARY KEY, v INT, KEY v (v)) COLLATE utf8mb4_general_ci",
    )?;

    let dmctl = cluster.dmctl();
    dmctl.ok(&["operate-source", "create", &source]).await?;
    dmctl.json(&["start-task", &task]).await?;
    wait::until("the stop", LIMIT, || async {
        Ok(dmctl.json(&["query-status", "t"]).await?.to_string().contains("60640").then_some(()))
    })
    .await?;

    dmctl.ok(&["binlog-schema", "update", "t", "app", "t", &table]).await?;
    dmctl.ok(&["resume-task", "t"]).await?;
    nonzero(&pair.target, "SELECT v FROM app.t WHERE id = 3").await?;
    same_table_def(&pair, "the way out").await?;

    pair.same(&["app"]).await
}
