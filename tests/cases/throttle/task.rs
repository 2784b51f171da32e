//! The table `app.t` and the task `t` of these tests.

use anyhow::{Result, ensure};
use dm_tests::{Pair, ServerKind, subtask::LIMIT, validated_task::ValidatedTask, wait};
use serde_json::Value;

/// Two servers, and a table with 2^`doublings` rows.
pub(super) async fn servers(kind: ServerKind, doublings: u32) -> Result<Pair> {
    let mut pair = Pair::start(kind, kind, true).await?;
    pair.mode = "all";

    let create = "CREATE TABLE app.t (id INT PRIMARY KEY, n INT, name VARCHAR(500))";
    pair.on_source(&[
        "CREATE DATABASE app",
        create,
        "INSERT INTO app.t VALUES (0, 0, REPEAT('x', 200))",
    ])
    .await?;

    for bit in 0..doublings {
        pair.on_source(&[&format!(
            "INSERT INTO app.t SELECT id + (1 << {bit}), n, name FROM app.t"
        )])
        .await?;
    }

    Ok(pair)
}

/// Starts the task with these keys in its `throttle` section.
pub(super) async fn start(pair: &mut Pair, keys: &str) -> Result<ValidatedTask> {
    pair.sections += &format!("throttle: {{{keys}}}");
    let task = ValidatedTask::prepare(pair, 1).await?;
    task.dmctl("start-task task.yaml").await?;
    Ok(task)
}

/// Waits for an explanation with this cause and text, and returns the subtask's status.
pub(super) async fn explained(task: &ValidatedTask, cause: &str, text: &str) -> Result<Value> {
    wait::until_every(10 * wait::PAUSE, cause, LIMIT, || async {
        let status = task.dmctl("query-status t").await?["sources"][0]["subTaskStatus"][0].take();
        let explanation = &status["explanation"];
        ensure!(
            explanation["cause"] == cause && explanation.to_string().contains(text),
            "{status}"
        );
        Ok(Some(status))
    })
    .await
}

pub(super) async fn copied(pair: &Pair, table: &str, n_rows: u64) -> Result<()> {
    let count = format!("SELECT COUNT(*) FROM {table}");
    wait::until("rows", LIMIT, || async {
        Ok((pair.target.number(&count).await? >= n_rows).then_some(()))
    })
    .await
}

pub(super) async fn converged(pair: &Pair) -> Result<()> {
    wait::until_every(20 * wait::PAUSE, "equal rows", LIMIT, || async {
        pair.same(&["app"]).await.map(Some)
    })
    .await
}
