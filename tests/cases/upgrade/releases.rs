//! This build continues the tasks that each release has recorded in `tests/releases`.
//!
//! If one of these tests fails, fix the program: users have such files. The recordings never
//! change.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};
use dm_store::fence::{ensure_meta_tables, meta_version::META_VERSION};
use dm_tests::{Server, contents, wait};
use mysql_async::prelude::Queryable;

use crate::upgrade::{
    archive::unpack,
    site::{LIMIT, Site, isolated},
};

pub(crate) const ARCHIVE: &str = "cluster.tar.gz";

/// Each release with the checksum that `make freeze-formats` has printed. Entries are only added.
const RELEASES: [(&str, &str); 2] = [
    ("0.1.0", "511602d515f31b10f21791d8171858241febd22633de764146d066b07119de80"),
    ("17bfe219", "ce3d8a7274e410ea50e0cadda791608699691fca8ae332d552be57efe4e98450"),
];

/// The folder with the recordings of a release.
pub(crate) fn release(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(version)
}

/// The archives of this name, oldest first. A release that did not store such data has none.
pub(crate) fn archives(name: &str) -> Result<Vec<PathBuf>> {
    let paths = RELEASES.iter().map(|(version, _)| release(version).join(name));
    let found: Vec<_> = paths.filter(|path| path.exists()).collect();
    ensure!(!found.is_empty(), "no release has recorded {name}");

    Ok(found)
}

#[test]
fn recordings_are_never_regenerated() -> Result<()> {
    for (version, checksum) in RELEASES {
        let mut command = Command::new("sh");
        command
            .args(["-c", "sha256sum * | sha256sum"])
            .env("LC_ALL", "C")
            .current_dir(release(version));

        let is_unchanged = command.output()?.stdout.starts_with(checksum.as_bytes());
        ensure!(
            is_unchanged,
            "tests/releases/{version} has changed: restore it, and make the program read it"
        );
    }

    let n_folders =
        fs::read_dir(release(""))?.flatten().filter(|entry| entry.path().is_dir()).count();
    ensure!(n_folders == RELEASES.len(), "add the new release to RELEASES");

    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_continue_from_the_store_in_a_namespace() -> Result<()> {
    isolated(async |site| {
        for archive in archives(ARCHIVE)? {
            unpack(site, &archive).await?;
            continue_tasks(site).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_continue_from_the_backup_in_a_namespace() -> Result<()> {
    isolated(async |site| {
        for archive in archives(ARCHIVE)? {
            unpack(site, &archive).await?;
            let restored = site.restore().await?;
            ensure!(restored.code == Some(0), "{restored:?}");
            continue_tasks(site).await?;
        }
        Ok(())
    })
    .await
}

/// Starts the cluster on an unpacked recording, lets all tasks catch up, and compares the data.
pub(crate) async fn continue_tasks(site: &mut Site) -> Result<()> {
    site.start_cluster().await?;
    site.wait_for_row("shop.events WHERE n = 4").await?;
    site.wait_for("query-status dump", "Finished").await?;
    site.wait_for("validation show-error shop", "edited").await?;
    site.wait_for("shard-ddl-lock shop", "orders_2").await?;

    let changes =
        ["ALTER TABLE shop.orders_2 ADD c INT", "INSERT INTO shop.users VALUES (6, 'new', 6)"];
    site.source.execute(&changes).await?;

    for task in ["copy", "load"] {
        site.wait_for(&format!("query-status {task}"), "Paused").await?;
        site.ok(&format!("throttle {task} --copy-rows-per-second 0")).await?;
        site.ok(&format!("resume-task {task}")).await?;
    }

    wait::until("equal rows", LIMIT, || async { compare(site).await.map(Some) }).await?;
    ensure!(
        site.target.number("SELECT v FROM shop.edited").await? == 2,
        "the task has copied its tables again"
    );

    check_meta_tables(&site.target).await?;
    site.kill_cluster()
}

async fn compare(Site { source, target, .. }: &Site) -> Result<()> {
    let definition: Option<(String, String)> =
        target.connect().await?.query_first("SHOW CREATE TABLE stock.items").await?;
    ensure!(
        definition
            .as_ref()
            .is_some_and(|(_, sql)| sql.contains("KEY `v`") && !sql.contains("cost")),
        "{definition:?}"
    );

    // In this order, only the target's columns are compared.
    contents::same((target, "stock"), (source, "stock")).await?;
    contents::same((source, "stock"), (target, "loaded")).await?;
    contents::same_rows((source, "shop"), (target, "shop"), "events").await?;
    contents::same_rows((source, "shop"), (target, "shop"), "users").await?;

    let orders = target
        .text("SELECT GROUP_CONCAT(CONCAT_WS(' ', id, total, c) ORDER BY id) FROM shop.orders")
        .await?;
    ensure!(orders == "1 1.50,2 2.50,3 3.00 3", "{orders}");

    Ok(())
}

/// Upgraded meta tables must equal new ones, including those that the recorded tasks leave empty.
/// A cutover creates three more when it needs them; the rollback of a recorded cutover uses those.
pub(crate) async fn check_meta_tables(target: &Server) -> Result<()> {
    let mut conn = target.connect().await?;
    ensure_meta_tables(&mut conn, "new_meta").await?;

    let sql = "SELECT CONCAT_WS(' ', MIN(table_schema), table_name, column_name, column_type) \
               FROM information_schema.columns WHERE table_schema IN ('dm_meta', 'new_meta') \
               AND LEFT(table_name, 3) = 'dm_' \
               AND table_name NOT IN ('dm_cutover', 'dm_primary', 'dm_synced_object') \
               GROUP BY table_name, column_name, column_type, is_nullable, column_key \
               HAVING COUNT(*) = 1";
    let unmatched: Vec<String> = conn.query(sql).await?;
    ensure!(unmatched.is_empty(), "{unmatched:#?}");

    let version =
        target.number("SELECT MIN(meta_version) FROM dm_meta.dm_applier_progress").await?;
    ensure!(version == u64::from(META_VERSION));

    Ok(())
}
