//! Chooses the transactions of the next batch. The committer calls this for each free applier.
//!
//! Transactions are taken in ascending order until the batch has enough rows. A transaction is
//! never split, so a batch may be larger than requested.
//!
//! A transaction that is not ready is a follower if all that it waits for is already in the batch,
//! and may then be taken too. For example, if transactions 1, 2 and 3 update the same row, only 1
//! is ready. Once 1 is taken, 2 is a follower, and then 3.
//!
//! When many rows wait, batches grow, because a row costs the target about half as much in a large
//! transaction as in a small one. A *chain* such as 1, 2, 3 can use only one applier, so no other
//! work overlaps its round trips and table scans. Its batches grow much further
//! (internals/batches.md, "The size of a batch").

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::SequenceNumber;

use crate::apply::graph::{Graph, TransactionLoad};

/// With a backlog, a batch may grow to this multiple of the configured row count.
const MAX_GROWTH: usize = 8;
/// The same for a chain. It bounds the work that a deadlock or a refused row rolls back.
pub(super) const MAX_CHAIN_GROWTH: usize = 64;
/// A batch grows to at most 1/`SHARES` of the ready rows, so that the other appliers get work too.
const SHARES: usize = 4;

/// When a batch is full. The first transaction is always taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    /// Under a backlog, a batch grows to a multiple of this.
    pub n_rows: usize,
    pub n_bytes: usize,
}

impl Graph {
    /// Takes the next batch from the ready transactions; they count as sent. Empty when nothing is
    /// ready.
    pub fn batch(&mut self, limit: Limit) -> Vec<SequenceNumber> {
        self.batch_while(limit, |_| true)
    }

    /// As [`batch`](Self::batch), but ends before the first transaction that `admit` rejects.
    pub(crate) fn batch_while(
        &mut self,
        limit: Limit,
        mut admit: impl FnMut(SequenceNumber) -> bool,
    ) -> Vec<SequenceNumber> {
        let mut batch = Vec::new();

        let mut n_rows = 0;
        let mut n_bytes = 0;

        // The followers that are not taken yet, and their rows. To find them, `n_ahead` counts how
        // many predecessors of each waiting transaction are in this batch.
        let mut followers: BTreeSet<SequenceNumber> = BTreeSet::new();
        let mut n_follower_rows = 0;
        let mut n_ahead: BTreeMap<SequenceNumber, usize> = BTreeMap::new();

        // With the default `batch` of 100, a batch takes ready transactions up to 100 rows. If
        // 2,000 rows are ready, it takes 500, and never more than 800.
        let share_of =
            |n_waiting: usize| (n_waiting / SHARES).min(limit.n_rows.saturating_mul(MAX_GROWTH));
        let max_with_ready = limit.n_rows.max(share_of(self.n_ready_rows()));

        // No other applier could take a follower, so followers may fill the batch further. Their
        // limit grows with the number of all transactions in the graph, ready or not.
        let max_with_followers = max_with_ready.max(share_of(self.len()));
        let max_of_chain = limit.n_rows.saturating_mul(MAX_CHAIN_GROWTH);
        let has_backlog = share_of(self.n_rows) > limit.n_rows;

        while let Some(transaction) = if n_rows < max_with_ready {
            first_of(&self.ready, &followers)
        } else {
            followers.first().copied()
        } {
            let Some(node) = self.nodes.get(&transaction) else { break };
            let TransactionLoad::Rows { n_rows: transaction_rows, n_bytes: transaction_bytes } =
                node.load
            else {
                break;
            };

            if followers.remove(&transaction) {
                n_follower_rows -= transaction_rows;
            }

            // If the batch ended here, this transaction and the other followers would all become
            // ready at its commit, and could run in parallel. If the others are too few to fill a
            // batch, that gains nothing, and the batch counts as a chain.
            let is_chain = has_backlog && n_follower_rows < limit.n_rows;
            let max_rows = if is_chain { max_of_chain } else { max_with_followers };
            let is_full = n_rows >= max_rows || n_bytes + transaction_bytes > limit.n_bytes;
            if (is_full && !batch.is_empty()) || !admit(transaction) {
                break;
            }

            // Taking this transaction may turn its successors into followers. Only row changes can
            // follow: a DDL runs alone, and the changes of a postponed transaction are not known
            // yet.
            for successor in &node.successors {
                let Some(next) = self.nodes.get(successor) else { continue };
                let ahead = n_ahead.entry(*successor).or_default();
                *ahead += 1;

                if is_follower(*ahead, next.n_waiting)
                    && matches!(next.load, TransactionLoad::Rows { .. })
                    && followers.insert(*successor)
                {
                    n_follower_rows += next.load.n_rows();
                }
            }

            self.take(transaction);
            n_rows += transaction_rows;
            n_bytes += transaction_bytes;
            batch.push(transaction);
        }

        #[cfg(test)]
        if crate::mutants::is(crate::mutants::Mutant::BatchesBackwards) {
            batch.reverse();
        }

        batch
    }
}

/// True when all the predecessors that a transaction waits for are before it in the batch.
fn is_follower(n_ahead: usize, n_waiting: usize) -> bool {
    #[cfg(test)]
    if crate::mutants::is(crate::mutants::Mutant::BatchesEarly) {
        return n_ahead == 1;
    }
    n_ahead == n_waiting
}

