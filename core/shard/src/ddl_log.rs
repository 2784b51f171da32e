//! Remembers the DDLs that a merged table has had, so that a *late* shard can be brought through
//! them.
//!
//! The lock waits only for the shards that it knows, and sources have no common order. So source
//! `a` may replicate `CREATE TABLE t` and `ALTER TABLE t ADD FOREIGN KEY …` before source `b`
//! replicates its own CREATE TABLE. Then `b` comes to a DDL that the target has run, and that `a`
//! never comes to again. The lock cannot wait for `b` beforehand, because `b` may never get such a
//! table.
//!
//! A shard is late if it joins with a definition that a logged DDL has started from. There are two
//! cases:
//!
//! - The DDLs since then leave the values of its rows alone. The shard replicates, and repeats
//!   these DDLs: it waits for nobody, and the target does not run a switch again.
//! - One of them renames, converts or refills a column. The target has done that to its rows, and
//!   cannot do it to the rows that the shard writes now. The shard is copied once its source has
//!   run that DDL.
//!
//! A definition does not show every DDL, so a shard that only seems late may skip a switch that is
//! in fact new. Two rules keep that DDL from being lost. A shard skips a switch only while another
//! shard has yet to reach and run it, and the switch does not wait for a shard that has skipped it.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::{Column, Index, Table, print};
use serde::{Deserialize, Serialize};

use crate::column;
use crate::ddl::{AnalyzedDdl, ElementChange, partitions};
use crate::element::ElementKey;
use crate::operator::Shard;

/// Keeps the record small. A shard that has missed more DDLs is not recognized as late.
const MAX_ENTRIES: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct DdlLog {
    /// In the order in which the first shard has passed them.
    entries: Vec<LoggedDdl>,
    /// Sorted by shard.
    late: Vec<LateShard>,
}

/// What is needed to recognize a DDL in another shard, and to decide whether that shard can repeat
/// it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoggedDdl {
    /// The shard's definition before the DDL.
    before: Fingerprint,
    /// What the DDL changes, regardless of how it is spelled.
    change: Fingerprint,
    effect: Effect,
    columns: Vec<(ElementKey, ColumnEvent)>,
}

/// Where a joining shard stands in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lateness {
    /// No logged DDL has started from its definition.
    NotLate,
    /// It can repeat the DDLs that it has missed.
    CanRepeat,
    /// After the DDLs that it has missed, its rows would have other values in the target than in
    /// its source.
    CannotRepeat,
}

/// A short hash that is the same in every version.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Fingerprint(String);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LateShard {
    shard: Shard,
    /// The first entry that it may repeat.
    next_idx: usize,
    /// The changes of the switches that it has skipped.
    skipped: BTreeSet<Fingerprint>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Effect {
    /// The DDL is no switch, so shards pass it one by one.
    Gradual,
    /// A switch that leaves the values of all rows alone, such as a new check.
    KeepsValues,
    /// Any other switch, such as a rename.
    ChangesValues,
}

/// A change of the value that a column has in the rows of shards that lack it (its *filler*).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum ColumnEvent {
    Added,
    Dropped,
    FillerChanged,
}

impl DdlLog {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether a shard that joins with this definition is late, and can repeat the DDLs that it has
    /// missed.
    ///
    /// Several logged DDLs may have started from the definition, as after `ADD c` and `DROP c`.
    /// Only the DDLs from the newest of them on count. A shard that was created from an outdated
    /// template may never run the earlier ones, and a shard that does run them waits at any that it
    /// cannot repeat.
    pub(crate) fn lateness(&self, table: &Table) -> Lateness {
        let Some(first_idx) = self.started_from(table).next_back() else {
            return Lateness::NotLate;
        };

        let missed = &self.entries[first_idx..];

        // The target has one filler for each column. After `ADD c INT DEFAULT 1` and
        // `ALTER c SET DEFAULT 2`, it would give 2 to the rows that get 1 in the source.
        let mut events = BTreeMap::new();
        let mut columns = missed.iter().flat_map(|entry| &entry.columns);
        let has_one_filler =
            columns.all(|(column, event)| *events.entry(column).or_insert(event) == event);
        if has_one_filler && missed.iter().all(|entry| entry.effect != Effect::ChangesValues) {
            Lateness::CanRepeat
        } else {
            Lateness::CannotRepeat
        }
    }

