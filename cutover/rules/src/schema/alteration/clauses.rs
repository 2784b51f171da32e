//! Turns a table's present definition into the wanted one, in [`Phase`]s.
//!
//! The former source still has its old rows, which need not satisfy a new constraint, and the new
//! rows need not satisfy an old one. So the table first becomes one that takes both, and gets its
//! final definition after the rows were repaired.
//!
//! `former` and `old` are the former source's present definitions, and `wanted` and `new` those
//! that it is to have.

use std::collections::BTreeSet;

use dm_ddl::table::{self, DataType, DefaultValue, ForeignKey, IndexKind};
use dm_model::{Product, quoting::quote_identifier};

use super::{
    column::{Attribute, Column},
    definition::Definition,
    element::{Element, Key},
    limits::{self, RESETS},
    partitioning::Steps,
};
use crate::schema::columns::{holds, type_sql};

/// In the order of execution. Each phase ends for all tables before the next one begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Drops foreign keys, CHECK constraints, and a partitioning that will be replaced.
    Relax,
    /// Drops indexes, adds tables, columns, indexes and partitions, and changes types and options.
    Extend,
    /// After the repair of the rows: NOT NULL, shorter types, JSON, generated columns, unique keys
    /// and CHECK constraints.
    Constrain,
    /// Adds foreign keys, which need the keys of their parents.
    Link,
    /// Drops columns and tables, and gives tables their final partitions.
    Drop,
}

/// A clause of ALTER TABLE.
#[derive(Debug)]
pub(super) struct Clause {
    pub(super) phase: Phase,
    pub(super) form: Form,
    pub(super) sql: String,
}

/// How a clause is executed, and how DM knows beforehand that the server accepts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// A part of its phase's statement. DM tries it on a temporary table first.
    Tried,
    /// A part of its phase's statement. A temporary table cannot have it, so the rules in
    /// [`limits`] decide instead.
    Judged,
    /// As `Judged`, but a statement of its own, after that of its phase.
    Separate,
}

/// The input for one table, with what the other tables need of it. It is not a migration task.
pub(super) struct Task<'a> {
    pub(super) former: &'a Definition,
    pub(super) wanted: &'a Definition,
    /// The target's indexes.
    pub(super) current_keys: &'a [Key],
    /// The foreign keys of both definitions that can stay while the columns change.
    pub(super) retained: &'a [ForeignKey],
    /// The columns that such foreign keys of any table refer to.
    pub(super) referenced: &'a [Vec<String>],
    pub(super) product: Product,
}

#[derive(Debug, Default)]
pub(super) struct Clauses {
    pub(super) list: Vec<Clause>,
    /// The conversions that may change stored values.
    pub(super) losses: Vec<String>,
    /// The table has no primary key while its rows are repaired, although it has one now.
    pub(super) suspends_primary_key: bool,
}

impl Clauses {
    pub(super) fn of(task: &Task<'_>) -> Self {
        let mut this = Self::default();
        this.constraints(task);
        let keys = this.drop_keys(task);
        this.drop_columns(task);
        this.change_columns(task);
        this.add_generated_columns(task);
        this.add_keys(task, keys);
        this.options(task);

        let steps =
            Steps::between(task.former.partitioning.as_ref(), task.wanted.partitioning.as_ref());
        let removal = steps.removal.map(|sql| (Phase::Relax, sql));
        let before_rows = steps.before_rows.map(|sql| (Phase::Extend, sql));
        let after_rows = steps.after_rows.into_iter().map(|sql| (Phase::Drop, sql));
        for (phase, sql) in removal.into_iter().chain(before_rows).chain(after_rows) {
            this.add(phase, Form::Separate, sql);
        }

        this
    }

    fn constraints(&mut self, task: &Task<'_>) {
        let Task { former, wanted, retained, .. } = task;
        let dropped = former.foreign_keys.iter().filter(|key| !retained.contains(key));
        for name in dropped.filter_map(Element::name) {
            self.add(
                Phase::Relax,
                Form::Judged,
                format!("DROP FOREIGN KEY {}", quote_identifier(name)),
            );
        }
        for key in wanted.foreign_keys.iter().filter(|key| !retained.contains(key)) {
            self.add(Phase::Link, Form::Judged, format!("ADD {}", key.to_sql()));
        }

        // In MySQL, a unique key may have the same name. See `check_and_unique_key_share_a_name` in
        // `tests/cases/servers/behaviour.txt`.
        let kind = if task.product == Product::MariaDb { "CONSTRAINT" } else { "CHECK" };
        let dropped = former.checks.iter().filter(|check| !wanted.checks.contains(check));
        for name in dropped.filter_map(Element::name) {
            self.add(Phase::Relax, Form::Tried, format!("DROP {kind} {}", quote_identifier(name)));
        }
        for check in wanted.checks.iter().filter(|check| !former.checks.contains(check)) {
            self.add(Phase::Constrain, Form::Tried, format!("ADD {}", check.to_sql()));
        }
    }

