//! The stages that a DDL event passes, in this order:
//!
//! | Stage | Question | Result |
//! |---|---|---|
//! | [`parse`] | What does it say, and which objects does it name? | [`DdlEvent`], [`DdlObjects`] |
//! | [`candidates`] | Which of its pieces concern only new shards? | [`DdlObjects`] |
//! | [`assign`] | Does this stream apply its tables? | [`Assignment`] |
//! | [`lookup`] | How were source and target tables defined at this position? | [`Schemas`] |
//! | [`plan`] | What runs in the target, and which tables are suspended for it? | [`PlannedDdl`] |
//! | [`execute`] | How does it change the source tables, and what does it wait for? | [`Work`] |
//!
//! Only [`DdlPipeline`] calls the stages. If one has to wait, the event starts over later. The DDL
//! of a schema is assigned after planning, because its stream depends on the target tables that the
//! plan drops. A statement that no rule covers stops the run with an error that says what an
//! operator can do.
//!
//! `src_ts` is the event's timestamp in the source.

mod assign;
mod before_copy;
mod candidates;
mod dependencies;
mod execute;
mod existing;
mod lookup;
mod online_ddl;
mod parse;
mod plan;
mod provided_columns;
mod staged_parents;
mod twins;
mod withheld;

use std::collections::VecDeque;

use dm_model::{TableName, UnixMillis};

pub use self::plan::{MergedStep, merged_steps};
use self::{
    assign::{Assignment, DdlAssigner},
    candidates::{CandidateFilter, Source},
    execute::{DdlExecutor, PlannedDdl},
    existing::ExistenceLookup,
    lookup::DdlLookup,
    parse::DdlObjects,
    plan::{DdlPlan, DdlPlanner, DdlRefusal},
    provided_columns::ProvidedColumns,
};
pub(super) use self::{
    online_ddl::OnlineDdl,
    parse::{DdlEvent, Text, is_followed},
};
use super::{
    Blocked, Command, Config, Counters, Error, RunError,
    interrupt::Interrupt,
    read::Work,
    state::{Cursor, DetachedTables, ForeignKeys, Schemas, Sequencer, UnfinishedTables},
};

/// Takes one DDL event through the stages, and lends each the state that it needs.
pub(super) struct DdlPipeline<'a> {
    pub(super) config: &'a Config,
    /// The reader's binlog position, and the sequence number of the transaction being read.
    pub(super) cursor: &'a mut Cursor,
    pub(super) detached: &'a mut DetachedTables,
    /// The tracked source table definitions, the routes, and the cached target definitions.
    pub(super) schemas: &'a mut Schemas,
    pub(super) foreign_keys: &'a mut ForeignKeys,
    pub(super) online_ddl: &'a mut OnlineDdl,
    /// Ends each transaction and queues its work for the committer.
    pub(super) sequencer: &'a mut Sequencer,
    pub(super) unfinished: &'a mut UnfinishedTables,
    pub(super) counters: &'a mut Counters,
    /// Outgoing requests to the code that drives the engine, such as a warning to log or a table to
    /// compare.
    pub(super) questions: &'a mut VecDeque<Command>,
}

