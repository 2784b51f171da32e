//! Reads the sessions, transactions and statements of every tidb-server that answers. A write block
//! needs them if the application leaves a TiDB cluster, as in a rollback, which must also work
//! while some servers are down.
//!
//! TiDB's `cluster_` tables ask each listed server, and wait for a frozen or dead one for minutes.
//! While they do not answer, DM logs in to each server and reads its local tables. It tries the
//! server's advertised address, and the configured one, behind which there may be a load balancer.
//! A server that has left the list is not contacted: it registers again as soon as it runs.
//! `tests/cases/rollback/tidb_servers.rs` freezes and kills servers, including the owner of the
//! AUTO_INCREMENT counters.
//!
//! A probe in this file finds out which servers answer.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use dm_config::db::DbConfig;
use dm_cutover_rules::known_servers::ProbeResult;
use dm_model::{
    TableName,
    error::{Class, Code, Coded, Level, Retry, Scope},
};
use dm_mysql::{
    Error, Result,
    connector::server_watch::{self, Watch},
    error_number::is_table_denied,
    inspector::Inspector,
    tidb_servers::TidbServer,
};
use dm_runtime::clock;
use futures::{
    StreamExt,
    future::{join_all, select_ok, try_join_all},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use tokio::{
    io::AsyncReadExt,
    net::TcpStream,
    time::{Instant, sleep, timeout, timeout_at},
};

/// A server that does not answer a login or a trivial query for so long is silent.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);
/// A large statement summary takes seconds.
const QUERY_LIMIT: Duration = Duration::from_secs(15);
/// Longer than the 60 s in which TiDB replaces a dead owner of the AUTO_INCREMENT counters.
const DEFINITION_LIMIT: Duration = Duration::from_secs(75);
/// How long the `cluster_` tables may take before DM also logs in to each server.
const HEAD_START: Duration = Duration::from_millis(300);
/// The pause before another login is begun beside one that has no answer yet.
const LOGIN_STAGGER: Duration = Duration::from_millis(750);
/// The warnings by which a `cluster_` table reports that it has left a server out.
const OMITTED: [u16; 3] = [1105, 9002, 9012];

/// The connections to one TiDB cluster. They are opened at the first use, and after a call has
/// failed or was dropped.
pub struct Cluster {
    config: DbConfig,
    /// Taken out while it is in use.
    view: Mutex<Option<View>>,
    /// From the first probe on, so that no connection of this process waits for a frozen server.
    watches: OnceLock<Vec<Arc<Watch>>>,
}

/// The servers that TiDB lists, and DM's connections to those that answer.
#[derive(Default)]
struct View {
    listed: Vec<Listed>,
    /// Either one for all servers, or one for each that answers.
    links: Vec<Link>,
}

/// A connection that reads either the local tables of one tidb-server, or the `cluster_` tables for
/// all.
struct Link {
    connection: Inspector,
    /// `None`: it reads the `cluster_` tables.
    server: Option<String>,
}

/// A row of `tidb_servers_info`.
struct Listed {
    id: String,
    /// `host:port`, or the ID if TiDB hides the addresses.
    name: String,
    /// Its name in the `cluster_` tables.
    instance: String,
    /// The connection settings for its advertised address. `None` if TiDB hides the addresses.
    login: Option<DbConfig>,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error("{0} has stopped answering")]
    Silence(String),
    #[error("TiDB has not answered SHOW CREATE TABLE within {} s", DEFINITION_LIMIT.as_secs())]
    NoDefinition,
}

impl Coded for Problem {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Silence(_) => (
                62604,
                "Repeat the command. DM then leaves out the tidb-servers that do not answer, and \
                 a rollback names them in its plan.",
            ),
            Self::NoDefinition => (
                63484,
                "Kill the process of the tidb-server that hangs, and repeat the command. The \
                 others wait for it, because it has the AUTO_INCREMENT counters. If you cannot \
                 reach its host, restart the others.",
            ),
        };

        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}

impl Cluster {
    pub fn new(config: &DbConfig) -> Self {
        Self { config: config.clone(), view: Mutex::default(), watches: OnceLock::new() }
    }