    /// Drops the indexes that are not wanted or that hinder a column's change, and returns those
    /// that stay. Converted values may collide, so a unique key on them is added again later, if
    /// the target's rows satisfy it.
    fn drop_keys(&mut self, task: &Task<'_>) -> Vec<Key> {
        let is_in_the_way = |key: &Key| {
            let is_enforced = task
                .current_keys
                .iter()
                .any(|current| current.is_unique() && current.has_name_of(key));
            task.column_pairs(key).any(|(old, new)| {
                is_replaced(old, new)
                    || (key.def.kind == IndexKind::Unique && is_enforced && may_collide(old, new))
                    || (key.def.kind == IndexKind::Primary
                        && is_enforced
                        && is_lossy_cast(old, new))
            })
        };

        let keys = task.former.keys.iter().cloned();
        let (kept, dropped): (Vec<Key>, Vec<Key>) =
            keys.partition(|key| task.wanted.keys.contains(key) && !is_in_the_way(key));
        for key in dropped {
            let form = if key.def.kind == IndexKind::Fulltext { Form::Judged } else { Form::Tried };
            self.add(
                Phase::Extend,
                form,
                format!("DROP INDEX {}", quote_identifier(&key.def.name)),
            );
        }

        kept
    }

    /// Until it is dropped, a column must not keep the repair from inserting rows.
    fn drop_columns(&mut self, task: &Task<'_>) {
        for column in &task.former.columns {
            let sql = format!("DROP COLUMN {}", column.quoted_name());
            match task.wanted.column(&column.def.name) {
                Some(new) if is_replaced(column, new) => self.add(Phase::Extend, Form::Tried, sql),
                Some(_) => {}
                None if column.def.generated.is_some() => self.add(Phase::Extend, Form::Tried, sql),
                None => {
                    let has_check = task.former.column_sql(column) != column.to_sql();
                    if has_check || (!column.def.nullable && column.def.default.is_none()) {
                        let sql = format!("MODIFY {}", optional(column).to_sql());
                        self.add(Phase::Extend, Form::Tried, sql);
                    }
                    self.add(Phase::Drop, Form::Tried, sql);
                }
            }
        }
    }

    /// Adds, moves and modifies columns. A column gets its `interim` definition before the repair,
    /// and its final one afterwards.
    fn change_columns(&mut self, task: &Task<'_>) {
        let Task { former, wanted, .. } = task;
        let stays =
            |old: &&Column| wanted.column(&old.def.name).is_some_and(|new| !is_replaced(old, new));

        // The order of the columns that stay, after the clauses so far.
        let mut order: Vec<&str> =
            former.columns.iter().filter(stays).map(|column| column.def.name.as_str()).collect();

        let early: Vec<&Column> = wanted.columns.iter().filter(|it| !task.is_late(it)).collect();
        for (idx, new) in early.iter().copied().enumerate() {
            let name = new.def.name.as_str();
            let mut position = String::new();
            if !order.get(idx).is_some_and(|own| own.eq_ignore_ascii_case(name)) {
                order.retain(|own| !own.eq_ignore_ascii_case(name));
                order.insert(idx, name);
                position = after(early[..idx].last().copied());
            }

            let known = former.column(name);
            self.losses.extend(known.and_then(|old| loss(old, new)));

            let old = known.filter(stays);
            let interim = wanted.column_sql(&interim(old, new));
            let last = wanted.column_sql(new);
            if old.is_none_or(|old| former.column_sql(old) != interim) || !position.is_empty() {
                let verb = if old.is_some() { "MODIFY" } else { "ADD" };
                self.add(Phase::Extend, Form::Tried, format!("{verb} {interim}{position}"));
            }
            if interim != last {
                self.add(Phase::Constrain, Form::Tried, format!("MODIFY {last}"));
            }
        }
    }

    fn add_generated_columns(&mut self, task: &Task<'_>) {
        let Task { former, wanted, .. } = task;
        for (idx, new) in wanted.columns.iter().enumerate().filter(|(_, it)| task.is_late(it)) {
            self.losses.extend(former.column(&new.def.name).and_then(|old| loss(old, new)));

            let position = after(wanted.columns[..idx].last());
            let sql = format!("ADD {}{position}", wanted.column_sql(new));
            self.add(Phase::Constrain, Form::Tried, sql);
        }
    }

