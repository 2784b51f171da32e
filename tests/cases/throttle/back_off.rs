//! The back-off of the full copy. A rate limit keeps each copy from ending too early.

use anyhow::{Result, ensure};
use dm_tests::{ServerKind, server::replica, subtask::LIMIT, wait};
use mysql_async::prelude::Queryable;
use tokio::task::JoinSet;

use super::task::{converged, copied, explained, servers, start};

#[tokio::test]
async fn only_other_sessions_make_the_source_busy() -> Result<()> {
    let mut pair = servers(ServerKind::MariaDb, 15).await?;

    // These SELECTs keep running, because they cannot be paged and their results exceed the socket
    // buffers.
    for name in ["a", "b"] {
        pair.on_source(&[&format!(
            "CREATE TABLE app.{name} SELECT id, REPEAT(name, 2) AS name FROM app.t"
        )])
        .await?;
    }

    let task = start(&mut pair, "copy-rows-per-second: 100, max-threads-running: 1").await?;
    copied(&pair, "app.a", 50).await?;
    wait::until("an idle source", LIMIT, || async {
        let gauge = explained(&task, "rate-limit", "").await?["throttle"][0].take();
        ensure!(gauge["key"] == "max-threads-running" && gauge["measured"] == "0", "{gauge}");
        Ok(Some(()))
    })
    .await?;

    let mut holder = pair.source.session().await?;
    let mut waiters = JoinSet::new();
    holder.query_drop("DO GET_LOCK('busy', 0)").await?;

    for _ in 0..8 {
        let mut conn = pair.source.session().await?;
        waiters.spawn(async move {
            conn.query_drop("DO GET_LOCK('busy', 600), RELEASE_LOCK('busy')").await
        });
    }

    explained(&task, "source-busy", "Threads_running is 8, and `max-threads-running` is 1.")
        .await?;
    holder.disconnect().await?;
    explained(&task, "rate-limit", "").await?;
    task.dmctl("throttle t --copy-rows-per-second 0 --max-threads-running 0").await?;
    explained(&task, "none", "").await?;

    pair.same(&["app"]).await
}

#[tokio::test]
async fn the_copy_waits_for_a_replica() -> Result<()> {
    wait_for_replica(ServerKind::MariaDb, "CHANGE MASTER TO MASTER_DELAY").await
}

#[tokio::test]
async fn the_copy_waits_for_a_mysql_replica() -> Result<()> {
    wait_for_replica(ServerKind::MySql, "CHANGE REPLICATION SOURCE TO SOURCE_DELAY").await
}

async fn wait_for_replica(kind: ServerKind, set_delay: &str) -> Result<()> {
    let mut pair = servers(kind, 13).await?;
    let replica = replica::start(&pair.target).await?;
    replica.execute(&["STOP REPLICA", &format!("{set_delay} = 3600")]).await?;
    let task = start(
        &mut pair,
        &format!("replicas: ['127.0.0.1:{}'], max-replica-lag: 2s", replica.port()),
    )
    .await?;
    explained(&task, "replica-lag", "its replication is stopped").await?;
    copied(&pair, "app.t", 15).await?;
    ensure!(pair.target.number("SELECT COUNT(*) FROM app.t").await? < 4_000);

    task.dmctl("throttle t --copy-rows-per-second 20").await?;
    replica.execute(&["START REPLICA"]).await?;
    explained(&task, "replica-lag", " s, and `max-replica-lag` is 2 s.").await?;
    replica.execute(&["STOP REPLICA", &format!("{set_delay} = 0"), "START REPLICA"]).await?;
    explained(&task, "rate-limit", "").await?;
    task.dmctl("throttle t --copy-rows-per-second 0").await?;
    converged(&pair).await
}
