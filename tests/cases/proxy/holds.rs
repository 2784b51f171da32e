//! Holds that fail and are repeated, and the cutovers that an operator takes back.

use anyhow::{Result, ensure};
use dm_tests::wait;
use mysql_async::prelude::Queryable;
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::{
    application::Application,
    fixture::{SOON, Shop, connect, is_on},
};

async fn wait_status(shop: &Shop, holds: impl Fn(&Value) -> bool) -> Result<()> {
    let reached = || async {
        let status = shop.json("cutover status shop").await?;
        ensure!(holds(&status["cutover"]), "{status}");
        Ok(Some(()))
    };
    wait::until("a state of the cutover", SOON, reached).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_is_repeated_until_a_transaction_has_ended_or_its_session_may_be_closed() -> Result<()> {
    let shop = Shop::start().await?;
    let (a, b) = tokio::try_join!(shop.proxy("a"), shop.proxy("b"))?;
    let (mut application, mut slow) = (Application::start(&[&a]), connect(&b).await?);
    slow.query_drop("BEGIN; INSERT INTO totals VALUES (-1, 1); DELETE FROM totals WHERE client = -1").await?;
    let commit = async {
        let names_it = |it: &Value| it["waitingFor"].to_string().contains("dm-proxy b: app from 127.0.0.1");
        wait_status(&shop, |it| it["holds"].as_u64() > Some(1) && names_it(it)).await?;
        application.writes_to(&shop.source).await?;
        Ok(slow.query_drop("COMMIT").await?)
    };
    tokio::try_join!(shop.ok("cutover shop --accept-items=proxies --max-downtime 90s"), commit)?;
    ensure!(is_on(&mut slow, &shop.target).await?);
    application.finish(&[&shop.target, &shop.source]).await?;

    slow.query_drop("CREATE TEMPORARY TABLE cart (id INT)").await?;
    let report = shop.json("rollback shop --accept-items=proxies --max-hold 100ms --max-downtime 1s").await?;
    ensure!(report["cutover"]["cause"] == "timed-out", "{report}");
    slow.query_drop("SELECT * FROM cart").await?;
    let report = shop.ok("rollback shop --close-sessions --max-downtime 90s").await?;
    ensure!(report["cutover"]["findings"][0]["code"] == 61905 && slow.ping().await.is_err(), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_source_is_opened_only_when_every_proxy_has_left_the_target() -> Result<()> {
    let shop = Shop::start().await?;
    let (heard, frozen) = tokio::try_join!(shop.proxy("heard"), shop.proxy("frozen"))?;
    for flags in ["--no-reverse", "--reverse"] {
        let mut session = connect(&heard).await?;
        shop.cutover(&format!("shop {flags}")).await?;
        ensure!(is_on(&mut session, &shop.target).await?);
        frozen.process.signal(Signal::SIGSTOP)?;
        let thaw = async {
            wait_status(&shop, |it| it["waitingFor"].to_string().contains("dm-proxy frozen to leave")).await?;
            ensure!(session.ping().await.is_err());
            frozen.process.signal(Signal::SIGCONT)
        };
        tokio::try_join!(shop.ok("rollback shop --method discard --yes"), thaw)?;
        for proxy in [&heard, &frozen] {
            ensure!(is_on(&mut connect(proxy).await?, &shop.source).await?);
        }
    }
    Ok(())
}
