//! Temporary database servers for tests: real MariaDB and MySQL processes in temporary folders on
//! 127.0.0.1.
//!
//! A server ends when its value is dropped. By default it has a row-based binlog with full images,
//! GTIDs, UTF-8, and `flush=2`, which loses nothing on SIGKILL (only on a power failure). Missing
//! programs are downloaded once (`tests/servers/get.sh` prints what and why to stderr). Errors
//! contain the server's own log.

pub mod delay_proxy;
pub mod greeting;
pub mod haproxy;
pub mod lossy_proxy;
pub mod mysqldump;
pub mod options;
pub mod printed_grants;
pub mod process;
pub mod replica;
pub mod s3;
pub mod sandbox;
pub mod snapshot;
pub mod source_proxy;
pub mod stand_in;
pub mod tidb;
pub mod tidb_cluster;
pub mod version;

use std::{
    net::Ipv4Addr,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

use anyhow::{Context, Result};
use dm_config::db::{DbConfig, Password};
use mysql_async::{Conn, Opts, OptsBuilder, prelude::Queryable};

pub use lossy_proxy::{Loss, LossyProxy};
pub use options::ServerOptions;
use process::Instance;
pub use version::{Programs, ServerKind, Version};

/// A running (or stopped) server.
#[derive(Debug)]
pub struct Server {
    version: Version,
    instance: Instance,
    /// The user and password that replace `root` and `dm` in a [`sandbox`].
    login: Option<(String, String)>,
    /// `dm` has only its [`printed_grants`].
    has_restricted_dm: AtomicBool,
    /// For the load balancer of a TiDB cluster: the ports of its tidb-servers.
    member_ports: Vec<u16>,
}

/// A MariaDB with defaults: `MariaDb::start().await?`.
#[derive(Debug)]
pub struct MariaDb;

/// A MySQL with defaults: `MySql::start().await?`.
#[derive(Debug)]
pub struct MySql;

impl MariaDb {
    pub async fn start() -> Result<Server> {
        Server::start(ServerKind::MariaDb, ServerOptions::default()).await
    }
}

impl MySql {
    pub async fn start() -> Result<Server> {
        Server::start(ServerKind::MySql, ServerOptions::default()).await
    }
}

impl Server {
    /// Password of the users `dm` and `root`: `dm` for `dm`, none for `root`.
    pub const DM_PASSWORD: &str = "dm";

    /// Starts a new server with an empty data folder and waits until it answers: of a kind, in the
    /// version that most tests run on, or of a version.
    pub async fn start(version: impl Into<Version>, options: ServerOptions) -> Result<Self> {
        let version = version.into();
        let instance = Instance::create(version, options, None).await?;
        Ok(Self::of(version, instance))
    }

    /// Starts a new server on a copy of a stopped server's data folder and waits until it answers.
    pub async fn start_from(
        version: impl Into<Version>,
        options: ServerOptions,
        data: &Path,
    ) -> Result<Self> {
        let version = version.into();
        let instance = Instance::create(version, options, Some(data)).await?;
        Ok(Self::of(version, instance))
    }

    fn of(version: Version, instance: Instance) -> Self {
        Self {
            version,
            instance,
            login: None,
            has_restricted_dm: AtomicBool::new(false),
            member_ports: Vec::new(),
        }
    }

    pub fn kind(&self) -> ServerKind {
        self.version.kind
    }

    pub fn version(&self) -> Version {
        self.version
    }

    /// The tool of its version that prints binlogs.
    pub fn binlog_tool(&self) -> &Path {
        self.instance.binlog_tool()
    }

    pub fn port(&self) -> u16 {
        self.instance.port()
    }

    /// The server's folder: data in `data/`, its log in `error.log`.
    pub fn dir(&self) -> &Path {
        self.instance.dir()
    }

    /// The process id; `None` when it does not run.
    pub fn pid(&self) -> Option<i32> {
        self.instance.pid()
    }

    /// Ends the server in order.
    pub async fn stop(&mut self) -> Result<()> {
        self.instance.stop().await
    }

    /// Ends it by SIGKILL.
    pub fn kill(&mut self) {
        self.instance.kill();
    }

    /// Freezes and thaws the whole server (SIGSTOP, SIGCONT).
    pub fn freeze(&self) -> Result<()> {
        self.instance.freeze()
    }

    pub fn thaw(&self) -> Result<()> {
        self.instance.signal(nix::sys::signal::Signal::SIGCONT)
    }

    /// Starts a stopped or killed server again, on the same port with the same data.
    pub async fn start_again(&mut self) -> Result<()> {
        self.instance.start().await
    }

    pub async fn restart(&mut self) -> Result<()> {
        self.stop().await?;
        self.start_again().await
    }

    /// Restarts the server with further arguments, which override earlier ones.
    ///
    /// # Errors
    /// It does not stop or start.
    pub async fn restart_with(&mut self, arguments: &[&str]) -> Result<()> {
        self.instance.arguments.extend(arguments.iter().map(ToString::to_string));
        self.restart().await
    }

    /// How the product reaches it, as user `dm` with all privileges or its [`printed_grants`].
    pub fn config(&self) -> DbConfig {
        self.config_as("dm", Self::DM_PASSWORD)
    }

    pub fn config_as(&self, user: &str, password: &str) -> DbConfig {
        DbConfig {
            host: Ipv4Addr::LOCALHOST.to_string(),
            port: self.port(),
            user: user.to_owned(),
            password: Password(password.to_owned()),
            // Tests of the logins cover both cases, and the others save the handshake.
            disables_tls: true,
            ..Default::default()
        }
    }

    /// `mysql://root@127.0.0.1:port`.
    pub fn root_dsn(&self) -> String {
        format!("mysql://root@127.0.0.1:{}", self.port())
    }

    pub fn root_opts(&self) -> Opts {
        self.login_or("root", "")
    }

    fn login_or(&self, user: &str, password: &str) -> Opts {
        match &self.login {
            Some((user, password)) => self.opts_as(user, password),
            None => self.opts_as(user, password),
        }
    }

    pub fn opts_as(&self, user: &str, password: &str) -> Opts {
        OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(self.port())
            .user(Some(user))
            .pass((!password.is_empty()).then_some(password))
            .prefer_socket(false)
            .into()
    }

    /// A connection as `root`.
    pub async fn root(&self) -> Result<Conn> {
        Conn::new(self.root_opts())
            .await
            .with_context(|| format!("connect to {} as root", self.version))
    }

    /// A connection without any setting of the product: as `dm`, or as `root` if `dm` has only its
    /// [`printed_grants`].
    pub async fn connect(&self) -> Result<Conn> {
        if self.has_restricted_dm.load(Ordering::Relaxed) {
            return self.root().await;
        }

        Conn::new(self.login_or("dm", Self::DM_PASSWORD))
            .await
            .with_context(|| format!("connect to {} as dm", self.version))
    }

    /// A [connection](Self::connect) in UTC that takes every value its columns can hold.
    pub async fn session(&self) -> Result<Conn> {
        let mut conn = self.connect().await?;
        conn.query_drop("SET NAMES utf8mb4").await?;
        conn.query_drop(
            "SET sql_big_selects = 1, time_zone = '+00:00', \
             sql_mode = 'NO_ENGINE_SUBSTITUTION,NO_AUTO_VALUE_ON_ZERO'",
        )
        .await?;

        Ok(conn)
    }

    /// Executes statements in one [`session`](Self::session).
    pub async fn execute(&self, statements: &[&str]) -> Result<()> {
        execute(self.session().await?, statements).await
    }

    /// Executes statements that `dm` has no privilege to.
    pub async fn execute_as_root(&self, statements: &[&str]) -> Result<()> {
        execute(self.root().await?, statements).await
    }

    /// Deletes the binlog files before this one. MariaDB keeps a file until InnoDB has written its
    /// log, and does not say so.
    pub async fn purge_binlogs_to(&self, file: &str) -> Result<()> {
        crate::wait::until("the purge", std::time::Duration::from_secs(60), || async {
            let mut root = self.root().await?;
            root.query_drop(format!(
                "FLUSH NO_WRITE_TO_BINLOG ENGINE LOGS; PURGE BINARY LOGS TO '{file}'"
            ))
            .await?;

            let first: Option<mysql_async::Row> = root.query_first("SHOW BINARY LOGS").await?;
            Ok(first
                .and_then(|row| row.get::<String, _>(0))
                .filter(|first| first == file)
                .map(drop))
        })
        .await
    }

    /// The number that a query gives; 0 for NULL and for no row.
    pub async fn number(&self, sql: &str) -> Result<u64> {
        let mut conn = self.session().await?;
        let number: Option<Option<u64>> =
            conn.query_first(sql).await.with_context(|| sql.to_owned())?;
        conn.disconnect().await?;
        Ok(number.flatten().unwrap_or_default())
    }

    /// The text that a query gives.
    pub async fn text(&self, sql: &str) -> Result<String> {
        let mut conn = self.session().await?;
        let text: Option<String> = conn.query_first(sql).await.with_context(|| sql.to_owned())?;
        conn.disconnect().await?;
        text.context("an answer")
    }
}

async fn execute(mut conn: Conn, statements: &[&str]) -> Result<()> {
    for sql in statements {
        conn.query_drop(*sql).await.with_context(|| sql.chars().take(300).collect::<String>())?;
    }
    conn.disconnect().await?;
    Ok(())
}
