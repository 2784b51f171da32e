//! Bad input is refused before anything is written.

use std::net::TcpListener;

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind, ServerOptions, process::free_port};

use crate::migrate::fixture::Shop;

#[tokio::test]
async fn bad_input_writes_nothing() -> Result<()> {
    let no_binlog =
        Server::start(ServerKind::MariaDb, ServerOptions::default().with("--skip-log-bin"));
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
        (
            &format!("SRC/shop mysql://dm:s3cret@127.0.0.1:{}", free_port()?),
            "cannot connect to the target",
        ),
        (&format!("{} DST", no_binlog.root_dsn()), "log_bin is OFF"),
        ("SRC/shop DST", "already have rows: `shop`.`log`"),
        (
            &format!("SRC/shop mysql://dm:dm@localhost:{}/new", shop.source.port()),
            "are the same server",
        ),
        ("SRC/shop SRC DST", "two URLs select"),
        ("SRC/shpo DST", "matches `shpo`; the nearest name is `shop`"),
        ("SRC/sohp* DST", "matches `sohp*`; the nearest name is `shop`"),
        ("SRC/shop DST --tables users,lgo", "matches `lgo`"),
        (&format!("SRC/shop DST --port={}", taken.local_addr()?.port()), "address in use"),
    ] {
        let output = shop.refuses(line, expected)?;
        ensure!(
            output.contains("\nFix: ") && !output.contains("s3cret") && !output.contains("GRANT"),
            "{output}"
        );
    }

    ensure!(written().await? == before);

    Ok(())
}

#[tokio::test]
async fn a_copy_needs_no_binlog() -> Result<()> {
    let options = ServerOptions::default().with("--skip-log-bin");
    let shop = Shop::start_with(ServerKind::MariaDb, ServerKind::MariaDb, options).await?;
    shop.migrate("SRC/shop DST --copy-only")?.exits(0, "Copied")?;
    shop.same("users").await?;
    shop.same("log").await
}

#[tokio::test]
async fn a_failed_precheck_does_not_block_the_next_attempt() -> Result<()> {
    let shop = Shop::start().await?;
    shop.source
        .execute(&["CREATE TABLE shop.history (id INT PRIMARY KEY) WITH SYSTEM VERSIONING"])
        .await?;
    shop.refuses("SRC/shop DST", "system-versioned")?;
    shop.migrate("SRC/shop DST --exclude history --copy-only")?.exits(0, "Copied").map(drop)
}
