//! The validator's own binlog stream. It yields row events and DDL, and ignores transactions: a key
//! whose change is rolled back is merely compared once more.
//!
//! The validator reads the binlog, independently of replication, to learn which rows to compare
//! again, and whether a concurrent change explains a mismatch.

mod connection;
mod ddl;
mod text;

use std::{collections::BTreeSet, sync::Arc};

use dm_binlog::{
    Body, Decoder, Event, Header, MappedTable, RowsKind, Tables, Value, json, payload::InnerEvents,
};
use dm_ddl::{ParseContext, table::Table};
use dm_feed::row_permits::{Holder, Permit, RowPermits};
use dm_model::{BinlogPosition, TableName};
use dm_mysql::ServerFacts;

use self::connection::Connection;
pub(crate) use self::{ddl::Ddl, text::ImageReader};
use crate::{error::Result, subtask::Subtask};

pub(crate) struct Binlog {
    events: Connection,
    row_permits: RowPermits,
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
    /// The header of the compressed transaction that contains the event, if any.
    payload: Option<Header>,
    /// Set for a large event. Replication and the validator share these permits, which limit the
    /// memory for large rows.
    pub(crate) permit: Option<Permit>,
}

/// The images before and after a change.
pub(crate) type Images<'a> = [Option<&'a [Value<'a>]>; 2];

impl Binlog {
    /// `from` is a position on the server that `facts` describes.
    pub(crate) async fn open(
        subtask: &Subtask,
        source_idx: usize,
        facts: &ServerFacts,
        from: BinlogPosition,
    ) -> Result<Self> {
        Ok(Self::new(
            subtask,
            Box::pin(Connection::open(subtask, source_idx, facts, &from)).await?,
            facts,
            from,
        ))
    }

    /// As [`open`](Self::open), for the target's binlog.
    pub(crate) async fn of_target(
        subtask: &Subtask,
        facts: &ServerFacts,
        from: BinlogPosition,
    ) -> Result<Self> {
        Ok(Self::new(
            subtask,
            Box::pin(Connection::to_server(&subtask.config.target, facts, &from)).await?,
            facts,
            from,
        ))
    }

    fn new(
        subtask: &Subtask,
        events: Connection,
        facts: &ServerFacts,
        from: BinlogPosition,
    ) -> Self {
        Self {
            events,
            row_permits: subtask.row_permits.clone(),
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
        }
    }

    pub(crate) fn boundary(&self) -> &BinlogPosition {
        &self.boundary
    }

    /// The next row event or DDL; `None` once everything before `end` is read. `end` must be a
    /// position that the server has reported as the end of its binlog.
    pub(crate) async fn next(&mut self, end: &BinlogPosition) -> Result<Option<Item>> {
        self.next_if(end, |_| true).await
    }

    /// As [`next`](Self::next), but shows every event to `observe`, and skips the statements for
    /// which that returns false.
    pub(crate) async fn next_if(
        &mut self,
        end: &BinlogPosition,
        mut observe: impl FnMut(&Body<'_>) -> bool,
    ) -> Result<Option<Item>> {
        loop {
            tokio::task::coop::consume_budget().await;

            let mut permit = None;
            let (raw, payload) = if let Some((header, inner)) = &mut self.payload
                && let Some(raw) = inner.next_owned()?
            {
                (raw, Some(*header))
            } else if self.position.has_reached(end) {
                (self.payload, self.boundary) = (None, end.clone());
                return Ok(None);
            } else {
                self.payload = None;
                if self.events.is_next_large().await? {
                    permit = Some(self.row_permits.acquire(Holder::Validation).await);
                }
                (self.events.receive().await?, None)
            };

            if let Some(item) = self.handle(raw, payload, permit, &mut observe)? {
                return Ok(Some(item));
            }
        }
    }

    /// Passes each change of an event to `take`. `None` if the rows do not fit `table`, or `take`
    /// has returned `None`.
    pub(crate) fn changes(
        &mut self,
        event: &RowsEvent,
        table: &Table,
        mut take: impl FnMut(Images<'_>) -> Option<()>,
    ) -> Option<()> {
        let Body::Rows(rows) = self.decode(&event.raw, event.payload).ok()?.body else {
            return None;
        };

        let mut reader = rows.reader_without(&event.map.plan, |at| is_spare(table, at)).ok()?;
        let mut before = Vec::new();
        let mut after = Vec::new();
        while reader.next(&mut before, &mut after).ok()? {
            take([
                (rows.kind != RowsKind::Insert).then_some(&before[..]),
                (rows.kind != RowsKind::Delete).then_some(&after[..]),
            ])?;
        }

        Some(())
    }

    /// The positions of the JSON columns that have [SQL types](json::has_sql_types) after a change
    /// of the event. `None` if the rows do not fit `table`.
    pub(crate) fn typed_json_columns(
        &mut self,
        event: &RowsEvent,
        table: &Table,
    ) -> Option<BTreeSet<usize>> {
        let Body::Rows(rows) = self.decode(&event.raw, event.payload).ok()?.body else {
            return None;
        };

        let mut reader = rows.reader_without(&event.map.plan, |at| is_spare(table, at)).ok()?;
        let mut before = Vec::new();
        let mut after = Vec::new();
        let mut typed = BTreeSet::new();
        while reader.next(&mut before, &mut after).ok()? {
            for (at, value) in after.iter().enumerate() {
                if matches!(value, Value::Json(document) if json::has_sql_types(document)) {
                    typed.insert(at);
                }
            }
        }

        typed.extend(reader.typed_by_differences());
        Some(typed)
    }

    fn decode<'a>(&mut self, raw: &'a [u8], payload: Option<Header>) -> Result<Event<'a>> {
        Ok(match payload {
            Some(header) => self.decoder.decode_inner(raw, &header)?,
            None => self.decoder.decode(raw)?,
        })
    }

    /// Advances the position past an event, and returns its rows or DDL. `payload` is the header of
    /// the compressed transaction that contains the event, if any.
    fn handle(
        &mut self,
        raw: Vec<u8>,
        payload: Option<Header>,
        permit: Option<Permit>,
        observe: impl FnOnce(&Body<'_>) -> bool,
    ) -> Result<Option<Item>> {
        let Event { header, body } = self.decode(&raw, payload)?;
        let is_wanted = observe(&body);

        if !matches!(body, Body::Heartbeat(_)) {
            self.position.offset =
                self.position.offset.max(header.end_offset(self.position.offset));
        }

        match &body {
            Body::Rotate(rotate) => {
                self.position = BinlogPosition::new(rotate.file_name()?, rotate.position)
            }
            Body::Heartbeat(beat) if beat.file == self.position.file.as_bytes() => {
                self.position.offset = self.position.offset.max(beat.position);
            }
            // A stream can be opened after a commit, if that event has a position of its own.
            Body::Xid(_) if header.log_pos != 0 => self.boundary.clone_from(&self.position),
            Body::Query(query) if is_wanted => {
                return Ok(Ddl::of(query, &self.syntax).map(Item::Ddl));
            }
            Body::TableMap(map) => {
                // Replication stops at such a table unless the task ignores it.
                let _unreadable = self.tables.learn(map);
            }
            Body::Rows(rows) => {
                let kind = rows.kind;
                let map = self.tables.get(rows.table_id).ok().cloned();

                if rows.is_statement_end() {
                    self.tables.statement_end();
                }

                let Some(map) = map else { return Ok(None) };
                let table = TableName::new(&map.schema, &map.name);
                return Ok(Some(Item::Rows(RowsEvent { table, kind, map, raw, payload, permit })));
            }
            Body::TransactionPayload(compressed) => {
                let range = compressed
                    .range_in(&raw)
                    .ok_or(dm_binlog::Error::Corrupt { what: "a transaction payload" })?;
                self.payload = Some((header, range.events(raw, self.decoder.limits())?));
            }
            _ => {}
        }

        Ok(None)
    }
}

/// Whether an image may lack the column at this position. MariaDB from 11 on omits generated
/// columns from updates and deletes. See
/// `tests/cases/differential/regressions/computed_columns.sql`.
fn is_spare(table: &Table, at: usize) -> bool {
    table.columns.get(at).is_none_or(|column| column.generated.is_some())
}
