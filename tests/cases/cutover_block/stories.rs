//! Whom each kind of block stops, and whom it leaves alone.

use anyhow::{Result, ensure};
use dm_cutover::write_block;
use dm_cutover_machine::{Options, options::BlockKind};
use dm_tests::{ServerKind, Version};
use mysql_async::prelude::Queryable;

use crate::cutover_block::fixture::{INCREMENT, Shop, fails, migration, ok, sendable, with};

const APP_LOCKED: &str = "account app@% locked";

fn only(name: &str) -> Options {
    Options { accounts: vec![name.to_owned()], ..Options::default() }
}

pub(crate) async fn every_kind_stops_sessions_that_queue_for_a_row(shop: &Shop<'_>) -> Result<()> {
    for n_updates in [1, 2] {
        let before = shop.counter().await?;
        let application = shop.start_application("app", n_updates).await?;
        let kinds = [
            (BlockKind::Accounts, &[APP_LOCKED][..]),
            (BlockKind::Server, &[APP_LOCKED, "read_only on"]),
        ];

        for (kind, restrictions) in kinds {
            let attempt = shop.assess(with(kind)).await?.finds(&[])?.plans(kind, restrictions)?;
            let (mut watch, _) = attempt.impose().await?;
            let n_commits = application.n_commits();
            let blocked = shop.counter().await?;
            ensure!(blocked >= before + n_commits * n_updates, "an acknowledged commit is missing");

            ok(watch.verify(&attempt.migration, &attempt.assessment.blocks).await)?;
            attempt.admit_reverse().await?;

            // No row lock is left for the reverse task to wait for.
            shop.source
                .execute(&["SET innodb_lock_wait_timeout = 10", "SELECT * FROM shop.t FOR UPDATE"])
                .await?;
            ensure!(shop.counter().await? == blocked);

            attempt.lift().await?;
            application.await_commits().await?;
        }

        let external = shop.assess(with(BlockKind::External)).await?.finds(&[])?;
        fails(external.impose().await, 60540)?;
        application.stop().await;
        external.impose().await?;
    }

    // After error 1290, this transaction is never rolled back.
    let mut careless = shop.begin(INCREMENT).await?;
    let attempt = shop.assess(with(BlockKind::Server)).await?.finds(&[])?;
    attempt.impose().await?;
    attempt.lift().await?;
    ensure!(careless.query_drop("COMMIT").await.is_err());

    Ok(())
}

pub(crate) async fn what_passes_read_only_is_locked(shop: &Shop<'_>) -> Result<()> {
    shop.run(&["GRANT ALL ON *.* TO app"]).await?;
    let mut open = shop.begin("UPDATE shop.t SET n = 7 WHERE id = 2").await?;
    let application = shop.start_application("app", 1).await?;

    let attempt = shop.assess(with(BlockKind::Server)).await?.finds(&[])?;
    let attempt = attempt.plans(BlockKind::Server, &[APP_LOCKED, "read_only on"])?;
    attempt.impose().await?;
    attempt.admit_reverse().await?;
    ensure!(open.query_drop("COMMIT").await.is_err() && shop.login("app", None).await.is_err());
    shop.source.execute(&[INCREMENT]).await?;

    // In a rollback, this server is the target.
    let (back, _) = migration("dm", shop.target, shop.source, Options::default())?;
    let (inherited, findings) = ok(sendable(write_block::assess_target(
        &back,
        attempt.block().restrictions.clone(),
    ))
    .await)?;
    ensure!(findings.is_empty() && inherited == attempt.block().restrictions[..2], "{inherited:?}");

    let mut session = attempt.session().await?;
    ok(write_block::lift(&mut session, &inherited).await)?;
    application.await_commits().await?;

    application.stop().await;
    ok(sendable(write_block::reimpose(&mut session, &inherited)).await)?;
    ensure!(
        shop.login("app", None).await.is_err()
            && shop.source.number("SELECT @@read_only").await? == 1
    );

    Ok(())
}

