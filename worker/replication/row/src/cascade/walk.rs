//! A walk propagates changes of parent rows through their cascading foreign keys, depth first, as
//! InnoDB does (MySQL manual, "FOREIGN KEY Constraints").
//!
//! Before child rows change, the values that their own children reference are read in the same
//! transaction. The walk stops where no rows are found, so it also handles self-referencing tables
//! and cycles. Memory use is proportional to the rows that one call of `found` gets.
//!
//! The worker replays cascades in the target because most sources do not log them. A replay calls
//! `take_step`, executes the step, and passes the rows that it read to `found`, until no step is
//! left.
//!
//! For example, deleting customer 1 begins with a step for `orders` with the parents `[[1]]`. It
//! reads the ids 10 and 11, and `found` queues a step for `items` with the parents `[[10], [11]]`.
//! An owner is a shard here: a record in `dm_row_owner` names the shard of an unmarked table's row
//! if its parent row cannot.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_ddl::table::DataType;
use dm_model::TableName;

use super::{
    CascadeAction, Cascades, Link, Literal, assignments,
    cursor::{self, Cursor},
};
use crate::literal::Dialect;

/// The maximum number of parent keys in one statement, if the key has several columns.
const MAX_PARENTS: usize = 500;
/// The same for one column. MariaDB turns a longer IN list into a subquery (MariaDB manual,
/// "Conversion of Big IN Predicates Into Subqueries"), and may then scan.
pub(super) const MAX_LISTED: usize = 999;
/// The same if the server compares each child row with every key, as in a CASE.
const MAX_COMPARED: usize = 100;
/// Into how many steps one with too many children is split. Each split discards a long read, and
/// two splits of [`MAX_LISTED`] parents already leave single ones.
const MAX_PARTS: usize = 32;
/// Skipping fewer delete-marked rows costs less than the additional read at a cursor's end.
const MIN_TAKEN_FOR_CURSOR: usize = 100;
/// The maximum size of the keys in one statement, which may repeat each of them several times.
const MAX_KEY_BYTES: usize = 128 << 10;
/// InnoDB refuses deeper cascades (MySQL manual, "FOREIGN KEY Constraint Differences"). Deletes
/// need no limit, because each one leaves fewer rows.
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
    /// If not empty, each parent's own values for the columns that `action` sets.
    pub(super) new_values: Vec<Vec<Vec<u8>>>,
    /// The key columns in which parents with different new values are equal.
    ambiguous: BTreeSet<usize>,
    /// The rows are read in InnoDB's order, and the cascade of each ends before the next begins.
    pub(super) is_ordered: bool,
    /// How often a step that takes one row has been repeated.
    n_taken: usize,
    pub(super) cursor: Option<Cursor>,
    pub(super) dialect: Dialect,
    /// How many of the steps above this one are UPDATEs.
    n_update_levels: usize,
}

/// What happens to the rows that a walk finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
    pub(crate) cascades: Arc<Cascades>,
    /// The child tables that the walk skips.
    pub(crate) left_alone: BTreeSet<TableName>,
    /// The steps to do; the next one is at the end.
    stack: Vec<CascadeStep>,
    pub purpose: WalkPurpose,
    /// Source tables that the cascade should change but does not. They have to be compared.
    pub tables_to_check: BTreeSet<TableName>,
    /// The statement before the walk changes the parent row, and not in safe mode.
    pub follows_parent: bool,
    /// The transaction fails before the walk unless all its parent rows were changed.
    pub(crate) is_counted: bool,
}

impl Walk {
    /// Starts a walk for `action` on a parent row. `links` are the [`Cascades::ordered_links`] of
    /// its table, and `row` has the old values of the referenced columns. Child tables in
    /// `left_alone` are skipped.
    pub fn new(
        cascades: Arc<Cascades>,
        left_alone: BTreeSet<TableName>,
        links: &[Arc<Link>],
        action: &CascadeAction,
        row: Vec<(String, Literal)>,
    ) -> Self {
        let (columns, values): (Vec<String>, Vec<Literal>) = row.into_iter().unzip();
        let mut walk = Self { cascades, left_alone, ..Self::check_only(BTreeSet::new()) };
        walk.stack = walk.follow(links, action, &columns, &[values]);
        walk.stack.reverse();
        walk
    }

