//! Decides the statements of a [`Walk`], each from the result of the one before.
//!
//! A cascade must never change another shard's rows. In an unmarked child, it therefore changes a
//! row only if the parent's change has really changed a row, and no other shard is recorded as the
//! row's owner. A table in which it leaves rows is compared and repaired later
//! (internals/shard-merge.md).
//!
//! The caller may pass the result of a read in pages. The descendants of one page are finished
//! before the next one is requested, so the replay holds one page for each level.
//!
//! An owner is a shard here, not a worker. A child belongs to the shard of its parent row, unless a
//! record in the meta table `dm_row_owner` names another. Records identify rows by a hash of their
//! key. Walks with the purpose `Record` or `Forget` only add or delete records.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use dm_model::TableName;

use super::{
    CascadeAction, CascadeStep, Effects, Link, Literal, Walk, WalkPurpose, cursor::Cursor,
    walk::MAX_LISTED,
};

/// The hashes in one statement. Even as records they stay below every `max_allowed_packet` default.
const MAX_HASHES: usize = 5_000;

/// One statement in the target, or an operation on an earlier result. Table names are those of the
/// source, and strings are the SQL literals of row hashes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CascadeRequest {
    /// Selects how many rows the previous statement has changed.
    RowCount,
    /// The text of [`CascadeStep::check_sql`].
    CheckCollation(Arc<Link>, Vec<u8>),
    Read(CascadeStep),
    /// Asks for the next page of the latest read that has rows left.
    NextPage,
    /// The remaining rows of that read are not needed.
    DropPages,
    Write(CascadeStep),
    /// Like `Write`, but only for the rows with these hashes.
    WriteOnly(CascadeStep, Vec<String>),
    /// Selects the records of these rows: the hash, and 1 if the owner is this table or else 0.
    ReadOwners(TableName, Vec<String>),
    /// Records this table as an owner of the rows.
    Record(TableName, Vec<String>),
    /// Deletes the records of the rows.
    Forget(TableName, Vec<String>),
    /// Stores that the table has to be compared.
    ScheduleCheck(TableName),
}

/// The state of a walk within one try of a transaction.
#[derive(Debug, Clone)]
pub struct CascadeReplay {
    walk: Walk,
    queue: VecDeque<(CascadeRequest, Awaited)>,
    awaited: Awaited,
    /// The reads that have rows left, each with the number of steps that have to wait for them.
    open_reads: Vec<(CascadeStep, usize)>,
    /// The parent's statement has changed a row outside safe mode, which proves that the parent,
    /// and so its children, belong to this shard.
    is_parent_changed: bool,
    depends_on_row_order: bool,
    /// The unmarked tables in which this walk has changed rows.
    changed: BTreeSet<TableName>,
}

/// What the result of a request means.
#[derive(Debug, Clone)]
enum Awaited {
    Nothing,
    RowCount,
    Children(CascadeStep),
    MoreChildren(CascadeStep),
    /// With the child rows whose owners were asked for.
    Owners(CascadeStep, Vec<Vec<Literal>>),
}

impl CascadeRequest {
    /// The foreign key whose child rows the statement reads or changes.
    pub fn link(&self) -> Option<&Arc<Link>> {
        match self {
            Self::CheckCollation(link, _) => Some(link),
            Self::Read(step) | Self::Write(step) | Self::WriteOnly(step, _) => Some(&step.link),
            Self::RowCount
            | Self::NextPage
            | Self::DropPages
            | Self::ReadOwners(..)
            | Self::Record(..)
            | Self::Forget(..)
            | Self::ScheduleCheck(_) => None,
        }
    }
}

impl CascadeReplay {
    pub fn new(walk: Walk) -> Self {
        let mut queue = VecDeque::new();
        if walk.needs_row_count() {
            queue.push_back((CascadeRequest::RowCount, Awaited::RowCount));
        }

        Self {
            queue,
            awaited: Awaited::Nothing,
            open_reads: Vec::new(),
            is_parent_changed: walk.follows_parent,
            depends_on_row_order: Effects::of(&walk).depend_on_row_order(),
            changed: BTreeSet::new(),
            walk,
        }
    }

    /// The next request, or `None` at the end. `rows` is the result of the one before. For `Read`
    /// and `NextPage` it may be a page of at least one row, which `n_left` more rows follow.
    pub fn next_request(&mut self, rows: &[Vec<Literal>], n_left: usize) -> Option<CascadeRequest> {
        match std::mem::replace(&mut self.awaited, Awaited::Nothing) {
            Awaited::Nothing => {}
            Awaited::RowCount => self.is_parent_changed = rows.iter().any(|row| last(row) == "1"),
            // The read has reached its LIMIT and may be incomplete, so it is repeated in parts,
            // each with fewer parents.
            Awaited::Children(step) if step.read_limit() == Some(rows.len() + n_left) => {
                self.walk.split(step);
                if n_left > 0 {
                    self.send(CascadeRequest::DropPages);
                }
            }
            Awaited::Children(step) => {
                self.on_page(&step, rows, n_left);

                // One statement changes the rows of all pages.
                if !step.link.is_unmarked() && !rows.is_empty() {
                    self.send(CascadeRequest::Write(step));
                }
            }
            Awaited::MoreChildren(step) => self.on_page(&step, rows, n_left),
            Awaited::Owners(step, children) => self.on_owners(step, children, rows),
        }

        while self.queue.is_empty() {
            let n_steps = self.walk.steps().len();
            // When the walk is back at as many steps as before a page, that page's descendants are
            // finished.
            if let Some((step, _)) = self.open_reads.pop_if(|(_, n_later)| *n_later == n_steps) {
                self.awaited = Awaited::MoreChildren(step);
                return Some(CascadeRequest::NextPage);
            }

            let Some(step) = self.walk.take_step() else {
                let request =
                    self.walk.tables_to_check.pop_first().map(CascadeRequest::ScheduleCheck);
                return if self.walk.purpose == WalkPurpose::Cascade { request } else { None };
            };
            self.begin(step);
        }

        let (request, awaited) = self.queue.pop_front()?;
        self.awaited = awaited;

        Some(request)
    }

