//! Groups the shards that wait for the shard-DDL lock by the effect of their DDL. Each group is a
//! waiter set.
//!
//! Each distinct SQL text and each distinct pair of table definitions is analyzed once, however
//! many shards have it.
//!
//! A *joining* shard is new or being copied again, and has a definition but no DDL.

use std::collections::BTreeMap;

use dm_ddl::table::{Table, print};
use dm_model::{TableName, UnixMillis};

use crate::column;
use crate::ddl::{AnalyzedDdl, ElementChange, Pace, Text};
use crate::ddl_log::{Fingerprint, LoggedDdl};
use crate::history::Ticket;
use crate::operator::{Shard, shortened};

/// A waiting shard and the DDL that it has announced. Each table definition is paired with its
/// hash.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Waiter<'a> {
    /// Identifies the shard and its DDL.
    pub(crate) ticket: &'a Ticket,
    pub(crate) since: UnixMillis,
    pub(crate) statements: &'a [String],
    pub(crate) sql_mode: u64,
    /// `None` for a shard that joins the group.
    pub(crate) before: Option<(&'a str, &'a Table)>,
    pub(crate) after: (&'a str, &'a Table),
    /// Whether the target may contain rows of this shard.
    pub(crate) has_written: bool,
}

/// Shards whose statements and definitions are identical. Never empty.
#[derive(Debug)]
pub(crate) struct ShardClass<'a> {
    pub(crate) ddl: AnalyzedDdl,
    pub(crate) waiters: Vec<Waiter<'a>>,
    /// The index of this DDL in the log, if the shards are late and the merged table has already
    /// had it.
    pub(crate) repeats: Option<usize>,
}

/// The waiting shards whose DDLs have the same effect, such as `ADD c INT` and
/// `ADD COLUMN c INTEGER`, so that one decision covers them all. Never empty. The shard that has
/// waited longest comes first.
#[derive(Debug)]
pub(crate) struct WaiterSet<'a> {
    pub(crate) classes: Vec<ShardClass<'a>>,
}

impl<'a> WaiterSet<'a> {
    /// Returns the waiter sets, oldest first. Joining shards precede all others, so that a DDL that
    /// needs every shard (a switch) waits for them too.
    pub(crate) fn all(
        target: &TableName,
        merged: &Table,
        waiters: Vec<Waiter<'a>>,
        pace: Pace,
    ) -> Vec<Self> {
        Self::of_classes(ShardClass::all(target, merged, waiters, pace))
    }

    /// The waiter sets are ordered by their first class.
    pub(crate) fn of_classes(classes: impl IntoIterator<Item = ShardClass<'a>>) -> Vec<Self> {
        grouped(classes, |class| (class.repeats, class.key()))
            .into_iter()
            .map(|classes| Self { classes })
            .collect()
    }

    pub(crate) fn first(&self) -> &Waiter<'a> {
        &self.classes[0].waiters[0]
    }

    pub(crate) fn ddl(&self) -> &AnalyzedDdl {
        &self.classes[0].ddl
    }

    pub(crate) fn is_joining(&self) -> bool {
        self.first().before.is_none()
    }

    pub(crate) fn is_repetition(&self) -> bool {
        self.classes[0].repeats.is_some()
    }

    pub(crate) fn waiters(&self) -> impl Iterator<Item = &Waiter<'a>> {
        self.classes.iter().flat_map(|class| &class.waiters)
    }

    pub(crate) fn shards(&self) -> Vec<Shard> {
        let mut shards: Vec<Shard> = self.waiters().map(|it| it.ticket.shard.clone()).collect();
        shards.sort();
        shards
    }

    pub(crate) fn shown_statements(&self) -> Vec<String> {
        self.first().statements.iter().map(|sql| shortened(sql)).collect()
    }

    /// A description of the change that does not depend on how the DDL is spelled.
    pub(crate) fn summary(&self) -> String {
        let describe = |change: &ElementChange| {
            let type_name = change.after.as_column().map(column::type_name).unwrap_or_default();
            format!(
                "{} {} {type_name}",
                if change.after.is_absent() { "drop" } else { "set" },
                change.element
            )
        };

        let mut changes: Vec<String> = self.ddl().changes.iter().map(describe).collect();
        changes.sort();
        shortened(&changes.join(", "))
    }
}