    /// One walk for several that differ only in their values, and whose steps commute.
    pub(crate) fn merged<'a>(walks: impl Iterator<Item = &'a Self> + Clone) -> Option<Self> {
        let mut merged = walks.clone().next()?.clone();
        merged
            .tables_to_check
            .extend(walks.clone().flat_map(|walk| &walk.tables_to_check).cloned());
        merged.stack = combine(walks.flat_map(Self::steps).cloned());
        merged.stack.reverse();
        Some(merged)
    }

    pub(crate) fn set_dialect(&mut self, dialect: Dialect) {
        for step in &mut self.stack {
            step.dialect = dialect;
        }
    }

    /// Whether the number of changed parent rows has yet to prove the shard of the children.
    pub(crate) fn needs_row_count(&self) -> bool {
        self.purpose == WalkPurpose::Cascade
            && self.follows_parent
            && !self.is_counted
            && self.steps().any(|step| step.link.is_unmarked())
    }

    /// A walk that changes nothing, and only has these tables compared.
    pub fn check_only(tables_to_check: BTreeSet<TableName>) -> Self {
        Self {
            cascades: Arc::default(),
            left_alone: BTreeSet::new(),
            stack: Vec::new(),
            purpose: WalkPurpose::Cascade,
            tables_to_check,
            follows_parent: true,
            is_counted: false,
        }
    }

    /// A walk to the child rows that have `keys` in their [`Link::recorded_columns`].
    pub fn to_rows(link: &Link, keys: &[Vec<Vec<u8>>], purpose: WalkPurpose) -> Self {
        let mut link = link.clone();
        link.key.columns = link.recorded_columns();
        link.comparisons.clear();

        let link = Arc::new(link);
        let stack: Vec<_> = keys
            .chunks(MAX_PARENTS)
            .map(|keys| CascadeStep::new(&link, keys.to_vec(), CascadeAction::Delete))
            .collect();

        Self { stack, purpose, ..Self::check_only(BTreeSet::new()) }
    }

    /// The source tables that `step` and the steps after it may change.
    pub(crate) fn tables_from(&self, step: &CascadeStep) -> Vec<TableName> {
        let links = self.cascades.reached(&step.link.child, &step.action);
        let tables = links.into_iter().chain([&step.link]).map(|link| &link.child);
        tables.filter(|table| !self.left_alone.contains(*table)).cloned().collect()
    }

    /// The foreign keys that the remaining steps may follow.
    pub fn links(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.stack.iter().flat_map(|step| {
            self.cascades.reached(&step.link.child, &step.action).into_iter().chain([&step.link])
        })
    }

    /// The steps that are known now, in order.
    pub fn steps(&self) -> impl ExactSizeIterator<Item = &CascadeStep> {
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
        if n_update_levels >= MAX_UPDATE_LEVELS || step.reads.is_empty() {
            return;
        }

        // The last read has no cursor, so no row stays even if the target sorts them differently.
        if step.takes_one_row() && (!rows.is_empty() || step.cursor.is_some()) {
            let cursor = match (step.cursor_column(), rows.first()) {
                (Some(_), Some(row)) => Cursor::after(row),
                (None, _) | (_, None) => None,
            };
            self.stack.push(CascadeStep { cursor, n_taken: step.n_taken + 1, ..step.clone() });
        }

        let links = &self.cascades.ordered_links(&step.link.child, &step.link.table_def);
        let follow = |rows| self.follow(links, &step.action, &step.reads, rows);
        // Ordered rows get their own steps, one row after the other. If the parents have different
        // new values, each row has its own after `reads`, and passes these down.
        let steps = if step.is_ordered {
            rows.chunks(1).flat_map(follow).collect()
        } else if step.new_values.is_empty() {
            follow(rows)
        } else {
            combine(rows.iter().flat_map(|row| {
                let columns = assignments(&step.action).iter().map(|(name, _)| name.clone());
                let set = columns.zip(row.iter().skip(step.reads.len()).cloned()).collect();
                self.follow(links, &CascadeAction::Set(set), &step.reads, std::slice::from_ref(row))
            }))
        };

        let inherit = |below| CascadeStep { dialect: step.dialect, n_update_levels, ..below };
        self.stack.extend(steps.into_iter().rev().map(inherit));
    }

    /// Queues `step` again as at most [`MAX_PARTS`] steps, which keep the order of its parents.
    pub(super) fn split(&mut self, mut step: CascadeStep) {
        let n_per_part = step.parents.len().div_ceil(MAX_PARTS);

        // The last part is pushed first, so that it runs last.
        while step.parents.len() > n_per_part {
            let n_earlier = step.parents.len() - n_per_part;
            let parents = step.parents.split_off(n_earlier);
            let new_values = step.new_values.split_off(n_earlier.min(step.new_values.len()));
            self.stack.push(CascadeStep { parents, new_values, ..step.clone() });
        }

        self.stack.push(step);
    }

    /// Approximate memory use in bytes.
    pub fn n_bytes(&self) -> usize {
        let values = self.stack.iter().flat_map(|step| &step.parents).flatten();
        size_of::<Self>()
            + self.stack.len() * 2 * size_of::<CascadeStep>()
            + values.map(Vec::len).sum::<usize>()
    }

    /// The steps for each of `links` that `action` on the parent's `rows` triggers.
    /// `columns` names their values.
    fn follow(
        &self,
        links: &[Arc<Link>],
        action: &CascadeAction,
        columns: &[String],
        rows: &[Vec<Literal>],
    ) -> Vec<CascadeStep> {
        let is_followed =
            |(link, _): &(&Arc<Link>, CascadeAction)| !self.left_alone.contains(&link.child);
        let mut steps = Vec::new();

        let triggered = links.iter().filter_map(|link| Some((link, link.action(action)?)));
        for (link, action) in triggered.filter(is_followed) {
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

            let keys: Vec<Vec<Vec<u8>>> = rows.iter().filter_map(key_of).collect();
            let n_keys = keys.iter().map(|key| capacity(link, key)).min().unwrap_or(1);
            steps.extend(keys.chunks(n_keys).map(|keys| CascadeStep {
                reads: reads.iter().copied().cloned().collect(),
                ..CascadeStep::new(link, keys.to_vec(), action.clone())
            }));
        }

        steps
    }
}

