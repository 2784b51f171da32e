//! Postpones rows whose target table has an uncommitted DDL, so that the reader need not block.
//!
//! For example, rows logged after `ALTER TABLE t ADD c INT` can be mapped to target columns only
//! once the ALTER has finished and the new definition has been read.
//!
//! To complete a postponed transaction is to decode and map those rows.

use std::{collections::VecDeque, sync::Arc};

use dm_fence::SequenceNumber;
use dm_model::{Location, TableName};
use dm_row::mapping::Mapping;

use super::{cursor::Cursor, running_ddls::RunningDdls, schemas::Schemas};
use crate::{
    apply::graph::{Access, Resource},
    engine::{Config, Error, EventSpan, RunError, read::Read},
    tables::catalog::{self, Routed, TargetDefState},
    transaction::{
        Transaction,
        postponed::{Obstacle, PostponedTransaction, PostponedTransactions},
        postponed_row::{self, PostponedRow},
    },
};

/// The DDLs that are not committed yet, and the transactions whose rows need the target table
/// definitions that they produce.
#[derive(Debug, Default)]
pub(in crate::engine) struct PendingWork {
    running_ddls: RunningDdls,
    postponed: PostponedTransactions,
    failed: Option<SequenceNumber>,
}

impl PendingWork {
    pub(super) fn begin_ddl(&mut self, number: SequenceNumber, uses: &[(Resource, Access)]) {
        self.running_ddls.begin(number, uses);
    }

    pub(super) fn postpone(&mut self, number: SequenceNumber, transaction: PostponedTransaction) {
        self.postponed.push(number, transaction);
    }

    /// The target has answered the request for this table's definition.
    pub(in crate::engine) fn wake(&mut self, target: &TableName) {
        self.postponed.on_table_def(target);
    }

    /// Whether an uncommitted DDL changes one of these resources.
    pub(in crate::engine) fn changes_any(&self, resources: &[Resource]) -> bool {
        resources.iter().any(|resource| self.running_ddls.change(*resource))
    }

    /// Whether a postponed transaction has rows for this target table.
    pub(in crate::engine) fn has_rows_for(&self, target: &TableName) -> bool {
        self.postponed.holds(target)
    }

    /// The last transaction before `number` that is not an uncommitted DDL. A table definition from
    /// before a DDL is saved under it, because under a DDL's number it would count as that DDL's
    /// result.
    pub(in crate::engine) fn last_other_before(
        &self,
        number: SequenceNumber,
    ) -> Option<SequenceNumber> {
        self.running_ddls.last_other_before(number)
    }

    /// The first postponed transaction whose rows do not fit the target.
    pub(in crate::engine) fn failed(&self) -> Option<SequenceNumber> {
        self.failed
    }

    /// Whether the table's next rows must be postponed: a DDL on its target is uncommitted, or they
    /// would overtake postponed rows of an earlier transaction or of the current one.
    pub(in crate::engine) fn is_postponed(&self, cursor: &Cursor, routed: &Routed) -> bool {
        self.changes_any(&routed.uses)
            || self.postponed.holds(&routed.target)
            || cursor.intake.postpones(&routed.target)
    }

    /// Computes the changes of postponed transactions, as far as the target's table definitions are
    /// known.
    ///
    /// # Errors
    /// A row does not fit the target's new table definition. From then on only earlier transactions
    /// are computed.
    pub(in crate::engine) fn complete_postponed(
        &mut self,
        config: &Config,
        schemas: &mut Schemas,
        reads: &mut VecDeque<Read>,
    ) -> Result<(), RunError> {
        let Self { running_ddls, postponed, failed } = self;
        let ready = postponed.take_ready(|number, routed| {
            if failed.is_some_and(|failed| number > failed) {
                return Some(Obstacle::Failure);
            }

            let ddl = running_ddls.last_change_before(number, &routed.uses).map(Obstacle::Ddl);

            // An error means that the definition is being fetched; `wake` is called when it
            // arrives.
            ddl.or_else(|| {
                schemas.target_table_def(&routed.target).is_err().then_some(Obstacle::TableDef)
            })
        });

        let mut last: Option<(PostponedRow, Arc<Mapping>)> = None;
        for (number, transaction) in ready {
            let transaction = complete(config, schemas, transaction, &mut last)
                .inspect_err(|_| self.failed = Some(number))?;
            reads.push_back(Read::Completed { number, transaction });
        }

        Ok(())
    }

    /// A DDL is committed.
    pub(in crate::engine) fn ddl_over(&mut self, transaction: SequenceNumber) {
        self.running_ddls.end(transaction);
        self.postponed.on_ddl_committed(transaction);
    }
}

/// Maps the postponed rows of one transaction; fails if a target table does not exist. `last`
/// caches the previous row's column mapping for rows with the same table definition.
fn complete(
    config: &Config,
    schemas: &Schemas,
    postponed: PostponedTransaction,
    last: &mut Option<(PostponedRow, Arc<Mapping>)>,
) -> Result<Transaction, RunError> {
    let at = |position: &dm_model::BinlogPosition| Location::new(position.clone(), None);
    let span =
        EventSpan { start: at(&postponed.transaction.start), end: at(&postponed.transaction.end) };

    let missing = postponed.rows.iter().map(|row| &row.routed).find(|routed| {
        matches!(schemas.catalog.target(&routed.target), TargetDefState::Known(None))
    });
    if let Some(routed) = missing {
        return Err(RunError::at(&Error::TargetMissing { table: routed.target.clone() }, span)
            .about([routed.source.clone()]));
    }

    let transaction = postponed.complete(|row| match last {
        Some((known, mapping)) if known.has_table_def_of(row) => Ok(Arc::clone(mapping)),
        _ => {
            let target = match schemas.catalog.target(&row.routed.target) {
                TargetDefState::Known(Some(target)) => target,
                // Not reached: the caller has fetched the definitions, and a missing table was
                // reported above.
                TargetDefState::Known(None) | TargetDefState::Asked | TargetDefState::Unknown => {
                    Arc::default()
                }
            };

            let mapping = catalog::build(config, &row.routed, &row.table_def, &target)?;
            *last = Some((row.clone(), Arc::clone(&mapping)));
            Ok(mapping)
        }
    });

    transaction.map_err(|failed| {
        let (routed, error) = *failed;
        let error = match error {
            postponed_row::Error::Decode(cause) => Error::Decode(cause),
            postponed_row::Error::Map(source) => {
                Error::Map { table: routed.source.clone(), source }
            }
        };

        RunError::at(&error, span).about([routed.source.clone()])
    })
}
