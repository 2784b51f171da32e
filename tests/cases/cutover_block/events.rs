//! Events, which neither a locked account nor `read_only` stops.

use anyhow::{Result, ensure};
use dm_cutover_machine::{Options, checklist::Severity, options::BlockKind};
use dm_tests::{ServerKind, Version};
use mysql_async::prelude::Queryable;

use crate::cutover_block::fixture::{INCREMENT, Shop, with};

pub(crate) async fn events_are_stopped_and_run_again(shop: &Shop<'_>) -> Result<()> {
    shop.add_crm().await?;

    let events = [
        "SET NAMES latin1 COLLATE latin1_bin",
        "CREATE EVENT shop.slow ON SCHEDULE EVERY 1 SECOND DO BEGIN DO SLEEP(0.3); \
         UPDATE shop.t SET n = n + 1 WHERE id = 2; END",
        &format!("CREATE PROCEDURE crm.sell() {INCREMENT}"),
        "REVOKE EXECUTE ON crm.* FROM crm",
        "CREATE EVENT crm.sales ON SCHEDULE EVERY 1 SECOND DO CALL sell",
        "CREATE DEFINER = crm EVENT crm.own ON SCHEDULE EVERY 1 SECOND DO INSERT INTO t VALUES (1)",
        "SET GLOBAL event_scheduler = ON",
    ];

    shop.run(&events).await?;
    let definitions = "SELECT GROUP_CONCAT(status, definer, character_set_client, \
                       collation_connection, sql_mode, time_zone ORDER BY event_name) \
                       FROM information_schema.events";
    let before = shop.source.text(definitions).await?;
    let refused = shop.assess(with(BlockKind::External)).await?.finds(&[61506])?;
    ensure!(refused.assessment.item.findings[0].command.ends_with("EVENT `crm`.`sales` DISABLE;"));

    let attempt =
        shop.assess(Options { stops_others: true, ..with(BlockKind::Server) }).await?.finds(&[])?;
    let restrictions = [
        "event `shop`.`slow` disabled",
        "event `crm`.`sales` disabled",
        "account app@% locked",
        "read_only on",
    ];
    let attempt = attempt.plans(BlockKind::Server, &restrictions)?;

    let sleeping = "SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'User sleep'";
    shop.has("a running event", sleeping, 1).await?;
    attempt.impose().await?;
    ensure!(shop.source.number(sleeping).await? == 0);

    if shop.source.kind() == ServerKind::MySql && shop.source.version() != Version::MYSQL_5_7 {
        let is_gone = "SELECT COUNT(*) = 0 FROM information_schema.processlist \
                       WHERE user = 'event_scheduler'";
        shop.has("the end of the scheduler", is_gone, 1).await?;
    }

    let blocked = shop.counter().await?;
    attempt.lift().await?;
    shop.has("the event", "SELECT n FROM shop.t WHERE id = 1", blocked + 1).await?;
    ensure!(shop.source.text(definitions).await? == before);

    shop.run(&["DROP EVENT shop.slow", "DROP EVENT crm.sales"]).await?;
    shop.has("the last event", &sleeping.replace("(*)", "(*) = 0"), 1).await
}

/// The scheduler stores the status ENABLED after ALTER EVENT has taken the event from its queue.
pub(crate) async fn an_event_that_is_due_during_the_block_runs_again(
    shop: &Shop<'_>,
) -> Result<()> {
    shop.run(&[&format!("CREATE EVENT shop.tick ON SCHEDULE EVERY 1 SECOND DO {INCREMENT}")])
        .await?;

    let attempt = shop.assess(with(BlockKind::Accounts)).await?.finds(&[])?;
    let counter = "SELECT n FROM shop.t WHERE id = 1";
    let mut root = shop.source.root().await?;
    let waiting =
        "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE 'Waiting for % lock'";

    shop.has("the event", counter, shop.counter().await? + 1).await?;
    root.query_drop("FLUSH TABLES WITH READ LOCK").await?;
    tokio::try_join!(attempt.impose(), async {
        shop.has("ALTER EVENT and the scheduler", waiting, 2).await?;
        Ok(root.query_drop("UNLOCK TABLES").await?)
    })?;

    ensure!(
        shop.source
            .text("SELECT status FROM information_schema.events WHERE event_name = 'tick'")
            .await?
            == "DISABLED"
    );

    let blocked = shop.counter().await?;
    attempt.lift().await?;
    shop.has("the event", counter, blocked + 1).await?;

    // No run of it may outlast the story.
    attempt.impose().await.map(drop)
}

pub(crate) async fn an_event_that_dm_cannot_read_is_not_ready(shop: &Shop<'_>) -> Result<()> {
    shop.add_crm().await?;
    let daily = "ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO";
    let sell = format!("CREATE PROCEDURE crm.sell() {INCREMENT}");
    shop.run(&[&sell, &format!("CREATE EVENT crm.sales {daily} CALL sell")]).await?;
    shop.add_lean().await?;
    shop.run(&["GRANT PROCESS ON *.* TO lean"]).await?;
    let hidden = shop.assess_as("lean", with(BlockKind::External), true).await?.finds(&[61508])?;
    ensure!(hidden.assessment.item.severity() == Some(Severity::Blocks));
    shop.run(&hidden.commands()).await?;
    shop.assess_as("lean", with(BlockKind::External), true).await?.finds(&[61506])?;

    let dynamic =
        format!("CREATE EVENT crm.sales {daily} BEGIN PREPARE s FROM @text; EXECUTE s; END");
    shop.run(&["DROP EVENT crm.sales", &dynamic]).await?;
    let opaque = shop.assess(with(BlockKind::External)).await?.finds(&[61507])?;
    ensure!(opaque.assessment.item.severity() == Some(Severity::Blocks));
    shop.run(&["DROP EVENT crm.sales", &dynamic.replace("@text", "@other")]).await?;
    let edited = shop.assess(with(BlockKind::External)).await?.finds(&[61507])?;
    ensure!(edited.assessment.item.findings[0].id != opaque.assessment.item.findings[0].id);
    Ok(())
}