impl CascadeStep {
    /// The quoted cursor column, if this step reads it.
    pub(super) fn cursor_column(&self) -> Option<String> {
        let has_many_parts = self.link.is_unmarked() || self.n_taken >= MIN_TAKEN_FOR_CURSOR;
        if self.parents.len() > 1 || !has_many_parts {
            return None;
        }

        cursor::column(&self.link)
    }

    fn new(link: &Arc<Link>, parents: Vec<Vec<Vec<u8>>>, action: CascadeAction) -> Self {
        Self {
            link: Arc::clone(link),
            parents,
            action,
            reads: Vec::new(),
            new_values: Vec::new(),
            ambiguous: BTreeSet::new(),
            is_ordered: false,
            n_taken: 0,
            cursor: None,
            dialect: Dialect::MySql,
            n_update_levels: 0,
        }
    }

    /// Whether the step deletes only its first row, and is then repeated. That row's cascade may
    /// reach the others, whereas InnoDB refuses an update that returns to its table. An unmarked
    /// child may keep its first row, which would then be found for ever. See the MySQL manual,
    /// "FOREIGN KEY Constraint Differences".
    pub(super) fn takes_one_row(&self) -> bool {
        self.is_ordered && self.action == CascadeAction::Delete && !self.link.is_unmarked()
    }

