//! Plans the DDL that gives a former source's table the changes that the application has made in
//! the target since the cutover (ADR 147).
//!
//! The former source still has its old rows, which need not satisfy a new constraint, and the new
//! rows need not satisfy an old one. So the table first becomes one that takes both, and gets its
//! final definition after the rows were repaired. A plan follows from the two definitions alone,
//! so after an interruption the next one has what remains.

use std::collections::BTreeSet;

use dm_ddl::table::{Column, DataType, DefaultValue, ForeignKey, Index, IndexKind, IndexOn, print};
use dm_model::quoting::quote_identifier;

use super::{Part, SchemaDifference, Shard, ShownTable, columns, keys, options};

/// In the order of execution. Each phase ends for all tables before the next one begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Drops foreign keys and CHECK constraints.
    Relax,
    /// Drops unique keys, adds tables, columns and indexes, and changes types.
    Extend,
    /// After the repair of the rows: NOT NULL, unique keys and CHECK constraints.
    Constrain,
    /// Adds foreign keys, which need the keys of their parents.
    Link,
    /// Drops columns and tables.
    Drop,
}

/// The plan for one table.
#[derive(Debug, Default)]
pub struct Alteration {
    /// Clauses of ALTER TABLE. Those of one phase belong in one statement.
    pub clauses: Vec<(Phase, String)>,
    /// What destroys stored values, such as ``drops the column `a` ``.
    pub losses: Vec<String>,
    /// The [texts](SchemaDifference::text) of the differences that no clause removes.
    pub remaining: Vec<String>,
    /// One of those is a stored column that the former source lacks.
    pub lacks_values: bool,
    /// The table has no primary key while its rows are repaired, although it has one now.
    pub suspends_primary_key: bool,
}

struct Planner<'a> {
    current: &'a Shard,
    former: &'a ShownTable,
    is_old: &'a dyn Fn(&str) -> bool,
    /// `former` without the constraints that the plan drops.
    relaxed: ShownTable,
    plan: Alteration,
}

/// The texts of all differences between the target's table and the former source's.
pub fn differences(current: &Shard, former: &ShownTable) -> Vec<String> {
    let found = super::differences(std::slice::from_ref(current), former);
    let surplus = surplus_columns(current, former).map(|(_, text)| text);
    found.into_iter().map(|difference| difference.text).chain(surplus).collect()
}

impl Alteration {
    /// `current` is the target's table. `is_old` says whether one of the [`differences`] existed
    /// at the cutover; such a one stays. `taken` are the
    /// [constraint names](ShownTable::constraint_names) of the former source's database, and are
    /// updated: TiDB allows the same name in several tables, and MySQL does not.
    pub fn plan(
        current: &Shard,
        former: &ShownTable,
        is_old: &dyn Fn(&str) -> bool,
        taken: &mut BTreeSet<String>,
    ) -> Self {
        let mut planner =
            Planner { current, former, is_old, relaxed: former.clone(), plan: Self::default() };

        planner.drop_constraints();
        planner.drop_columns();
        planner.change_columns();

        let kept = BTreeSet::from_iter(planner.relaxed.constraint_names());
        for name in former.constraint_names().filter(|name| !kept.contains(name)) {
            taken.remove(&name);
        }

        planner.add_constraints(taken);
        planner.keep_needed_indexes();

        let lost = planner.only_new(options(current, former));
        planner.plan.remaining.extend(lost.into_iter().map(|difference| difference.text));
        planner.plan
    }
}

