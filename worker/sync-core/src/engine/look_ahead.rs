//! Collects the DDL between the rows that are read now and the end of the source's binlog.
//!
//! A driver reads the binlog from the rows' place on and gives every event to a [`LookAhead`]. Only statements are decoded; of all other
//! events the header is enough. [`as_of`](crate::as_of) decides what the statements mean for a table.

use std::sync::Arc;

use dm_binlog::{Body, Decoder, EventType, Header};
use dm_ddl::{Treatment, split};
use dm_model::BinlogPosition;

use super::{Config, reader::Text};
use crate::as_of::LaterStatement;

/// `None` for statements that change no table.
fn later_statement(text: &Text, end: BinlogPosition, config: &Config) -> Option<LaterStatement> {
    let pieces = match text.parse(&text.sql, config) {
        Ok(statement) if statement.treatment() != Treatment::Ddl => return None,
        Ok(statement) => split(&statement, &text.schema),
        Err(error) => Err(error),
    };
    let rule = text.session.timestamps;
    let pieces = pieces.and_then(|all| all.iter().map(|piece| piece.with_timestamps(rule, None)).collect());
    Some(LaterStatement { end, sql: text.sql.as_str().into(), pieces: pieces.ok(), renamed_table: None })
}

/// Reads a part of the source's binlog.
#[derive(Debug)]
pub struct LookAhead {
    config: Arc<Config>,
    decoder: Decoder,
    at: BinlogPosition,
    until: BinlogPosition,
    found: Vec<LaterStatement>,
}

impl LookAhead {
    pub fn new(config: Arc<Config>, from: BinlogPosition, until: BinlogPosition) -> Self {
        Self { decoder: Decoder::new(config.flavor), config, at: from, until, found: Vec::new() }
    }

    /// True when everything before the end was read.
    pub fn is_over(&self) -> bool {
        self.at >= self.until
    }

    /// Takes the next event, header included.
    pub fn read(&mut self, raw: &[u8]) -> Result<(), dm_binlog::Error> {
        let header = Header::read(raw)?;
        if matters(header.event_type) {
            let event = self.decoder.decode(raw)?;
            match &event.body {
                Body::Rotate(rotate) => {
                    self.at = BinlogPosition::new(rotate.file_name()?, rotate.position);
                    return Ok(());
                }
                // The server has nothing more to send.
                Body::Heartbeat(_) if self.until.offset > u64::from(u32::MAX) => self.at = self.until.clone(),
                Body::Query(query) if !query.is_begin() && !query.is_commit() => {
                    self.at.offset = self.at.offset.max(header.log_pos.into());
                    let text = Text::of(query, &header, &self.config);
                    self.found.extend(later_statement(&text, self.at.clone(), &self.config));
                }
                _ => {}
            }
        }
        self.at.offset = self.at.offset.max(header.log_pos.into());
        Ok(())
    }

    pub fn into_found(self) -> Vec<LaterStatement> {
        self.found
    }
}

/// DDL is never inside a compressed transaction: it commits by itself.
fn matters(event_type: EventType) -> bool {
    matches!(
        event_type,
        EventType::FORMAT_DESCRIPTION
            | EventType::ROTATE
            | EventType::QUERY
            | EventType::QUERY_COMPRESSED
            | EventType::HEARTBEAT
            | EventType::HEARTBEAT_V2
    )
}
