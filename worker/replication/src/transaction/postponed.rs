//! Rows of tables whose definition in the target is not known yet, because a DDL in flight changes it.
//!
//! Such rows are kept as the source wrote them, and reading continues. When the DDL is finished and the new table
//! definition is known, their changes are computed. For each target table this happens in the order of the source's
//! binlog, so that later transactions find the keys of earlier ones. So as long as earlier rows of a table are
//! postponed, all later ones are, too.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_fence::SequenceNumber;
use dm_model::TableName;
use dm_row::{
    change::RowChange,
    mapping::{self, Mapping},
};

use crate::{
    tables::catalog::Routed,
    transaction::{
        Transaction,
        postponed_row::{Error, PostponedRow},
    },
};

/// A transaction with missing changes.
#[derive(Debug)]
pub(crate) struct PostponedTransaction {
    pub transaction: Transaction,
    pub rows: Vec<PostponedRow>,
}

/// All transactions with missing changes.
#[derive(Debug, Default)]
pub(crate) struct PostponedTransactions {
    transactions: BTreeMap<SequenceNumber, PostponedTransaction>,
    /// How many of them lack changes of a target table.
    tables: BTreeMap<TableName, usize>,
}

impl PostponedTransaction {
    /// The target tables of the rows that are not computed yet, each once.
    pub(crate) fn targets(&self) -> BTreeSet<&TableName> {
        self.rows.iter().map(|row| &row.routed.target).collect()
    }

    /// Computes the missing changes. `mapping` returns how a row is converted.
    pub(crate) fn complete(
        self,
        mut mapping: impl FnMut(&PostponedRow) -> Result<Arc<Mapping>, mapping::Error>,
    ) -> Result<Transaction, Box<(Arc<Routed>, Error)>> {
        let Self { mut transaction, rows } = self;
        let known = std::mem::take(&mut transaction.changes);
        let mut changes: Vec<RowChange> = Vec::with_capacity(known.len() + rows.len());
        let mut known = known.into_iter();
        let mut n_known = 0;
        // Restore the binlog order: `row.at` is the number of already computed changes that precede the row.
        for row in rows {
            changes.extend(known.by_ref().take(row.at - n_known));
            n_known = row.at;
            let made = mapping(&row).map_err(Error::Map).and_then(|mapping| row.change(&mapping));
            changes.push(made.map_err(|error| Box::new((Arc::clone(&row.routed), error)))?);
        }
        changes.extend(known);
        transaction.n_bytes = changes.iter().map(RowChange::n_bytes).sum();
        transaction.changes = changes;
        Ok(transaction)
    }
}

impl PostponedTransactions {
    pub(crate) fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    /// True while rows of this target table wait: later ones have to wait, too.
    pub(crate) fn holds(&self, target: &TableName) -> bool {
        self.tables.contains_key(target)
    }

    pub(crate) fn push(&mut self, number: SequenceNumber, transaction: PostponedTransaction) {
        for target in transaction.targets() {
            *self.tables.entry(target.clone()).or_default() += 1;
        }
        self.transactions.insert(number, transaction);
    }

    /// Removes and returns the transactions whose tables are all ready. One that is not ready keeps later ones on its
    /// tables waiting.
    pub(crate) fn take_ready(
        &mut self,
        mut is_ready: impl FnMut(SequenceNumber, &Arc<Routed>) -> bool,
    ) -> Vec<(SequenceNumber, PostponedTransaction)> {
        let mut waiting: BTreeSet<TableName> = BTreeSet::new();
        let mut ready = Vec::new();
        for (number, transaction) in &self.transactions {
            let targets: BTreeMap<&TableName, &Arc<Routed>> =
                transaction.rows.iter().map(|row| (&row.routed.target, &row.routed)).collect();
            let is_free = |(target, routed): (&&TableName, &&Arc<Routed>)| {
                !waiting.contains(*target) && is_ready(*number, routed)
            };
            if targets.iter().all(is_free) {
                ready.push(*number);
            } else {
                waiting.extend(targets.into_keys().cloned());
            }
        }
        ready.into_iter().filter_map(|number| Some((number, self.take(number)?))).collect()
    }

    fn take(&mut self, number: SequenceNumber) -> Option<PostponedTransaction> {
        let transaction = self.transactions.remove(&number)?;
        for target in transaction.targets() {
            if let Some(n_transactions) = self.tables.get_mut(target) {
                *n_transactions -= 1;
                if *n_transactions == 0 {
                    self.tables.remove(target);
                }
            }
        }
        Some(transaction)
    }
}
