//! Records the state directories of two killed runs of `dmctl migrate`, a backup of each, and
//! their servers.

use anyhow::{Result, ensure};
use dm_tests::{contents, wait};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{APP, ARCHIVE, N_LOCKED, RENAME, SHOP, continue_migrations, explain, merge_has};
use crate::{
    migrate::fixture::Run,
    upgrade::{
        archive::{pack, unpack},
        site::{LIMIT, Site, isolated},
    },
};

const TABLES: [&str; 5] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.users (id INT PRIMARY KEY, name VARCHAR(20))",
    "CREATE TABLE shop.log (n INT)",
    "CREATE TRIGGER shop.noted AFTER INSERT ON shop.users \
     FOR EACH ROW INSERT INTO shop.log VALUES (NEW.id)",
    "INSERT INTO shop.users VALUES (1, 'Ada'), (2, 'Grace')",
];

const ACCOUNT: [&str; 2] = ["CREATE USER shop_app", "GRANT SELECT, INSERT ON shop.* TO shop_app"];

#[tokio::test(flavor = "multi_thread")]
async fn this_build_continues_from_its_own_recording_in_a_namespace() -> Result<()> {
    isolated(async |site| {
        create_databases(site).await?;

        let run = site.migrate(APP)?.prints("In sync").await?;
        explain(merge(site).await, &run)?;
        back_up_and_kill(site, "app", run).await?;

        let run = site.migrate(SHOP)?.prints("In sync").await?;
        explain(cut_over(site).await, &run)?;
        back_up_and_kill(site, "shop", run).await?;

        let missed = ["INSERT INTO t_2.orders VALUES (2, 21)", "DROP DATABASE t_4"];
        site.source.execute(&missed).await?;
        site.target.execute(&["INSERT INTO shop.users VALUES (4, 'Barbara')"]).await?;

        let archive = pack(site, ARCHIVE, "dm/migrate app.dmb shop.dmb").await?;
        unpack(site, &archive).await?;

        continue_migrations(site).await
    })
    .await
}

async fn create_databases(site: &Site) -> Result<()> {
    for tenant in 1..=4 {
        site.source
            .execute(&[
                &format!("CREATE DATABASE t_{tenant}"),
                &format!("USE t_{tenant}"),
                "CREATE TABLE orders (id INT PRIMARY KEY, total INT)",
                &format!("INSERT INTO orders VALUES (1, {tenant}0)"),
                "CREATE TABLE edited (id INT PRIMARY KEY, n INT) SELECT 1 id, 1 n",
            ])
            .await?;
    }

    site.source.execute(&TABLES).await?;
    site.source.execute_as_root(&ACCOUNT).await?;
    site.target.execute_as_root(&ACCOUNT).await
}

async fn merge(site: &Site) -> Result<()> {
    site.source.execute(&["DROP DATABASE t_3"]).await?;
    merge_has(site, "total", "t_1:1:10 t_2:1:20 t_4:1:40").await?;
    site.wait_for_row("dm_meta.dm_departure WHERE state = 'swept'").await?;
    site.target.execute(&["UPDATE app.edited SET n = 2 WHERE shard LIKE '%t_1%'"]).await?;

    let upgrade =
        [&format!("ALTER TABLE t_1.orders {RENAME}"), "INSERT INTO t_1.orders VALUES (2, 11)"];
    site.source.execute(&upgrade).await?;
    site.wait_for("shard-ddl-lock app", "t_2").await
}

async fn cut_over(site: &Site) -> Result<()> {
    site.ok("cutover shop --block=accounts --yes --max-downtime=1m").await?;
    ensure!(site.source.number(N_LOCKED).await? == 1);

    site.target.execute(&["INSERT INTO shop.users VALUES (3, 'Edsger')"]).await?;
    wait::until("the reverse task", LIMIT, || async {
        contents::same((&site.target, "shop"), (&site.source, "shop")).await.map(Some)
    })
    .await
}

async fn back_up_and_kill(site: &Site, task: &str, run: Run) -> Result<()> {
    site.wait_for(&format!("backup --output {task}.dmb"), ".dmb").await?;

    // The children would stop in order when dmctl ends, so they must not get to notice that.
    let children = run.children()?;
    for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
        run.0.signal(signal)?;
        for pid in &children {
            kill(Pid::from_raw(*pid), signal)?;
        }
    }

    Ok(())
}
