//! Connects to the source as a replica. Every binlog stream that a worker gets from a server is
//! opened here.

use std::time::Duration;

use dm_model::{BinlogPosition, Flavor, gtid::mariadb};
pub use dm_mysql::replica::{DumpStart, Events};
use dm_mysql::{Connector, Purpose, ServerFacts, ServerIdentity, replica::Replica};

/// Why a stream was not opened. Each reader reports it under its own error code.
#[derive(Debug)]
pub enum OpenError {
    Connect(dm_mysql::Error),
    Request(mysql_async::Error),
    /// The address leads to another server than before, on which positions mean something else.
    OtherServer,
}

impl OpenError {
    /// `None` for [`Self::OtherServer`].
    pub fn into_cause(self) -> Option<dm_mysql::Error> {
        match self {
            Self::Connect(error) => Some(error),
            Self::Request(source) => {
                Some(dm_mysql::Error::Query { doing: "open the binlog", source })
            }
            Self::OtherServer => None,
        }
    }
}

/// A request for the binlog of one particular server.
#[derive(Debug)]
pub struct Dump<'a> {
    pub(crate) source: &'a Connector,
    pub(crate) server: ServerIdentity,
    pub(crate) flavor: Flavor,
    /// The connection counts as lost after this long without a message.
    pub(crate) silence: Duration,
    /// How often an idle source sends a heartbeat. It notices that a stream was closed only when it
    /// sends one.
    pub(crate) heartbeat: Duration,
    /// The server ID under which the stream registers. A source closes the older of two streams
    /// with the same ID or UUID. See `kill_zombie_dump_threads` in the servers' source code.
    pub(crate) server_id: u32,
    /// The UUID under which the stream registers. It is always set, because MySQL 5.7.20 answers
    /// SHOW SLAVE HOSTS with a malformed row if a stream has none. See the pull request
    /// go-mysql-org/go-mysql#656.
    pub(crate) replica_uuid: String,
    /// The GTIDs after which a MariaDB stream begins. MariaDB takes them from a session variable,
    /// and not from the dump request (MariaDB manual, "5-Replica Registration").
    pub(crate) mariadb_gtids: Option<&'a mariadb::Set>,
}

impl<'a> Dump<'a> {
    /// A request to the server that `facts` describes, with a heartbeat each second. Its server ID
    /// is random, and above the range from which replication takes its IDs, so that it cannot end a
    /// subtask's stream. The connection counts as lost after `silence` without a message.
    pub fn new(source: &'a Connector, facts: &ServerFacts, silence: Duration) -> Self {
        Self {
            source,
            server: facts.identity(),
            flavor: facts.flavor,
            silence,
            heartbeat: Duration::from_secs(1),
            server_id: u32::MAX - rand::random_range(0..1_u32 << 25),
            replica_uuid: uuid::Uuid::from_u128(rand::random()).to_string(),
            mariadb_gtids: None,
        }
    }

    /// Opens the stream. If the server does not have `start`, reading the first event fails.
    pub async fn open(self, start: &DumpStart) -> Result<Events, OpenError> {
        let mut replica = self.connect().await?;
        replica.set(format!(
            "@master_heartbeat_period = {0}, @source_heartbeat_period = {0}",
            self.heartbeat.as_nanos()
        ));

        if self.flavor == Flavor::MariaDb {
            replica.prepare_mariadb(self.mariadb_gtids);
        } else {
            let uuid = &self.replica_uuid;
            replica.set(format!("@slave_uuid = '{uuid}', @replica_uuid = '{uuid}'"));
        }

        replica.dump(self.server_id, start).await.map_err(OpenError::Request)
    }

    /// Reads a global variable of the server, and opens no stream.
    pub async fn variable(self, name: &str) -> Result<Option<String>, OpenError> {
        let mut replica = self.connect().await?;
        Ok(replica.variables(&[name]).await.map_err(OpenError::Request)?.remove(name))
    }

    /// Connects, and checks that the address still leads to the expected server.
    async fn connect(&self) -> Result<Replica, OpenError> {
        let source = self.source.for_purpose(Purpose::Replication);
        let mut replica =
            Box::pin(source.replica(self.silence)).await.map_err(OpenError::Connect)?;
        if replica.identity().await.map_err(OpenError::Request)? == self.server {
            Ok(replica)
        } else {
            Err(OpenError::OtherServer)
        }
    }
}

/// When the server created a binlog file, in Unix seconds; `None` if another server answers. No
/// statement shows that, so this reads the file's first event.
///
/// # Errors
/// The connection fails, or the server does not have the file.
pub async fn created_at(
    source: &Connector,
    facts: &ServerFacts,
    file: &str,
) -> dm_mysql::Result<Option<u64>> {
    const SILENCE: Duration = Duration::from_secs(10);

    let dump = Dump { heartbeat: Duration::from_millis(100), ..Dump::new(source, facts, SILENCE) };

    let start = DumpStart::Position { file: file.to_owned(), offset: BinlogPosition::FIRST_OFFSET };
    let mut events = match dump.open(&start).await {
        Ok(events) => events,
        Err(error) => return error.into_cause().map_or(Ok(None), Err),
    };

    let failed =
        |source| dm_mysql::Error::Query { doing: "read the first event of a binlog file", source };
    // A stream begins with an artificial rotate event. The file's first event follows, and the
    // first four bytes of its header are its timestamp.
    let _artificial_rotate = events.next().await.map_err(failed)?;
    let event = events.next().await.map_err(failed)?;

    Ok(event.and_then(|event| {
        event.first_chunk().map(|timestamp| u32::from_le_bytes(*timestamp).into())
    }))
}
