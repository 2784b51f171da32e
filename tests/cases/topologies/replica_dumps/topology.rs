//! A primary with two replicas, one of which is dumped and may have a second primary. All servers
//! have the same binlog file names.

use anyhow::{Result, ensure};
use dm_tests::{Pair, Server, ServerKind, ServerOptions, Version, pair::end_of_log};
use rand::{RngExt, rngs::StdRng};

/// What has happened to the dumped replica.
#[derive(Debug, Default)]
pub(super) struct History {
    /// `log_slave_updates`.
    pub(super) logs_updates: bool,
    pub(super) was_primary: bool,
    pub(super) has_other_primary: bool,
    /// It has executed a transaction of its own, which changes no migrated table.
    pub(super) has_errant: bool,
    /// The primaries write in that many of MariaDB's domains besides 0.
    pub(super) n_extra_domains: u32,
}

/// The server that is the task's source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Primary,
    Dumped,
    Sibling,
}

pub(super) struct Topology {
    /// The primary and the target.
    pub(super) pair: Pair,
    pub(super) dumped: Server,
    sibling: Server,
    other_primary: Server,
    pub(super) has_gtids: bool,
}

impl Topology {
    pub(super) async fn start(version: Version, has_gtids: bool) -> Result<Self> {
        // MariaDB's strict mode would stop a replica after an errant transaction.
        let options =
            ServerOptions::default().with_gtid(has_gtids && version.kind == ServerKind::MySql);
        let start = |id| Server::start(version, options.clone().with_server_id(id));
        let (primary, dumped, sibling, other_primary, target) = tokio::try_join!(
            start(11),
            start(12),
            start(13),
            start(14),
            Server::start(Version::MARIADB_10_11, ServerOptions::default())
        )?;

        let mut pair = Pair::between(primary, target);
        pair.mode = "load&sync";
        pair.sections = "block-allow-list: {b: {do-dbs: [shop]}}".to_owned();

        Ok(Self { pair, dumped, sibling, other_primary, has_gtids })
    }

    pub(super) fn server(&self, role: Role) -> &Server {
        match role {
            Role::Primary => &self.pair.source,
            Role::Dumped => &self.dumped,
            Role::Sibling => &self.sibling,
        }
    }

    /// The servers whose binlog has all changes, with each possible value of `enable-gtid`.
    pub(super) fn sources(&self, history: &History) -> Vec<(Role, bool)> {
        let mut roles = vec![Role::Primary, Role::Sibling];
        if history.logs_updates {
            roles.push(Role::Dumped);
        }

        let all = roles.into_iter().flat_map(|role| [(role, false), (role, true)]);
        all.filter(|(_, by_gtid)| self.has_gtids || !by_gtid).collect()
    }

    /// Empties the servers, and runs the history up to the dump.
    pub(super) async fn create(&mut self, history: &History, rng: &mut StdRng) -> Result<()> {
        let logs_updates = format!("--log-slave-updates={}", u8::from(history.logs_updates));
        self.dumped.restart_with(&[&logs_updates]).await?;
        self.reset().await?;

        let Self { pair: Pair { source: primary, .. }, dumped, sibling, other_primary, .. } =
            &*self;
        follow(primary, sibling, "").await?;

        let create =
            ["CREATE DATABASE shop COLLATE utf8mb4_bin", "CREATE TABLE shop.t (n INT, s TEXT)"];
        if history.was_primary {
            follow(dumped, primary, "").await?;
            dumped.execute(&create).await?;
            insert(dumped, history, rng).await?;
            catch_up(dumped, primary, "").await?;

            primary.execute(&["STOP SLAVE", "RESET SLAVE ALL"]).await?;
            follow(primary, dumped, "").await?;
        } else {
            follow(primary, dumped, "").await?;
            primary.execute(&create).await?;
        }
        self.write(history, rng).await?;

        if history.has_other_primary {
            follow(other_primary, dumped, "other").await?;
            other_primary.execute(&[&in_domain(9, "CREATE DATABASE other")]).await?;
            catch_up(other_primary, dumped, "other").await?;
        }
        if history.has_errant {
            dumped.execute(&["CREATE DATABASE errant"]).await?;
        }
        if rng.random() {
            self.write(history, rng).await?;
        }

        Ok(())
    }

    /// Inserts rows in the primary, and waits for the replicas.
    pub(super) async fn write(&self, history: &History, rng: &mut StdRng) -> Result<()> {
        let primary = &self.pair.source;
        insert(primary, history, rng).await?;

        for replica in [&self.dumped, &self.sibling] {
            catch_up(primary, replica, "").await?;
            if rng.random_bool(0.2) {
                replica.execute(&["FLUSH BINARY LOGS"]).await?;
            }
        }

        Ok(())
    }

    async fn reset(&self) -> Result<()> {
        for server in [&self.dumped, &self.sibling, &self.pair.source, &self.other_primary] {
            let stop: &[&str] = match server.kind() {
                ServerKind::MariaDb => &[
                    "STOP ALL SLAVES",
                    // Only a channel that exists can be reset.
                    "CHANGE MASTER 'other' TO MASTER_HOST = 'none'",
                    "RESET SLAVE 'other' ALL",
                    "SET GLOBAL gtid_slave_pos = ''",
                ],
                ServerKind::MySql => &["STOP SLAVE"],
            };
            server.execute(stop).await?;

            for database in ["shop", "other", "errant"] {
                server.execute(&[&format!("DROP DATABASE IF EXISTS {database}")]).await?;
            }
            server.execute(&["RESET SLAVE ALL", "RESET MASTER"]).await?;
        }

        Ok(())
    }
}

async fn insert(server: &Server, history: &History, rng: &mut StdRng) -> Result<()> {
    for _ in 0..rng.random_range(1..5) {
        let number: i32 = rng.random();
        let length = rng.random_range(0..40);
        let sql = format!("INSERT INTO shop.t VALUES ({number}, REPEAT('x', {length}))");
        server.execute(&[&in_domain(rng.random_range(0..=history.n_extra_domains), &sql)]).await?;

        if rng.random_bool(0.1) {
            server.execute(&["FLUSH BINARY LOGS"]).await?;
        }
    }

    Ok(())
}

/// MySQL ignores the comment.
fn in_domain(domain: u32, sql: &str) -> String {
    format!("/*M! SET STATEMENT gtid_domain_id = {domain} FOR */ {sql}")
}

/// Replicates from the end of the primary's binlog, by file and offset.
async fn follow(primary: &Server, replica: &Server, channel: &str) -> Result<()> {
    let end = end_of_log(primary).await?.position;
    let option = match primary.kind() {
        ServerKind::MariaDb => "MASTER_USE_GTID = no",
        ServerKind::MySql => "GET_MASTER_PUBLIC_KEY = 1",
    };
    let change = format!(
        "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {}, MASTER_USER = 'dm', \
         MASTER_PASSWORD = 'dm', MASTER_LOG_FILE = '{}', MASTER_LOG_POS = {}, {option} \
         FOR CHANNEL '{channel}'",
        primary.port(),
        end.file,
        end.offset
    );

    replica.execute(&[&change, &format!("START SLAVE FOR CHANNEL '{channel}'")]).await
}

async fn catch_up(primary: &Server, replica: &Server, channel: &str) -> Result<()> {
    let end = end_of_log(primary).await?.position;
    let wait = format!("MASTER_POS_WAIT('{}', {}, 60, '{channel}')", end.file, end.offset);
    ensure!(replica.number(&format!("SELECT {wait} >= 0 IS TRUE")).await? == 1, "{wait} failed");
    Ok(())
}
