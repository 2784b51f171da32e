//! dm-proxy: what an application notices of cutovers through it, and what it costs in between.

pub mod commands;
pub mod cost;
pub mod cutovers;
mod mirror;
mod workload;

use anyhow::Result;
use clap::ValueEnum;
use dm_tests::{
    Server, ServerOptions, Version,
    cluster::{self, Cluster},
    proxy::Proxy,
};
use mysql_async::Conn;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tempfile::TempDir;

use super::cutover::migrate;

/// The source and the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Pair {
    Mysql,
    Mariadb,
    MariadbMysql,
    /// Needs `TIDB_SERVER` or `TIDB_ADDR`. One cutover, because TiDB has no reverse replication.
    MysqlTidb,
}

/// A replicating task `app` with one master, one worker and one proxy.
struct Deployment {
    proxy: Proxy,
    cluster: Cluster,
    servers: [Server; 2],
    _folder: TempDir,
}

impl Deployment {
    async fn start(pair: Pair) -> Result<Self> {
        let orders =
            "CREATE TABLE orders (id BIGINT AUTO_INCREMENT PRIMARY KEY, client INT, n INT)";
        Self::with_tables(pair, &[orders.to_owned()]).await
    }

    /// `statements` create the tables in the source's database `app`.
    async fn with_tables(pair: Pair, statements: &[String]) -> Result<Self> {
        let (_, max_files) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, max_files, max_files)?;

        let (source, target) = match pair {
            Pair::Mysql => (Version::MYSQL_8_4, Version::MYSQL_8_4),
            Pair::Mariadb => (Version::MARIADB_10_11, Version::MARIADB_10_11),
            Pair::MariadbMysql => (Version::MARIADB_10_11, Version::MYSQL_8_4),
            Pair::MysqlTidb => (Version::MYSQL_8_4, Version::TIDB),
        };

        let servers: [Server; 2] =
            tokio::try_join!(start_server(source, 1), start_server(target, 2))?.into();
        let mut schema = vec!["CREATE DATABASE app COLLATE utf8mb4_general_ci", "USE app"];
        schema.extend(statements.iter().map(String::as_str));
        servers[0].execute(&schema).await?;

        let folder = tempfile::tempdir()?;
        let members =
            cluster::Options { n_masters: 1, n_workers: 1, ..cluster::Options::default() };
        let cluster = Cluster::start(folder.path(), members).await?;
        migrate(&cluster, &servers).await?;

        // A login to MariaDB does not reveal the password that MySQL's caching_sha2_password asks
        // for.
        std::fs::write(
            folder.path().join("passwords"),
            if pair == Pair::MariadbMysql { "app:app" } else { "" },
        )?;

        let proxy =
            Proxy::start(&cluster, "app", "proxy", &["--password-file", "passwords"]).await?;

        Ok(Self { proxy, cluster, servers, _folder: folder })
    }

    /// Opens sessions through the proxy, one after another.
    async fn connect(&self, n_sessions: u32) -> Result<Vec<Conn>> {
        let mut sessions = Vec::new();
        for _ in 0..n_sessions {
            sessions.push(Conn::new(self.proxy.opts_as("app", "app").db_name(Some("app"))).await?);
        }
        Ok(sessions)
    }
}

async fn start_server(version: Version, id: u32) -> Result<Server> {
    let mut options = ServerOptions::default().with_flush(1).with_server_id(id);
    if version != Version::TIDB {
        let redo_log =
            if version == Version::MYSQL_8_4 { "redo-log-capacity" } else { "log-file-size" };
        options = options.with("--max-connections=3100").with(format!("--innodb-{redo_log}=100M"));
        options = options.with("--innodb-buffer-pool-size=256M");
    }

    let server = Server::start(version, options).await?;
    server
        .execute_as_root(&["CREATE USER app IDENTIFIED BY 'app'", "GRANT ALL ON app.* TO app"])
        .await?;

    // Each of the cache's 16 instances opens every table.
    if version != Version::TIDB {
        server.execute_as_root(&["SET GLOBAL table_open_cache = 16000"]).await?;
    }

    Ok(server)
}