    /// A key column that alone determines a child's new values. Strings do not qualify, because
    /// different literals may be equal.
    pub(super) fn selector(&self) -> Option<usize> {
        use DataType::{BigInt, Date, DateTime, Int, MediumInt, SmallInt, Timestamp, TinyInt};

        self.link.key.columns.iter().enumerate().position(|(at, name)| {
            let kind = self.link.table_def.column(name).map(|(_, column)| &column.data_type);
            let is_integer = matches!(kind, Some(TinyInt | SmallInt | MediumInt | Int | BigInt));
            let is_date = matches!(kind, Some(Date | DateTime { .. } | Timestamp { .. }));
            (is_integer || is_date) && !self.ambiguous.contains(&at)
        })
    }

    /// Adds the parents of another step along the same link, or returns `None` if one statement
    /// cannot serve both. Parents with different new values need a CASE, as in `SET p = CASE WHEN p
    /// = 1 THEN 5 WHEN p = 2 THEN 6 END`.
    fn absorb(&mut self, other: &Self) -> Option<()> {
        if self.action != other.action || !self.new_values.is_empty() {
            let values = |action| -> Option<Vec<Vec<u8>>> {
                assignments(action).iter().map(|(_, value)| value.clone()).collect()
            };
            let own = values(&self.action)?;
            let new = values(&other.action)?;

            let n_parents = self.parents.len() + other.parents.len();
            let is_alike = own.iter().zip(&new).all(|(own, new)| have_one_type(own, new));
            if !is_alike || n_parents > MAX_COMPARED {
                return None;
            }

            let before = self.ambiguous.clone();
            for (idx, key) in self.parents.iter().enumerate() {
                if *self.new_values.get(idx).unwrap_or(&own) != new {
                    let is_equal =
                        |at: &usize| other.parents.iter().any(|added| added[*at] == key[*at]);
                    self.ambiguous.extend((0..key.len()).filter(is_equal));
                }
            }

            // MySQL assigns from left to right (MySQL manual, "UPDATE Statement"), so a second CASE
            // cannot compare the whole old key.
            if own.len() > 1 && self.selector().is_none() {
                self.ambiguous = before;
                return None;
            }

            self.new_values.resize(self.parents.len(), own);
            self.new_values.resize(n_parents, new);
        }

        self.parents.extend_from_slice(&other.parents);
        Some(())
    }
}

/// Combines the steps of each link, which all set the same columns.
fn combine(steps: impl Iterator<Item = CascadeStep>) -> Vec<CascadeStep> {
    let mut combined: Vec<CascadeStep> = Vec::new();
    let mut latest = BTreeMap::<_, (usize, usize)>::new();

    for step in steps {
        let link = Arc::as_ptr(&step.link);
        let n_keys = step.parents.iter().map(|key| capacity(&step.link, key)).min().unwrap_or(1);

        if let Some((at, most)) = latest.get_mut(&link) {
            *most = n_keys.min(*most);
            let open = &mut combined[*at];
            if open.parents.len() + step.parents.len() <= *most && open.absorb(&step).is_some() {
                continue;
            }
        }

        latest.insert(link, (combined.len(), n_keys));
        combined.push(step);
    }

    combined
}

/// How many keys of this size one statement may have.
fn capacity(link: &Link, key: &[Vec<u8>]) -> usize {
    let most = match key {
        _ if link.comparisons.iter().any(Option::is_some) => MAX_COMPARED,
        [_] => MAX_LISTED,
        _ => MAX_PARENTS,
    };
    (MAX_KEY_BYTES / key.iter().map(Vec::len).sum::<usize>().max(1)).clamp(1, most)
}

/// Whether a CASE returns both literals unconverted: integers, or strings with one introducer.
fn have_one_type(a: &[u8], b: &[u8]) -> bool {
    let is_integer = |text| str::from_utf8(text).is_ok_and(|text| text.parse::<i64>().is_ok());
    let introducer = a.iter().position(|byte| *byte == b'\'').map(|quote| &a[..=quote]);

    (is_integer(a) && is_integer(b))
        || introducer.is_some_and(|introducer| a.ends_with(b"'") && b.starts_with(introducer))
}