impl<'a> ShardClass<'a> {
    /// Returns the classes in the order of [`WaiterSet::all`].
    pub(crate) fn all(
        target: &TableName,
        merged: &Table,
        mut waiters: Vec<Waiter<'a>>,
        pace: Pace,
    ) -> Vec<Self> {
        waiters.sort_by_key(|it| (it.before.is_some(), it.since));
        let mut texts = BTreeMap::new();
        let classes = grouped(waiters, |waiter| {
            (waiter.before.map(|(id, _)| id), waiter.after.0, waiter.sql_mode, waiter.statements)
        });
        let classes = classes.into_iter().map(|waiters| {
            let Waiter { statements, sql_mode, before, after, .. } = waiters[0];
            let text = texts
                .entry((statements, sql_mode))
                .or_insert_with(|| Text::read(target, statements, sql_mode));
            let ddl = before
                .map(|(_, before)| AnalyzedDdl::new(text, sql_mode, before, after.1, merged, pace));
            Self { ddl: ddl.unwrap_or_default(), waiters, repeats: None }
        });

        classes.collect()
    }

    /// Divides the class by the entry of the DDL log that each shard `repeats`.
    pub(crate) fn split(self, repeats: impl Fn(&Shard) -> Option<usize>) -> Vec<Self> {
        let class = |waiters: Vec<Waiter<'a>>| {
            let repeats = repeats(&waiters[0].ticket.shard);
            let ddl = self.ddl.clone();
            Self {
                ddl: if repeats.is_some() { ddl.without_switch() } else { ddl },
                waiters,
                repeats,
            }
        };

        grouped(self.waiters, |waiter| repeats(&waiter.ticket.shard))
            .into_iter()
            .map(class)
            .collect()
    }

    /// The DDL as the log keeps it. `None` for joining shards.
    pub(crate) fn logged_ddl(&self) -> Option<LoggedDdl> {
        LoggedDdl::new(&self.ddl, self.waiters[0].before?.1)
    }

    /// Classes with equal keys form a waiter set. The key is a category and the details that must
    /// agree within it:
    ///
    /// - `join`: the whole definition of the joining shards.
    /// - `switch`: only the changes that all shards must make together.
    /// - `cut`: only the columns whose values the DDL may have truncated, because the target can
    ///   narrow them only for all shards at once.
    /// - `change`: every change of any other DDL.
    fn key(&self) -> (&'static str, Vec<String>) {
        let ddl = &self.ddl;
        let (_, after) = self.waiters[0].after;

        let Some((_, before)) = self.waiters[0].before else {
            let columns = (0..after.columns.len()).map(|at| print::column(&after.written_out(at)));
            let keys = after.unique_keys().map(print::index);
            return (
                "join",
                columns.chain(keys).chain([Fingerprint::of_table(after).into_string()]).collect(),
            );
        };

        // `switch` describes, in a canonical spelling, the changes that all shards must make
        // together.
        if ddl.is_switch() {
            return ("switch", ddl.switch.iter().cloned().collect());
        }
        if !ddl.cut.is_empty() {
            return ("cut", ddl.cut.iter().map(ToString::to_string).collect());
        }

        let changes = ddl.changes.iter().flat_map(|it| [it.before.to_sql(), it.after.to_sql()]);
        let options = [
            before.comment != after.comment,
            before.charset != after.charset,
            before.collation != after.collation,
        ];
        let reordered = if ddl.reorders { &after.columns[..] } else { &[] };
        let order = reordered.iter().map(|it| it.name.to_ascii_lowercase());
        let clauses = ddl.clauses.iter().map(|clause| clause.key.clone());
        let changes = changes.chain(options.map(|it| it.to_string()));
        ("change", changes.chain(order).chain(clauses).collect())
    }
}

/// Groups items by key. The groups are ordered by their first item.
fn grouped<T, K: Ord>(items: impl IntoIterator<Item = T>, key: impl Fn(&T) -> K) -> Vec<Vec<T>> {
    let mut positions = BTreeMap::new();
    let mut groups = Vec::<Vec<T>>::new();
    for item in items {
        let at = *positions.entry(key(&item)).or_insert(groups.len());
        match groups.get_mut(at) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }

    groups
}
