//! Closes the connections to a tidb-server that hangs behind a load balancer.
//!
//! While a [`Watch`] exists, each new connection of its account to a TiDB is registered under the
//! server that it has reached. Each of these servers gets a probe: one more connection, which
//! repeats a trivial query. The probe decides, and never the duration of another statement.
//!
//! Callers see an ordinary lost connection. The server may still execute what it has received, so
//! the fence alone keeps the rows right. A server without a probe is not judged.
//!
//! The watch counts in rounds of one second. A client cannot choose its server behind a load
//! balancer, so a *search* logs in repeatedly until it reaches the servers that need a probe.
//! `health` decides when a probe is late and when its server hangs.
//!
//! Probes have a second job. One tidb-server allocates the IDs of all tables with `AUTO_ID_CACHE=1`
//! (the *counters*). If that server hangs, INSERTs hang on the healthy servers too, until
//! `id_service` makes them reconnect by killing a test INSERT.
//!
//! `tests/cases/topologies/hanging_server.rs` freezes real tidb-servers, including the one with the
//! counters.

mod health;
mod id_service;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use dm_config::db::DbConfig;
use dm_model::{ExponentialBackoff, error::Chain};
use dm_runtime::shared::{Subscription, Watches};
use futures::TryFutureExt as _;
use mysql_async::{Conn, prelude::Queryable};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tracing::{debug, info, warn};
use uuid::Uuid;

use self::health::Health;
use super::{Account, Session, Transport, account, background};
use crate::{
    Connector, Error, Packets, Purpose, Reader, Result, batch, query::typed, tidb_servers,
};

/// The table of the meta schema for [`test_counters_with`]. A takeover creates it.
pub const ID_PROBE_TABLE: &str = "dm_id_probe";

const ROUND: Duration = Duration::from_secs(1);
/// The processlist is read less often, because that visits all sessions of the server.
const ROUNDS_PER_PROCESSLIST: u64 = 2;
/// A search ends after so many logins that have reached servers with a working probe.
const MAX_SPARE_LOGINS: usize = 16;
/// Between searches that fail, for example because the load balancer drains the server.
const SEARCH_BACKOFF: ExponentialBackoff = ExponentialBackoff::new(ROUND, Duration::from_secs(60));

static WATCHES: Mutex<BTreeMap<Account, Weak<Watch>>> = Mutex::new(BTreeMap::new());
static TASKS: Watches<Uuid, ()> = Watches::new("tidb-servers");

/// `host:port` of the tidb-servers that are known to hang behind the address of `conn`.
pub fn hanging_servers(conn: &Conn) -> Vec<String> {
    let opts = conn.opts();
    let account = |user: &str| (opts.ip_or_hostname().to_owned(), opts.tcp_port(), user.to_owned());
    let Some(watch) = opts.user().and_then(|user| Watch::find(&account(user))) else {
        return Vec::new();
    };

    let servers = watch.cluster.servers.lock();
    let hanging = servers.iter().filter(|(_, server)| server.is_hanging());
    hanging.map(|(identity, _)| identity.name.clone()).collect()
}

/// Gives the watch of `db`, if there is one, a table whose only column is an AUTO_INCREMENT key
/// with `AUTO_ID_CACHE=1`. `table` is quoted.
pub fn test_counters_with(db: &DbConfig, table: &str) {
    if let Some(watch) = Watch::find(&account(db)) {
        *watch.cluster.insert_sql.lock() = Some(id_service::insert_sql(table));
    }
}

/// The watch of one account. It does nothing until a connection has found a TiDB.
#[derive(Debug)]
pub struct Watch {
    cluster: Arc<Cluster>,
    _task: Subscription<()>,
}

/// The tidb-servers that the account's connections have reached.
#[derive(Debug, Default)]
struct Cluster {
    /// Follows the latest registered connection, so that probes use a password that works.
    connector: Mutex<Option<Connector>>,
    servers: Mutex<BTreeMap<Identity, Server>>,
    /// The test INSERT of [`id_service`]. `None` until [`test_counters_with`] has named its table.
    insert_sql: Mutex<Option<String>>,
    /// Is notified when a server may have begun to need a probe.
    changed: Notify,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    /// `host:port`. In TiDB's security enhanced mode, every host is `localhost`.
    name: String,
    /// The ID of the server's process, which distinguishes servers with the same name.
    id: Option<String>,
}

#[derive(Debug, Default)]
struct Server {
    /// Aborting one of these tasks closes its connection.
    connections: Vec<AbortHandle>,
    probe: Option<Probe>,
}

/// Dropping it closes its connection.
#[derive(Debug)]
struct Probe {
    task: AbortHandle,
    connection: AbortHandle,
    health: Health,
}

