//! Rows that have to wait for a DDL in the target: when they are postponed, and when their changes are computed.

use std::sync::Arc;

use dm_fence::SequenceNumber;
use dm_model::Location;
use dm_row::mapping::Mapping;
use dm_schema::{structures::Knowledge, table_map_check::fits};

use super::{Blocked, Command, Error, Need, Read, Reader, RunError};
use crate::{
    engine::EventSpan,
    tables::catalog::{self, Routed, TargetKnowledge},
    transaction::{
        postponed::PostponedTransaction,
        postponed_row::{self, PostponedRow},
    },
};

impl Reader {
    /// True when the target's structure for the next rows does not exist yet.
    pub(super) fn is_postponed(&self, routed: &Routed) -> bool {
        routed.uses.iter().any(|resource| self.running_ddls.change(*resource))
            || self.postponed.holds(&routed.target)
            || self.intake.postpones(&routed.target)
    }

    /// The source's structure for rows that are postponed. If it could only be derived from the target's structure,
    /// reading has to wait.
    pub(super) fn postponed_structure(
        &mut self,
        map: &Arc<dm_binlog::MappedTable>,
        routed: &Routed,
    ) -> Need<Arc<dm_ddl::table::Table>> {
        self.take_stored_structures();
        if let Some(structure) = self.catalog.structure(&routed.source, map) {
            return Need::Here(Arc::clone(structure));
        }
        let wait = Need::Wait(Blocked::Ddl(routed.target.clone()));
        // A row also conflicts with its parents' rows, whose keys are not known either.
        if self.config.parent_keys {
            return wait;
        }
        let fits = |structure: &Arc<_>| fits(structure, map, self.config.flavor);
        let structure = match self.structures.knowledge(&routed.source) {
            Knowledge::Known(structure) if fits(&structure) => structure,
            Knowledge::Answered(answer) => {
                let Ok(structure) = answer.structure(&routed.source, map, None, self.config.history_settings()) else {
                    return wait;
                };
                if self.config.cascades && answer.foreign_keys.needs_target() {
                    return wait;
                }
                let Ok(structure) = self.with_foreign_keys(routed, &structure, &answer, None) else { return wait };
                self.structures.learn(&routed.source, Arc::clone(&structure), self.intake.current());
                structure
            }
            Knowledge::Known(_) => return wait,
            Knowledge::Asked | Knowledge::Unknown => return self.ask_source(&routed.source),
        };
        self.catalog.keep_structure(&routed.source, Arc::clone(&structure), Arc::clone(map));
        Need::Here(structure)
    }

    /// Computes the changes of postponed transactions, as far as the target's structures are known.
    ///
    /// # Errors
    /// A row does not fit the target's new structure. From then on only earlier transactions are computed.
    pub(in crate::engine) fn complete_postponed(&mut self) -> Result<(), RunError> {
        if !std::mem::take(&mut self.may_complete) || self.postponed.is_empty() {
            return Ok(());
        }
        let Self { catalog, running_ddls, questions, postponed, failed, .. } = self;
        let ready = postponed.take_ready(|number, routed| {
            if failed.is_some_and(|failed| number > failed) || running_ddls.change_before(number, &routed.uses) {
                return false;
            }
            let target = &routed.target;
            match catalog.target(target) {
                TargetKnowledge::Known(_) => true,
                TargetKnowledge::Asked => false,
                TargetKnowledge::Unknown => {
                    if catalog.ask(target) {
                        questions.push_back(Command::ReadTarget { table: target.clone() });
                    }
                    false
                }
            }
        });
        let mut last: Option<(PostponedRow, Arc<Mapping>)> = None;
        for (number, transaction) in ready {
            self.complete(number, transaction, &mut last).inspect_err(|_| self.failed = Some(number))?;
        }
        Ok(())
    }

    /// `last`: the mapping of the last row, which is used for all rows with the same structure.
    fn complete(
        &mut self,
        number: SequenceNumber,
        postponed: PostponedTransaction,
        last: &mut Option<(PostponedRow, Arc<Mapping>)>,
    ) -> Result<(), RunError> {
        let at = |position: &dm_model::BinlogPosition| Location::new(position.clone(), None);
        let span = EventSpan { start: at(&postponed.transaction.start), end: at(&postponed.transaction.end) };
        let missing = postponed
            .rows
            .iter()
            .map(|row| &row.routed)
            .find(|routed| matches!(self.catalog.target(&routed.target), TargetKnowledge::Known(None)));
        if let Some(routed) = missing {
            return Err(RunError::at(&Error::TargetMissing { table: routed.target.clone() }, span)
                .about([routed.source.clone()]));
        }
        let transaction = postponed.complete(|row| match last {
            Some((known, mapping)) if known.has_structure_of(row) => Ok(Arc::clone(mapping)),
            _ => {
                let target = match self.catalog.target(&row.routed.target) {
                    TargetKnowledge::Known(Some(target)) => target,
                    TargetKnowledge::Known(None) | TargetKnowledge::Asked | TargetKnowledge::Unknown => Arc::default(),
                };
                let mapping = catalog::build(&self.config, &row.routed, &row.structure, &target)?;
                *last = Some((row.clone(), Arc::clone(&mapping)));
                Ok(mapping)
            }
        });
        let transaction = transaction.map_err(|failed| {
            let (routed, error) = *failed;
            let error = match error {
                postponed_row::Error::Decode(cause) => Error::Decode(cause),
                postponed_row::Error::Map(source) => Error::Map { table: routed.source.clone(), source },
            };
            RunError::at(&error, span).about([routed.source.clone()])
        })?;
        self.reads.push_back(Read::Completed { number, transaction });
        Ok(())
    }
}
