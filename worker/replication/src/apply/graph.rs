//! The dependency graph of the transactions that are read and not committed yet. It determines
//! which of them several appliers may commit in parallel.
//!
//! A transaction waits for its predecessors, which it gets in two ways:
//!
//! - By key: a hash of a unique key value that the transaction writes or removes. It waits for the
//!   last earlier transaction with the same key. If two values have the same hash, their
//!   transactions wait for each other unnecessarily, which only costs parallelism.
//! - By [`Resource`], such as a table. This works like a metadata lock: row changes share a table,
//!   whereas a DDL waits for all earlier users, and all later ones wait for the DDL.
//!
//! A transaction is ready when all its predecessors are acknowledged, and not only sent
//! (exactly-once.md rule 8).
//!
//! The committer calls `add` in binlog order, takes ready transactions, and calls `commit` when the
//! target acknowledges one. The keys of a postponed transaction are partly unknown at `add`, and
//! follow with `complete`.

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::SequenceNumber;
use dm_row::keys::KeyMap;

/// Something that transactions share, identified by a number: a target schema, a target table, or a
/// subject of DDLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource(pub u32);

/// How a transaction uses a [`Resource`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Access {
    /// Writes rows under this table definition.
    Shared,
    /// Changes the table definition.
    Exclusive,
    /// Waits for earlier changes of the table definition. Later ones do not wait for it.
    After,
}

/// What a transaction contains, for choosing among ready ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TransactionLoad {
    /// Row changes, which may share a target transaction with others.
    Rows { n_rows: usize, n_bytes: usize },
    /// Row changes that are not computed yet, see [`Graph::complete`].
    Postponed,
    /// A DDL. It is called *solo* because it never shares a target transaction.
    Solo,
}

impl TransactionLoad {
    /// The row changes that are computed.
    pub(crate) fn n_rows(self) -> usize {
        match self {
            Self::Rows { n_rows, .. } => n_rows,
            Self::Postponed | Self::Solo => 0,
        }
    }
}

/// Which transactions a transaction need not wait for, against the general rule.
#[derive(Debug, Clone, Default)]
pub struct Relaxed {
    /// Keys under which it only inserts rows. It does not wait for others that do the same: two
    /// inserts either both succeed, as in a table without a key, or one is refused in either order.
    pub inserted_keys: BTreeSet<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct GraphNode {
    pub(crate) load: TransactionLoad,
    /// Uncommitted predecessors.
    pub(crate) n_waiting: usize,
    pub(crate) successors: Vec<SequenceNumber>,
    /// It was sent to the target, possibly in the same batch as its predecessors, and must not
    /// become ready again.
    taken: bool,
    /// Its keys and resources, which `commit` releases.
    keys: Vec<u64>,
    uses: Vec<(Resource, Access)>,
}

/// The uncommitted users of a resource: the last exclusive one, and the shared ones after it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Holders {
    exclusive: Option<SequenceNumber>,
    shared: BTreeSet<SequenceNumber>,
}

/// Transactions that are read and not yet committed, with their order.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Graph {
    pub(crate) nodes: BTreeMap<SequenceNumber, GraphNode>,
    /// For each key, the newest uncommitted transaction that has it, apart from `inserters`.
    last_writer: KeyMap<SequenceNumber>,
    /// Keys with the transactions that only insert under them, since the key's last other writer.
    inserters: BTreeSet<(u64, SequenceNumber)>,
    holders: BTreeMap<Resource, Holders>,
    /// The unsent row transactions without predecessors.
    pub(crate) ready: BTreeSet<SequenceNumber>,
    /// The unsent DDLs without predecessors.
    ready_solo: BTreeSet<SequenceNumber>,
    n_ready_rows: usize,
    /// The rows of all transactions, whether they wait or were sent.
    pub(crate) n_rows: usize,
}