impl DdlPipeline<'_> {
    /// Gives the DDL a sequence number of its own, and queues its work for the committer.
    pub(super) fn handle(
        &mut self,
        event: DdlEvent<'_>,
        src_ts: Option<UnixMillis>,
    ) -> Result<(), Interrupt> {
        // `is_open`: the DDL is inside a source transaction. Rows that precede it there are
        // committed separately, as a slice.
        if self.cursor.stream.is_open() && self.cursor.intake.has_rows() {
            self.sequencer.cut_slice(self.cursor, self.detached, self.schemas, src_ts)?;
        }

        // Fail if a source failover has changed the order of transactions.
        if self.cursor.stream.is_open() {
            self.detached.check_begun_ddls(self.cursor)?;
        } else {
            self.sequencer.check_order(self.cursor, self.detached)?;
        }

        let work = self.run_stages(event, src_ts)?;
        self.sequencer.end_ddl(self.cursor, self.detached, work, src_ts);

        Ok(())
    }

    fn run_stages(
        &mut self,
        mut event: DdlEvent<'_>,
        src_ts: Option<UnixMillis>,
    ) -> Result<Work, Interrupt> {
        // After a reconnect, the source may resend a DDL that the committer already has.
        if self.cursor.numbering.is_handed_over(self.cursor.number()) {
            return Ok(Work::Nothing);
        }

        // After a restart, activate the definitions that an earlier run stored for the transactions
        // up to this one.
        self.schemas.take_stored_table_defs(self.cursor);

        let losing = self.candidate_filter().losing_rows(&event);
        if !losing.is_empty() {
            let error = self.cursor.ddl_error(&Error::LostCandidateRows, &event.shown());
            return Err(Interrupt::from(error).about(losing));
        }

        // Before a table is copied again, a stream may replay its key changes up to the copy's
        // snapshot. Such a stream only tracks definitions, and executes no DDL.
        if self.detached.before_copy().is_some() {
            return Ok(self.follow_before_copy(event, src_ts)?);
        }

        let (mut named, candidates) = self.candidate_filter().reduce(&mut event);
        withheld::check(&self.existence_lookup(), &event)?;
        for child in staged_parents::children(&self.existence_lookup(), &event) {
            if let Err(at) = named.tables.binary_search(&child) {
                named.tables.insert(at, child);
            }
        }

        match self.assigner().by_tables(&named, src_ts)? {
            Assignment::ThisStream => {
                self.own_ddl(event, &named, candidates, src_ts).map_err(|it| it.about(named.tables))
            }
            Assignment::OtherStream(suspended) => Ok(self.executor().hand_off(suspended, src_ts)),
        }
    }

    /// Looks up, plans and executes a DDL whose tables all belong to this stream. `candidates`: the
    /// tables that become candidates through this DDL.
    fn own_ddl(
        &mut self,
        event: DdlEvent<'_>,
        named: &DdlObjects,
        mut candidates: Vec<TableName>,
        src_ts: Option<UnixMillis>,
    ) -> Result<Work, Interrupt> {
        self.lookup().wait_for_indexes(named)?;
        // With gh-ost and similar tools, the final RENAME is replaced with the ALTER that the tool
        // ran on its copy.
        let online = &self.online_ddl.online_change(
            self.cursor,
            &self.sequencer.pending,
            self.schemas,
            &event,
        )?;
        let mut event = DdlEvent { rewritten: online.pieces(), ..event };
        self.lookup().wait_for_sharing(&event)?;
        candidates.extend(self.candidate_filter().take_new_shard(&mut event, Source::Unasked)?);
        self.lookup().complete(&event)?;
        candidates.extend(self.candidate_filter().take_new_shard(&mut event, Source::Asked)?);
        let event = &event;

        self.refuse_twins(event)?;
        let provided_columns =
            ProvidedColumns::find(self.config, &self.sequencer.pending, self.schemas, event)?;
        let mut plan = DdlPlan { provided_columns, ..self.plan(event)? };
        plan.candidates.extend(candidates);
        if let Assignment::OtherStream(suspended) =
            self.assigner().by_schema(named, &mut plan, event, src_ts)?
        {
            return Ok(self.executor().hand_off(suspended, src_ts));
        }
        // Shards whose merged target table must be altered first are suspended after this DDL.
        let leaving = self.assigner().leaving_tables(named, &plan)?;

        Ok(self.executor().execute(PlannedDdl { event, named, online, plan, leaving }, src_ts)?)
    }

    fn refuse_twins(&mut self, event: &DdlEvent<'_>) -> Result<(), Interrupt> {
        for clash in twins::clashes(&self.existence_lookup(), event) {
            if let Some(table) = clash.if_target_has {
                if self.sequencer.pending.changes_any(&self.schemas.catalog.uses(&table)) {
                    return Err(Blocked::Ddl(table).into());
                }
                if self.schemas.target_table_def(&table)?.is_none() {
                    continue;
                }
            }
            return Err(self.cursor.ddl_error(&clash.error, &event.shown()).into());
        }

        Ok(())
    }

    fn plan(&mut self, event: &DdlEvent<'_>) -> Result<DdlPlan, RunError> {
        // `existing` lists the source tables that feed the same target tables, and `trial` is a
        // scratch copy of the definitions.
        let planner = DdlPlanner {
            config: self.config,
            catalog: &self.schemas.catalog,
            sharing: &self.schemas.sharing,
            existing: &self.existence_lookup().existing_around(event.ddl_pieces()),
            views: &self.schemas.views,
            stream: &self.cursor.stream,
            table_defs: self.schemas.table_defs.trial(self.cursor.number()),
        };
        planner.plan(event).map_err(|DdlRefusal { error, sql }| self.cursor.ddl_error(&error, &sql))
    }

    fn candidate_filter(&mut self) -> CandidateFilter<'_> {
        CandidateFilter {
            config: self.config,
            cursor: self.cursor,
            detached: self.detached,
            schemas: self.schemas,
        }
    }

    fn lookup(&mut self) -> DdlLookup<'_> {
        DdlLookup {
            config: self.config,
            cursor: self.cursor,
            detached: self.detached,
            pending: &self.sequencer.pending,
            foreign_keys: self.foreign_keys,
            schemas: self.schemas,
        }
    }

    fn assigner(&mut self) -> DdlAssigner<'_> {
        DdlAssigner {
            config: self.config,
            cursor: self.cursor,
            pending: &self.sequencer.pending,
            detached: self.detached,
            schemas: self.schemas,
            foreign_keys: self.foreign_keys,
        }
    }

    fn executor(&mut self) -> DdlExecutor<'_> {
        DdlExecutor {
            config: self.config,
            cursor: self.cursor,
            detached: self.detached,
            schemas: self.schemas,
            foreign_keys: self.foreign_keys,
            online_ddl: self.online_ddl,
            unfinished: self.unfinished,
            counters: self.counters,
            questions: self.questions,
        }
    }

    fn existence_lookup(&self) -> ExistenceLookup<'_> {
        ExistenceLookup {
            config: self.config,
            cursor: self.cursor,
            detached: self.detached,
            schemas: self.schemas,
        }
    }
}
