//! The messages from the engine's reader, which decodes and numbers transactions, to its committer,
//! which schedules them for the target.
//!
//! `uses` lists the resources that a transaction needs, with shared or exclusive access. The
//! committer orders transactions by them, much as metadata locks do.

use dm_ddl::{StatementKind, ZoneUse};
use dm_fence::{DdlEffect, SequenceNumber, ddl::guard::Guard};
use dm_model::{BinlogPosition, TableName, UnixMillis, gtid::Gtid};
use dm_schema::StoredTableDef;

use super::EventSpan;
use crate::{
    apply::{
        batch::DdlSession,
        ddl_scope::DdlScope,
        graph::{Access, Resource},
        watermark::Boundary,
    },
    table_stream::TableStream,
    transaction::Transaction,
};

/// What the reader passes to the committer.
#[derive(Debug)]
pub(super) enum Read {
    /// Numbers are consecutive.
    Transaction(Numbered),
    /// The changes of a transaction that was [`Work::Postponed`].
    Completed { number: SequenceNumber, transaction: Transaction },
    /// The source's binlog advanced to here without a transaction.
    Passed(BinlogPosition),
    /// The transaction that is being read changes the meta tables of some migration.
    MetaWrite(SequenceNumber),
    /// Table definitions that the next commit of any applier stores.
    Learned(Vec<StoredTableDef>),
}

/// A transaction with its number.
#[derive(Debug)]
pub(super) struct Numbered {
    pub(super) number: SequenceNumber,
    /// The end of its source transaction; `None` for a slice that is not the last one.
    pub(super) boundary: Option<Boundary>,
    pub(super) src_ts: Option<UnixMillis>,
    pub(super) work: Work,
}

/// What a transaction does in the target.
#[derive(Debug)]
pub(super) enum Work {
    /// The transaction is already in the target, or nothing in it is replicated.
    Nothing,
    Rows {
        transaction: Transaction,
        uses: Vec<(Resource, Access)>,
    },
    /// Some changes cannot be computed before a DDL is finished, but it is already known which
    /// tables they conflict on.
    Postponed {
        n_bytes: usize,
        /// The conflict keys of the changes that are already computed.
        keys: Vec<u64>,
        uses: Vec<(Resource, Access)>,
    },
    Ddl {
        ddl: Box<Ddl>,
        uses: Vec<(Resource, Access)>,
    },
}

/// A DDL transaction. Without pieces it only stores table definitions.
#[derive(Debug)]
pub(super) struct Ddl {
    pub(super) pieces: Vec<Part>,
    /// The source tables that it names, or its schema.
    pub(super) tables: Vec<TableName>,
    /// The graph resources that row changes of these tables use.
    pub(super) table_resources: Vec<Resource>,
    /// For CREATE, ALTER or DROP DATABASE: the statement kind and the source database.
    pub(super) schema: Option<(StatementKind, String)>,
    /// The target objects on which it conflicts with other DDLs, and whether it blocks row changes.
    pub(super) scope: DdlScope,
    /// How many bytes of events were read before it.
    pub(super) n_bytes_read: u64,
    /// How the translation makes the target differ from the source.
    pub(super) warnings: Vec<String>,
    /// The source's statement, for messages.
    pub(super) origin_sql: String,
    /// The source's session variables, such as `sql_mode`, with which the statements run.
    pub(super) session: DdlSession,
    pub(super) span: EventSpan,
    pub(super) gtid: Option<Gtid>,
    pub(super) src_ts: Option<UnixMillis>,
    /// The source table definitions that are saved in the target when the DDL commits.
    pub(super) table_defs: Vec<StoredTableDef>,
    /// The `dm_table_stream` rows of the tables that are candidates once the DDL commits.
    pub(super) candidates: Vec<TableStream>,
}

impl Ddl {
    pub(super) fn targets(&self) -> impl Iterator<Item = &TableName> {
        self.pieces.iter().flat_map(|part| &part.targets)
    }

    pub(super) fn drops_schema(&self) -> bool {
        matches!(self.schema, Some((StatementKind::DropDatabase, _)))
    }
}

/// One of the statements that the target executes for a source DDL, with the target's table names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) sql: String,
    pub(super) targets: Vec<TableName>,
    pub(super) target_schemas: Vec<String>,
    /// How to determine after a crash whether the statement has run.
    pub(super) effect: DdlEffect,
    /// Whether the statement's result depends on the session's time zone.
    pub(super) zone_use: ZoneUse,
    /// Server errors that mean that the statement already had its effect.
    pub(super) ignorable: &'static [u16],
    /// What to report if the target answers that it does not support the statement.
    pub(super) if_unsupported: Option<dm_translate::Unsupported>,
    /// The number of following statements that run only if the target rejects this one.
    pub(super) n_fallbacks: u32,
    pub(super) converts_charset: bool,
    /// Adapts the statement to the target's indexes if the target rejects it.
    pub(super) index_planner: Option<dm_translate::IndexPlanner>,
    /// Keeps the statement away from what the task never had.
    pub(super) guard: Option<Guard>,
}