    /// Finds out which servers answer now. Later queries cover these. It takes seconds only if a
    /// listed server is silent.
    ///
    /// # Errors
    /// No server answers, or the login is refused.
    pub async fn probe_servers(&self) -> Result<ProbeResult> {
        self.watches.get_or_init(|| watch(&self.config));

        let began_at = clock::wall();
        let earlier = self.view.lock().take().unwrap_or_default();
        let view = Box::pin(View::renew(&self.config, earlier.links)).await?;

        let listed: BTreeSet<String> = view.listed.iter().map(|it| it.name.clone()).collect();
        let answering = view.answering();
        *self.view.lock() = Some(view);

        Ok(ProbeResult {
            began_at,
            ended_at: clock::wall(),
            silent: &listed - &answering,
            answering,
        })
    }

    /// The servers that the last query has covered.
    pub(crate) fn answering(&self) -> BTreeSet<String> {
        self.view.lock().as_ref().map(View::answering).unwrap_or_default()
    }

    /// The distinct rows of a `table` of `information_schema`, each with the name of its server.
    /// NULL is empty.
    ///
    /// # Errors
    /// A server has stopped answering since the last [probe](Self::probe_servers).
    pub async fn rows<const N: usize>(
        &self,
        columns: &str,
        table: &str,
        condition: &str,
    ) -> Result<Vec<(String, [String; N])>> {
        let mut view = self.take().await?;
        let reads = view.links.iter_mut().map(|link| link.rows(columns, table, condition));
        let mut rows: Vec<_> = try_join_all(reads).await?.into_iter().flatten().collect();

        for (server, _) in &mut rows {
            if let Some(listed) = view.listed.iter().find(|it| it.instance == *server) {
                server.clone_from(&listed.name);
            }
        }
        *self.view.lock() = Some(view);

        Ok(rows)
    }

    /// Kills connections, each given by its ID and a description for the log. Does not wait until
    /// they are gone.
    ///
    /// # Errors
    /// As for [`rows`](Self::rows), or DM's user may not kill them.
    pub async fn kill(&self, connections: &[(u64, String)]) -> Result<()> {
        if connections.is_empty() {
            return Ok(());
        }

        let mut view = self.take().await?;
        try_join_all(view.links.iter_mut().map(|link| link.kill(connections))).await?;
        *self.view.lock() = Some(view);

        Ok(())
    }

    async fn take(&self) -> Result<View> {
        let kept = self.view.lock().take();
        match kept {
            Some(view) => Ok(view),
            None => Box::pin(View::renew(&self.config, Vec::new())).await,
        }
    }
}

/// While the result exists, new connections to `config` are closed if their tidb-server hangs.
pub fn watch(config: &DbConfig) -> Vec<Arc<Watch>> {
    config.servers().iter().map(Watch::start).collect()
}

/// As [`watch`]. If DM's statements wait for a frozen owner of the AUTO_INCREMENT counters, the
/// result also makes their server turn to the new owner.
pub fn watch_with_counters(config: &DbConfig, meta_schema: &str) -> Vec<Arc<Watch>> {
    let watches = watch(config);

    let table = TableName::new(meta_schema, server_watch::ID_PROBE_TABLE).to_string();
    for server in config.servers() {
        server_watch::test_counters_with(&server, &table);
    }

    watches
}

/// [`Inspector::create_tables`] with a limit for TiDB. For a table with `AUTO_ID_CACHE=1`, a
/// tidb-server asks the owner of the counters, and waits for a frozen one forever unless
/// [`watch_with_counters`] intervenes.
pub(crate) async fn create_tables(
    server: &mut Inspector,
    tables: &[&TableName],
) -> Result<Vec<Option<String>>> {
    if !server.facts().is_tidb {
        return server.create_tables(tables).await;
    }

    let shown = timeout(DEFINITION_LIMIT, server.create_tables(tables)).await;
    shown.map_err(|_| Error::caller(Retry::Never, Problem::NoDefinition))?
}

/// Whether the server with this name greets a client. No password is sent.
pub async fn accepts_clients(name: &str) -> bool {
    let greeting = async { TcpStream::connect(name).await?.read_u8().await };
    matches!(timeout(ANSWER_LIMIT, greeting).await, Ok(Ok(_)))
}