impl Graph {
    /// Adds a transaction. Numbers must be ascending; one that is already in the graph is ignored.
    pub fn add(
        &mut self,
        transaction: SequenceNumber,
        load: TransactionLoad,
        keys: Vec<u64>,
        uses: Vec<(Resource, Access)>,
    ) {
        self.add_relaxed(transaction, load, keys, uses, &Relaxed::default());
    }

    /// As [`add`](Self::add), with fewer predecessors.
    pub(crate) fn add_relaxed(
        &mut self,
        transaction: SequenceNumber,
        load: TransactionLoad,
        keys: Vec<u64>,
        uses: Vec<(Resource, Access)>,
        relaxed: &Relaxed,
    ) {
        if self.nodes.contains_key(&transaction) {
            return;
        }

        #[cfg(test)]
        let (keys, uses) = crate::mutants::conflicts(keys, uses);
        let mut predecessors: Vec<SequenceNumber> = Vec::new();

        for key in &keys {
            if relaxed.inserted_keys.contains(key) {
                predecessors.extend(self.last_writer.get(*key));
                self.inserters.insert((*key, transaction));
            } else {
                predecessors.extend(self.last_writer.insert(*key, transaction));
                predecessors.extend(self.take_inserters(*key, transaction));
            }
        }

        for (resource, access) in &uses {
            let holders = self.holders.entry(*resource).or_default();
            predecessors.extend(holders.exclusive);

            match access {
                Access::Shared => {
                    holders.shared.insert(transaction);
                }
                Access::Exclusive => {
                    // Later transactions wait for this one, and so for all of these.
                    predecessors.extend(std::mem::take(&mut holders.shared));
                    holders.exclusive = Some(transaction);
                }
                Access::After => {}
            }
        }

        predecessors.sort_unstable();
        predecessors.dedup();

        let n_waiting = self.add_edges(transaction, predecessors);
        self.n_rows += load.n_rows();
        self.nodes.insert(
            transaction,
            GraphNode { load, n_waiting, successors: Vec::new(), taken: false, keys, uses },
        );

        if n_waiting == 0 {
            self.make_ready(transaction, load);
        }
    }

    /// Adds the keys of a postponed transaction, whose changes are now computed. It waits for the
    /// earlier writers of these keys, and can be sent afterwards.
    ///
    /// The caller must complete transactions with a common key in ascending order, and must not add
    /// a later transaction with such a key until then. So if a later transaction has one of `keys`
    /// nevertheless, that is a hash collision between different rows.
    pub fn complete(&mut self, transaction: SequenceNumber, load: TransactionLoad, keys: Vec<u64>) {
        if self.nodes.get(&transaction).is_none_or(|node| node.load != TransactionLoad::Postponed) {
            return;
        }

        #[cfg(test)]
        let (keys, _) = crate::mutants::conflicts(keys, Vec::new());
        let mut predecessors: Vec<SequenceNumber> = Vec::new();

        for key in &keys {
            match self.last_writer.get(*key) {
                // The transaction itself, or a later one by hash collision. Waiting for either
                // could deadlock.
                Some(writer) if writer >= transaction => {}
                writer => {
                    predecessors.extend(writer);
                    self.last_writer.insert(*key, transaction);
                    predecessors.extend(self.take_inserters(*key, transaction));
                }
            }
        }

        predecessors.sort_unstable();
        predecessors.dedup();
        let n_more = self.add_edges(transaction, predecessors);
        let Some(node) = self.nodes.get_mut(&transaction) else { return };

        self.n_rows += load.n_rows();
        node.load = load;
        node.n_waiting += n_more;
        node.keys.extend(keys);

        if node.n_waiting == 0 {
            self.make_ready(transaction, load);
        }
    }

    /// The earlier inserters of a key. `writer` waits for them, so later transactions only need to
    /// wait for `writer`.
    fn take_inserters(&mut self, key: u64, writer: SequenceNumber) -> Vec<SequenceNumber> {
        if self.inserters.is_empty() {
            return Vec::new();
        }

        let earlier = self.inserters.range((key, SequenceNumber(0))..(key, writer));
        let earlier: Vec<SequenceNumber> = earlier.map(|(_, inserter)| *inserter).collect();
        for inserter in &earlier {
            self.inserters.remove(&(key, *inserter));
        }

        earlier
    }