    /// `keys` are those that stay.
    fn add_keys(&mut self, task: &Task<'_>, mut keys: Vec<Key>) {
        for key in &task.wanted.keys {
            if keys.contains(key) {
                continue;
            }

            let sql = format!("ADD {}", key.to_sql());
            if key.def.kind == IndexKind::Fulltext {
                // InnoDB creates only one such index in a statement (1795; `ER_INNODB_FT_LIMIT` in
                // MySQL's "Server Error Message Reference").
                self.add(Phase::Constrain, Form::Separate, sql);
            } else if task.takes_old_rows(key) {
                self.add(Phase::Extend, Form::Tried, sql);
                keys.push(key.clone());
            } else {
                self.add(Phase::Constrain, Form::Tried, sql);
            }
        }

        let has_primary = |keys: &[Key]| keys.iter().any(|key| key.def.kind == IndexKind::Primary);
        self.suspends_primary_key = has_primary(&task.former.keys) && !has_primary(&keys);

        // A server does not drop the only index of a foreign key (MySQL bug 21395) or an
        // AUTO_INCREMENT column.
        for columns in task.indexed_throughout() {
            let is_supported = |keys: &[Key]| keys.iter().any(|key| key.supports(&columns));
            if is_supported(&task.former.keys) && !is_supported(&keys) {
                let key = Key::support(&columns);
                let name = quote_identifier(&key.def.name);
                self.add(Phase::Extend, Form::Tried, format!("ADD {}", key.to_sql()));
                self.add(Phase::Drop, Form::Tried, format!("DROP INDEX {name}"));
            }
        }
    }

    fn options(&mut self, task: &Task<'_>) {
        let Task { former, wanted, .. } = task;
        if let Some(sql) = wanted.collation_sql()
            && former.collation != wanted.collation
        {
            self.add(Phase::Extend, Form::Tried, sql);
        }

        let is_removed =
            |name: &str| former.options.contains_key(name) && !wanted.options.contains_key(name);
        let removed = RESETS.into_iter().filter(|(name, _)| is_removed(name));
        let removed = removed.map(|(name, value)| (name, format!("{name}={value}")));
        let changed =
            wanted.options.iter().filter(|(name, sql)| former.options.get(*name) != Some(sql));

        for (name, sql) in changed.map(|(name, sql)| (name.as_str(), sql.clone())).chain(removed) {
            let form =
                if limits::is_temporary_option(name, &sql) { Form::Tried } else { Form::Judged };
            self.add(Phase::Extend, form, sql);
        }
    }

    fn add(&mut self, phase: Phase, form: Form, sql: String) {
        self.list.push(Clause { phase, form, sql });
    }
}

impl Task<'_> {
    /// The present and the wanted definition of each column that `key` uses.
    fn column_pairs(&self, key: &Key) -> impl Iterator<Item = (&Column, &Column)> {
        let used = self.former.columns.iter().filter(|column| key.uses(&column.def.name));
        used.filter_map(|old| Some((old, self.wanted.column(&old.def.name)?)))
    }

    /// Whether `new` is a generated column that is added after the repair. Its expression may fail
    /// for an old row in any `sql_mode`, as JSON_EXTRACT does for an empty string (3141).
    fn is_late(&self, new: &Column) -> bool {
        let old = self.former.column(&new.def.name);
        new.def.generated.is_some() && old.is_none_or(|old| is_replaced(old, new))
    }

    /// Whether a new index can be added before the rows are repaired. It must not evaluate an
    /// expression, and a unique one must extend a key that the old rows satisfy.
    fn takes_old_rows(&self, key: &Key) -> bool {
        let is_generated = |name: &str| {
            self.wanted.column(name).is_some_and(|column| column.def.generated.is_some())
        };
        let has_expression =
            key.columns().count() < key.def.parts.len() || key.columns().any(is_generated);
        if has_expression || self.column_pairs(key).any(|(old, new)| is_shortened(old, new)) {
            return false;
        }

        let is_ready = |new: &Column| {
            self.former.column(&new.def.name).is_some_and(|old| {
                !may_collide(old, new) && interim(Some(old), new).def.nullable == new.def.nullable
            })
        };
        let mut used = self.wanted.columns.iter().filter(|column| key.uses(&column.def.name));
        !key.is_unique()
            || (used.all(is_ready) && self.former.keys.iter().any(|it| it.implies(key)))
    }

    /// The lists of columns that need an index in every phase.
    fn indexed_throughout(&self) -> BTreeSet<Vec<String>> {
        let numbered = self.former.columns.iter().filter(|old| {
            let new = self.wanted.column(&old.def.name);
            old.def.auto_increment && new.is_some_and(|new| new.def.auto_increment)
        });

        let numbered = numbered.map(|column| vec![column.def.name.clone()]);
        let of_keys = self.retained.iter().map(|key| key.columns.clone());
        numbered.chain(of_keys).chain(self.referenced.iter().cloned()).collect()
    }
}

/// The position of a column that follows `previous`.
fn after(previous: Option<&Column>) -> String {
    match previous {
        Some(previous) => format!(" AFTER {}", previous.quoted_name()),
        None => " FIRST".to_owned(),
    }
}

