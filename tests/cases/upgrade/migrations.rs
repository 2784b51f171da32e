//! This build continues the migrations whose state directories a release has recorded.
//!
//! | Migration | State |
//! |---|---|
//! | `app` | merges `t_*`; `t_1` waits at a shard DDL lock, and `t_3` has departed |
//! | `shop` | has been cut over; its reverse task runs, and the source's account is locked |
//!
//! The servers have also had changes since DM was killed, among them the departure of `t_4`.

mod record;

use std::fs;

use anyhow::{Result, ensure};
use dm_tests::{contents, wait};
use nix::sys::signal::Signal;

use crate::{
    migrate::fixture::Run,
    upgrade::{
        archive::unpack,
        releases::{self, check_meta_tables},
        site::{LIMIT, Site, isolated},
    },
};

const ARCHIVE: &str = "migrate.tar.gz";

/// The arguments of each `dmctl migrate`. Both use the default ports, so they run in turn.
const APP: &str = "mysql://dm:dm@127.0.0.1:3306 mysql://dm:dm@127.0.0.1:4000 \
                   --merge t_*.*=app.* --shard-column shard";
const SHOP: &str = "mysql://dm:dm@127.0.0.1:3306/shop mysql://dm:dm@127.0.0.1:4000";

const RENAME: &str = "RENAME COLUMN total TO amount";
const N_LOCKED: &str = "SELECT COUNT(*) FROM mysql.global_priv WHERE user = 'shop_app' \
                        AND priv LIKE '%account_locked\":true%'";

#[tokio::test(flavor = "multi_thread")]
async fn migrations_continue_from_their_directories_in_a_namespace() -> Result<()> {
    isolated(async |site| {
        for archive in releases::archives(ARCHIVE)? {
            unpack(site, &archive).await?;
            continue_migrations(site).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn migrations_continue_from_their_backups_in_a_namespace() -> Result<()> {
    isolated(async |site| {
        for archive in releases::archives(ARCHIVE)? {
            unpack(site, &archive).await?;
            for task in ["app", "shop"] {
                restore(site, task).await?;
            }
            continue_migrations(site).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_directory_is_refused_and_stays_unchanged_in_a_namespace() -> Result<()> {
    isolated(async |site| {
        unpack(site, &releases::archives(ARCHIVE)?[0]).await?;
        let format = site.path("dm/migrate/shop/format-version");

        fs::write(&format, "99\n")?;
        site.shell("cp -r dm/migrate/shop before").await?;
        let output = site.migrate(SHOP)?.exits(1, "61425")?;
        ensure!(output.contains("has format 99"), "{output}");
        site.shell("diff -r before dm/migrate/shop >&2").await?;

        fs::remove_file(&format)?;
        site.migrate(SHOP)?.prints("rollback shop").await?.stop(Signal::SIGINT).await?;
        ensure!(fs::read_to_string(&format)? == "1\n");

        Ok(())
    })
    .await
}

/// Replaces the store in the state directory of `task` with one from its backup.
async fn restore(site: &Site, task: &str) -> Result<()> {
    let store = format!("dm/migrate/{task}/master");
    site.shell(&format!("rm -r {store}")).await?;

    let flags = format!(
        "--from={task}.dmb --name=migrate-{task} --master-addr=127.0.0.1:8261 \
         --peer-urls=127.0.0.1:0 --data-dir={store}"
    );
    let restored = site.restore_with(&flags).await?;
    ensure!(restored.code == Some(0), "{restored:?}");

    Ok(())
}

async fn continue_migrations(site: &Site) -> Result<()> {
    let run = site.migrate(APP)?.prints("Resumed").await?;
    explain(continue_merge(site).await, &run)?;
    run.stop(Signal::SIGINT).await?;

    let run = site.migrate(SHOP)?.prints("rollback shop").await?;
    explain(roll_back(site).await, &run)?;
    run.stop(Signal::SIGINT).await?;

    check_meta_tables(&site.target).await
}

async fn continue_merge(site: &Site) -> Result<()> {
    // The row that `t_1` wrote after its DDL waits with the lock.
    site.wait_for("shard-ddl-lock app", "t_2").await?;
    merge_has(site, "total", "t_1:1:10 t_2:1:20 t_2:2:21").await?;

    site.source.execute(&[&format!("ALTER TABLE t_2.orders {RENAME}")]).await?;
    merge_has(site, "amount", "t_1:1:10 t_1:2:11 t_2:1:20 t_2:2:21").await?;

    // The departed shard returns, and a recorded one leaves.
    let changes = [
        "CREATE DATABASE t_3",
        "CREATE TABLE t_3.orders LIKE t_1.orders",
        "INSERT INTO t_3.orders VALUES (1, 31)",
        "DROP DATABASE t_2",
    ];
    site.source.execute(&changes).await?;
    merge_has(site, "amount", "t_1:1:10 t_1:2:11 t_3:1:31").await?;

    // A second copy would have replaced this row, which only the target has changed.
    ensure!(site.target.number("SELECT MAX(n) FROM app.edited").await? == 2);

    Ok(())
}

/// Waits until the merged table has these rows, each as `database:id:value`.
async fn merge_has(site: &Site, column: &str, expected: &str) -> Result<()> {
    let sql = format!(
        "SELECT GROUP_CONCAT(CONCAT_WS(':', REGEXP_SUBSTR(shard, 't_[0-9]'), id, {column}) \
         ORDER BY shard, id SEPARATOR ' ') FROM app.orders"
    );

    wait::until(expected, LIMIT, || async {
        let found = site.target.text(&sql).await?;
        ensure!(found == expected, "the target has {found}");
        Ok(Some(()))
    })
    .await
}

async fn roll_back(site: &Site) -> Result<()> {
    let Site { source, target, .. } = site;
    let equal = || async { contents::same((target, "shop"), (source, "shop")).await.map(Some) };

    site.wait_for("cutover status shop --output=table", "Writes were paused for").await?;
    ensure!(source.number(N_LOCKED).await? == 1);
    wait::until("the reverse task", LIMIT, equal).await?;

    target.execute(&["INSERT INTO shop.users VALUES (5, 'Donald')"]).await?;
    site.ok("rollback shop --block=accounts --yes --max-downtime=1m").await?;
    equal().await?;
    ensure!((source.number(N_LOCKED).await?, target.number(N_LOCKED).await?) == (0, 1));

    // The cutover had moved the trigger to the target, and the rollback has returned it.
    source.execute(&["INSERT INTO shop.users VALUES (6, 'Niklaus')"]).await?;
    wait::until("replication into the target", LIMIT, equal).await?;
    let logged = target.text("SELECT GROUP_CONCAT(n ORDER BY n) FROM shop.log").await?;
    ensure!(logged == "1,2,3,4,5,6", "{logged}");

    Ok(())
}

fn explain(outcome: Result<()>, run: &Run) -> Result<()> {
    outcome.map_err(|error| error.context(run.output()))
}
