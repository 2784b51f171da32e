//! The source of a subtask: what kind of server it is, and the ids under which the subtask connects
//! as a replica.
//!
//! A subtask may have several streams, each with a second connection to look ahead for later DDL.
//! All need distinct ids, because a source disconnects the older of two replicas with the same id.

use std::{sync::Arc, time::Duration};

use dm_config::{SubtaskConfig, db::DbConfig};
use dm_ddl::table::SourceCharsets;
use dm_fence::StreamId;
use dm_model::{
    BinlogPosition, ClusterId, Flavor, GtidSet, Location,
    error::{Class, Code, Level, Report, Retry, Scope},
    server::galera::Node,
};
use dm_mysql::{Borrowed, Connector, Purpose, ServerFacts, schema, time_zone::system_time_zone};
use dm_runtime::shared::Answers;
use mysql_async::Conn;

use crate::{charsets, log, log_error::of_ours, relayed::RelayLog, replica_id::ReplicaId};

pub const NO_BINLOG: Code = Code::new(
    11125,
    Class::Functional,
    Scope::Upstream,
    Level::High,
    "Please check that the binlog is enabled on the source and that the user may read its status.",
);

/// Lets concurrent callers share one query: reading the charsets of all databases is slow on a
/// server with many, and its subtasks often start together. Callers pass a maximum age of zero, so
/// nobody gets an answer from before its own call.
static DESCRIPTIONS: Answers<DbConfig, Description> = Answers::new();

type Description = (Arc<dm_ddl::Capabilities>, SourceCharsets, Vec<String>, ServerFacts);

/// The server's UUID and its binlog files. Every start asks for them.
static LOG_FILES: Answers<DbConfig, (String, Vec<schema::BinlogFile>)> = Answers::new();

/// The names of a source's binlog files, oldest first.
#[derive(Debug)]
pub struct LogListing {
    /// Those on the server or in the relay log.
    pub all: Vec<String>,
    pub on_server: Vec<String>,
}

/// The source server as it was when this run began.
#[derive(Debug, Clone)]
pub struct Source {
    pub connector: Connector,
    /// The server that rows are read from: the `read-replica`, else the same as `connector`.
    pub rows: Connector,
    /// With a `read-replica`: the subtask, all of whose tables the replica must have.
    pub(crate) replica_user: Option<Arc<SubtaskConfig>>,
    pub facts: ServerFacts,
    /// The configured flavor, else the server's.
    pub flavor: Flavor,
    pub charsets: SourceCharsets,
    pub capabilities: Arc<dm_ddl::Capabilities>,
    /// Names of the time zone that the server calls `SYSTEM`.
    pub system_zone: Vec<String>,
    pub relay: Option<Arc<dyn RelayLog>>,
    /// The server to which file names and offsets refer, if that may be a former one.
    server: Option<String>,
    /// The task reads by GTID set if there is one, else by file and offset.
    by_gtid: bool,
    replica_id: ReplicaId,
}

impl Source {
    /// Asks the server what it is, unless the task only loads a dump.
    pub async fn connect(
        config: &SubtaskConfig,
        cluster: &ClusterId,
        relay: impl RelayLog + 'static,
    ) -> dm_mysql::Result<Self> {
        let connector = Connector::new(&config.from, Purpose::SourceRead);
        Self::connect_with(connector, config, cluster, relay, &|_| ()).await
    }

    /// As [`Self::connect`], with a connector for `config.from`. `on_flavor` gets the source's
    /// flavor as soon as that is known, and possibly again.
    ///
    /// # Errors
    /// The login or a query fails.
    pub async fn connect_with(
        connector: Connector,
        config: &SubtaskConfig,
        cluster: &ClusterId,
        relay: impl RelayLog + 'static,
        on_flavor: &(impl Fn(Flavor) + Sync),
    ) -> dm_mysql::Result<Self> {
        let flavor_of = |facts: &ServerFacts| config.flavor.unwrap_or(facts.flavor);
        let (capabilities, charsets, system_zone, facts) = if config.mode.has_source() {
            let ask = Box::pin(async {
                let mut conn = connector.for_purpose(Purpose::Check).borrow().await?;
                on_flavor(flavor_of(&conn.facts().await?));
                describe(conn).await
            });
            let described = DESCRIPTIONS.get(config.from.clone(), Duration::ZERO, ask);
            Arc::unwrap_or_clone(described.await?)
        } else {
            let facts = ServerFacts::offline(config.flavor);
            (
                Arc::new(dm_mysql::capabilities::of_offline_source(&facts)),
                SourceCharsets::default(),
                Vec::new(),
                facts,
            )
        };

        on_flavor(flavor_of(&facts));
        let connector =
            if facts.galera.is_some() { connector.after_reading(facts.node()) } else { connector };

        Ok(Self {
            flavor: flavor_of(&facts),
            by_gtid: config.enable_gtid,
            replica_id: ReplicaId::new(cluster.as_str(), &config.id),
            relay: Some(Arc::new(relay)),
            server: None,
            rows: config
                .read_replica
                .as_ref()
                .map_or_else(|| connector.clone(), |it| Connector::new(it, Purpose::SourceRead)),
            replica_user: config.read_replica.is_some().then(|| Arc::new(config.clone())),
            connector,
            facts,
            charsets,
            capabilities,
            system_zone,
        })
    }