/// Returns the result of the first of several staggered logins that gets an answer, because a load
/// balancer may send some to a frozen or dead server. A refused login is not repeated.
pub(crate) async fn connect_any(config: &DbConfig) -> Result<Inspector> {
    let logins = (0..3).map(|n_earlier| {
        Box::pin(async move {
            sleep(LOGIN_STAGGER * n_earlier).await;
            match Inspector::connect(config).await {
                Err(error) if error.number().is_none() && !error.is_refused_password() => {
                    Err(error)
                }
                answer => Ok(answer),
            }
        })
    });

    select_ok(logins).await?.0
}

impl View {
    /// Keeps those of `links` that still answer, and opens what is missing.
    async fn renew(config: &DbConfig, links: Vec<Link>) -> Result<Self> {
        let mut view = Self::default();
        let checks = links.into_iter().map(|link| timeout(ANSWER_LIMIT, link.check(config)));
        for checked in join_all(checks).await.into_iter().flatten().flatten() {
            view.add(checked);
        }

        if view.links.is_empty() {
            let first = async { Link::for_one(connect_any(config).await?, config).await };
            let first = timeout(2 * ANSWER_LIMIT, Box::pin(first)).await;
            view.add(first.map_err(|_| silence(None))??);
        }

        if !view.is_complete() {
            view.complete(config).await;
        }
        if view.links.is_empty() { Err(silence(None)) } else { Ok(view) }
    }

    /// Tries to reach the listed servers that no link covers, for at most `ANSWER_LIMIT`.
    async fn complete(&mut self, config: &DbConfig) {
        let answering = self.answering();
        let missing = self.listed.iter().filter(|server| !answering.contains(&server.name));
        let advertised = missing.filter_map(|server| server.login.clone());

        // A round-robin load balancer sends one of these logins to each server. The final `None`
        // stands for the link to the `cluster_` tables.
        let configured = config.servers().into_iter().cycle().take(2 * self.listed.len());
        let addresses = advertised.chain(configured).map(Some).chain([None]);

        let mut attempts: FuturesUnordered<_> =
            addresses.map(|address| Box::pin(Link::open(config, address))).collect();

        let deadline = Instant::now() + ANSWER_LIMIT;
        while !self.is_complete()
            && let Ok(Some(attempt)) = timeout_at(deadline, attempts.next()).await
        {
            if let Ok(opened) = attempt {
                self.add(opened);
            }
        }
    }

    /// Adds a link, together with the list of servers that it has read. A link for all servers
    /// replaces the others.
    fn add(&mut self, (link, listed): (Link, Vec<Listed>)) {
        // An advertised address may lead into another cluster.
        let is_known = |server: &Listed| self.listed.iter().any(|known| known.id == server.id);
        if !self.listed.is_empty() && !listed.iter().any(is_known) {
            return;
        }

        self.listed = listed;
        match &link.server {
            None => self.links = vec![link],
            Some(name) => {
                let is_listed = self.listed.iter().any(|it| it.name == *name);
                if is_listed && !self.answering().contains(name) {
                    self.links.push(link);
                }
            }
        }
    }

    fn answering(&self) -> BTreeSet<String> {
        let is_covered = |name: &String| {
            self.links.iter().any(|link| link.server.as_ref().is_none_or(|own| own == name))
        };
        self.listed.iter().map(|server| server.name.clone()).filter(is_covered).collect()
    }

    fn is_complete(&self) -> bool {
        let answering = self.answering();
        !self.links.is_empty() && self.listed.iter().all(|it| answering.contains(&it.name))
    }
}

impl Link {
    /// Opens a link to the server at `address`, or without an address a link for all servers.
    async fn open(config: &DbConfig, address: Option<DbConfig>) -> Result<(Self, Vec<Listed>)> {
        let Some(address) = address else {
            let link = Self { connection: connect_any(config).await?, server: None };
            return link.check(config).await;
        };

        sleep(HEAD_START).await;
        Self::for_one(Box::pin(Inspector::connect(&address)).await?, config).await
    }

    async fn for_one(mut connection: Inspector, config: &DbConfig) -> Result<(Self, Vec<Listed>)> {
        let listed = list(&mut connection, config).await?;
        let own_id = connection.tidb_server_id().await?;

        let own = listed.iter().find(|server| Some(&server.id) == own_id.as_ref());
        let name = own.map(|server| server.name.clone()).unwrap_or_default();

        Ok((Self { connection, server: Some(name) }, listed))
    }

