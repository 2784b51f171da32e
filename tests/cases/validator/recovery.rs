//! Takeovers, failovers, purged binlogs and DDL.

use anyhow::{Result, ensure};
use dm_model::Epoch;
use dm_store::validation::Setting;
use dm_tests::{Server, ServerKind, ServerOptions};
use dm_validation::record::Status;
use mysql_async::prelude::Queryable;

use crate::validator::fixture::{FULL, Records, mariadb_pair, script, while_writing};

#[tokio::test]
async fn a_new_owner_compares_the_pending_changes_and_scans_only_after_a_purge() -> Result<()> {
    let pair = mariadb_pair(FULL).await?;
    script(
        &pair.source,
        "CREATE TABLE t (id INT PRIMARY KEY, n INT) SELECT seq id, 0 n FROM seq_1_to_9",
    )
    .await?;

    let mut run = pair.begin().await?;
    let records = Records::of(&pair)?;
    let mut store = records.store().await?;
    records.validated(&pair.source).await?;

    for (id, purges, n_rows_compared) in [(1, false, 9), (2, true, 18)] {
        store.set(Setting::Stopped(true)).await?;
        records.until("validation stops", |it| it.is_stopped).await?;

        script(&pair.source, &format!("UPDATE t SET n = 1 WHERE id = {id}")).await?;
        pair.source
            .execute_as_root(&["FLUSH BINARY LOGS", "UPDATE app.t SET n = n + 1 WHERE id = 9"])
            .await?;
        pair.settle(&run).await?;
        let newest_file = pair.checkpoint_in_newest_file().await?;
        run.abort().await;
        script(&pair.target, &format!("UPDATE t SET n = 0 WHERE id = {id}")).await?;

        if purges {
            pair.source.purge_binlogs_to(&newest_file).await?;
        }

        store.set(Setting::Stopped(false)).await?;
        run = pair.begin().await?;
        let status = records.validated(&pair.source).await?;
        ensure!(
            (status.differences.n_open, status.n_rows_compared) == (id, n_rows_compared),
            "{status:?}"
        );
    }

    run.drain().await?;

    let former = Epoch(1);
    store.claim(former).await?;
    store.save_status(former, &Status::default()).await?;
    store.resolve(former, Default::default(), "").await?;
    ensure!(store.status().await?.pass == 2);

    records.expect(&["t Changed id=1 n", "t Changed id=2 n"]).await
}

#[tokio::test]
async fn tables_may_vanish_appear_and_change_their_key() -> Result<()> {
    let pair = mariadb_pair(FULL).await?;
    for table in ["gone", "rekeyed", "fixed"] {
        script(
            &pair.source,
            &format!(
                "CREATE TABLE {table} (id INT PRIMARY KEY, k INT NOT NULL); \
                 INSERT INTO {table} VALUES (1, 2)"
            ),
        )
        .await?;
    }

    let run = pair.begin().await?;
    let records = Records::of(&pair)?;
    script(&pair.target, "DELETE FROM gone; DELETE FROM rekeyed; DELETE FROM fixed").await?;
    records.run_pass().await?;

    let ddls = "DROP TABLE gone; ALTER TABLE rekeyed DROP PRIMARY KEY, ADD PRIMARY KEY (k);
                CREATE TABLE a (id INT); INSERT INTO a VALUES (1); ALTER TABLE a ADD b TEXT FIRST; \
                    RENAME TABLE a TO b";
    script(&pair.source, ddls).await?;
    script(&pair.target, "INSERT INTO fixed VALUES (1, 2)").await?;

    records.validated(&pair.source).await?;
    records
        .until("the fix is noticed", |it| it.differences.n_open == 1 && it.n_pass_rows == 3)
        .await?;

    script(&pair.target, "DELETE FROM fixed").await?;
    records.run_pass().await?;
    records
        .expect(&[
            "fixed Missing id=1",
            "gone Missing id=1 resolved",
            "rekeyed Missing id=1 resolved",
            "rekeyed Missing k=2",
        ])
        .await?;

    run.drain().await
}