    /// Makes a transaction wait for those `predecessors` that are in flight; returns their number.
    fn add_edges(
        &mut self,
        transaction: SequenceNumber,
        predecessors: Vec<SequenceNumber>,
    ) -> usize {
        let mut n_waiting = 0;
        for number in predecessors.into_iter().filter(|number| *number != transaction) {
            if let Some(node) = self.nodes.get_mut(&number) {
                node.successors.push(transaction);
                n_waiting += 1;
            }
        }

        n_waiting
    }

    /// Takes the first ready solo transaction; it then counts as sent.
    pub fn take_solo(&mut self) -> Option<SequenceNumber> {
        let transaction = self.ready_solo.pop_first()?;
        if let Some(node) = self.nodes.get_mut(&transaction) {
            node.taken = true;
        }
        Some(transaction)
    }

    /// True when a solo transaction is ready.
    pub fn has_ready_solo(&self) -> bool {
        !self.ready_solo.is_empty()
    }

    /// Marks a row transaction as sent.
    pub(crate) fn take(&mut self, transaction: SequenceNumber) {
        if let Some(node) = self.nodes.get_mut(&transaction) {
            node.taken = true;
            if self.ready.remove(&transaction) {
                self.n_ready_rows = self.n_ready_rows.saturating_sub(node.load.n_rows());
            }
        }
    }

    /// Marks a sent row transaction as unsent, because its batch was rolled back.
    pub(crate) fn put_back(&mut self, transaction: SequenceNumber) {
        let Some(node) = self.nodes.get_mut(&transaction) else { return };
        node.taken = false;

        if node.n_waiting == 0 {
            let load = node.load;
            self.make_ready(transaction, load);
        }
    }

    /// The transaction is committed in the target: its successors wait for one less. Unknown
    /// numbers are ignored.
    pub fn commit(&mut self, transaction: SequenceNumber) {
        let Some(node) = self.nodes.remove(&transaction) else { return };
        self.n_rows -= node.load.n_rows();
        self.ready.remove(&transaction);
        self.ready_solo.remove(&transaction);

        for key in &node.keys {
            self.inserters.remove(&(*key, transaction));
            if self.last_writer.get(*key) == Some(transaction) {
                self.last_writer.remove(*key);
            }
        }

        for (resource, _) in &node.uses {
            if let Some(holders) = self.holders.get_mut(resource) {
                holders.shared.remove(&transaction);
                holders.exclusive = holders.exclusive.filter(|number| *number != transaction);
                if holders.shared.is_empty() && holders.exclusive.is_none() {
                    self.holders.remove(resource);
                }
            }
        }

        for successor in node.successors {
            if let Some(next) = self.nodes.get_mut(&successor) {
                next.n_waiting = next.n_waiting.saturating_sub(1);
                if next.n_waiting == 0 && !next.taken {
                    let load = next.load;
                    self.make_ready(successor, load);
                }
            }
        }
    }

    /// The transactions that wait for this one directly.
    pub(crate) fn successors(&self, transaction: SequenceNumber) -> &[SequenceNumber] {
        self.nodes.get(&transaction).map_or(&[], |node| &node.successors)
    }