pub(crate) async fn a_shared_server_keeps_its_other_applications(shop: &Shop<'_>) -> Result<()> {
    shop.add_crm().await?;

    let accounts = [
        "CREATE USER old ACCOUNT LOCK",
        "GRANT INSERT ON shop.* TO old",
        "CREATE USER member, lean, dba",
        "GRANT UPDATE (n) ON shop.t TO lean",
        "GRANT SELECT, EXECUTE ON shop.* TO dba",
    ];
    shop.run(&accounts).await?;

    if shop.source.version() == Version::MYSQL_5_7 {
        shop.run(&["GRANT DELETE ON `sh%`.* TO member"]).await?;
    } else {
        shop.run(&[
            "CREATE ROLE clerk",
            "GRANT DELETE ON `sh%`.* TO clerk",
            "GRANT clerk TO member",
        ])
        .await?;
    }

    let server = shop.assess(with(BlockKind::Server)).await?.finds(&[61501])?;
    ensure!(server.assessment.item.findings[0].text.ends_with("would also stop database `crm`"));
    shop.assess(Options { stops_others: true, ..with(BlockKind::Server) }).await?.finds(&[])?;

    let mut other = shop.login("crm", Some("crm")).await?;
    other.query_drop("BEGIN; INSERT INTO t VALUES (1)").await?;

    let locks = [APP_LOCKED, "account lean@% locked", "account member@% locked"];
    let options = Options { quiet_ms: 100, ..Options::default() };
    let attempt = shop.assess(options).await?.finds(&[])?.plans(BlockKind::Accounts, &locks)?;
    let end = attempt.session().await?.binlog_end().await?;
    let (mut watch, _) = attempt.impose().await?;
    ensure!(
        attempt.session().await?.binlog_end().await? == end,
        "the locks have reached the binlog"
    );

    other
        .query_drop(
            "COMMIT; XA START 'x'; INSERT INTO t VALUES (2); XA END 'x'; XA PREPARE 'x'; \
             XA COMMIT 'x'",
        )
        .await?;
    ok(watch.verify(&attempt.migration, &attempt.assessment.blocks).await)?;
    attempt.lift().await?;
    ensure!(shop.source.text("SHOW CREATE USER old").await?.contains("ACCOUNT LOCK"));

    // A procedure runs with its definer's privileges.
    shop.run(&[&format!("CREATE PROCEDURE crm.sell() {INCREMENT}")]).await?;
    let both = shop.assess(Options::default()).await?.finds(&[61501])?;
    ensure!(both.assessment.item.findings[0].text.contains("account crm@%"));

    other.disconnect().await?;
    shop.assess(only("app@%")).await?.finds(&[61510])?.plans(BlockKind::Accounts, &[APP_LOCKED])?;
    ensure!(
        shop.assess(only("ap")).await?.assessment.item.findings.iter().any(|it| it.code == 61505)
    );

    Ok(())
}

pub(crate) async fn neither_dm_nor_an_administrator_is_locked_unasked(
    shop: &Shop<'_>,
) -> Result<()> {
    shop.run(&["CREATE USER dba IDENTIFIED BY 'dm'", "GRANT ALL ON *.* TO dba WITH GRANT OPTION"])
        .await?;

    let mut dba = shop.login("dba", None).await?;
    let attempt =
        shop.assess(only("app")).await?.finds(&[])?.plans(BlockKind::Accounts, &[APP_LOCKED])?;
    attempt.impose().await?;
    attempt.lift().await?;

    dba.query_drop("USE shop").await?;
    shop.assess(Options::default()).await?.finds(&[61502])?;
    fails(attempt.impose().await, 61502)?;
    attempt.lift().await?;

    let named =
        Options { accounts: vec!["dba".to_owned(), "app".to_owned()], ..Options::default() };
    let attempt = shop.assess(named).await?.finds(&[])?;
    attempt.impose().await?;
    ensure!(dba.ping().await.is_err());
    attempt.lift().await?;

    // DM and the application share an account.
    shop.run(&["GRANT ALL ON *.* TO app"]).await?;
    shop.assess_as("app", Options::default(), true).await?.finds(&[61504])?;
    let application = shop.start_application("app", 1).await?;
    shop.assess_as("app", Options::default(), true).await?.finds(&[61503])?;

    let attempt = shop.assess_as("app", Options::default(), false).await?;
    if shop.source.kind() == ServerKind::MySql {
        let attempt = attempt.finds(&[62600])?.plans(BlockKind::Server, &["read_only on"])?;
        attempt.impose().await?;
        fails(attempt.admit_reverse().await, 61513)?;
        attempt.lift().await?;
        application.await_commits().await?;
    } else {
        attempt.finds(&[61503])?;
    }

    application.stop().await;

    Ok(())
}

pub(crate) async fn the_printed_grants_are_enough(shop: &Shop<'_>) -> Result<()> {
    shop.run(&[
        "CREATE DEFINER = app EVENT shop.daily ON SCHEDULE EVERY 1 DAY DO DO 1",
        "SET GLOBAL event_scheduler = ON",
    ])
    .await?;

    let application = shop.start_application("app", 1).await?;
    for kind in [BlockKind::Accounts, BlockKind::Server] {
        shop.add_lean().await?;
        let options = || Options { block: Some(kind), ..only("app") };
        let first = shop.assess_as("lean", options(), true).await?.finds(&[60967, 61509])?;
        let grants = first.commands();
        ensure!(grants[0] == format!("-- on 127.0.0.1:{}", shop.source.port()), "{grants:?}");
        shop.run(&grants).await?;

        let attempt = shop.assess_as("lean", options(), true).await?.finds(&[])?;
        let start = attempt.session().await?.binlog_end().await?.unwrap_or_default().position;
        attempt.impose().await?;
        attempt.admit_reverse().await?;
        attempt.lift().await?;
        application.await_commits().await?;

        let sql = format!("SHOW BINLOG EVENTS IN '{}' FROM {}", start.file, start.offset);
        let logged: Vec<(String, u64, String, u64, u64, String)> =
            shop.source.root().await?.query(sql).await?;
        ensure!(
            !logged.is_empty() && !logged.iter().any(|(.., info)| info.contains("ALTER")),
            "{logged:?}"
        );
    }

    application.stop().await;

    Ok(())
}
