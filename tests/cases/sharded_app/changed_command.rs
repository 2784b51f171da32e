//! A later `dmctl migrate` has other URLs or tables. A row that is changed in the target shows that
//! nothing is copied again.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, Version, server::replica};
use nix::sys::signal::Signal;

use super::fixture::{App, TABLES};
use crate::migrate::fixture::Run;

const MARK: &str = "UPDATE app.orders SET total = -1 WHERE id IN (2000, 2001)";
const MARKED: &str = "SELECT COUNT(*) FROM app.orders WHERE total = -1";
const SOURCES: &str =
    "SELECT GROUP_CONCAT(DISTINCT source ORDER BY source) FROM dm_meta.dm_task_fact";

fn address(app: &App, shard_idx: usize) -> String {
    format!("127.0.0.1:{}", app.shard(shard_idx).port())
}

/// Stops the run when the target has the rows of all shards.
async fn converges(app: &App, run: Run) -> Result<String> {
    let run = run.prints("In sync").await?;
    app.merged("orders", "id").await?;
    app.merged("items", "id, order_id").await?;

    let output = run.output();
    run.stop(Signal::SIGTERM).await?;
    Ok(output)
}

async fn shards_and_tables_join_and_leave(target: impl Into<Version>) -> Result<()> {
    let mut app = App::start(target, TABLES).await?;
    let first = app.migrate("--reference-tables countries --exclude items")?;
    first.prints("In sync").await?.stop(Signal::SIGTERM).await?;
    app.target().execute(&[MARK]).await?;

    // A shard and a child table join. The first attempt is killed when it has created the source.
    app.add_shard(TABLES).await?;
    let output = app.migrate_shards(&[2, 1, 0], "")?.exits(1, "60868")?;
    ensure!(output.contains("+ source app-3") && output.contains("+ `app`.`items`"), "{output}");

    let run = app.migrate_shards(&[2, 1, 0], "--yes")?.prints("+ source app-3").await?;
    app.until("the new source", || async {
        let sources = app.dmctl().run(&["operate-source", "show"]).await?.stdout;
        Ok(sources.contains("app-3").then_some(()))
    })
    .await?;
    run.stop(Signal::SIGKILL).await?;

    let run = app.migrate_shards(&[1, 2, 0], "--yes")?.prints("In sync").await?;
    app.on_all("DELETE FROM orders WHERE id < 200").await?;
    converges(&app, run).await?;

    // The origin of the reference table leaves with its rows, and another shard without any.
    let flag = format!("--remove-source {}", address(&app, 0));
    let output = app.migrate_shards(&[1, 2], "--yes")?.exits(1, "still has rows")?;
    ensure!(output.contains(&flag), "{output}");

    app.on(2, "DELETE FROM orders").await?;
    app.on(0, "INSERT INTO countries VALUES ('it', 'Italia')").await?;
    app.migrate_shards(&[1], &format!("--yes {flag}"))?.exits(1, "`countries` lacks 1 key")?;

    app.on(1, "INSERT INTO countries VALUES ('it', 'Italy')").await?;
    app.on(2, "INSERT INTO countries VALUES ('pl', 'Poland')").await?;
    app.migrate_shards(&[1], &format!("--yes {flag}"))?.exits(1, "the target lacks 1 key")?;

    app.on(2, "DELETE FROM countries WHERE code = 'pl'").await?;
    let run = app.migrate_shards(&[1], &format!("--yes {flag}"))?.prints("Resumed").await?;
    app.target_has("SELECT COUNT(*) FROM app.countries WHERE name = 'Italy'", "1").await?;
    app.target_has("SELECT COUNT(*) FROM app.countries", "3").await?;
    converges(&app, run).await?;

    // The target alone knows which IDs have been used.
    app.add_shard(TABLES).await?;
    app.on(1, "DELETE FROM orders WHERE id < 400").await?;
    let run = app.migrate_shards(&[3, 1], "--yes --take-over --state-dir other")?;
    converges(&app, run).await?;
    app.target_has(SOURCES, "app-1,app-2,app-3,app-4").await?;
    app.target_has(MARKED, "2").await
}

#[tokio::test]
async fn only_what_is_new_is_copied() -> Result<()> {
    Box::pin(shards_and_tables_join_and_leave(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn only_what_is_new_is_copied_into_tidb() -> Result<()> {
    Box::pin(shards_and_tables_join_and_leave(Version::TIDB)).await
}

/// With a shard column, a server under a second ID would be copied again without any error.
async fn a_server_is_replaced(target: impl Into<Version>) -> Result<()> {
    let flags = "--reference-tables countries --shard-column shard";
    let agreed = format!("{flags} --yes");
    let mut app = App::start(target, "").await?;
    let standby = replica::start(app.shard(1)).await?;
    app.on_all(TABLES).await?;
    converges(&app, app.migrate(flags)?).await?;

    replica::caught_up(app.shard(1), &standby).await?;
    replica::promote(&standby).await?;
    app.others.push(standby);
    app.migrate(&agreed)?.exits(1, "transactions of the same server")?;

    app.others.remove(0).kill();
    app.migrate_shards(&[0], &agreed)?.exits(1, "cannot read its tables")?;
    let answer = format!("app-2={}", address(&app, 1));
    app.migrate(&agreed)?.exits(1, &answer)?;

    app.on_all("DELETE FROM orders WHERE id < 200").await?;
    converges(&app, app.migrate(&format!("{agreed} --same-source {answer}"))?).await?;
    app.on_all("DELETE FROM orders WHERE id < 400").await?;
    let output = converges(&app, app.migrate_shards(&[1, 0], flags)?).await?;
    ensure!(!output.contains("Change "), "{output}");

    app.others[0].kill();
    let run = app.migrate_shards(&[0], &format!("{agreed} --remove-source app-2"))?;
    let _run = run.prints("In sync").await?;
    app.on(0, "DELETE FROM orders").await?;
    let shards = "SELECT CONCAT(MIN(shard), ' ', MAX(shard), ' ', COUNT(*)) FROM app.orders";
    app.target_has(shards, "app-2:app app-2:app 161").await
}

#[tokio::test]
async fn a_promoted_replica_keeps_the_id() -> Result<()> {
    Box::pin(a_server_is_replaced(ServerKind::MariaDb)).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn a_promoted_replica_keeps_the_id_in_tidb() -> Result<()> {
    Box::pin(a_server_is_replaced(Version::TIDB)).await
}
