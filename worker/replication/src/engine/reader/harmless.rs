//! Finds the transactions that the MySQL source has created itself, and that change no migrated
//! table. On a replica they are errant. Since they are harmless, they need not prevent a failover
//! of the task to a server that lacks them ([`dm_fence::errant`]).
//!
//! Only the events and the block-allow list decide. It does not matter whether this stream applies
//! a change, because a copy, another stream or an earlier run may have brought it to the target.

use dm_binlog::{Body, Event};
use dm_ddl::{Piece, StatementKind, Treatment};
use dm_model::{GtidSet, TableName, gtid::mysql};

use crate::{
    engine::{
        Config,
        ddl::{Text, is_followed},
    },
    stream::Stream,
};

#[derive(Debug, Default)]
pub(in crate::engine) struct HarmlessGtids {
    /// The transaction that is being read, while it is harmless.
    open: Option<mysql::Gtid>,
    found: mysql::Set,
}

impl HarmlessGtids {
    /// Takes each event after the reader has handled it. An event may come twice.
    pub(super) fn observe(&mut self, event: &Event<'_>, stream: &Stream, config: &Config) {
        let Some(GtidSet::MySql(read)) = &stream.read().gtid else { return };

        // A transaction with the server's own UUID counts as harmless until one of its events shows
        // otherwise. It is complete when the stream has added its GTID to the set that was read.
        if let Body::Gtid(gtid) = &event.body {
            self.open = gtid.id.as_ref().filter(|id| id.sid.uuid == stream.server_uuid()).cloned();
        } else if self.open.is_some() && !is_harmless(event, config) {
            self.open = None;
        } else if let Some(complete) = self.open.take_if(|gtid| read.contains(gtid)) {
            self.found.insert(&complete);
        }
    }

    /// Removes and returns the GTIDs that were found since the last call.
    pub(in crate::engine) fn take(&mut self) -> mysql::Set {
        std::mem::take(&mut self.found)
    }
}

fn is_harmless(event: &Event<'_>, config: &Config) -> bool {
    match &event.body {
        Body::TableMap(map) => !is_followed(config, &TableName::new(map.schema, map.table)),
        Body::Query(query) | Body::ExecuteLoadQuery(query) => {
            query.is_begin()
                || query.is_commit()
                || is_harmless_statement(&Text::of(query, &event.header, config), config)
        }
        _ => true,
    }
}

/// XA statements never count as harmless, because an XA COMMIT does not name its tables.
fn is_harmless_statement(text: &Text, config: &Config) -> bool {
    let Ok(statement) = text.statement(config) else { return false };
    let is_migrated = |schema: &str| config.block_allow.allows_schema(schema);
    let is_elsewhere = |piece: &Piece| {
        !piece.database().is_some_and(is_migrated)
            && !piece.tables().any(|(_, table)| is_followed(config, &table))
    };

    if statement.kind == StatementKind::Dml || statement.fills_by_query() {
        // MySQL's list includes the databases that triggers, views and routines use. See
        // `THD::decide_logging_format` in its source code.
        !text.updated_schemas.is_empty() && !text.updated_schemas.iter().any(|it| is_migrated(it))
    } else if statement.treatment() == Treatment::Ddl {
        dm_ddl::split(&statement, &text.schema).is_ok_and(|it| it.iter().all(is_elsewhere))
    } else {
        statement.treatment() == Treatment::Skip
    }
}