    /// Whether the latest request returns rows.
    pub fn awaits_rows(&self) -> bool {
        !matches!(self.awaited, Awaited::Nothing)
    }

    /// Queues the first requests of a step. Its rows are read first if the next level needs their
    /// keys, or if their owners must be looked up.
    fn begin(&mut self, mut step: CascadeStep) {
        step.is_ordered = self.depends_on_row_order && !step.reads.is_empty();

        let is_unmarked = step.link.is_unmarked();
        let cascades = self.walk.purpose == WalkPurpose::Cascade;
        if cascades && is_unmarked && !self.is_parent_changed {
            self.schedule_check(&step);
            return;
        }

        if cascades && let Some(check) = step.check_sql() {
            self.send(CascadeRequest::CheckCollation(Arc::clone(&step.link), check));
        }

        if is_unmarked || (cascades && !step.reads.is_empty()) {
            self.queue.push_back((CascadeRequest::Read(step.clone()), Awaited::Children(step)));
        } else if cascades {
            self.send(CascadeRequest::Write(step));
        }
    }

    fn on_page(&mut self, step: &CascadeStep, children: &[Vec<Literal>], n_left: usize) {
        if n_left > 0 {
            self.open_reads.push((step.clone(), self.walk.steps().len()));
        }

        if !step.link.is_unmarked() {
            self.walk.found(step, children);
            return;
        }

        // Only the write of the last page may examine all children.
        let has_cursor =
            n_left > 0 && step.cursor_column().is_some() && Cursor::among(children).is_some();

        for children in children.chunks(if has_cursor { MAX_LISTED } else { MAX_HASHES }) {
            let cursor = if has_cursor { Cursor::among(children) } else { None };
            let mut step = step.clone();
            step.cursor = cursor;

            let table = step.link.child.clone();
            match self.walk.purpose {
                WalkPurpose::Record => self.send(CascadeRequest::Record(table, hashes(children))),
                WalkPurpose::Forget => self.send(CascadeRequest::Forget(table, hashes(children))),
                WalkPurpose::Cascade => self.queue.push_back((
                    CascadeRequest::ReadOwners(table, hashes(children)),
                    Awaited::Owners(step, children.to_vec()),
                )),
            }
        }
    }

    /// Changes the `children` that belong to this shard. `records` is the result of `ReadOwners`.
    fn on_owners(
        &mut self,
        step: CascadeStep,
        mut children: Vec<Vec<Literal>>,
        records: &[Vec<Literal>],
    ) {
        let of_others = records.iter().filter(|record| last(record) != "1");
        let spared: BTreeSet<_> = of_others.map(|record| text(record.first())).collect();
        children.retain(|child| !spared.contains(&last(child)));

        // A recorded row may lack its parent in its shard. The parent that the walk has found is
        // then an orphan of another shard, whose repair is pending.
        let has_unproven_parent = !records.is_empty() && self.changed.contains(&step.link.parent);

        // A record may have outlived its row, for example after a repair.
        if !spared.is_empty() || has_unproven_parent {
            self.schedule_check(&step);
        }
        if children.is_empty() {
            return;
        }

        let table = step.link.child.clone();
        self.changed.insert(table.clone());
        if step.action == CascadeAction::Delete && !records.is_empty() {
            self.send(CascadeRequest::Forget(table, hashes(&children)));
        }

        // The write names its rows, because another shard may have inserted one since the read.
        self.walk.found(&step, &children);
        self.send(CascadeRequest::WriteOnly(step, hashes(&children)));
    }

    fn schedule_check(&mut self, step: &CascadeStep) {
        let tables = self.walk.tables_from(step);
        self.walk.tables_to_check.extend(tables);
    }

    fn send(&mut self, request: CascadeRequest) {
        self.queue.push_back((request, Awaited::Nothing));
    }
}

fn hashes(children: &[Vec<Literal>]) -> Vec<String> {
    children.iter().map(|child| last(child)).collect()
}

fn last(row: &[Literal]) -> String {
    text(row.last())
}

fn text(value: Option<&Literal>) -> String {
    String::from_utf8_lossy(value.and_then(Option::as_deref).unwrap_or(b"NULL")).into_owned()
}
