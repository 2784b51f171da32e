//! The source server, and binlog connections that return the bytes of its files. Every wait has a
//! time limit.
//!
//! The relay log's writer uses this to choose its first file, and to receive events. A `Chunk` is a
//! series of complete events of one file; `Mirror` converts the stream's events to the file's
//! bytes.

use std::time::Duration;

use dm_config::db::DbConfig;
use dm_feed::direct::{Dump, DumpStart, Events, OpenError};
use dm_model::{BinlogPosition, Flavor, GtidSet};
use dm_mysql::{
    Connector, Purpose, ServerFacts, facts,
    schema::{self, BinlogFile},
};
use tokio::time::timeout;

use crate::{
    error::{Error, Result},
    rules::{
        events::{FIRST, Head, invalid},
        gtids::FileSearch,
        layout::{folder_name, number},
        mirror::{Chunk, Mirror, Step},
    },
};

pub(crate) const SILENCE: Duration = Duration::from_secs(15);
const CHUNK_BYTES: usize = 256 << 10;
/// ER_SOURCE_FATAL_ERROR_READING_BINLOG
const CANNOT_SEND: u16 = 1236;
pub(crate) const OTHER_SERVER: Error =
    Error::Interrupted("the source's address leads to another server now");

/// The source at one moment.
#[derive(Debug)]
pub(crate) struct Upstream {
    connector: Connector,
    pub(crate) facts: ServerFacts,
    /// Oldest first, and not empty.
    pub(crate) files: Vec<BinlogFile>,
    pub(crate) purged: GtidSet,
    pub(crate) executed: GtidSet,
}

impl Upstream {
    pub(crate) async fn inspect(db: &DbConfig) -> Result<Self> {
        let connector = Connector::new(db, Purpose::Replication);
        let ask = Box::pin(async {
            let mut conn = connector.for_purpose(Purpose::Check).connect().await?;
            let facts = facts(&mut conn).await?;

            // In this order, everything purged precedes the listed files.
            let purged = schema::gtid_purged(&mut conn, facts.flavor).await?;
            let files = schema::binary_logs(&mut conn).await?;
            let executed = schema::gtid_state(&mut conn, facts.flavor).await?;
            let _closed = conn.disconnect().await;

            if files.is_empty() || files.iter().any(|file| number(&file.name).is_none()) {
                return Err(Error::Interrupted(
                    "the source lists no binlog files, or one with an invalid name",
                ));
            }

            Ok(Self { connector, facts, files, purged, executed })
        });

        timeout(SILENCE, ask)
            .await
            .map_err(|_| dm_mysql::Error::Timeout { seconds: SILENCE.as_secs() })?
    }

    /// The server's part in the name of a subdirectory.
    pub(crate) async fn label(&self) -> Result<String> {
        if self.facts.flavor == Flavor::MySql {
            return Ok(folder_name(&self.facts.server_uuid));
        }

        let domain = self
            .request()
            .variable("gtid_domain_id")
            .await
            .map_err(not_opened)?
            .ok_or(OTHER_SERVER)?;

        Ok(folder_name(&format!("{domain}-{}", self.facts.server_id)))
    }

    /// Opens a binlog connection that returns the events from `from` on.
    pub(crate) async fn pull(&self, from: &BinlogPosition) -> Result<BinlogDump> {
        let flavor = self.facts.flavor;

        // The request has 32 bits for the offset. For a larger one the file is read from its start,
        // and `BinlogDump::next` skips the bytes before `from`.
        let file = from.file.clone();
        let offset = u32::try_from(from.offset).unwrap_or(FIRST as u32);
        let mirror = Mirror::new(flavor, BinlogPosition::new(&file, offset.into()));
        let start = match flavor {
            Flavor::MySql => DumpStart::Position { file, offset: offset.into() },
            Flavor::MariaDb => DumpStart::Annotated { file, offset },
        };
        let events = self.request().open(&start).await.map_err(not_opened)?;

        Ok(BinlogDump { events, mirror, flavor, from: from.clone(), last_len: 0 })
    }

    /// Decodes the first events of a file, which list the GTIDs that precede it.
    pub(crate) async fn head(&self, file: &str) -> Result<Head> {
        let start = BinlogPosition::new(file, FIRST);
        let chunk = self.pull(&start).await?.next().await?;
        let head = chunk.and_then(|chunk| Head::decode(self.facts.flavor, &chunk.bytes));
        head.ok_or_else(|| invalid(&start, "the file has no GTID list"))
    }

    /// The index of the newest file before which a reader with `gtids` needs nothing, or else of
    /// the oldest. The server may lack some of `gtids`, if a failover has lost them.
    pub(crate) async fn locate(&self, gtids: &GtidSet) -> Result<usize> {
        let mut search = FileSearch::new(self.files.len());
        while let Some(idx) = search.guess() {
            search.narrow(
                gtids.contains_set(&self.head(&self.files[idx].name).await?.previous.to_position()),
            );
        }

        Ok(search.found().unwrap_or(0))
    }

    fn request(&self) -> Dump<'_> {
        Dump::new(&self.connector, &self.facts, SILENCE)
    }
}

fn not_opened(error: OpenError) -> Error {
    error.into_cause().map_or(OTHER_SERVER, Error::from)
}

/// A binlog connection.
#[derive(Debug)]
pub(crate) struct BinlogDump {
    events: Events,
    mirror: Mirror,
    flavor: Flavor,
    from: BinlogPosition,
    /// The size of the previous chunk. The next buffer is allocated by it, because growing a buffer
    /// copies it to new pages.
    last_len: usize,
}

impl BinlogDump {
    /// The events that have arrived; `None` for a heartbeat. A file's header is never split. Not
    /// cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Chunk>> {
        loop {
            let Some(chunk) = self.receive().await? else { return Ok(None) };
            if !chunk.start.is_before(&self.from) {
                return Ok(Some(chunk));
            }
            if let Some(bytes) = chunk.bytes_from(&self.from) {
                return Ok(Some(Chunk { start: self.from.clone(), bytes }));
            }

            if self.mirror.at.file != self.from.file {
                return Err(invalid(&self.from, "the source's file ends before it"));
            }
        }
    }

    async fn receive(&mut self) -> Result<Option<Chunk>> {
        let start = self.mirror.at.clone();
        let mut step = Step::Continue;
        let mut bytes = Vec::<u8>::with_capacity(self.last_len.min(CHUNK_BYTES) * 9 / 8);
        while step == Step::Continue && bytes.len() < CHUNK_BYTES {
            let raw = match self.events.try_next() {
                Some(raw) => raw,
                // Wait for the first event of a chunk, and for the rest of a file's header.
                None if bytes.is_empty()
                    || (start.offset == FIRST && Head::decode(self.flavor, &bytes).is_none()) =>
                {
                    self.wait().await?
                }
                None => break,
            };
            step = self.mirror.push(&raw, &mut bytes)?;
        }

        self.last_len = bytes.len();

        Ok((!bytes.is_empty()).then(|| Chunk { start, bytes: bytes.into() }))
    }

    async fn wait(&mut self) -> Result<Vec<u8>> {
        match self
            .events
            .next()
            .await
            .map_err(|source| dm_mysql::Error::Query { doing: "read the binlog", source })
        {
            Ok(raw) => raw.ok_or(Error::Interrupted("the source has closed the binlog connection")),
            Err(source) if source.number() == Some(CANNOT_SEND) => {
                Err(Error::Missing { at: self.mirror.at.clone(), source })
            }
            Err(error) => Err(error.into()),
        }
    }
}
