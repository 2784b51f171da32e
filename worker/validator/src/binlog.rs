//! The validator's own binlog stream. It yields row events and DDL, and ignores transactions: a key whose change is
//! rolled back is merely compared once more.
//!
//! The validator compares source rows with target rows. It reads the binlog, independently of replication, to learn
//! which rows to compare again, and whether a concurrent change explains a mismatch.

mod ddl;
mod text;

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Duration,
};

use dm_binlog::{Body, Decoder, Event, Header, MappedTable, RowsKind, Tables, Value, payload::InnerEvents};
use dm_config::SubtaskConfig;
use dm_ddl::{ParseContext, table::Table};
use dm_model::{BinlogPosition, Flavor, TableName};
use dm_mysql::{
    Connector, Purpose, ServerFacts,
    replica::{DumpStart, Events},
};

pub(crate) use self::{ddl::Ddl, text::ImageReader};
use crate::error::{Error, Result};

/// The source also notices a closed stream only when it sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(1);
const SILENCE_LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct Binlog {
    events: Events,
    decoder: Decoder,
    tables: Tables,
    syntax: ParseContext,
    /// The rest of a compressed transaction.
    payload: Option<(Header, InnerEvents<'static>)>,
    /// The end of the last event.
    position: BinlogPosition,
    /// The last position at which a stream can be opened.
    boundary: BinlogPosition,
}

pub(crate) enum Item {
    Rows(RowsEvent),
    Ddl(Ddl),
}

pub(crate) struct RowsEvent {
    pub(crate) table: TableName,
    pub(crate) kind: RowsKind,
    map: Arc<MappedTable>,
    raw: Vec<u8>,
    payload: Option<Header>,
}

/// The images before and after a change.
pub(crate) type Images<'a> = [Option<&'a [Value<'a>]>; 2];

impl Binlog {
    /// `from` is a position on the server that `facts` describes.
    pub(crate) async fn open(config: &SubtaskConfig, facts: &ServerFacts, from: BinlogPosition) -> Result<Self> {
        let failed = |source| Error::of_server("source", dm_mysql::Error::Query { doing: "open the binlog", source });
        let connector = Connector::new(&config.from, Purpose::Replication);
        let mut replica =
            Box::pin(connector.replica(SILENCE_LIMIT)).await.map_err(|error| Error::of_server("source", error))?;
        if replica.ask("SELECT @@server_id").await.map_err(failed)? != Some(facts.server_id.to_string()) {
            return Err(Error::Failover);
        }
        let heartbeat =
            format!("SET @master_heartbeat_period = {0}, @source_heartbeat_period = {0}", HEARTBEAT.as_nanos());
        replica.execute(&heartbeat).await.map_err(failed)?;
        if facts.flavor == Flavor::MariaDb {
            replica.prepare_mariadb(None).await.map_err(failed)?;
        }
        // A source closes the older of two streams with the same ID. This range is above the IDs of replication.
        let server_id = u32::MAX - (RandomState::new().hash_one(0) % (1 << 25)) as u32;
        let start = DumpStart::Position { file: from.file.clone(), offset: from.offset };
        Ok(Self {
            events: replica.dump(server_id, &start).await.map_err(failed)?,
            decoder: Decoder::new(facts.flavor),
            tables: Tables::new(),
            syntax: ParseContext {
                flavor: facts.flavor,
                version: Some(facts.version_in_comments()),
                ..ParseContext::default()
            },
            payload: None,
            position: from.clone(),
            boundary: from,
        })
    }

    pub(crate) fn boundary(&self) -> &BinlogPosition {
        &self.boundary
    }

    /// `None` once everything before `end` is read. The binlog must have ended there at some time.
    pub(crate) async fn next(&mut self, end: &BinlogPosition) -> Result<Option<Item>> {
        loop {
            tokio::task::coop::consume_budget().await;
            let (raw, payload) = if let Some((header, inner)) = &mut self.payload
                && let Some(raw) = inner.next_raw()?
            {
                (raw.to_vec(), Some(*header))
            } else if self.position >= *end {
                (self.payload, self.boundary) = (None, end.clone());
                return Ok(None);
            } else {
                self.payload = None;
                (self.receive().await?, None)
            };
            if let Some(item) = self.handle(raw, payload)? {
                return Ok(Some(item));
            }
        }
    }

    /// Passes each change of an event to `take`. `None` if the rows do not fit `table`, or `take` has returned `None`.
    pub(crate) fn changes(
        &mut self,
        event: &RowsEvent,
        table: &Table,
        mut take: impl FnMut(Images<'_>) -> Option<()>,
    ) -> Option<()> {
        let Body::Rows(rows) = self.decode(&event.raw, event.payload).ok()?.body else { return None };
        let is_spare = |at: usize| table.columns.get(at).is_none_or(|column| column.generated.is_some());
        let mut reader = rows.reader_without(&event.map.plan, is_spare).ok()?;
        let (mut before, mut after) = (Vec::new(), Vec::new());
        while reader.next(&mut before, &mut after).ok()? {
            take([
                (rows.kind != RowsKind::Insert).then_some(&before[..]),
                (rows.kind != RowsKind::Delete).then_some(&after[..]),
            ])?;
        }
        Some(())
    }

    async fn receive(&mut self) -> Result<Vec<u8>> {
        match self.events.next().await.map_err(|source| dm_mysql::Error::Query { doing: "read the binlog", source }) {
            Ok(Some(raw)) => Ok(raw),
            Err(refusal) if refusal.number().is_some() => Err(Error::of_server("source", refusal)),
            Ok(None) | Err(_) => Err(Error::StreamClosed),
        }
    }

    fn decode<'a>(&mut self, raw: &'a [u8], payload: Option<Header>) -> Result<Event<'a>> {
        Ok(match payload {
            Some(header) => self.decoder.decode_inner(raw, &header)?,
            None => self.decoder.decode(raw)?,
        })
    }

    /// Advances the position past an event, and returns its rows or DDL. `payload` is the header of the compressed
    /// transaction that contains the event, if any.
    fn handle(&mut self, raw: Vec<u8>, payload: Option<Header>) -> Result<Option<Item>> {
        let Event { header, body } = self.decode(&raw, payload)?;
        if !matches!(body, Body::Heartbeat(_)) {
            self.position.offset = self.position.offset.max(header.end_offset(self.position.offset));
        }
        match &body {
            Body::Rotate(rotate) => self.position = BinlogPosition::new(rotate.file_name()?, rotate.position),
            Body::Heartbeat(beat) if beat.file == self.position.file.as_bytes() => {
                self.position.offset = self.position.offset.max(beat.position);
            }
            Body::Xid(_) if header.log_pos != 0 => self.boundary.clone_from(&self.position),
            Body::Query(query) => return Ok(Ddl::of(query, &self.syntax).map(Item::Ddl)),
            Body::TableMap(map) => {
                // Replication stops at such a table unless the task ignores it.
                let _unreadable = self.tables.learn(map);
            }
            Body::Rows(rows) => {
                let (kind, map) = (rows.kind, self.tables.get(rows.table_id).ok().cloned());
                if rows.is_statement_end() {
                    self.tables.statement_end();
                }
                let Some(map) = map else { return Ok(None) };
                let table = TableName::new(&map.schema, &map.name);
                return Ok(Some(Item::Rows(RowsEvent { table, kind, map, raw, payload })));
            }
            Body::TransactionPayload(compressed) => {
                let range =
                    compressed.range_in(&raw).ok_or(dm_binlog::Error::Corrupt { what: "a transaction payload" })?;
                self.payload = Some((header, range.events(raw, self.decoder.limits())?));
            }
            _ => {}
        }
        Ok(None)
    }
}
