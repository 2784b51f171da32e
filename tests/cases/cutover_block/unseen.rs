//! Writers that neither the grant tables nor one look at the process list reveal.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_cutover::write_block::{self, Watch};
use dm_cutover_machine::{Options, checklist::Finding, options::BlockKind};
use mysql_async::prelude::Queryable;

use crate::cutover_block::fixture::{Attempt, INCREMENT, Shop, ok, with};

fn naming(accounts: &str) -> Options {
    Options {
        accounts: accounts.split(',').map(str::to_owned).collect(),
        ..with(BlockKind::Accounts)
    }
}

pub(crate) async fn the_operator_decides_whether_an_administrator_is_the_application(
    shop: &Shop<'_>,
) -> Result<()> {
    shop.run(&["CREATE USER dba IDENTIFIED BY 'dm'", "GRANT ALL ON *.* TO dba WITH GRANT OPTION"])
        .await?;
    shop.assess(with(BlockKind::Server)).await?.finds(&[61515])?;

    let undecided = shop.assess(with(BlockKind::Accounts)).await?.finds(&[61515])?;
    let choices = undecided.commands().into_iter().filter_map(|it| it.split_once(" --accounts "));
    let choices: Vec<&str> = choices.map(|(_, names)| names.trim_matches('\'')).collect();
    ensure!(choices == ["app@%,dba@%", "app@%"], "{choices:?}");

    for (accounts, is_locked) in choices.into_iter().zip([true, false]) {
        let attempt = shop.assess(naming(accounts)).await?.finds(&[])?;
        attempt.impose().await?;
        ensure!(shop.login("dba", None).await.is_err() == is_locked);
        attempt.lift().await?;
    }

    Ok(())
}

pub(crate) async fn root_is_suspected_of_writes_that_no_session_explains(
    shop: &Shop<'_>,
) -> Result<()> {
    let options = || Options { quiet_ms: 30_000, ..with(BlockKind::Accounts) };
    let cron = async {
        loop {
            shop.run(&[INCREMENT]).await?;
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    };

    let assessments = async {
        let attempt = assess_between_writes(shop, options()).await?.finds(&[61516])?;
        let commands = attempt.commands().join("\n");
        ensure!(commands.contains("root@127.0.0.1"), "{commands}");

        assess_between_writes(shop, naming("app")).await?.finds(&[])?;

        let _pooled = shop.login("app", None).await?;
        assess_between_writes(shop, options()).await?.finds(&[]).map(drop)
    };
    tokio::select! {
        outcome = cron => outcome,
        outcome = assessments => outcome,
    }
}

/// An assessment that has not seen root's statement in the process list. One that has seen it
/// rightly reports the session (61502), and needs no suspicion.
async fn assess_between_writes(shop: &Shop<'_>, options: Options) -> Result<Attempt> {
    let names_root = |finding: &Finding| finding.code == 61502 && finding.text.contains("of root");

    loop {
        let attempt = shop.assess(options.clone()).await?;
        if !attempt.assessment.item.findings.iter().any(names_root) {
            return Ok(attempt);
        }
    }
}

pub(crate) async fn the_session_of_a_dropped_account_is_an_intruder(shop: &Shop<'_>) -> Result<()> {
    let earlier = shop.assess(with(BlockKind::Accounts)).await?.finds(&[])?;
    shop.run(&["CREATE USER old IDENTIFIED BY 'dm'", "GRANT ALL ON shop.* TO old"]).await?;
    let mut pooled = shop.login("old", Some("shop")).await?;
    shop.run(&["DROP USER old"]).await?;

    let kill = format!("-- on 127.0.0.1:{}\nKILL {};", shop.source.port(), pooled.id());
    let refused = shop.assess(with(BlockKind::Accounts)).await?.finds(&[61502])?;
    ensure!(refused.assessment.item.findings[0].command == kill, "{:?}", refused.assessment);

    let migration = &earlier.migration;
    let blocks = &earlier.assessment.blocks;
    let mut watch = ok(Watch::connect(migration).await)?;

    ok(write_block::impose(
        migration,
        &migration.sources[0],
        &mut earlier.session().await?,
        &blocks[0],
        None,
    )
    .await)?;
    ok(watch.mark(migration).await)?;

    let findings = watch.verify(migration, blocks).await.err().map(|it| it.0).unwrap_or_default();
    ensure!(
        matches!(&findings[..], [it] if it.code == 61502 && it.command == kill),
        "{findings:?}"
    );

    shop.run(&[&kill]).await?;
    ok(watch.verify(migration, blocks).await)?;
    ensure!(pooled.query_drop(INCREMENT).await.is_err());

    earlier.lift().await
}