    /// Refuses every other server than `node` from now on, whatever its settings are.
    pub fn bind_to(&mut self, node: Node) {
        self.connector = self.connector.after_reading(node);
        if self.replica_user.is_none() {
            self.rows = self.connector.clone();
        }
    }

    /// The same server for another stream of the subtask, which needs ids of its own.
    pub fn for_stream(&self, stream: StreamId) -> Self {
        let mut source = self.clone();
        if stream != StreamId::MAIN {
            source.replica_id = self.replica_id.sibling(&stream.to_string());
        }

        source
    }

    /// For reading the files of `server`, which the relay log may still have after a failover.
    pub fn on_server(&self, server: &str) -> Self {
        Self { server: Some(server.to_owned()), ..self.clone() }
    }

    /// For reading the server's own files.
    pub fn without_relay(&self) -> Self {
        Self { relay: None, ..self.clone() }
    }

    /// A connection for queries.
    pub async fn check_connection(&self) -> dm_mysql::Result<Conn> {
        self.connector.for_purpose(Purpose::Check).connect().await
    }

    /// As [`Self::check_connection`], for a step of a start.
    ///
    /// # Errors
    /// The login fails.
    pub async fn borrow_connection(&self) -> dm_mysql::Result<Borrowed> {
        self.connector.for_purpose(Purpose::Check).borrow().await
    }

    /// The request to replicate from `location`. `above`: GTIDs that the target has beyond that
    /// location.
    pub fn replicate_from(&self, location: Location, above: Vec<GtidSet>) -> log::BinlogRequest {
        log::BinlogRequest { location, by_gtid: self.by_gtid, above, ..self.request() }
    }

    /// The request to read what comes after `location` while the replicated stream continues. It
    /// asks by GTID where that is possible.
    pub fn look_ahead_from(&self, location: Location) -> log::BinlogRequest {
        log::BinlogRequest {
            by_gtid: self.by_gtid,
            location,
            replica_id: self.replica_id.sibling("look-ahead"),
            ..self.request()
        }
    }

    /// The request to read a binlog file from its beginning.
    pub fn read_file(&self, file: &str) -> log::BinlogRequest {
        let location = Location::new(BinlogPosition::new(file, BinlogPosition::FIRST_OFFSET), None);
        log::BinlogRequest { location, ..self.request() }
    }

    /// As `read_file`, but on the look-ahead connection, beside the replicated stream. The engine's
    /// reader waits for this search, so it does not need that connection meanwhile.
    pub fn search_file(&self, file: &str) -> log::BinlogRequest {
        self.look_ahead_from(self.read_file(file).location)
    }

    fn request(&self) -> log::BinlogRequest {
        log::BinlogRequest {
            source: self.connector.clone(),
            flavor: self.flavor,
            location: Location::default(),
            by_gtid: false,
            replica_id: self.replica_id.clone(),
            above: Vec::new(),
            only_server: None,
            relay: self.relay.clone(),
            server: self.server.clone(),
            is_relayed: Default::default(),
            row_permits: Default::default(),
        }
    }

    /// The present end of its binlog.
    ///
    /// # Errors
    /// 11125 when it writes none.
    pub async fn end_of_log(&self) -> Result<Location, Report> {
        let asked = async {
            let mut conn = self.check_connection().await?;
            let status = schema::binlog_status(&mut conn, &self.facts).await;
            let _ = conn.disconnect().await;
            status
        };
        let status = asked.await.map_err(of_ours)?;

        status.ok_or_else(|| {
            Report::new(NO_BINLOG, Retry::Never, "the source has no binlog position")
        })
    }

    /// The names of the binlog files on the server or in the relay log, oldest first.
    pub async fn log_files(&self) -> Result<Vec<String>, Report> {
        Ok(self.log_listing().await?.all)
    }

    /// As [`log_files`](Self::log_files), and which of them the server itself has.
    ///
    /// # Errors
    /// The server does not list its files.
    pub async fn log_listing(&self) -> Result<LogListing, Report> {
        let ask = Box::pin(async {
            let mut conn = self.borrow_connection().await?;
            let answer = (conn.facts().await?.server_uuid, schema::binary_logs(&mut conn).await?);
            conn.give_back().await;
            Ok::<_, dm_mysql::Error>(answer)
        });

        let answer = LOG_FILES
            .get(self.connector.config().clone(), Duration::ZERO, ask)
            .await
            .map_err(of_ours)?;

        let (current, mut files) = Arc::unwrap_or_clone(answer);
        let server = self.server.as_ref().unwrap_or(&current);

        // The current server's files say nothing about a former server; only the relay log has
        // those.
        if *server != current {
            files.clear();
        }

        let on_server = files.iter().map(|file| file.name.clone()).collect();
        if let Some(relay) = &self.relay {
            let _reported_when_read = relay.ready().await;
            relay.add_files(server, &mut files);
        }

        Ok(LogListing { all: files.into_iter().map(|file| file.name).collect(), on_server })
    }
}

async fn describe(mut conn: Borrowed) -> dm_mysql::Result<Description> {
    let facts = conn.facts().await?;
    let capabilities = dm_mysql::capabilities::of_source(&mut conn, &facts).await?;
    let charsets = charsets::read(&mut conn).await?;
    let system_zone = Box::pin(system_time_zone(&mut conn, &facts)).await?;
    conn.give_back().await;

    Ok((Arc::new(capabilities), charsets, system_zone, facts))
}
