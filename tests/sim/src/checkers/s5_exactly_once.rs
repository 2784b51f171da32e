//! S5: the committed transactions are those up to the largest watermark and those in the
//! committed-above sets, each once, and transactions in conflict in the order of the source.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_model::SubtaskId;

use super::{Checker, ensure};
use crate::{history::Event, world};

#[derive(Default)]
pub(super) struct ExactlyOnce {
    subtasks: BTreeMap<SubtaskId, Committed>,
}

#[derive(Default)]
struct Committed {
    transactions: BTreeSet<u64>,
    /// All up to here are committed.
    prefix: u64,
    /// Key → the last transaction of it.
    last: BTreeMap<u64, u64>,
    /// Applier → what its row says.
    rows: BTreeMap<u16, (u64, BTreeSet<u64>)>,
}

impl Checker for ExactlyOnce {
    fn name(&self) -> &'static str {
        "S5 ExactlyOnce"
    }

    fn event(&mut self, _: Duration, event: &Event) -> Result<(), String> {
        let Event::Committed { subtask, applier, low_watermark, done, transactions, .. } = event
        else {
            return Ok(());
        };

        let of = self.subtasks.entry(subtask.clone()).or_default();
        for transaction in transactions {
            ensure(of.transactions.insert(*transaction), || {
                format!("transaction {transaction} of {subtask} was committed twice")
            })?;

            let last =
                of.last.insert(world::key_of(*transaction), *transaction).unwrap_or_default();
            ensure(last < *transaction, || {
                format!(
                    "transaction {transaction} of {subtask} was committed after {last}, \
                     with which it conflicts"
                )
            })?;
        }

        while of.transactions.contains(&(of.prefix + 1)) {
            of.prefix += 1;
        }

        of.rows.insert(*applier, (*low_watermark, done.iter().copied().collect()));
        let low_watermark =
            of.rows.values().map(|(low_watermark, _)| *low_watermark).max().unwrap_or_default();
        ensure(low_watermark <= of.prefix, || {
            format!(
                "{subtask} says all up to {low_watermark} is committed, {} is not",
                of.prefix + 1
            )
        })?;

        let listed: BTreeSet<u64> = of
            .rows
            .values()
            .flat_map(|(_, done)| done.range(low_watermark + 1..))
            .copied()
            .collect();
        let above: BTreeSet<u64> = of.transactions.range(low_watermark + 1..).copied().collect();

        ensure(listed == above, || {
            format!(
                "above {low_watermark}, {subtask} has committed {above:?}, its rows say {listed:?}"
            )
        })
    }
}
