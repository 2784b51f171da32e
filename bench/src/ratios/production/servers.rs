//! The servers of the production profile. Their files are generated once and kept in the cache.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, ServerOptions, Version, wait};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use tokio::process::Command;

use super::{LIMIT, spirit::Spirit};
use crate::ratios::data::{self, N_TABLES, SCHEMA};

/// The columns of sysbench's tables.
pub(super) const COLUMNS: &str = "(id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL, \
                                  c CHAR(120) NOT NULL, pad CHAR(60) NOT NULL)";
const SOURCE_ID: u32 = 1;
const TARGET_ID: u32 = 2;

#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub n_table_rows: u32,
    /// Of the backlog.
    pub n_transactions: u64,
    pub buffer_pool_mb: u64,
}

/// A source with a backlog in its binlog. The backlog's last transaction inserts row 0 into the
/// table `heartbeat`.
pub(super) struct Servers {
    pub source: Server,
    pub size: Size,
    folder: PathBuf,
}

impl Servers {
    pub(super) async fn start(is_quick: bool, out: &mut dyn Write) -> Result<Self> {
        let size = if is_quick {
            Size { n_table_rows: 75_000, n_transactions: 10_000, buffer_pool_mb: 32 }
        } else {
            Size { n_table_rows: 300_000, n_transactions: 30_000, buffer_pool_mb: 128 }
        };

        let suffix = if Spirit::is_available() { "-spirit" } else { "" };
        let folder = data::cache()?.join(format!("production-{}{suffix}", size.n_table_rows));
        if !folder.join("complete").exists() {
            writeln!(out, "generating {} (once)", folder.display())?;
            Box::pin(size.generate(&folder)).await?;
        }

        let source =
            Server::start_from(Version::MYSQL_8_4, size.options(SOURCE_ID), &folder.join("source"))
                .await?;

        Ok(Self { source, size, folder })
    }

    pub(super) async fn empty_target(&self) -> Result<Server> {
        Server::start(Version::MYSQL_8_4, self.size.options(TARGET_ID)).await
    }

    pub(super) async fn target_before_backlog(&self) -> Result<Server> {
        Server::start_from(
            Version::MYSQL_8_4,
            self.size.options(TARGET_ID),
            &self.folder.join("target"),
        )
        .await
    }

    /// Caches all data and does not sync its commits, so that disk stalls do not hide small
    /// differences in the worker.
    pub(super) async fn fast_target_before_backlog(&self) -> Result<Server> {
        let pool = format!("--innodb-buffer-pool-size={}M", 8 * self.size.buffer_pool_mb);
        let options = self.size.options(TARGET_ID).with(pool).with_flush(2).with("--sync-binlog=0");
        Server::start_from(Version::MYSQL_8_4, options, &self.folder.join("target")).await
    }

    /// Fails unless the target has the source's rows and indexes.
    pub(super) async fn verify(&self, target: &Server) -> Result<()> {
        let indexes = format!(
            "SELECT GROUP_CONCAT(table_name, index_name, column_name \
             ORDER BY table_name, index_name) FROM information_schema.statistics \
             WHERE table_schema = '{SCHEMA}' AND table_name LIKE 'sbtest%'"
        );
        let contents = async |server| {
            anyhow::Ok((data::checksums(server).await?, server.text(&indexes).await?))
        };

        let (expected, found) = tokio::try_join!(contents(&self.source), contents(target))?;
        ensure!(found == expected, "the target has {found:?}, and the source {expected:?}");
        Ok(())
    }
}

impl Size {
    fn options(self, server_id: u32) -> ServerOptions {
        ServerOptions::default()
            .with_server_id(server_id)
            .with_gtid(true)
            .with_flush(1)
            .with("--sync-binlog=1")
            .with("--binlog-expire-logs-seconds=0")
            .with("--innodb-buffer-pool-load-at-startup=OFF")
            .with(format!("--innodb-buffer-pool-size={}M", self.buffer_pool_mb))
            .with(format!("--innodb-redo-log-capacity={}M", 2 * self.buffer_pool_mb))
    }

    async fn generate(self, folder: &Path) -> Result<()> {
        if folder.exists() {
            fs::remove_dir_all(folder)?;
        }
        fs::create_dir_all(folder)?;

        let source = Server::start(Version::MYSQL_8_4, self.options(SOURCE_ID)).await?;
        let target = Server::start(Version::MYSQL_8_4, self.options(TARGET_ID)).await?;
        self.fill(&source).await?;

        // spirit can resume only from a checkpoint of its own.
        if Spirit::is_available() {
            Spirit::copy_and_checkpoint(&source, &target).await?;
        } else {
            self.fill(&target).await?;
        }

        self.write(&source, &format!("--time=0 --events={}", self.n_transactions)).await?;
        source.execute(&[&format!("INSERT INTO {SCHEMA}.heartbeat VALUES (0)")]).await?;

        for (mut server, name) in [(source, "source"), (target, "target")] {
            // Otherwise the purge would take place during each measurement.
            let history = "SELECT count FROM information_schema.innodb_metrics \
                           WHERE name = 'trx_rseg_history_len'";
            wait::until("the purge", LIMIT, || async {
                Ok((server.number(history).await? < 500).then_some(()))
            })
            .await?;

            server.stop().await?;
            output(Command::new("mv").arg(server.dir().join("data")).arg(folder.join(name)))
                .await?;
        }

        Ok(fs::write(folder.join("complete"), "")?)
    }

