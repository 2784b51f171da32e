//! The reading half of the engine: it turns events of the source's log into numbered transactions.
//!
//! It keeps the position in the source's log, the numbering, the rules and the tables' structures. It does not know
//! when and by which applier a transaction is committed; it is only told when a DDL has changed the target. Its results
//! are [`Read`]s, in the order of the source's log. An event that has to wait is decoded again later; until then it has
//! no effect.

mod away;
mod backlog;
mod before_ddl;
mod children;
mod events;
mod foreign_keys;
mod ignored_drops;
mod lost_foreign_keys;
mod numbering;
mod online_ddl;
mod parents;
mod postponing;
mod prepare_search;
mod query;
mod rollback;
mod rows;
mod running_ddls;
mod xa;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use dm_binlog::Tables;
use dm_ddl::{StatementKind, ZoneUse};
use dm_fence::{DdlEffect, SequenceNumber};
use dm_model::{BinlogPosition, Location, TableName, UnixMillis, error, gtid::Gtid};
use dm_row::expression_filter::RowFilters;
use dm_schema::{StoredStructure, history::LaterStatement, online_ddl::Undo, structures::Structures, views::Views};
use dm_snapshot::overlap_filter::OverlapFilter;

pub use self::prepare_search::PrepareSearch;
use self::{
    away::AwayTables,
    backlog::{Backlog, Raw},
    foreign_keys::ForeignKeys,
    numbering::Numbering,
    rollback::RollbacksAhead,
    running_ddls::RunningDdls,
    xa::Lookup,
};
pub(super) use self::{
    events::Flow,
    query::{DdlEvent, Text},
};
use super::{BeforeCopy, Blocked, Command, Config, Counters, Error, EventSpan, RunError, Start};
use crate::{
    apply::{
        batch::DdlSession,
        ddl_scope::DdlScope,
        graph::{Access, Resource},
        safe_mode::SafeMode,
        watermark::Boundary,
    },
    name_case::Spelling,
    source::{
        binlog_operator::{Operator, Operators},
        savepoints::Savepoints,
        xa::{ArchivedEvents, PreparedTransactions, StoredEvents},
    },
    statement_format::Tracer,
    stream::Stream,
    table_check::Unchecked,
    tables::{
        catalog::Catalog,
        sharing::{Sharing, TargetObject},
        table_list::History,
    },
    transaction::{Intake, Savepoint, Slice, Transaction, postponed::PostponedTransactions},
};

/// What the reader passes to the committer.
#[derive(Debug)]
pub(super) enum Read {
    /// Numbers are consecutive.
    Transaction(Numbered),
    /// The changes of a transaction that was [`Work::Postponed`].
    Completed { number: SequenceNumber, transaction: Transaction },
    /// The source's log advanced to here without a transaction.
    Passed(BinlogPosition),
    /// Structures that the next commit of any applier stores.
    Learned(Vec<StoredStructure>),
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
    /// It is already there, or nothing of it is replicated.
    Nothing,
    Rows {
        transaction: Transaction,
        uses: Vec<(Resource, Access)>,
    },
    /// Some changes cannot be computed before a DDL is finished, but it is already known which tables they conflict on.
    Postponed {
        n_bytes: usize,
        keys: Vec<u64>,
        uses: Vec<(Resource, Access)>,
    },
    Ddl {
        ddl: Box<Ddl>,
        uses: Vec<(Resource, Access)>,
    },
}

/// A DDL transaction. Without pieces it only stores structures.
#[derive(Debug)]
pub(super) struct Ddl {
    pub(super) pieces: Vec<Part>,
    /// The source tables that it names, or its schema.
    pub(super) tables: Vec<TableName>,
    /// What the rows of these tables use.
    pub(super) table_resources: Vec<Resource>,
    /// The source's schema, if it is a DDL of that.
    pub(super) schema: Option<(StatementKind, String)>,
    pub(super) scope: DdlScope,
    /// How many bytes of events were read before it.
    pub(super) n_bytes_read: u64,
    pub(super) warnings: Vec<String>,
    pub(super) origin_sql: String,
    pub(super) session: DdlSession,
    pub(super) span: EventSpan,
    pub(super) gtid: Option<Gtid>,
    pub(super) src_ts: Option<UnixMillis>,
    pub(super) structures: Vec<StoredStructure>,
}