impl Planner<'_> {
    fn drop_constraints(&mut self) {
        for difference in self.only_new(keys::additions(self.current, self.former)) {
            match (difference.part, difference.repair.into_iter().next()) {
                (Part::Index(key), _) => self.drop_indexes(|index| *index == key),
                (Part::ForeignKey(key), _) => self.drop_foreign_keys(|other| *other == key),
                (Part::Check(check), Some(clause)) => {
                    self.relaxed.checks.retain(|other| *other != check);
                    self.add(Phase::Relax, clause);
                }
                (Part::Check(_) | Part::Column { .. } | Part::Other, _) => {
                    self.plan.remaining.push(difference.text);
                }
            }
        }
    }

    /// Until it is dropped, such a column must not keep the repair from inserting rows.
    fn drop_columns(&mut self) {
        for (column, text) in surplus_columns(self.current, self.former) {
            if (self.is_old)(&text) {
                continue;
            }

            let name = quote_identifier(&column.name);
            self.drop_foreign_keys(|key| has_name(&key.columns, &column.name));
            self.drop_indexes(|index| is_unique(index) && keys::uses(index, &column.name));
            self.add(Phase::Drop, format!("DROP COLUMN {name}"));
            if column.generated.is_some() {
                continue;
            }

            self.plan.losses.push(format!("drops the column {name}"));
            if !column.nullable && column.default.is_none() {
                self.add(Phase::Extend, format!("MODIFY {}", optional(column)));
            }
        }
    }

    fn change_columns(&mut self) {
        let Self { current, former, .. } = *self;
        for difference in self.only_new(columns::losses(current, former, columns::Order::Kept)) {
            let Part::Column { name, position } = &difference.part else { continue };
            let old = former.def.column(name).map(|(_, column)| column);
            let translation =
                current.translation.as_ref().filter(|_| !difference.repair.is_empty());
            let translated =
                translation.and_then(|table| table.def.column(name).zip(table.column_sql(name)));

            let Some(((_, new), sql)) = translated else {
                let own = current.table.def.column(name);
                let is_stored = own.is_some_and(|(_, column)| column.generated.is_none());
                self.plan.lacks_values |= old.is_none() && is_stored;
                self.plan.remaining.push(difference.text);
                continue;
            };

            let is_converted = old.is_some_and(|old| !has_same_type(old, new));
            if let Some(old) = old.filter(|_| is_converted) {
                self.prepare_conversion(old, new);
            }

            let verb = if old.is_some() { "MODIFY" } else { "ADD" };
            if takes_old_rows(old, new) {
                self.add(Phase::Extend, format!("{verb} {sql}{position}"));
                continue;
            }

            if old.is_none() || is_converted || !position.is_empty() {
                let interim = match old {
                    Some(old) if !old.nullable => {
                        print::column(&Column { auto_increment: false, ..new.clone() })
                    }
                    Some(_) | None => optional(new),
                };
                self.add(Phase::Extend, format!("{verb} {interim}{position}"));
            }
            self.add(Phase::Constrain, format!("MODIFY {sql}"));
        }
    }

    /// Servers do not change the type of a foreign key's column, and converted values may collide.
    /// Such keys are dropped if [`Self::add_constraints`] will add them again.
    fn prepare_conversion(&mut self, old: &Column, new: &Column) {
        let current = self.current;
        self.drop_foreign_keys(|key| {
            has_name(&key.columns, &old.name)
                && keys::find_foreign_key(current, key, &current.table).is_some()
        });

        let is_lossless = keeps_values(old, new);
        if !is_lossless || old.collation != new.collation {
            self.drop_indexes(|index| {
                index.kind == IndexKind::Unique
                    && keys::uses(index, &old.name)
                    && keys::has_index(current, index, &current.table)
            });
        }

        if !is_lossless {
            let name = quote_identifier(&old.name);
            let [from, to] = [old, new].map(|column| {
                let collation =
                    column.collation.as_ref().filter(|_| old.collation != new.collation);
                let collate = collation.map(|name| format!(" COLLATE {name}")).unwrap_or_default();
                columns::type_sql(column) + &collate
            });
            self.plan.losses.push(format!("converts the column {name} from {from} to {to}"));
        }
    }

    fn add_constraints(&mut self, taken: &mut BTreeSet<String>) {
        let mut is_free = |quoted: &str| taken.insert(quoted.to_lowercase());

        for mut difference in self.only_new(keys::losses(self.current, &self.relaxed)) {
            match (difference.part, difference.repair.pop()) {
                (Part::Index(index), Some(clause)) => {
                    self.drop_indexes(|other| other.name.eq_ignore_ascii_case(&index.name));
                    if is_unique(&index) && !self.is_satisfied(&index) {
                        self.add(Phase::Constrain, clause);
                    } else {
                        self.add(Phase::Extend, clause);
                        self.relaxed.def.indexes.push(index);
                    }
                }
                (Part::ForeignKey(mut key), Some(_)) => {
                    key.name = key.name.filter(|name| is_free(&quote_identifier(name)));
                    self.add(Phase::Link, format!("ADD {}", print::foreign_key(&key)));
                }
                (Part::Check(check), Some(mut clause)) => {
                    if let Some(name) = check.name.filter(|name| !is_free(name)) {
                        clause = clause.replacen(&format!("ADD CONSTRAINT {name} "), "ADD ", 1);
                    }
                    self.add(Phase::Constrain, clause);
                }
                (Part::Column { .. } | Part::Other, _) | (_, None) => {
                    self.plan.remaining.push(difference.text);
                }
            }
        }

        self.plan.suspends_primary_key =
            self.former.def.primary_key().is_some() && self.relaxed.def.primary_key().is_none();
    }

    /// Whether the old rows certainly satisfy a new unique key, as when it extends an old one.
    fn is_satisfied(&self, key: &Index) -> bool {
        let is_ready = |new: &Column| {
            self.former.def.column(&new.name).is_some_and(|(_, old)| {
                keeps_values(old, new)
                    && old.collation == new.collation
                    && takes_old_rows(Some(old), new)
            })
        };

        let table = self.current.translation.as_ref().unwrap_or(&self.current.table);
        let mut known = self.former.def.unique_keys();
        table.def.columns.iter().filter(|column| keys::uses(key, &column.name)).all(is_ready)
            && known.any(|old| keys::implies(self.current, &old.parts, &key.parts))
    }

    /// A server does not drop the only index of a foreign key or an AUTO_INCREMENT column. A plain
    /// index replaces it, and is not dropped afterwards.
    fn keep_needed_indexes(&mut self) {
        let numbered = self.former.def.columns.iter().filter(|column| {
            column.auto_increment && self.current.table.def.column(&column.name).is_some()
        });
        let of_keys = self.relaxed.def.foreign_keys.iter().map(|key| key.columns.clone());
        let needed = numbered.map(|column| vec![column.name.clone()]).chain(of_keys);

        for names in BTreeSet::from_iter(needed) {
            let serves = |index: &Index| {
                names.len() <= index.parts.len()
                    && names.iter().zip(&index.parts).all(|(name, part)| {
                        matches!(&part.on, IndexOn::Column(own) if own.eq_ignore_ascii_case(name))
                    })
            };

            if self.former.def.indexes.iter().any(serves)
                && !self.relaxed.def.indexes.iter().any(serves)
            {
                let name = format!("dm_{}", names.join("_")).chars().take(64).collect::<String>();
                let list =
                    Vec::from_iter(names.iter().map(|name| quote_identifier(name))).join(",");
                self.add(Phase::Extend, format!("ADD KEY {} ({list})", quote_identifier(&name)));
            }
        }
    }

    fn drop_indexes(&mut self, is_dropped: impl Fn(&Index) -> bool) {
        for index in self.relaxed.def.indexes.extract_if(.., |index| is_dropped(index)) {
            self.plan.clauses.push((Phase::Extend, keys::drop_index(&index)));
        }
    }

    fn drop_foreign_keys(&mut self, is_dropped: impl Fn(&ForeignKey) -> bool) {
        let dropped = self.relaxed.def.foreign_keys.extract_if(.., |key| is_dropped(key));
        for name in dropped.filter_map(|key| key.name) {
            let clause = format!("DROP FOREIGN KEY {}", quote_identifier(&name));
            self.plan.clauses.push((Phase::Relax, clause));
        }
    }

    fn add(&mut self, phase: Phase, clause: String) {
        self.plan.clauses.push((phase, clause));
    }

    fn only_new(&self, mut found: Vec<SchemaDifference>) -> Vec<SchemaDifference> {
        found.retain(|difference| !(self.is_old)(&difference.text));
        found
    }
}