impl Watch {
    /// Starts the watch of this account, or shares the one that runs.
    pub fn start(db: &DbConfig) -> Arc<Self> {
        let mut watches = WATCHES.lock();
        watches.retain(|_, watch| watch.strong_count() > 0);
        if let Some(watch) = watches.get(&account(db)).and_then(Weak::upgrade) {
            return watch;
        }

        let cluster = Arc::<Cluster>::default();
        let task = TASKS.subscribe(Uuid::new_v4(), |_| Arc::clone(&cluster).run());
        let watch = Arc::new(Self { cluster, _task: task });
        watches.insert(account(db), Arc::downgrade(&watch));

        watch
    }

    pub(super) fn find(account: &Account) -> Option<Arc<Self>> {
        WATCHES.lock().get(account)?.upgrade()
    }

    /// Connects, and registers the connection if it leads to a TiDB.
    pub(super) async fn connect(&self, connector: &Connector) -> Result<Conn> {
        // A connection that can be closed from outside passes through a proxy task. To spare MySQL
        // and MariaDB that cost, an ordinary connection first determines the product. The connector
        // is set only after a TiDB was found.
        let is_tidb = self.cluster.connector.lock().is_some();
        let transport = if is_tidb { Transport::Closable } else { Transport::Any };
        let mut session = connector.open(transport).await?;
        if !is_tidb && !session.is_tidb {
            return Ok(session.conn);
        }
        if session.proxy.is_none() {
            let _closed = session.conn.disconnect().await;
            session = connector.open(Transport::Closable).await?;
        }

        let (conn, connection, identity) = identify(session).await?;
        *self.cluster.connector.lock() = Some(Connector::new(connector.config(), Purpose::Check));

        let mut servers = self.cluster.servers.lock();
        let server = servers.entry(identity.clone()).or_default();
        server.on_answer(&identity);
        server.connections.push(connection);
        self.cluster.changed.notify_one();

        Ok(conn)
    }
}

impl Cluster {
    /// The task of a watch. It waits for the first connection to a TiDB, and never ends.
    async fn run(self: Arc<Self>) {
        self.changed.notified().await;

        let rounds = async {
            loop {
                sleep(ROUND).await;
                self.end_round();
                self.changed.notify_one();
            }
        };
        tokio::join!(rounds, self.keep_probes());
    }

    /// Forgets ended connections and probes, updates the health of the servers, and closes the
    /// connections to those that hang.
    fn end_round(&self) {
        let mut servers = self.servers.lock();
        for server in servers.values_mut() {
            server.connections.retain(|connection| !connection.is_finished());
            server.probe.take_if(|probe| probe.task.is_finished() || probe.health.is_expired());
        }

        let probes = servers.values_mut().filter_map(|server| server.probe.as_mut());
        health::end_round(probes.map(|probe| &mut probe.health).collect());

        for (identity, server) in servers.iter_mut() {
            if server.is_hanging() && !server.connections.is_empty() {
                warn!(
                    server = identity.name,
                    n_connections = server.connections.len(),
                    "a tidb-server does not answer; closing its connections"
                );
                server.connections.drain(..).for_each(|connection| connection.abort());
            }
        }
    }

    /// Searches whenever a server needs a probe. Servers that a search has missed are sought again
    /// after a backoff, or as soon as another server needs a probe.
    async fn keep_probes(self: &Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut backoff = SEARCH_BACKOFF;

        loop {
            while tasks.try_join_next().is_some() {}

            let sought = self.in_need_of_probe();
            if let Err(error) = self.search(&mut tasks).await {
                debug!(error = %Chain(&error), "cannot open a probe");
            }

            self.servers.lock().retain(|_, it| it.probe.is_some() || !it.connections.is_empty());
            let missed = &sought & &self.in_need_of_probe();
            for identity in &missed {
                info!(server = identity.name, "no new connection reaches a tidb-server");
            }

            let another_need = async {
                while self.in_need_of_probe().is_subset(&missed) {
                    self.changed.notified().await;
                }
            };

            if missed.is_empty() {
                backoff = SEARCH_BACKOFF;
                another_need.await;
            } else {
                let _elapsed = timeout(backoff.after_failure(), another_need).await;
            }
        }
    }

    fn in_need_of_probe(&self) -> BTreeSet<Identity> {
        let servers = self.servers.lock();
        let without_probe =
            servers.iter().filter(|(_, it)| !it.has_working_probe() && !it.is_hanging());
        without_probe.map(|(identity, _)| identity.clone()).collect()
    }

    /// Logs in until the load balancer has chosen the servers that need a probe. For a probe that
    /// is late, this shows whether only its connection is broken, and whether others answer.
    async fn search(self: &Arc<Self>, tasks: &mut JoinSet<()>) -> Result<()> {
        // These stay open, so that a load balancer that counts connections chooses other servers.
        let mut spare = Vec::new();

        while spare.len() < MAX_SPARE_LOGINS && !self.in_need_of_probe().is_empty() {
            let (conn, connection, identity) = self.open().await?;

            let mut servers = self.servers.lock();
            let server = servers.entry(identity.clone()).or_default();
            if server.has_working_probe() {
                spare.push(conn);
            } else {
                let task = tasks.spawn(Arc::clone(self).probe(conn, identity));
                server.probe = Some(Probe { task, connection, health: Health::default() });
            }
        }

        Ok(())
    }

