//! The outage of a rollback by comparison, for one table of a million rows.
//!
//! The application moves from MySQL to TiDB if the environment names one, and otherwise to another
//! MySQL. One percent of the rows is then updated there, and as many are inserted and deleted. The
//! first pass repairs those, so the outage is one comparison of all rows.

use std::{io::Write, time::Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerOptions, Version,
    cluster::{self, Cluster},
    server::tidb,
};

use super::{cut_over, migrate, outage_text};
use crate::ratios::{
    Options,
    measurements::{Goal, Series, Verdicts},
};

const ROWS_PER_INSERT: u64 = 1_000;
/// The shape of sysbench's table.
const TABLE: &str = "CREATE TABLE app.t (id INT AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL, \
                     c CHAR(120) NOT NULL, pad CHAR(60) NOT NULL, KEY (k))";
const CHECKSUM: &str =
    "SELECT CONCAT(COUNT(*), ' ', SUM(CRC32(CONCAT_WS(',', id, k, c, pad)))) FROM app.t";
/// The defaults of MySQL and TiDB differ.
const ACCEPTED: &str = "--accept-items=accounts,settings,substitutes";

/// # Errors
/// A program, the cutover or the rollback fails, or the former source ends with other rows than the
/// target.
pub async fn run(options: &Options, out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let n_rows: u64 = if options.quick { 100_000 } else { 1_000_000 };
    let version = if tidb::origin().is_some() { Version::TIDB } else { Version::MYSQL_8_4 };
    writeln!(out, "rollback by comparison: {n_rows} rows, from {version}")?;

    let servers = Box::pin(start_servers(version, n_rows)).await?;
    let folder = tempfile::tempdir()?;
    let members = cluster::Options { n_masters: 1, n_workers: 1, ..cluster::Options::default() };
    let cluster = Cluster::start(folder.path(), members).await?;
    migrate(&cluster, &servers).await?;
    cut_over(&cluster, "cutover", &["--no-reverse", ACCEPTED]).await?;

    let [source, target] = &servers;
    let insert =
        format!("INSERT INTO app.t SELECT id + {n_rows}, k, c, pad FROM app.t WHERE id % 100 = 2");
    let changes = [
        "UPDATE app.t SET k = k + 1 WHERE id % 100 = 0",
        "DELETE FROM app.t WHERE id % 100 = 1",
        &insert,
    ];
    target.execute(&changes).await?;

    let began = Instant::now();
    let report = cut_over(
        &cluster,
        "rollback",
        &["--method=compare", "--yes", "--max-downtime", "5m", ACCEPTED],
    )
    .await?;
    writeln!(out, "  command {:.1?}; {}", began.elapsed(), outage_text(&report))?;
    ensure!(
        source.text(CHECKSUM).await? == target.text(CHECKSUM).await?,
        "the former source has other rows"
    );

    // JSON has a 64-bit integer as a string.
    let downtime = report["cutover"]["downtimeMs"].to_string();
    let downtime_ms: f64 = downtime.trim_matches('"').parse().context("read the downtime")?;
    let what = format!("rollback by comparison, {n_rows} rows: pause, ms");
    verdicts.add(what, Goal::None, "", Series::from_iter([downtime_ms]));

    Ok(())
}

async fn start_servers(target: Version, n_rows: u64) -> Result<[Server; 2]> {
    let options = ServerOptions::default()
        .with("--innodb-redo-log-capacity=100M")
        .with("--innodb-buffer-pool-size=512M");
    let of_target =
        if target == Version::TIDB { ServerOptions::default() } else { options.clone() };
    let (source, target) = tokio::try_join!(
        Server::start(Version::MYSQL_8_4, options),
        Server::start(target, of_target.with_server_id(2))
    )?;

    for server in [&source, &target] {
        server
            .execute_as_root(&[
                "CREATE USER app IDENTIFIED BY 'app'",
                "GRANT SELECT, INSERT ON app.* TO app",
            ])
            .await?;
    }

    source.execute(&["CREATE DATABASE app", TABLE]).await?;
    for first in (0..n_rows).step_by(ROWS_PER_INSERT as usize) {
        let insert = format!(
            "INSERT INTO app.t WITH RECURSIVE s (n) AS (SELECT {first} + 1 \
             UNION ALL SELECT n + 1 FROM s WHERE n < {first} + {ROWS_PER_INSERT}) \
             SELECT n, n % 5000, LEFT(SHA2(n, 512), 120), LEFT(SHA2(n, 256), 60) FROM s"
        );
        source.execute(&[&insert]).await?;
    }

    Ok([source, target])
}