    /// Records that the shards begin to replicate with this definition, and forgets what was known
    /// about them. If a logged DDL has started from it, they are late, and may repeat the DDLs from
    /// the oldest such entry on.
    pub(crate) fn enter<'a>(&mut self, shards: impl IntoIterator<Item = &'a Shard>, table: &Table) {
        let first_idx = self.started_from(table).next();
        for shard in shards {
            if let Ok(at) = self.position(shard) {
                self.late.remove(at);
            }
            if let (Some(next_idx), Err(at)) = (first_idx, self.position(shard)) {
                self.late.insert(
                    at,
                    LateShard { shard: shard.clone(), next_idx, skipped: BTreeSet::new() },
                );
            }
        }
    }

    pub(crate) fn is_late(&self, shard: &Shard) -> bool {
        self.position(shard).is_ok()
    }

    /// The index of the entry that the shard would repeat with this DDL.
    pub(crate) fn repeated_by(&self, shard: &Shard, ddl: &LoggedDdl) -> Option<usize> {
        if ddl.effect == Effect::ChangesValues {
            return None;
        }

        let next_idx = self.late_shard(shard)?.next_idx;
        (next_idx..self.entries.len()).find(|&idx| self.entries[idx].is_same(ddl))
    }

    /// Whether the shard has passed this switch as a repetition. The other shards must not wait for
    /// it there.
    pub(crate) fn has_skipped(&self, shard: &Shard, ddl: &LoggedDdl) -> bool {
        self.late_shard(shard).is_some_and(|late| late.skipped.contains(&ddl.change))
    }

    /// Records that the shard has passed the entry that [`repeated_by`](Self::repeated_by) has
    /// returned.
    pub(crate) fn repeat(&mut self, shard: &Shard, entry_idx: usize) {
        let entry = &self.entries[entry_idx];
        // A gradual DDL is logged once even if the shards run it several times, so it stays
        // repeatable.
        if let (Ok(at), true) = (self.position(shard), entry.is_switch()) {
            self.late[at].next_idx = entry_idx + 1;
            self.late[at].skipped.insert(entry.change.clone());
        }
    }

    /// Records that the shards, which are sorted, have passed a DDL that is no repetition.
    pub(crate) fn append(&mut self, shards: &[Shard], ddl: LoggedDdl) {
        let has_passed = |late: &LateShard| shards.binary_search(&late.shard).is_ok();
        if ddl.is_switch() {
            // The shards that pass a new switch have caught up. For the others, an equal switch
            // that they skipped earlier was another one, so the lock waits for them again.
            self.late.retain(|late| !has_passed(late));
            for late in &mut self.late {
                late.skipped.remove(&ddl.change);
            }
            return self.entries.push(ddl);
        }

        // A shard that reaches a new DDL has caught up. But that DDL may be one that only this
        // shard runs, so the shard stays late if it has skipped a switch, or if the log has a
        // switch that it has not reached.
        let needs_log = |late: &LateShard| {
            !late.skipped.is_empty()
                || self.entries[late.next_idx..].iter().any(LoggedDdl::is_switch)
        };
        self.late.retain(|late| !has_passed(late) || needs_log(late));

        // Each shard passes a gradual DDL separately, but it is logged once. All shards meet at a
        // switch, so only the entries after the last switch can be this DDL of another shard.
        let is_logged = self
            .entries
            .iter()
            .rev()
            .take_while(|entry| !entry.is_switch())
            .any(|entry| entry.is_same(&ddl));
        if !is_logged {
            self.entries.push(ddl);
        }
    }

    /// Forgets the shards that have left the group, and the oldest entries. Indexes of entries
    /// become invalid.
    pub(crate) fn trim(&mut self, is_member: impl Fn(&Shard) -> bool) {
        let n_forgotten = self.entries.len().saturating_sub(MAX_ENTRIES);
        self.entries.drain(..n_forgotten);
        self.late.retain(|late| is_member(&late.shard));
        for late in &mut self.late {
            late.next_idx = late.next_idx.saturating_sub(n_forgotten);
        }
    }

    /// The indexes of the entries that have started from this definition, oldest first.
    fn started_from(&self, table: &Table) -> impl DoubleEndedIterator<Item = usize> {
        let own = (!self.is_empty()).then(|| Fingerprint::of_table(table));
        (0..self.entries.len()).filter(move |&idx| Some(&self.entries[idx].before) == own.as_ref())
    }

    fn late_shard(&self, shard: &Shard) -> Option<&LateShard> {
        self.position(shard).ok().map(|at| &self.late[at])
    }

    fn position(&self, shard: &Shard) -> Result<usize, usize> {
        self.late.binary_search_by(|late| late.shard.cmp(shard))
    }
}

