//! The `validation` commands, from dmctl to the target's meta tables and back.

use anyhow::{Context, Result, ensure};
use dm_tests::{ServerKind, cluster::Options, wait};
use serde_json::{Value, json};

use super::fixture::{Bench, SOON, refused};

/// A task without `validators`, after the comparison of its copy.
async fn validated(mode: &str) -> Result<Bench> {
    let bench = Bench::start(
        ServerKind::MariaDb,
        Options { n_masters: 1, n_workers: 1, ..Options::default() },
    )
    .await?;
    bench.create_source("one").await?;
    bench.make_rows("shop", 20).await?;
    bench.start_task("shop", mode, &["one"], "shop").await?;
    until(&bench, "report shop", |it| it["verdict"] == "valid" && it["tables"][0]["rows"] == "20")
        .await?;

    Ok(bench)
}

async fn ask(bench: &Bench, line: &str) -> Result<Value> {
    let words: Vec<&str> = ["validation"].into_iter().chain(line.split(' ')).collect();
    bench.dmctl().json(&words).await
}

async fn ok(bench: &Bench, line: &str) -> Result<Value> {
    let answer = ask(bench, line).await?;
    ensure!(answer["result"] == true, "{line}: {answer:#}");
    Ok(answer)
}

async fn until(bench: &Bench, line: &str, holds: fn(&Value) -> bool) -> Result<Value> {
    wait::until(line, SOON, || async { Ok(Some(ok(bench, line).await?).filter(holds)) }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_difference_is_shown_and_cannot_be_cleared_into_a_valid_report() -> Result<()> {
    let bench = &validated("all").await?;
    bench.at_target(&["UPDATE shop.t SET v = NULL WHERE id = 7"]).await?;
    ok(bench, "start shop --again").await?;
    let shown = until(bench, "show-error shop", |it| it["error"][0]["key"] == "id=7").await?;
    let error = &shown["error"][0];
    ensure!(
        error["errorType"] == "Column data not matched" && error["dstData"] == r#"["7", null]"#,
        "{error:#}"
    );

    let plan = ok(bench, "repair shop --dry-run").await?;
    ensure!(
        plan["repairs"][0]["action"] == "UPDATE" && plan["repairs"][0]["columns"] == json!(["v"]),
        "{plan:#}"
    );
    let page = bench.folder().join("report.html");
    let report = ok(bench, &format!("report shop --html {}", page.display())).await?;
    ensure!(
        report["verdict"] == "different" && report["differences"][0]["state"] == "open",
        "{report:#}"
    );
    ensure!(std::fs::read_to_string(page)?.contains("<td>id=7"));

    let id = error["id"].as_str().context("read the ID")?;
    ok(bench, &format!("ignore-error shop {id}")).await?;
    until(bench, "report shop", |it| {
        it["verdict"] == "valid" && it["tables"][0]["state"] == "accepted"
    })
    .await?;
    refused(&ask(bench, &format!("repair shop {id}")).await?, 60941)?;
    ok(bench, "clear-error shop --all").await?;
    ensure!(ok(bench, "report shop").await?["verdict"] != "valid");
    until(bench, "report shop", |it| it["verdict"] == "different").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_verdict_is_stale_while_an_error_stops_replication() -> Result<()> {
    let bench = &validated("all").await?;
    bench.at_target(&["ALTER TABLE shop.t MODIFY id TINYINT"]).await?;
    bench.add_rows("shop", 100, 50).await?;
    bench.wait_error("shop").await?;

    let output = bench
        .dmctl()
        .run(&["--strict-exit", "validation", "report", "shop", "--output", "table"])
        .await?;
    ensure!(output.code == Some(1) && output.stdout.contains("STALE"), "{}", output.stdout);
    ensure!(ok(bench, "status shop").await?["validators"][0]["comparison"]["verdict"] == "stale");
    ensure!(bench.subtask("shop").await?["validation"]["comparison"]["verdict"] != "valid");

    bench.at_target(&["ALTER TABLE shop.t MODIFY id INT"]).await?;
    bench.dmctl().ok(&["resume-task", "shop"]).await?;
    until(bench, "report shop", |it| it["verdict"] == "valid").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn mode_and_budget_change_while_the_task_runs() -> Result<()> {
    let bench = &validated("all").await?;
    let cutover = "update shop --cutover-binlog-pos mysql-bin.000099:4";
    refused(&ask(bench, cutover).await?, 60942)?;
    refused(&ask(bench, "update shop --budget 0%").await?, 60303)?;

    for line in ["start --all-task", cutover, "update shop --budget 100%"] {
        ok(bench, line).await?;
    }

    let shown = wait::until("the worker's new budget", SOON, || async {
        let shown = bench.subtask("shop").await?["validation"].clone();
        Ok((shown["comparison"]["budgetPercent"] == 100).then_some(shown))
    })
    .await?;
    ensure!(
        shown["mode"] == "full" && shown["cutoverBinlogPos"] == "(mysql-bin.000099, 4)",
        "{shown:#}"
    );

    bench.add_rows("shop", 100, 2).await?;
    until(bench, "status shop", |it| {
        it["validators"][0]["processedRowsStatus"] == "insert/update/delete: 2/0/0"
    })
    .await?;

    ok(bench, "stop shop").await?;
    ensure!(ok(bench, "status shop").await?["validators"][0]["stage"] == "Stopped");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_has_a_report_but_no_continuous_validation() -> Result<()> {
    refused(&ask(&validated("full").await?, "start shop").await?, 60940)
}