/// The lowest sequence number in the two sets.
fn first_of(
    ready: &BTreeSet<SequenceNumber>,
    followers: &BTreeSet<SequenceNumber>,
) -> Option<SequenceNumber> {
    match (ready.first(), followers.first()) {
        (Some(a), Some(b)) => Some(*a.min(b)),
        (Some(a), None) => Some(*a),
        (None, Some(b)) => Some(*b),
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::graph::{Access, Resource};

    const LIMIT: Limit = Limit { n_rows: 3, n_bytes: 1000 };

    fn add(graph: &mut Graph, transaction: u64, n_rows: usize, keys: &[u64]) {
        graph.add(
            SequenceNumber(transaction),
            TransactionLoad::Rows { n_rows, n_bytes: 10 * n_rows },
            keys.to_vec(),
            vec![],
        );
    }

    fn numbers(batch: Vec<SequenceNumber>) -> Vec<u64> {
        batch.into_iter().map(|transaction| transaction.0).collect()
    }

    #[test]
    fn a_chain_on_one_key_shares_a_batch_in_order() {
        let mut graph = Graph::default();
        for transaction in 1..=4 {
            add(&mut graph, transaction, 1, &[9]);
        }

        assert_eq!(numbers(graph.batch(LIMIT)), [1, 2, 3]);
        assert!(
            graph.batch(LIMIT).is_empty(),
            "transaction 4 waits until the batch is acknowledged"
        );

        for transaction in 1..=3 {
            graph.commit(SequenceNumber(transaction));
        }

        graph.validate().unwrap();
        assert_eq!(numbers(graph.batch(LIMIT)), [4]);
    }

    #[test]
    fn batches_grow_with_the_backlog_up_to_a_limit() {
        let sizes = |n_ready: u64| {
            let mut graph = Graph::default();
            for transaction in 1..=n_ready {
                add(&mut graph, transaction, 1, &[transaction]);
            }
            graph.batch(LIMIT).len()
        };
        assert_eq!((sizes(2), sizes(12), sizes(40), sizes(400)), (2, 3, 10, 3 * MAX_GROWTH));
    }

    #[test]
    fn a_backlog_on_one_key_grows_the_batch_and_leaves_ready_transactions_to_others() {
        let mut graph = Graph::default();
        for transaction in 1..=24 {
            add(&mut graph, transaction, 1, &[u64::from(transaction == 5)]);
        }
        assert_eq!(numbers(graph.batch(LIMIT)), (1..=4).chain(6..=24).collect::<Vec<_>>());
        assert_eq!(numbers(graph.batch(LIMIT)), [5]);
    }

    #[test]
    fn a_chain_grows_to_its_limit_in_rows_or_bytes_whatever_the_size_of_its_transactions() {
        for (n_rows, n_bytes, n_wanted) in [(1, 9000, 192), (32, 9000, 6), (1, 1000, 100)] {
            let mut graph = Graph::default();
            for transaction in 1..=256 / n_rows {
                add(&mut graph, transaction as u64, n_rows, &[9]);
            }
            assert_eq!(graph.batch(Limit { n_bytes, ..LIMIT }).len(), n_wanted);
        }
    }

    #[test]
    fn a_chain_ends_where_its_followers_can_run_side_by_side() {
        let mut graph = Graph::default();
        for transaction in 1..=40 {
            add(&mut graph, transaction, 1, &(41..=80).collect::<Vec<_>>());
        }
        for transaction in 41..=80 {
            add(&mut graph, transaction, 1, &[transaction]);
        }

        assert_eq!(numbers(graph.batch(LIMIT)), (1..=40).collect::<Vec<_>>());
    }

    #[test]
    fn a_transaction_with_a_predecessor_in_another_batch_waits() {
        let mut graph = Graph::default();
        add(&mut graph, 1, 3, &[1]);
        add(&mut graph, 2, 3, &[2]);
        add(&mut graph, 3, 1, &[1, 2]);
        assert_eq!(numbers(graph.batch(LIMIT)), [1]);
        assert_eq!(numbers(graph.batch(LIMIT)), [2]);

        graph.commit(SequenceNumber(1));
        assert!(graph.batch(LIMIT).is_empty());

        graph.commit(SequenceNumber(2));
        assert_eq!(numbers(graph.batch(LIMIT)), [3]);
    }

    #[test]
    fn a_transaction_is_never_split_and_a_large_one_stands_alone() {
        let mut graph = Graph::default();
        add(&mut graph, 1, 500, &[1]);
        add(&mut graph, 2, 1, &[2]);
        assert_eq!(numbers(graph.batch(LIMIT)), [1]);
        assert_eq!(numbers(graph.batch(LIMIT)), [2]);
    }

    #[test]
    fn a_ddl_is_never_batched_even_behind_its_own_predecessors() {
        let mut graph = Graph::default();
        let table = Resource(0);
        graph.add(
            SequenceNumber(1),
            TransactionLoad::Rows { n_rows: 1, n_bytes: 1 },
            vec![1],
            vec![(table, Access::Shared)],
        );

        graph.add(
            SequenceNumber(2),
            TransactionLoad::Solo,
            vec![],
            vec![(table, Access::Exclusive)],
        );
        graph.add(
            SequenceNumber(3),
            TransactionLoad::Rows { n_rows: 1, n_bytes: 1 },
            vec![3],
            vec![(table, Access::Shared)],
        );
        assert_eq!(numbers(graph.batch(LIMIT)), [1]);
        assert!(!graph.has_ready_solo());
    }
}