impl Ddl {
    pub(super) fn targets(&self) -> impl Iterator<Item = &TableName> {
        self.pieces.iter().flat_map(|part| &part.targets)
    }

    pub(super) fn drops_schema(&self) -> bool {
        matches!(self.schema, Some((StatementKind::DropDatabase, _)))
    }
}

/// A piece to execute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) sql: String,
    pub(super) targets: Vec<TableName>,
    pub(super) target_schemas: Vec<String>,
    pub(super) effect: DdlEffect,
    pub(super) zone_use: ZoneUse,
    pub(super) ignorable: &'static [u16],
    pub(super) if_unsupported: Option<dm_translate::Unsupported>,
    /// As in [`Step`](dm_translate::Step).
    pub(super) n_fallbacks: u32,
    pub(super) converts_charset: bool,
}

/// Whether the source's log still comes from the same server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Server {
    Same,
    Other,
}

/// A value that may not be available yet.
pub(super) enum Need<T> {
    Here(T),
    Wait(Blocked),
}

/// What happened to the next event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    Read,
    /// There is none, or it has to wait.
    Idle,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) config: Arc<Config>,
    pub(super) operators: Operators,
    backlog: Backlog,
    tables: Tables,
    /// The table map of a table that is not replicated could not be read.
    has_unreadable_map: bool,
    pub(super) stream: Stream,
    pub(super) intake: Intake,
    /// The savepoints of the transaction that is being read.
    savepoints: Savepoints<Savepoint>,
    /// False once an operator's rule has taken one of their statements: the numbers in `rollbacks` no longer fit.
    are_savepoints_counted: bool,
    rollbacks: Option<RollbacksAhead>,
    pub(super) numbering: Numbering,
    foreign_keys: ForeignKeys,
    row_filters: RowFilters,
    prepared: PreparedTransactions,
    /// What the transaction that is being read does with the events of an XA transaction.
    xa: Option<StoredEvents>,
    /// The same events, if other streams need them.
    to_archive: Option<Box<ArchivedEvents>>,
    /// The answer to `ReadArchived`.
    from_archive: Option<(SequenceNumber, Option<Vec<u8>>)>,
    /// The tables of the open XA transaction whose rows are not kept.
    left_out: BTreeSet<TableName>,
    lookup: Lookup,
    /// Undecided transactions that the last search has found. They are not stored: another run searches again.
    found: PreparedTransactions,
    pub(super) away: AwayTables,
    pub(super) before_copy: Option<BeforeCopy>,
    pub(super) catalog: Catalog,
    pub(super) structures: Structures,
    pub(super) unchecked: Unchecked,
    undos: Vec<Undo>,
    safe_mode: SafeMode,
    pub(super) sharing: Sharing,
    pub(super) views: Views,
    pub(super) tracer: Tracer,
    pub(super) overlap: OverlapFilter,
    running_ddls: RunningDdls,
    postponed: PostponedTransactions,
    /// Something has happened for which postponed transactions may have waited.
    may_complete: bool,
    /// The first postponed transaction whose rows do not fit the target.
    failed: Option<SequenceNumber>,
    blocked_on: Option<Blocked>,
    last_ts: Option<UnixMillis>,
    pub(super) counters: Counters,
    reads: VecDeque<Read>,
    questions: VecDeque<Command>,
}