    pub(crate) fn uses_any(
        &self,
        transaction: SequenceNumber,
        resources: &BTreeSet<Resource>,
    ) -> bool {
        self.nodes
            .get(&transaction)
            .is_some_and(|node| node.uses.iter().any(|(resource, _)| resources.contains(resource)))
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Rows that could be sent now.
    pub(crate) fn n_ready_rows(&self) -> usize {
        self.n_ready_rows
    }

    /// Checks the invariants: edges point forward, and a transaction without predecessors is ready,
    /// sent or postponed.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let mut n_before: BTreeMap<SequenceNumber, usize> = BTreeMap::new();
        for (transaction, node) in &self.nodes {
            for successor in &node.successors {
                if successor <= transaction {
                    return Err(format!(
                        "transaction {transaction} has the earlier transaction \
                         {successor} behind it"
                    ));
                }
                *n_before.entry(*successor).or_default() += 1;
            }
        }

        for (transaction, node) in &self.nodes {
            if n_before.get(transaction).copied().unwrap_or(0) != node.n_waiting {
                return Err(format!(
                    "transaction {transaction} waits for {} transactions, not as many as name it",
                    node.n_waiting
                ));
            }

            let is_ready =
                self.ready.contains(transaction) || self.ready_solo.contains(transaction);
            if is_ready
                != (node.n_waiting == 0 && !node.taken && node.load != TransactionLoad::Postponed)
            {
                return Err(format!(
                    "transaction {transaction} is ready or not against its predecessors"
                ));
            }
        }

        Ok(())
    }

    fn make_ready(&mut self, transaction: SequenceNumber, load: TransactionLoad) {
        match load {
            TransactionLoad::Rows { n_rows, .. } => {
                if self.ready.insert(transaction) {
                    self.n_ready_rows += n_rows;
                }
            }
            TransactionLoad::Solo => {
                self.ready_solo.insert(transaction);
            }
            TransactionLoad::Postponed => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_ROW: TransactionLoad = TransactionLoad::Rows { n_rows: 1, n_bytes: 10 };

    fn transaction(number: u64) -> SequenceNumber {
        SequenceNumber(number)
    }

    #[test]
    fn a_transaction_waits_for_the_last_writer_of_its_keys() {
        let mut graph = Graph::default();
        graph.add(transaction(1), ONE_ROW, vec![7], vec![]);
        graph.add(transaction(2), ONE_ROW, vec![8], vec![]);
        graph.add(transaction(3), ONE_ROW, vec![7, 8], vec![]);
        assert_eq!(graph.ready, BTreeSet::from([transaction(1), transaction(2)]));

        graph.commit(transaction(1));
        graph.validate().unwrap();
        assert_eq!(graph.ready, BTreeSet::from([transaction(2)]));

        graph.commit(transaction(2));
        assert_eq!(graph.ready, BTreeSet::from([transaction(3)]));
    }

    #[test]
    fn a_definition_change_waits_for_its_users_and_later_users_wait_for_it() {
        let mut graph = Graph::default();
        let a = Resource(0);
        let b = Resource(1);

        graph.add(transaction(1), ONE_ROW, vec![1], vec![(a, Access::Shared)]);
        graph.add(transaction(2), ONE_ROW, vec![2], vec![(b, Access::Shared)]);
        graph.add(transaction(3), TransactionLoad::Solo, vec![], vec![(a, Access::Exclusive)]);
        graph.add(transaction(4), ONE_ROW, vec![4], vec![(a, Access::Shared)]);
        graph.add(transaction(5), ONE_ROW, vec![5], vec![(b, Access::Shared)]);
        assert_eq!(graph.ready, BTreeSet::from([transaction(1), transaction(2), transaction(5)]));

        graph.commit(transaction(1));
        assert_eq!(graph.take_solo(), Some(transaction(3)));
        assert!(!graph.ready.contains(&transaction(4)));

        graph.commit(transaction(3));
        graph.validate().unwrap();
        assert!(graph.ready.contains(&transaction(4)));
    }

    #[test]
    fn a_change_does_not_wait_for_those_that_only_come_after_earlier_ones() {
        let mut graph = Graph::default();
        for (number, access) in [(1, Access::After), (2, Access::Exclusive), (3, Access::After)] {
            graph.add(
                transaction(number),
                TransactionLoad::Solo,
                vec![],
                vec![(Resource(0), access)],
            );
        }

        assert_eq!(
            [(); 3].map(|()| graph.take_solo()),
            [Some(transaction(1)), Some(transaction(2)), None]
        );

        graph.commit(transaction(1));
        assert_eq!(graph.take_solo(), None);

        graph.commit(transaction(2));
        assert_eq!(graph.take_solo(), Some(transaction(3)));
    }
}
