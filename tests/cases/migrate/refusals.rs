//! Bad input is refused before anything is written, and the printed fixes work.

use std::net::TcpListener;

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind, ServerOptions, process::free_port};

use crate::fixture::Shop;

#[tokio::test]
async fn bad_input_writes_nothing() -> Result<()> {
    let no_binlog = Server::start(ServerKind::MariaDb, ServerOptions::default().with("--skip-log-bin"));
    let (shop, no_binlog) = tokio::try_join!(Shop::start(), no_binlog)?;
    shop.target.execute(&["CREATE DATABASE shop", "CREATE TABLE shop.log SELECT 1 AS n"]).await?;
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let written = || shop.target.text("SELECT @@gtid_binlog_pos");
    let before = written().await?;
    for (line, expected) in [
        ("postgres://dm:s3cret@SRC DST", "the source URL does not begin with mysql://"),
        ("SRC/shop", "a source URL and a target URL are required"),
        ("mysql://dm:s3cret@SRC/shop DST", "refused the login"),
        ("SRC/shop mysql://dm@DST", "DM_TARGET_PASSWORD"),
        (&format!("SRC/shop mysql://dm:s3cret@127.0.0.1:{}", free_port()?), "cannot connect to the target"),
        (&format!("{} DST", no_binlog.root_dsn()), "the binlog is off"),
        ("SRC/shop DST", "already have rows: `shop`.`log`"),
        (&format!("SRC/shop mysql://dm:dm@localhost:{}/new", shop.source.port()), "are the same server"),
        ("SRC/shop SRC DST", "two URLs select"),
        ("SRC/shpo DST", "has no table to migrate"),
        ("SRC/shop DST --tables users,lgo", "matches `lgo`"),
        (&format!("SRC/shop DST --port={}", taken.local_addr()?.port()), "address in use"),
    ] {
        let output = shop.refuses(line, expected)?;
        ensure!(output.contains("\nFix: ") && !output.contains("s3cret"), "{output}");
    }
    ensure!(written().await? == before);
    Ok(())
}

async fn printed_statements_fix(kind: ServerKind, lacking: &str) -> Result<()> {
    let shop = Shop::start_with(kind, kind, ServerOptions::default().with_gtid(false)).await?;
    shop.source.execute_as_root(&["CREATE USER app", "SET GLOBAL binlog_format = MIXED"]).await?;
    shop.target.execute_as_root(&["CREATE USER app"]).await?;
    let line = "mysql://app@SRC/shop mysql://app@DST";
    for (server, problem) in [(&shop.source, "MIXED, not ROW"), (&shop.source, lacking), (&shop.target, "lacks")] {
        let output = shop.refuses(line, problem)?;
        server.execute_as_root(&output.lines().filter(|line| line.ends_with(';')).collect::<Vec<_>>()).await?;
    }
    let _run = shop.migrate(line)?.prints("In sync").await?;
    shop.refuses(line, "another dmctl migrate is running")?;
    shop.replicates().await
}

#[tokio::test]
async fn printed_statements_fix_mariadb() -> Result<()> {
    printed_statements_fix(ServerKind::MariaDb, "lacks SELECT, REPLICATION SLAVE").await
}

#[tokio::test]
async fn printed_statements_fix_mysql() -> Result<()> {
    printed_statements_fix(ServerKind::MySql, "CLIENT, RELOAD on the source").await
}

#[tokio::test]
async fn a_failed_precheck_does_not_block_the_next_attempt() -> Result<()> {
    let shop = Shop::start().await?;
    shop.source.execute(&["CREATE TABLE shop.history (id INT PRIMARY KEY) WITH SYSTEM VERSIONING"]).await?;
    shop.refuses("SRC/shop DST", "system-versioned")?;
    shop.migrate("SRC/shop DST --exclude history --copy-only")?.exits(0, "Copied").map(drop)
}