impl Reader {
    pub(super) fn new(config: Arc<Config>, start: Start) -> Self {
        let Start { resume, rows: _, structures, copied, children, prepared, role } = start;
        let overlap = OverlapFilter::new(copied, |table| {
            // A table without a route stops the run at its first row.
            config.router.route_table(table, config.source.as_str()).ok().map(|routed| routed.table)
        });
        let history = History::of(&structures);
        let structures = Structures::new(structures, resume.low_watermark, config.case_sensitive);
        let slice = Slice { n_rows: config.slicing.slice_rows, n_bytes: config.limits.slice_bytes };
        let intake = Intake::new(resume.low_watermark, slice);
        let has_foreign_keys = children.iter().any(|table| config.block_allow.allows_table(table));
        let mut reader = Self {
            views: config.views.clone(),
            tracer: Tracer::default(),
            operators: Operators::new(config.operators.clone()),
            backlog: Backlog::new(config.flavor),
            tables: Tables::new(),
            has_unreadable_map: false,
            stream: Stream::new(resume.location.clone(), resume.source_uuid.clone()),
            savepoints: Savepoints::new(intake.beginning()),
            intake,
            are_savepoints_counted: true,
            rollbacks: None,
            foreign_keys: ForeignKeys::new(children),
            row_filters: RowFilters::new(),
            prepared: PreparedTransactions::new(prepared),
            xa: None,
            to_archive: None,
            from_archive: None,
            left_out: BTreeSet::new(),
            lookup: Lookup::None,
            found: PreparedTransactions::default(),
            catalog: if role.before_copy.is_some() { Catalog::for_keys() } else { Catalog::default() },
            before_copy: role.before_copy.clone(),
            unchecked: Unchecked::new(role.to_check.clone()),
            away: AwayTables::new(role, history, has_foreign_keys),
            structures,
            numbering: Numbering::new(resume),
            undos: Vec::new(),
            safe_mode: SafeMode::new(config.safe_mode.clone()),
            sharing: Sharing::default(),
            overlap,
            running_ddls: RunningDdls::default(),
            postponed: PostponedTransactions::default(),
            may_complete: false,
            failed: None,
            blocked_on: None,
            last_ts: None,
            counters: Counters::default(),
            reads: VecDeque::new(),
            questions: VecDeque::new(),
            config,
        };
        reader.route_known_tables();
        for table in reader.config.merges.unseen.iter().filter(|_| !reader.config.merges.is_listed) {
            // A table without a route stops the run at its first change.
            let _route = reader.catalog.route(&reader.config, table);
        }
        reader
    }

    /// The source sends its log again from some position, or for the first time. Everything up to `low_watermark` is
    /// committed.
    pub(super) fn stream_started(
        &mut self,
        location: &Location,
        server_uuid: String,
        low_watermark: SequenceNumber,
    ) -> Result<Server, RunError> {
        let known = self.stream.server_uuid();
        let is_other = !known.is_empty() && known != server_uuid;
        if is_other {
            if location.gtid.is_none() {
                let error = Error::OtherServer { expected: known.to_owned(), found: server_uuid };
                return Err(RunError::nowhere(error::Report::of(&error, error::Retry::Never)));
            }
            // A new run finds out whether the replay is over.
            if self.config.replay.as_ref().is_some_and(|replay| !replay.fits(&server_uuid)) {
                return Err(RunError::nowhere(error::Report::of(&Error::ReplayElsewhere, error::Retry::Backoff)));
            }
            self.numbering.change_server(location, low_watermark).map_err(|error| self.error(&error))?;
        }
        self.backlog = Backlog::new(self.config.flavor);
        self.blocked_on = None;
        self.structures.found.complete_for = None;
        self.tables.clear();
        self.intake.rewind();
        self.xa = None;
        self.to_archive = None;
        self.away.set_server(&server_uuid);
        self.stream.restart(server_uuid);
        Ok(if is_other { Server::Other } else { Server::Same })
    }

    pub(super) fn receive(&mut self, event: Vec<u8>) {
        self.backlog.push(event);
    }

    /// Reads the next event if possible.
    ///
    /// # Errors
    /// The event cannot be replicated. What was read before it is among the [`Read`]s.
    pub(super) fn read_event(&mut self) -> Result<Turn, RunError> {
        if self.blocked_on.as_ref().is_some_and(|blocked| !self.is_over(blocked)) {
            return Ok(Turn::Idle);
        }
        self.blocked_on = None;
        let next = self.backlog.next().map_err(|cause| self.error(&Error::Decode(cause)))?;
        let Some(raw) = next else { return Ok(Turn::Idle) };
        let outcome = self.event(raw);
        let mut learned = self.structures.take_unsaved();
        learned.retain(|entry| self.has_table(&entry.table));
        if !learned.is_empty() {
            self.reads.push_back(Read::Learned(learned));
        }
        outcome
    }

    /// What was read, in order.
    pub(super) fn take_reads(&mut self) -> VecDeque<Read> {
        std::mem::take(&mut self.reads)
    }

    /// The next structure that the driver has to look up.
    pub(super) fn poll(&mut self) -> Option<Command> {
        self.questions.pop_front()
    }

