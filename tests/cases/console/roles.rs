//! The login, and what a viewer gets.

use anyhow::{Context, Result, ensure};

use crate::console::{client::encode, fixture::*};

#[tokio::test]
async fn a_viewer_logs_in_and_gets_neither_buttons_nor_cached_row_values() -> Result<()> {
    let it = Box::pin(Fixture::start(1)).await?;
    let client = &it.client;
    let dmctl = it.cluster.dmctl();
    it.damage_row().await?;

    let admin = dmctl.ok(&["access", "create-token", "root", "--role", "admin"]).await?;
    std::fs::write(
        it.cluster.folder().join("token"),
        admin["token"].as_str().context("find the token")?,
    )?;

    let viewer = dmctl
        .ok(&["--token-file", "token", "access", "create-token", "guest", "--role", "viewer"])
        .await?;
    let token = ("token", viewer["token"].as_str().context("find the token")?);

    let login = client.get(&tab("differences")).await?;
    login.expect_none(&[&it.master])?;

    let refused = client.submit(&login, "data-login", &[("token", "<xss>")]).await?;
    ensure!(refused.status == 403);
    client.submit(&refused, "data-login", &[token]).await?.expect(&["Row values are hidden"])?;
    client.until(&tab("tables"), "Different").await?;

    for path in TABS.map(tab).iter().map(String::as_str).chain([OVERVIEW, CLUSTER, HISTORY]) {
        let page = client.get(path).await?;
        page.expect(&["data-logout"])?;
        page.expect_none(&["data-action", "private", "password: dm"])?;
    }

    for verb in ["pause-task", "cutover", "cutover --dry-run", "cutover abort"] {
        ensure!(
            client.post("/dashboard/action", &[("do", verb), ("task", TASK)]).await?.status == 403,
            "{verb}"
        );
    }

    for file in ["script?", "script?dry-run=on&", "validation?"] {
        let path = format!(
            "/dashboard/cutover/{file}{}",
            encode([("task", TASK), ("script", "accounts")])
        );
        ensure!(client.get(&path).await?.status == 403, "{path}");
    }

    let overview =
        client.post("/dashboard/login", &[token, ("next", "//example.org/dashboard/")]).await?;
    client.submit(&overview, "data-logout", &[]).await?;

    client.get(OVERVIEW).await?.expect(&["data-login"])
}