#[tokio::test]
async fn after_a_failover_the_rows_of_the_new_source_are_compared() -> Result<()> {
    let mut pair = mariadb_pair(FULL).await?;
    let replica =
        Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(3)).await?;
    let follow = format!(
        "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {}, MASTER_USER = 'dm', \
         MASTER_PASSWORD = 'dm', MASTER_USE_GTID = slave_pos",
        pair.source.port()
    );
    replica.execute_as_root(&[&follow, "START SLAVE"]).await?;
    pair.source.execute_as_root(&["FLUSH BINARY LOGS"]).await?;

    script(
        &pair.source,
        "CREATE TABLE t (id INT PRIMARY KEY, n INT); INSERT INTO t VALUES (1, 0), (2, 0)",
    )
    .await?;

    let run = pair.begin().await?;
    let records = Records::of(&pair)?;
    records.validated(&pair.source).await?;
    run.drain().await?;

    let catch_up = format!(
        "DO MASTER_GTID_WAIT('{}', 120)",
        pair.source.text("SELECT @@gtid_binlog_pos").await?
    );
    replica
        .execute_as_root(&[
            &catch_up,
            "STOP SLAVE",
            "SET sql_log_bin = 0",
            "DELETE FROM app.t WHERE id = 1",
        ])
        .await?;
    pair.source = replica;
    script(&pair.source, "UPDATE t SET n = 1").await?;

    let run = pair.begin().await?;
    records.validated(&pair.source).await?;
    records.expect(&["t Extra id=1"]).await?;

    run.drain().await
}

#[tokio::test]
async fn an_idle_subtask_can_be_compared() -> Result<()> {
    let mut pair = mariadb_pair("mode: none").await?;
    pair.mode = "full";
    script(&pair.source, "CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1), (2)")
        .await?;
    pair.spawn().await?.end().await?;
    ensure!(pair.target.number("SELECT COUNT(*) FROM dm_meta.dm_validation").await? == 0);

    let records = Records::of(&pair)?;
    for expected in [&["t Missing id=1"][..], &["t Missing id=1", "t Missing id=2"]] {
        script(&pair.target, "DELETE FROM t ORDER BY id LIMIT 1").await?;
        Box::pin(dm_validator::compare_idle(records.0.clone(), Vec::new()))
            .await
            .map_err(anyhow::Error::msg)?;
        records.expect(expected).await?;
    }

    Ok(())
}

#[tokio::test]
async fn a_table_whose_scan_never_ends_does_not_block_the_passes_of_others() -> Result<()> {
    let mut pair = mariadb_pair("mode: full, budget: 100%, validate-interval: 1s").await?;
    pair.instance += ", filter-rules: [f]";
    pair.sections += "filters: {f: {schema-pattern: app, table-pattern: busy, events: [all ddl], \
                      action: Ignore}}";

    script(
        &pair.source,
        "CREATE TABLE busy (id INT); CREATE TABLE t (id INT PRIMARY KEY) SELECT 1 id",
    )
    .await?;

    let run = pair.begin().await?;
    let records = Records::of(&pair)?;
    records.validated(&pair.source).await?;

    let mut lock = pair.target.session().await?;
    lock.query_drop("LOCK TABLES app.busy WRITE").await?;

    let passes = async {
        let pass =
            records.until("the DDL is noticed", |it| it.shortfall(None).is_some()).await?.pass;
        records.until("a later pass ends", |it| it.finished_pass > pass).await?;
        script(&pair.target, "DELETE FROM t").await?;
        let status = records.until("the damage is found", |it| it.differences.n_open == 1).await?;
        ensure!(status.tables.is_some_and(|it| it.n_pending == 1), "{status:?}");
        Ok(())
    };

    while_writing(
        &pair.source,
        &run,
        "ALTER TABLE busy COMMENT '#'; DO SLEEP(1)",
        Box::pin(passes),
    )
    .await?;
    lock.disconnect().await?;
    records.validated(&pair.source).await?;

    run.drain().await
}