impl LoggedDdl {
    /// `before` is the shard's definition before the DDL. `None` for a DDL at which no shard ever
    /// waits, and which leaves the fingerprint of the table unchanged.
    pub(crate) fn new(ddl: &AnalyzedDdl, before: &Table) -> Option<Self> {
        let (effect, parts) = if ddl.is_switch() {
            (
                if ddl.keeps_values() { Effect::KeepsValues } else { Effect::ChangesValues },
                ddl.switch.clone(),
            )
        } else if !ddl.clauses.is_empty() {
            // Shards pass these one by one, but a late shard must not run them again.
            (Effect::KeepsValues, ddl.clauses.iter().map(|clause| clause.key.clone()).collect())
        } else if ddl.changes.is_empty() && !ddl.reorders {
            return None;
        } else {
            let describe = |change: &ElementChange| {
                format!(
                    "{} {}",
                    change.element,
                    change.after.as_column().map(describe_column).unwrap_or_default()
                )
            };
            (Effect::Gradual, ddl.changes.iter().map(describe).collect())
        };

        let columns = ddl
            .changes
            .iter()
            .filter_map(|change| Some((change.element.clone(), ColumnEvent::of(change)?)));
        let before = Fingerprint::of_table(before);
        let change = Fingerprint::of_parts(parts);
        Some(Self { before, change, effect, columns: columns.collect() })
    }

    pub(crate) fn is_switch(&self) -> bool {
        self.effect != Effect::Gradual
    }

    pub(crate) fn added_columns(&self) -> impl Iterator<Item = &ElementKey> {
        self.columns
            .iter()
            .filter(|(_, event)| *event == ColumnEvent::Added)
            .map(|(column, _)| column)
    }

    fn is_same(&self, other: &Self) -> bool {
        (&self.before, &self.change, self.effect) == (&other.before, &other.change, other.effect)
    }
}

impl Fingerprint {
    /// Covers the columns in their order, the unique and foreign keys, and the partitions. It omits
    /// what often differs between shards that are otherwise equal: the names of keys, collations,
    /// comments and non-unique indexes.
    pub(crate) fn of_table(table: &Table) -> Self {
        let columns = (0..table.columns.len()).map(|at| describe_column(&table.written_out(at)));
        let unique_keys = table
            .unique_keys()
            .map(|key| print::index(&Index { name: String::new(), ..key.clone() }));
        let foreign_keys =
            table.foreign_keys.iter().map(|key| format!("foreign {}", key.columns.join(",")));
        let keys: BTreeSet<String> =
            unique_keys.chain(foreign_keys).map(|key| key.to_lowercase()).collect();

        Self::of_parts(columns.chain(keys).chain(partitions(table)))
    }

    pub(crate) fn into_string(self) -> String {
        self.0
    }

    pub(crate) fn of_parts(parts: impl IntoIterator<Item = String>) -> Self {
        // `Table::hash` includes the field `tail` verbatim, so an otherwise empty table serves to
        // hash any text.
        let tail = parts.into_iter().collect::<Vec<_>>().join("\n");
        Self(Table { tail, ..Table::default() }.hash().chars().take(16).collect())
    }
}

impl ColumnEvent {
    fn of(change: &ElementChange) -> Option<Self> {
        match (change.before.as_column(), change.after.as_column()) {
            (None, None) => None,
            (None, Some(_)) => Some(Self::Added),
            (Some(_), None) => Some(Self::Dropped),
            (Some(old), Some(new)) => {
                (column::filler(old) != column::filler(new)).then_some(Self::FillerChanged)
            }
        }
    }
}

fn describe_column(column: &Column) -> String {
    let name = column.name.to_ascii_lowercase();
    let null = if column.nullable { "null" } else { "not null" };
    format!(
        "{name} {} {null} {}",
        column::type_name(column),
        column::initial_value(column).unwrap_or_default()
    )
}
