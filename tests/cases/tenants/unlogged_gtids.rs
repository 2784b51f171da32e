//! A dump of MySQL turns the binlog off, and adds its server's GTIDs to `gtid_purged`.

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerKind};
use nix::sys::signal::Signal;

use super::fixture::Tenants;

const USERS: &str = "CREATE TABLE users (id INT PRIMARY KEY, n INT); \
                     INSERT INTO users VALUES (1, {t}), (1{t}, 0)";
const FIRST: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
const SECOND: &str = "4e11fa47-71ca-11e1-9e33-c80aa9429562";

async fn load(server: &Server, gtids: &str, sql: &str) -> Result<()> {
    let script = format!("SET sql_log_bin = 0; SET GLOBAL gtid_purged = '+{gtids}'; {sql}");
    server.execute_as_root(&script.split(';').collect::<Vec<_>>()).await
}

async fn prints(app: &Tenants, command: &str, text: &str) -> Result<()> {
    app.until(text, || async {
        let output = app.output_of(command).await?;
        ensure!(output.contains(text), "{output}");
        Ok(Some(()))
    })
    .await
}

async fn sync_status(app: &Tenants) -> Result<serde_json::Value> {
    let status = app.dmctl().json(&["query-status", "app", "-s", "app-1"]).await?;
    Ok(status["sources"][0]["subTaskStatus"][0]["sync"].clone())
}

async fn synced(app: &Tenants, gtids: &str) -> Result<()> {
    app.until("the end of the binlog", || async {
        let sync = sync_status(app).await?;
        ensure!(sync["synced"] == true && sync["syncerBinlogGtid"].to_string().contains(gtids));
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
async fn replication_continues_after_a_dump_of_mysql() -> Result<()> {
    let app =
        Tenants::start_with(ServerKind::MySql.into(), ServerKind::MariaDb.into(), USERS).await?;
    let source = &app.shop.source;
    let run = app.in_sync("--shard-column shard").await?;

    // The dump has a new tenant, and changes an old one. A third must catch up from before it.
    app.dmctl().ok(&["table", "suspend", "app", "t_2.users"]).await?;
    app.on_all("UPDATE users SET n = n + 10").await?;
    let gtids = format!("{FIRST}:1-5");
    let tenant = format!("CREATE DATABASE t_4; USE t_4; {}", USERS.replace("{t}", "4"));
    load(source, &gtids, &format!("UPDATE t_1.users SET n = 99; {tenant}")).await?;

    app.until("the GTIDs", || async {
        Ok(sync_status(&app).await?["syncerBinlogGtid"].to_string().find(&gtids))
    })
    .await?;
    app.dmctl().ok(&["table", "resume", "app", "t_2.users"]).await?;
    app.merged().await?;
    synced(&app, &gtids).await?;

    // The source would refuse the stored GTID set.
    run.stop(Signal::SIGTERM).await?;
    let gtids = format!("{SECOND}:1-7");
    load(source, &gtids, "DO 1").await?;
    app.on_all("UPDATE users SET n = n + 10").await?;
    let _run = app.in_sync("--shard-column shard").await?;
    app.merged().await?;
    synced(&app, &gtids).await?;

    // Further transactions of a known server may have been skipped, so the user decides.
    let gtids = format!("{FIRST}:6-9");
    load(source, &gtids, "DELETE FROM t_1.users WHERE id = 1").await?;
    prints(&app, "query-status app", &format!("{gtids} are not in its binlog")).await?;
    prints(&app, "query-status app", "63320").await?;

    let stored = app.dmctl().ok(&["config", "task", "app"]).await?;
    let text = stored["cfg"].as_str().context("a task file")?.replace("******", "dm");
    let file = app.shop.folder().join("task.yaml").display().to_string();
    std::fs::write(&file, text + "\nignore-checking-items: [gtid_purged]\n")?;
    app.dmctl().ok(&["config", "task", "update", &file]).await?;
    app.dmctl().ok(&["resume-task", "app"]).await?;
    app.dmctl().ok(&["table", "copy", "app", "t_1.users"]).await?;
    app.merged().await?;
    synced(&app, &format!("{FIRST}:1-9")).await
}
