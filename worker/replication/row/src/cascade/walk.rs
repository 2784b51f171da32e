//! A walk propagates one change of a parent row through its cascading foreign keys, depth first, as
//! InnoDB does.
//!
//! Before child rows change, the values that their own children reference are read in the same
//! transaction. The walk stops where no rows are found, so it also handles self-referencing tables
//! and cycles. Memory use is proportional to the rows of one read.
//!
//! The worker replays cascades in the target because most sources do not log them. A replay calls
//! `take_step`, executes the step, and passes the rows that it read to `found`, until no step is
//! left.

use std::{collections::BTreeSet, sync::Arc};

use dm_model::TableName;

use super::{CascadeAction, Cascades, Link, Literal};

/// The maximum number of parent keys in one statement.
const MAX_PARENTS: usize = 500;
/// InnoDB refuses deeper cascades. Deletes need no limit, because each one leaves fewer rows.
const MAX_UPDATE_LEVELS: usize = 15;

/// One statement that changes children.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CascadeStep {
    pub link: Arc<Link>,
    /// The foreign key values of the rows to change. Never empty, and no value is NULL.
    pub parents: Vec<Vec<Vec<u8>>>,
    pub action: CascadeAction,
    /// Columns to read before the change and pass to [`Walk::found`]. Empty if the cascade cannot
    /// continue further.
    pub reads: Vec<String>,
    n_update_levels: usize,
}

/// What happens to the rows that a walk finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WalkPurpose {
    Cascade,
    /// The source has written the rows, or removed their parent, without foreign key checks. This
    /// shard is recorded as an owner. A needless record only makes others spare the row.
    Record,
    /// The rows are about to be deleted, and so are their records.
    Forget,
}

/// The steps that are still to be done. Clone it before the first step if the transaction may be
/// repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Walk {
    cascades: Arc<Cascades>,
    left_alone: BTreeSet<TableName>,
    /// The next step is the last one.
    stack: Vec<CascadeStep>,
    pub purpose: WalkPurpose,
    /// Source tables that the cascade should change but does not. They have to be compared.
    pub doubts: BTreeSet<TableName>,
    /// The statement before the walk changes the parent row, and not in safe mode.
    pub follows_parent: bool,
}

impl Walk {
    /// Starts a walk for `action` on a row of `parent`. `row` has the old values of the referenced
    /// columns. Child tables in `left_alone` are skipped.
    pub fn new(
        cascades: Arc<Cascades>,
        left_alone: BTreeSet<TableName>,
        parent: &TableName,
        action: &CascadeAction,
        row: Vec<(String, Literal)>,
    ) -> Self {
        let (columns, values): (Vec<String>, Vec<Literal>) = row.into_iter().unzip();
        let mut walk = Self { cascades, left_alone, ..Self::in_doubt(BTreeSet::new()) };
        walk.follow(parent, action, &columns, &[values], 0);
        walk
    }

    /// A walk that changes nothing, and only has these tables compared.
    pub fn in_doubt(doubts: BTreeSet<TableName>) -> Self {
        Self {
            cascades: Arc::default(),
            left_alone: BTreeSet::new(),
            stack: Vec::new(),
            purpose: WalkPurpose::Cascade,
            doubts,
            follows_parent: true,
        }
    }

    /// A walk to the child rows that have `keys` in their [`Link::recorded_columns`].
    pub fn to_rows(link: &Link, keys: &[Vec<Vec<u8>>], purpose: WalkPurpose) -> Self {
        let mut link = link.clone();
        link.key.columns = link.recorded_columns();
        link.comparisons.clear();

        let link = Arc::new(link);
        let stack = Vec::from_iter(keys.chunks(MAX_PARENTS).map(|keys| CascadeStep {
            link: Arc::clone(&link),
            parents: keys.to_vec(),
            action: CascadeAction::Delete,
            reads: Vec::new(),
            n_update_levels: 0,
        }));

        Self { stack, purpose, ..Self::in_doubt(BTreeSet::new()) }
    }

    /// The source tables that `step` and the steps after it may change.
    pub(crate) fn tables_from(&self, step: &CascadeStep) -> Vec<TableName> {
        let links = self.cascades.reached(&step.link.child, &step.action);
        let tables = links.into_iter().chain([&step.link]).map(|link| &link.child);
        tables.filter(|table| !self.left_alone.contains(*table)).cloned().collect()
    }

    /// The steps that are known now, in order.
    pub fn steps(&self) -> impl Iterator<Item = &CascadeStep> {
        self.stack.iter().rev()
    }

    /// Takes the next step.
    pub fn take_step(&mut self) -> Option<CascadeStep> {
        self.stack.pop()
    }

    /// Queues the steps that follow from `step`. `rows`: the values of its
    /// [`reads`](CascadeStep::reads).
    pub fn found(&mut self, step: &CascadeStep, rows: &[Vec<Literal>]) {
        let n_update_levels =
            step.n_update_levels + usize::from(step.action != CascadeAction::Delete);
        if n_update_levels < MAX_UPDATE_LEVELS {
            self.follow(&step.link.child, &step.action, &step.reads, rows, n_update_levels);
        }
    }

    /// Approximate memory use in bytes.
    pub fn n_bytes(&self) -> usize {
        let values = self.stack.iter().flat_map(|step| &step.parents).flatten();
        size_of::<Self>()
            + self.stack.len() * 2 * size_of::<CascadeStep>()
            + values.map(Vec::len).sum::<usize>()
    }

    /// Queues the steps for each foreign key that `action` on `rows` of `parent` triggers.
    /// `columns` names their values.
    fn follow(
        &mut self,
        parent: &TableName,
        action: &CascadeAction,
        columns: &[String],
        rows: &[Vec<Literal>],
        n_update_levels: usize,
    ) {
        let is_followed =
            |(link, _): &(&Arc<Link>, CascadeAction)| !self.left_alone.contains(&link.child);
        let mut steps = Vec::new();

        for (link, action) in self.cascades.followers(parent, action).filter(is_followed) {
            let below = self.cascades.followers(&link.child, &action).filter(is_followed);
            let reads: BTreeSet<&String> =
                below.flat_map(|(link, _)| &link.key.parent_columns).collect();

            // No row refers to a key with a NULL in it.
            let key_of = |row: &Vec<Literal>| {
                let index_of = |name: &str| {
                    columns.iter().position(|column| column.eq_ignore_ascii_case(name))
                };
                link.key
                    .parent_columns
                    .iter()
                    .map(|name| row.get(index_of(name)?)?.clone())
                    .collect()
            };

            for rows in rows.chunks(MAX_PARENTS) {
                let parents: Vec<Vec<Vec<u8>>> = rows.iter().filter_map(key_of).collect();
                if !parents.is_empty() {
                    let link = Arc::clone(link);
                    let reads = reads.iter().copied().cloned().collect();
                    steps.push(CascadeStep {
                        link,
                        parents,
                        action: action.clone(),
                        reads,
                        n_update_levels,
                    });
                }
            }
        }

        self.stack.extend(steps.into_iter().rev());
    }
}
