//! The task modes that write or read a dump.

use std::fs;

use anyhow::{Result, ensure};
use dm_subtask::end::UnitEnd;
use dm_tests::server::mysqldump;

use crate::columns::fixture::{Fixture, MARIA};

#[tokio::test]
async fn a_dump_has_neither_the_column_nor_its_values() -> Result<()> {
    let mut it = Fixture::start(MARIA, MARIA).await?;
    let dir = tempfile::tempdir()?;
    it.pair.instance = format!("loader: {{dir: '{}'}}", dir.path().display());

    for mode in ["dump", "load"] {
        it.pair.mode = mode;
        let end = it.pair.spawn().await?.end().await?;
        ensure!(matches!(end, UnitEnd::Finished), "{mode}: {end:?}");
        it.pair.sections.clear();
    }

    let text: String =
        fs::read_dir(&dir)?.filter_map(|file| fs::read_to_string(file.ok()?.path()).ok()).collect();
    ensure!(
        text.contains("PUBLIC") && !text.contains("SECRET") && !text.contains("`ssn`"),
        "{text}"
    );

    it.same("users", "id, name").await
}

#[tokio::test]
async fn a_complete_dump_is_loaded_without_the_column() -> Result<()> {
    let mut it = Fixture::start(MARIA, MARIA).await?;
    let dir = tempfile::tempdir()?;
    (it.pair.mode, it.pair.instance) =
        ("load&sync", format!("loader: {{dir: '{}'}}", dir.path().display()));

    let args = [
        "--single-transaction",
        "--master-data=2",
        "--gtid",
        "--complete-insert",
        "--databases",
        "app",
    ];
    mysqldump::run(&it.pair.source, &dir.path().join("app.sql"), &args).await?;
    it.source("INSERT INTO users VALUES (4, 'SECRET4', 'd')").await?;
    it.replicate().await?;

    it.same("users", "id, name").await
}