    /// Creates the same rows in every server. The binlog gets only a CREATE DATABASE that can be
    /// repeated.
    async fn fill(self, server: &Server) -> Result<()> {
        const UNLOGGED: &str = "SET sql_log_bin = 0, cte_max_recursion_depth = 1000000";

        let database = format!("CREATE DATABASE IF NOT EXISTS {SCHEMA}");
        let heartbeat = format!("CREATE TABLE {SCHEMA}.heartbeat (id INT PRIMARY KEY)");
        server.execute(&["RESET BINARY LOGS AND GTIDS", &database, UNLOGGED, &heartbeat]).await?;
        let n_rows = self.n_table_rows;

        // sysbench's strings consist of digits, so they spread over indexes of strings that begin
        // with a digit.
        let fill = async |table: String| {
            let insert = format!(
                "INSERT INTO {table} WITH RECURSIVE ids (id) AS \
                 (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < {n_rows}) SELECT id, \
                 CRC32(id) % {n_rows}, LEFT(CONCAT(REVERSE(CRC32(-id)), SHA2(id, 512)), 119), \
                 LEFT(CONCAT(REVERSE(CRC32(id / 2)), SHA2(id, 256)), 59) FROM ids"
            );
            let create = format!("CREATE TABLE {table} {COLUMNS}");
            let analyze = format!("ANALYZE TABLE {table}");
            server.execute(&[UNLOGGED, &create, &insert, &add_indexes(&table), &analyze]).await
        };

        try_join_all(tables().map(fill)).await?;
        let sql = format!(
            "SELECT SUM(data_length + index_length) >> 20 FROM information_schema.tables \
             WHERE table_schema = '{SCHEMA}'"
        );
        let data_mb = server.number(&sql).await?;
        ensure!(
            data_mb >= 4 * self.buffer_pool_mb,
            "{data_mb} MB are less than four times the buffer pool"
        );

        Ok(())
    }

    /// Runs sysbench's `oltp_write_only` on uniformly drawn rows, and returns the number of its
    /// transactions.
    pub(super) async fn write(self, source: &Server, flags: &str) -> Result<f64> {
        let arguments = format!(
            "oltp_write_only --db-driver=mysql --mysql-host=127.0.0.1 --mysql-user=root \
             --mysql-port={} --mysql-db={SCHEMA} --tables={N_TABLES} --table-size={} --threads=8 \
             --rand-type=uniform {flags} run",
            source.port(),
            self.n_table_rows
        );
        let report = output(Command::new("sysbench").args(arguments.split(' '))).await?;
        let count = report.split_whitespace().skip_while(|word| *word != "transactions:").nth(1);
        Ok(count.with_context(|| format!("sysbench has printed {report}"))?.parse()?)
    }
}

/// The qualified names of sysbench's tables.
pub(super) fn tables() -> impl Iterator<Item = String> {
    (1..=N_TABLES).map(|number| format!("{SCHEMA}.sbtest{number}"))
}

pub(super) fn add_indexes(table: &str) -> String {
    format!("ALTER TABLE {table} ADD INDEX k (k), ADD INDEX c (c), ADD INDEX pad (pad)")
}

/// Runs a program to its successful end, and returns its standard output.
pub(super) async fn output(command: &mut Command) -> Result<String> {
    let output =
        command.kill_on_drop(true).output().await.with_context(|| format!("run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} has failed: {output:?}");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Executes each script in a session of its own, all at once.
pub(super) async fn execute(target: &Server, scripts: &[Vec<String>]) -> Result<()> {
    let run = async |script: &Vec<String>| {
        target.execute(&script.iter().map(String::as_str).collect::<Vec<_>>()).await
    };
    try_join_all(scripts.iter().map(run)).await.map(drop)
}

/// The rows of a sysbench table in key order, each as a list of SQL literals.
pub(super) async fn row_literals(server: &Server, table: &str) -> Result<Vec<String>> {
    let select =
        format!("SELECT CONCAT_WS(',', id, k, QUOTE(c), QUOTE(pad)) FROM {table} ORDER BY id");
    Ok(server.session().await?.query(select).await?)
}