    pub(super) fn source_table(
        &mut self,
        table: TableName,
        structure: Option<dm_ddl::table::Table>,
        later: Vec<LaterStatement>,
    ) {
        if self.config.cascades {
            self.foreign_keys.look_ahead(&later);
        }
        self.structures.answer(table, structure, &later);
    }

    pub(super) fn target_table(&mut self, table: TableName, structure: Option<dm_ddl::table::Table>) {
        self.catalog.answer(table, structure);
        self.may_complete = true;
    }

    pub(super) fn sharing_told(&mut self, object: TargetObject, is_shared: bool) {
        self.sharing.answer(object, is_shared);
    }

    /// Somebody has to look this up.
    pub(super) fn ask(&mut self, question: Command) {
        self.questions.push_back(question);
    }

    pub(super) fn set_operators(&mut self, operators: Vec<Operator>) {
        self.operators = Operators::new(operators);
    }

    /// A piece of a DDL has changed these tables, or all tables of these schemas, in the target.
    pub(super) fn target_changed(&mut self, tables: &[TableName], schemas: &[String]) {
        for table in tables {
            self.catalog.target_changed(table);
        }
        for schema in schemas {
            self.catalog.target_schema_changed(schema);
        }
    }

    pub(super) fn merged_target_changed(&mut self, table: TableName) {
        self.catalog.merged_target_changed(table);
        self.may_complete = true;
    }

    pub(super) fn failed(&self) -> Option<SequenceNumber> {
        self.failed
    }

    /// A DDL is committed.
    pub(super) fn ddl_over(&mut self, transaction: SequenceNumber) {
        self.running_ddls.end(transaction);
        self.may_complete = true;
    }

    /// True while there are events that were not read yet.
    pub(super) fn has_more(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Removes all events that were not read yet.
    pub(super) fn forget(&mut self) {
        self.backlog.clear();
        self.blocked_on = None;
    }

    /// Removes questions that the driver has not polled yet.
    pub(super) fn forget_questions(&mut self) {
        self.questions.clear();
    }

    pub(super) fn stream(&self) -> &Stream {
        &self.stream
    }

    /// Memory held by the transaction that is being read.
    pub(super) fn n_bytes(&self) -> usize {
        self.intake.n_bytes()
    }

    pub(super) fn prepared(&self) -> &PreparedTransactions {
        &self.prepared
    }

    pub(super) fn counters(&self) -> &Counters {
        &self.counters
    }

    pub(super) fn blocked_on(&self) -> Option<&Blocked> {
        self.blocked_on.as_ref()
    }

    pub(super) fn last_ts(&self) -> Option<UnixMillis> {
        self.last_ts
    }

    pub(super) fn on_time(&mut self, now: UnixMillis) {
        self.safe_mode.on_time(now);
    }

    pub(super) fn is_in_safe_mode(&self) -> bool {
        self.safe_mode.is_on()
    }

    /// An error of the event that is being read.
    pub(super) fn error(&self, error: &Error) -> RunError {
        RunError::at(error, self.stream.span())
    }

    fn is_over(&self, blocked: &Blocked) -> bool {
        match blocked {
            Blocked::SourceStructure(table) => !self.structures.is_asked(table),
            Blocked::TargetStructure(table) => !self.catalog.is_asked(table),
            Blocked::OtherSources(object) => !self.sharing.is_asked(object),
            Blocked::Ddl(table) => {
                let is_changing = self.catalog.uses(table).iter().any(|it| self.running_ddls.change(*it));
                !is_changing && !self.postponed.holds(table)
            }
            Blocked::Consequences(_) => !self.tracer.is_waiting(),
            Blocked::Archived => self.from_archive.is_some(),
            Blocked::Rollbacks => !self.waits_for_rollbacks(),
            Blocked::Prepare => !matches!(self.lookup, Lookup::Asked(_)),
            Blocked::SchemaDdl(_) => self.has_main_passed_ddl(),
            Blocked::OtherStream | Blocked::Memory | Blocked::TooFarAhead | Blocked::Ending => true,
        }
    }

    /// Passes a numbered transaction to the committer.
    fn hand_over(&mut self, numbered: Numbered) {
        self.numbering.handed_over(numbered.number);
        if let Work::Ddl { uses, .. } = &numbered.work {
            self.running_ddls.begin(numbered.number, uses);
        }
        self.reads.push_back(Read::Transaction(numbered));
    }
}
