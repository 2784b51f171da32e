//! A load through dmctl: a source without an address, and the precheck.

use anyhow::{Result, ensure};
use dm_tests::{
    cluster::{Cluster, Options},
    config_text,
    subtask::LIMIT,
    wait,
};

use crate::fixture::Fixture;

async fn expect(cluster: &Cluster, command: &[&str], yaml: &str, text: &str) -> Result<()> {
    let file = cluster.folder().join("file.yaml");
    std::fs::write(&file, yaml)?;
    let output = cluster.dmctl().run(&[command, &[&*file.to_string_lossy()]].concat()).await?;
    ensure!(output.stdout.contains(text), "{command:?} lacks `{text}`: {output:?}");
    Ok(())
}

#[tokio::test]
async fn a_load_needs_no_source_and_the_precheck_reads_the_dump() -> Result<()> {
    const OK: &str = "\"result\": true";
    let (fixture, folder) = (Fixture::mariadb("load").await?, tempfile::tempdir()?);
    let cluster = Cluster::start(folder.path(), Options { n_masters: 1, n_workers: 1, ..Options::default() }).await?;
    let load = fixture.pair.task_yaml();
    let sync = load.replace("mode: load", "mode: load&sync").replace("name: t\n", "name: u\n");
    expect(&cluster, &["operate-source", "create"], "source-id: one\nflavor: mariadb\n", OK).await?;
    expect(&cluster, &["check-task"], &sync, "61320").await?;
    expect(&cluster, &["check-task"], &load, "dm-master cannot check the dump").await?;
    fixture.mysqldump(&["--master-data=2", "shop"]).await?;
    fixture.shell("cp shop.sql intact; truncate -s 2000 shop.sql").await?;
    expect(&cluster, &["start-task"], &load, "at offset 2000: the file is truncated").await?;
    fixture.shell("mv intact shop.sql").await?;
    expect(&cluster, &["start-task"], &load, "round FLOAT values").await?;
    wait::until("the end of the load", LIMIT, || async {
        Ok(cluster.dmctl().run(&["query-status", "t"]).await?.stdout.contains("\"Finished\"").then_some(()))
    })
    .await?;
    fixture.pair.same(&["shop"]).await?;

    cluster.dmctl().ok(&["stop-task", "t"]).await?;
    let by_position = config_text::source("one", &config_text::database(fixture.pair.source.port()), false);
    expect(&cluster, &["operate-source", "update"], &by_position, OK).await?;
    fixture.pair.on_source(&["CREATE TABLE shop.newer (id INT PRIMARY KEY)", "FLUSH BINARY LOGS"]).await?;
    expect(&cluster, &["check-task"], &sync, "not in the dump: `shop`.`newer`").await?;
    fixture.pair.source.purge_binlogs_to(&fixture.pair.source_end().await?.position.file).await?;
    expect(&cluster, &["check-task"], &sync, "cannot start at the dump's position").await
}
