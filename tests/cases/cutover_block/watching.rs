//! The evidence for a block, before and after the commit point.

use anyhow::{Result, ensure};
use dm_cutover::write_block::Watch;
use dm_cutover_machine::{Options, options::BlockKind};
use dm_mysql::inspector::Inspector;
use dm_tests::{ServerKind, Version};
use mysql_async::prelude::Queryable;

use crate::cutover_block::fixture::{INCREMENT, Shop, fails, ok, sendable, with};

pub(crate) async fn verification_needs_evidence(shop: &Shop<'_>) -> Result<()> {
    let attempt = shop.assess(with(BlockKind::Accounts)).await?.finds(&[])?;
    let migration = &attempt.migration;
    let blocks = &attempt.assessment.blocks;
    let mut app = shop.login("app", None).await?;
    app.query_drop(format!("XA START 'x'; {INCREMENT}; XA END 'x'; XA PREPARE 'x'")).await?;
    fails(attempt.impose().await, 60541)?;
    shop.run(&["XA ROLLBACK 'x'"]).await?;

    let (mut watch, _) = attempt.impose().await?;
    let mut root = shop.source.root().await?;
    root.query_drop(format!("BEGIN; {INCREMENT}")).await?;
    fails(ok(watch.verify(migration, blocks).await), 60541)?;
    root.query_drop("COMMIT").await?;
    fails(ok(watch.verify(migration, blocks).await), 60540)?;
    ok(watch.mark(migration).await)?;
    ok(watch.verify(migration, blocks).await)?;
    attempt.lift().await?;
    fails(ok(watch.verify(migration, blocks).await), 61511)
}

pub(crate) async fn only_foreign_writes_are_late(shop: &Shop<'_>) -> Result<()> {
    let attempt = shop.assess(with(BlockKind::Accounts)).await?.finds(&[])?;
    let migration = &attempt.migration;
    let (_, point) = attempt.impose().await?;

    // More than a page of events, in two files, as the reverse task writes them.
    let fenced = format!("BEGIN; UPDATE dm_meta.dm_progress SET n = n + 1; {INCREMENT}; COMMIT;")
        .repeat(150);
    let reverse_task = [
        "CREATE DATABASE dm_meta",
        "CREATE TABLE dm_meta.dm_progress (n INT)",
        "INSERT INTO dm_meta.dm_progress VALUES (0)",
        "CREATE TABLE dm_meta.dm_ddl_intent (n INT)",
        "DROP TRIGGER IF EXISTS shop.none",
        "ALTER USER IF EXISTS `app`@`%` ACCOUNT LOCK",
        &fenced,
        "FLUSH BINARY LOGS",
        "/* dm:1 */ CREATE TABLE shop.u (n INT)",
        "INSERT INTO dm_meta.dm_ddl_intent VALUES (1)",
        "/* dm:2 */ DROP TABLE shop.u",
        &fenced,
    ];

    shop.run(&reverse_task).await?;
    let mut watch = ok(sendable(Watch::resume(migration, &point)).await)?;
    let findings = ok(sendable(watch.late_writes(migration)).await)?;
    ensure!(findings.is_empty(), "{findings:?}");

    shop.run(&[&fenced]).await?;
    let position = attempt.session().await?.binlog_end().await?.unwrap_or_default().position;
    shop.run(&[INCREMENT, INCREMENT]).await?;

    // The next leader finds the same.
    for watch in [&mut watch, &mut ok(Watch::resume(migration, &point).await)?] {
        let findings = ok(watch.late_writes(migration).await)?;
        let expected = format!("rows of `shop`.`t` at {position}");
        ensure!(
            matches!(&findings[..], [it] if it.code == 60970 && it.text.ends_with(&expected)),
            "{findings:?}"
        );
        ensure!(findings[0].fix.contains("`validation repair` would delete"));
        ensure!(ok(watch.late_writes(migration).await)?.is_empty());
    }

    Ok(())
}

/// Only MariaDB can replicate from the other server, which stands in for the primary.
pub(crate) async fn a_replica_is_no_place_for_a_block(shop: &Shop<'_>) -> Result<()> {
    let primary = shop.target;
    let is_mariadb = shop.source.kind() == ServerKind::MariaDb;
    let follow = if is_mariadb || shop.source.version() == Version::MYSQL_5_7 {
        format!("CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {}", primary.port())
    } else {
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1'".to_owned()
    };
    shop.run(&[&follow, "SET GLOBAL read_only = ON"]).await?;

    let blocks = || [Options::default(), with(BlockKind::Accounts), with(BlockKind::Server)];
    for options in blocks() {
        shop.assess(options).await?.finds(&[61500, 60822])?;
    }

    fails(shop.assess(with(BlockKind::External)).await?.finds(&[60822])?.impose().await, 60822)?;
    if !is_mariadb {
        return Ok(());
    }

    // The replica has numbered transactions of its own in the default domain.
    primary.execute(&["SET GLOBAL gtid_domain_id = 2"]).await?;
    primary
        .execute(&["CREATE DATABASE shop", "CREATE TABLE shop.t SELECT 1 AS id, 0 AS n"])
        .await?;

    let start = Inspector::connect(&primary.config())
        .await?
        .binlog_end()
        .await?
        .unwrap_or_default()
        .position;
    let follow = format!(
        "{follow}, MASTER_USER = 'dm', MASTER_PASSWORD = 'dm', MASTER_SSL = 0, \
         MASTER_LOG_FILE = '{}', MASTER_LOG_POS = {}",
        start.file, start.offset
    );

    shop.run(&[&follow, "START SLAVE"]).await?;
    primary.execute(&[INCREMENT]).await?;
    shop.has("replication", "SELECT n FROM shop.t WHERE id = 1", 1).await?;

    for options in blocks() {
        shop.assess(options).await?.finds(&[61500])?;
    }

    let external = shop.assess(with(BlockKind::External)).await?.finds(&[])?;
    let (mut watch, _) = external.impose().await?;
    primary.execute(&[INCREMENT]).await?;
    shop.has("replication", "SELECT n FROM shop.t WHERE id = 1", 2).await?;

    fails(ok(watch.verify(&external.migration, &external.assessment.blocks).await), 60540)
}