/// The former source's columns that the target lacks, each with the text of that difference.
fn surplus_columns<'a>(
    current: &'a Shard,
    former: &'a ShownTable,
) -> impl Iterator<Item = (&'a Column, String)> {
    let columns = former.def.columns.iter();
    columns
        .filter(|column| current.table.def.column(&column.name).is_none())
        .map(|column| (column, format!("still has the column {}", quote_identifier(&column.name))))
}

/// Whether the column can get its final definition before the rows are repaired. With a binlog,
/// MySQL refuses to add one whose default is an expression such as `UUID()` (1674).
fn takes_old_rows(old: Option<&Column>, new: &Column) -> bool {
    match (old, new.default_value()) {
        _ if new.generated.is_some() => true,
        (Some(old), _) => {
            (new.nullable || !old.nullable) && (old.auto_increment || !new.auto_increment)
        }
        (None, Some(default)) => matches!(default, DefaultValue::Constant(_)),
        (None, None) => new.nullable,
    }
}

/// The column with only its type, so that it takes any value of that type, or none.
fn optional(column: &Column) -> String {
    print::column(&Column {
        nullable: true,
        default: None,
        on_update: None,
        auto_increment: false,
        // The collation implies it. Older servers know utf8mb3 only as utf8.
        charset: None,
        collation: column.collation.as_ref().map(|name| name.replace("utf8mb3", "utf8")),
        ..column.clone()
    })
}

fn has_same_type(old: &Column, new: &Column) -> bool {
    old.data_type == new.data_type
        && old.unsigned == new.unsigned
        && old.collation == new.collation
        && old.generated.is_some() == new.generated.is_some()
}

/// Whether a conversion certainly keeps every stored value.
fn keeps_values(old: &Column, new: &Column) -> bool {
    use DataType::{DateTime, Decimal, Enum, Set, Time, Timestamp};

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
        _ => columns::holds(old, new),
    };

    let [from, to] =
        [old, new].map(|column| column.collation.as_ref().and_then(|name| name.split('_').next()));
    let has_characters = from == to || to == Some("utf8mb4");
    old.generated.is_some() || (is_wider && has_characters && new.generated.is_none())
}

fn is_unique(index: &Index) -> bool {
    matches!(index.kind, IndexKind::Primary | IndexKind::Unique)
}

fn has_name(names: &[String], name: &str) -> bool {
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}