    async fn open(&self) -> Result<(Conn, AbortHandle, Identity)> {
        let connector = self.connector.lock().clone();
        let connector = connector.expect("invariant: a server is known from a connection");
        let limit = connector.connect_timeout();

        let open = async { identify(connector.open(Transport::Closable).await?).await };
        let opened = timeout(limit, background::run(open)).await;
        opened.map_err(|_| Error::Timeout { seconds: limit.as_secs() })?
    }

    async fn probe(self: Arc<Self>, conn: Conn, identity: Identity) {
        let slowness = Notify::new();

        tokio::select! {
            biased;
            () = self.keep_asking(conn, &identity, &slowness) => {}
            () = self.keep_testing_counters(&identity, &slowness) => {}
        }
    }

    /// Queries the server once in each round, and notifies `slowness` while our user has slow
    /// statements there. Returns when the connection is lost or reaches another server.
    ///
    /// It sends a query instead of a ping, because a proxy may answer a ping by itself, or move the
    /// session to another server. An error of the server counts as an answer.
    async fn keep_asking(&self, mut conn: Conn, identity: &Identity, slowness: &Notify) {
        for round in 1_u64.. {
            sleep(ROUND).await;
            match server_name(&mut conn).await {
                Ok(name) if name == identity.name => {}
                Err(mysql_async::Error::Server(_)) => {}
                Ok(_) | Err(_) => return,
            }

            if let Some(server) = self.servers.lock().get_mut(identity) {
                server.on_answer(identity);
            }

            let insert = self.insert_sql.lock().clone();
            if round.is_multiple_of(ROUNDS_PER_PROCESSLIST)
                && let Some(insert) = insert
                && let Ok(true) = id_service::kill_slow_inserts(&mut conn, &insert).await
            {
                slowness.notify_one();
            }
        }
    }

    /// Sends the test INSERT after each notification of `slowness`. The INSERT has a connection of
    /// its own, because the probe must stay free to kill it.
    async fn keep_testing_counters(&self, identity: &Identity, slowness: &Notify) {
        let mut backoff = SEARCH_BACKOFF;

        loop {
            slowness.notified().await;
            let Some(mut conn) = self.connect_to(identity).await else {
                sleep(backoff.after_failure()).await;
                continue;
            };

            backoff = SEARCH_BACKOFF;
            while self.insert(&mut conn).await {
                slowness.notified().await;
            }
        }
    }

    /// Returns whether the connection can be used again.
    async fn insert(&self, conn: &mut Conn) -> bool {
        let Some(sql) = self.insert_sql.lock().clone() else { return true };
        matches!(conn.query_drop(sql).await, Ok(()) | Err(mysql_async::Error::Server(_)))
    }

    /// Logs in until the load balancer chooses `wanted`, and registers that connection.
    async fn connect_to(&self, wanted: &Identity) -> Option<Conn> {
        let mut spare = Vec::new();

        while spare.len() < MAX_SPARE_LOGINS {
            let (conn, connection, identity) = self.open().await.ok()?;
            if identity == *wanted {
                self.servers.lock().get_mut(wanted)?.connections.push(connection);
                return Some(conn);
            }
            spare.push(conn);
        }

        None
    }
}

impl Server {
    fn is_hanging(&self) -> bool {
        self.probe.as_ref().is_some_and(|probe| probe.health.is_hanging())
    }

    fn has_working_probe(&self) -> bool {
        self.probe.as_ref().is_some_and(|probe| !probe.health.is_late())
    }

    fn on_answer(&mut self, identity: &Identity) {
        if self.is_hanging() {
            info!(server = identity.name, "a tidb-server answers again");
        }

        if let Some(probe) = &mut self.probe {
            probe.health = Health::default();
        }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.task.abort();
        self.connection.abort();
    }
}

/// The connection of a closable session, the handle that closes it, and its server.
async fn identify(session: Session) -> Result<(Conn, AbortHandle, Identity)> {
    let Session { mut conn, proxy, .. } = session;
    let proxy = proxy.expect("invariant: a closable connection has a proxy");

    let reader = &mut Packets(&mut conn);
    let (name, id) = batch!(reader =>
        server_name(reader).map_err(Error::query("identify the tidb-server")),
        tidb_servers::own_id(reader),
    )?;

    Ok((conn, proxy, Identity { name, id }))
}

async fn server_name(conn: &mut impl Reader) -> mysql_async::Result<String> {
    let (host, port): (String, String) = typed::one(conn, "SELECT @@hostname, @@port").await?;
    Ok(format!("{host}:{port}"))
}
