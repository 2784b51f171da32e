//! `check-statements` and the checklist get their statements from the proxies.

use anyhow::{Result, ensure};
use dm_tests::proxy::Proxy;
use mysql_async::prelude::Queryable;
use serde_json::json;

use crate::proxy::fixture::{Shop, connect};

#[tokio::test(flavor = "multi_thread")]
async fn prepared_statements_are_checked_with_their_parameters_and_settings() -> Result<()> {
    let shop = Shop::start().await?;
    let private = Proxy::start(&shop.cluster, "shop", "private", &["--no-workload"]);
    let (a, mut b, private) = tokio::try_join!(shop.proxy("a"), shop.proxy("b"), private)?;
    let mut conns = [connect(&a).await?, connect(&b).await?, connect(&private).await?];

    // The driver's own queries are no workload.
    let report = shop.json("check-statements shop").await?;
    let origin = format!("the performance_schema of 127.0.0.1:{}/shop", shop.source.port());
    ensure!(report["check"]["origins"] == json!([origin]), "{report}");

    // The answers differ only for one parameter, and the statement is valid only in the session's
    // sql_mode.
    shop.target.execute(&["INSERT INTO shop.totals VALUES (4711, 1)"]).await?;
    for (conn, client) in conns.iter_mut().zip([1, 4711, 3]) {
        conn.query_drop("SET sql_mode = 'ANSI_QUOTES'").await?;
        conn.exec_drop(r#"SELECT n FROM "totals" WHERE client = ?"#, (client,)).await?;
        // A statement is recorded before the next command is read.
        conn.ping().await?;
    }

    let check = &shop.json("check-statements shop").await?["check"];
    let is_proxied = check["origins"][0]
        .as_str()
        .is_some_and(|origin| origin.starts_with("dm-proxy a, b (last "));
    ensure!(is_proxied && !check.to_string().contains("was restarted"), "{check}");
    ensure!(check["findings"][0]["count"]["calls"] == "2", "{check}");

    let finding = &check["findings"][0];
    ensure!(
        finding["effect"] == "different answer" && finding.to_string().contains("= 4711"),
        "{check}"
    );

    b.process.kill()?;
    let report = shop.json("cutover shop --dry-run").await?.to_string();
    ensure!(
        report.contains("from dm-proxy a (last ") && report.contains("dm-proxy b has not sent"),
        "{report}"
    );

    b.restart()?;
    shop.wait_proxies(&["a forwarding source", "b forwarding source", "private forwarding source"])
        .await?;

    let report = shop.json("check-statements shop").await?.to_string();
    ensure!(
        report.contains("dm-proxy b was restarted") && !report.contains("dm-proxy a was"),
        "{report}"
    );

    Ok(())
}