    /// Checks that the link answers, and reads the list of servers. The list is read last, because
    /// the `cluster_` tables also begin to answer when a frozen server leaves it; an older list
    /// would count that server as answering.
    async fn check(mut self, config: &DbConfig) -> Result<(Self, Vec<Listed>)> {
        self.rows::<0>("1", "processlist", "TRUE").await?;
        let listed = list(&mut self.connection, config).await?;

        Ok((self, listed))
    }

    async fn rows<const N: usize>(
        &mut self,
        columns: &str,
        table: &str,
        condition: &str,
    ) -> Result<Vec<(String, [String; N])>> {
        let Self { connection, server } = self;
        let (instance, prefix) =
            if server.is_some() { ("''", "") } else { ("instance", "cluster_") };

        // A server that was killed and started again is listed twice for a while, and asked twice.
        let sql = format!(
            "SELECT DISTINCT {instance}, {columns} FROM information_schema.{prefix}{table} \
             WHERE {condition}"
        );

        let mut rows = Vec::new();
        let take = |_, row: &[Option<&[u8]>]| {
            let text = |idx: usize| {
                String::from_utf8_lossy(row.get(idx).copied().flatten().unwrap_or(b"")).into_owned()
            };
            let name = server.clone().unwrap_or_else(|| text(0));
            rows.push((name, std::array::from_fn(|idx| text(idx + 1))));
        };

        let read = Box::pin(async {
            // Only a `cluster_` table can leave a server out, and it then gives a warning.
            if connection.read_results(&sql, 1, take).await? == [true] || server.is_some() {
                return Ok(());
            }

            let warnings: Vec<(String, u16, String)> = connection.query("SHOW WARNINGS").await?;
            let is_partial = warnings.iter().any(|(_, number, _)| OMITTED.contains(number));
            if is_partial { Err(silence(None)) } else { Ok(()) }
        });
        timeout(QUERY_LIMIT, read).await.map_err(|_| silence(server.as_deref()))??;

        Ok(rows)
    }

    /// Kills only the connections that it sees, so that no KILL is forwarded to a silent server.
    async fn kill(&mut self, connections: &[(u64, String)]) -> Result<()> {
        let present = self.rows("id", "processlist", "TRUE").await?;
        let present: BTreeSet<u64> =
            present.into_iter().filter_map(|(_, [id])| id.parse().ok()).collect();

        let kills: Vec<_> = connections
            .iter()
            .filter(|(id, _)| present.contains(id))
            .map(|(id, shown)| (format!("KILL {id}"), format!("KILL {id} -- {shown}")))
            .collect();
        if kills.is_empty() {
            return Ok(());
        }

        let killed = timeout(QUERY_LIMIT, self.connection.change_all(&kills)).await;
        killed.map_err(|_| silence(self.server.as_deref()))?
    }
}

async fn list(connection: &mut Inspector, config: &DbConfig) -> Result<Vec<Listed>> {
    // Some plans of TiDB Cloud hide the list. DM then relies on the `cluster_` tables alone.
    let mut servers = match connection.tidb_servers().await {
        Err(error) if error.is_absent() || error.number().is_some_and(is_table_denied) => {
            Vec::new()
        }
        listed => listed?,
    };

    // BR registers itself with this host, and serves no clients.
    servers.retain(|server| server.host.as_deref() != Some("<nil>"));

    let listed = servers.into_iter().map(|TidbServer { id, host, port, status_port }| {
        let at = |port| Some(DbConfig { host: host.clone()?, port, ..config.clone() });
        let address = |port| at(port).map_or_else(|| id.clone(), |config| config.address());
        let name = format!("{:.300}", address(port)).replace(char::is_control, "?");

        Listed { name, instance: address(status_port), login: at(port), id }
    });

    Ok(listed.collect())
}

fn silence(server: Option<&str>) -> Error {
    let server =
        server.map_or_else(|| "a tidb-server".to_owned(), |it| format!("tidb-server {it}"));
    Error::caller(Retry::Backoff, Problem::Silence(server))
}