/// The definition of the column `new` while the rows are repaired.
fn interim(old: Option<&Column>, new: &Column) -> Column {
    let Some(old) = old else {
        // With a binlog, MySQL refuses to add a column whose default is such as `UUID()` (1674).
        // See `column_with_unsafe_default_cannot_be_added` in `tests/cases/servers/behaviour.txt`.
        let takes_old_rows = match new.def.default_value() {
            Some(default) => matches!(default, DefaultValue::Constant(_)),
            None => new.def.nullable,
        };
        return if takes_old_rows { new.clone() } else { optional(new) };
    };

    let mut column = new.clone();
    column.def.nullable |= old.def.nullable;
    column.def.auto_increment &= old.def.auto_increment;
    if is_shortened(old, new) {
        // The default of the new type may not fit the old one, such as a VARCHAR's a TEXT.
        column.take(Attribute::Type, old);
        column.take(Attribute::Default, old);
        if new.def.collation.is_none() {
            column.take(Attribute::Collation, old);
        }
    } else if becomes_json(old, new) {
        // No `sql_mode` lets a server convert an old value that is not valid JSON (3140). The test
        // is `old_rows_keep_no_change_from_returning` in `tests/cases/rollback/schema/changes.rs`.
        column.make_long_text();
    }

    column
}

/// The column with only its type, so that it takes any value of that type, or none.
fn optional(column: &Column) -> Column {
    let mut column = column.clone();
    column.def.nullable = true;
    column.def.default = None;
    column.def.on_update = None;
    column.def.auto_increment = false;
    column
}

/// MODIFY cannot turn a virtual column into a stored one, or back (3106; MySQL manual, "ALTER TABLE
/// and Generated Columns").
fn is_replaced(old: &Column, new: &Column) -> bool {
    old.is_virtual() != new.is_virtual()
}

/// Whether the old type takes the target's values, but the new one may not take the old values. It
/// is set after the repair, when the table has only values that fit.
fn is_shortened(old: &Column, new: &Column) -> bool {
    old.holds(new) && (!new.holds(old) || becomes_json(old, new)) && !is_replaced(old, new)
}

fn becomes_json(old: &Column, new: &Column) -> bool {
    new.def.data_type == DataType::Json && old.def.data_type != DataType::Json
}

/// Whether a character string is converted to another type, so that distinct values may collide.
fn is_lossy_cast(old: &Column, new: &Column) -> bool {
    old.def.data_type.has_charset() && !new.def.data_type.has_charset() && loss(old, new).is_some()
}

/// Whether distinct old values may become equal.
fn may_collide(old: &Column, new: &Column) -> bool {
    old.def.collation != new.def.collation
        || old.def.generated != new.def.generated
        || loss(old, new).is_some()
}

/// The text for a conversion that may change stored values.
fn loss(old: &Column, new: &Column) -> Option<String> {
    let converted = interim(Some(old), new);
    let is_generated = new.def.generated.is_some();
    let keeps_type = !old.is_converted_to(&converted) || keeps_values(&old.def, &converted.def);
    if old.def.generated.is_some() || (keeps_type && !is_generated) {
        return None;
    }

    let name = old.quoted_name();
    if is_generated {
        return Some(format!("converts the column {name} to a generated one"));
    }

    let [from, to] = [old, new].map(|column| match &column.def.collation {
        Some(collation) if old.def.collation != new.def.collation => {
            format!("{} COLLATE {collation}", type_sql(&column.def))
        }
        Some(_) | None => type_sql(&column.def),
    });
    Some(format!("converts the column {name} from {from} to {to}"))
}

/// Whether a conversion certainly keeps every stored value.
fn keeps_values(old: &table::Column, new: &table::Column) -> bool {
    use DataType::{DateTime, Decimal, Double, Enum, Float, Set, Time, Timestamp};

    let is_wider = match (&old.data_type, &new.data_type) {
        (Time { fsp }, Time { fsp: more })
        | (DateTime { fsp }, DateTime { fsp: more })
        | (Timestamp { fsp }, Timestamp { fsp: more }) => fsp <= more,
        (Decimal { precision, scale }, Decimal { precision: wider, scale: finer }) => {
            scale <= finer
                && precision.saturating_sub(*scale) <= wider.saturating_sub(*finer)
                && (old.unsigned || !new.unsigned)
        }
        (Enum { members }, Enum { members: more }) | (Set { members }, Set { members: more }) => {
            members.iter().all(|member| more.contains(member))
        }
        (Float, Float) | (Double, Double) if new.float_digits.scale().is_some() => false,
        _ => holds(old, new),
    };

    let [from, to] = [old, new].map(|it| it.collation.as_deref().and_then(table::of_collation));
    is_wider && (from == to || to == Some("utf8mb4"))
}
