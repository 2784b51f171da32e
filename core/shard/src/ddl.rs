//! Analyzes which columns and indexes (elements) the DDL of a shard changes, and classifies the DDL
//! (internals/shard-lock.md, "Kinds of DDL"). The lock does this for each distinct DDL at which
//! shards wait.
//!
//! Most of the analysis compares these two definitions. `Text` supplies what only the SQL shows,
//! such as renames.

mod text;

use std::collections::BTreeSet;

use dm_ddl::SqlMode;
use dm_ddl::table::{
    Column, DataType, DefaultValue, ForeignKey, Index, IndexOn, Table, plain_words,
};

pub(crate) use self::text::{Text, parse};
use crate::column;
use crate::element::{Definition, ElementKey, is_same_key, renamed};
use crate::operator::DdlKind;

/// STRICT_TRANS_TABLES and STRICT_ALL_TABLES.
pub(crate) const STRICT: u64 = 0b11 << 21;

/// How shards pass a computed default and a [`Clause`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    /// All shards wait for each other, or for an operator.
    Together,
    /// One at a time, as the optimistic modes do.
    Gradual,
}

/// A clause that changes no column or index, and the values of no row.
#[derive(Debug, Clone)]
pub(crate) struct Clause {
    /// Describes it regardless of how it is spelled.
    pub(crate) key: String,
    pub(crate) sql: String,
    pub(crate) kind: ClauseKind,
}

/// Names are in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClauseKind {
    DropCheck {
        name: String,
    },
    DropForeignKey,
    /// Table options such as ROW_FORMAT.
    Options,
    AddCheck {
        name: Option<String>,
    },
}

/// What the DDL of one shard means for the merged table.
#[derive(Debug, Clone, Default)]
pub(crate) struct AnalyzedDdl {
    pub(crate) changes: Vec<ElementChange>,
    /// The old and the new name of each renamed column.
    pub(crate) renames: Vec<(String, String)>,
    /// Descriptions of the changes that make the DDL a switch. Empty if it is not one. They do not
    /// depend on how the SQL is spelled, so shards with equal sets wait at the same switch.
    pub(crate) switch: BTreeSet<String>,
    /// What would make the DDL a switch without [`Pace::Gradual`], with new CHECK constraints last.
    /// Empty for a switch, which runs as a whole.
    pub(crate) clauses: Vec<Clause>,
    /// The new columns whose values may differ in the target until the worker has repaired them.
    pub(crate) repaired: BTreeSet<ElementKey>,
    /// The change cannot be generated from the table definitions, so the original statements have
    /// to run.
    pub(crate) is_opaque: bool,
    /// The DDL moves a column without changing it. Rows are written by column name, so no shard
    /// waits for that.
    pub(crate) reorders: bool,
    /// Columns whose values the source may have truncated or replaced. The target has to do the
    /// same before the shard continues.
    pub(crate) cut: BTreeSet<ElementKey>,
    /// Why an operator has to decide.
    pub(crate) danger: Option<String>,
    /// In the target, the DDL may remove rows of other shards.
    pub(crate) removes_rows: bool,
    /// The switch converts, replaces or fills a column, changes the primary key, or adds or drops a
    /// cascading foreign key. Rows that a late shard writes afterwards would miss that change.
    converts: bool,
    /// The DDL may change the values of a column, although the definitions do not show that.
    replaces_values: bool,
    /// A late shard repeats this DDL, and the target has already run the switch in it. So the
    /// statements must not run as they are written.
    pub(crate) has_run_in_part: bool,
    /// The clauses in a canonical spelling, if the DDL does nothing but divide the rows into other
    /// partitions.
    pub(crate) repartitioning: Option<BTreeSet<String>>,
}

/// How a DDL changes one column or index of a shard.
#[derive(Debug, Clone)]
pub(crate) struct ElementChange {
    pub(crate) element: ElementKey,
    pub(crate) before: Definition,
    pub(crate) after: Definition,
    /// `after` as the statement has written it.
    pub(crate) text: Option<String>,
}

impl AnalyzedDdl {
    /// Analyzes a DDL. A change that an operator has already applied to the `merged` table does not
    /// count as a switch.
    pub(crate) fn new(
        text: &Text,
        sql_mode: u64,
        before: &Table,
        after: &Table,
        merged: &Table,
        pace: Pace,
    ) -> Self {
        let has = |table: &Table, name: &str| table.column(name).is_some();
        let renames =
            text.renames.iter().filter(|(old, new)| has(before, old) && has(after, new)).cloned();

        // A rename that the merged table already has counts as if the shard had had it before.
        let (done, renames): (Vec<_>, Vec<_>) =
            renames.partition(|(old, new)| !has(merged, old) && has(merged, new));
        let before = &renamed(before, &done);

        let mut ddl = Self { renames, danger: text.danger.map(str::to_owned), ..Self::default() };
        ddl.removes_rows = text.empties_partitions || text.danger.is_some();
        ddl.converts = text.may_change_values || !cascading_keys(before).eq(cascading_keys(after));
        ddl.replaces_values = text.may_change_values;
        let clauses = ddl.read_table(text, before, after, merged);
        if pace == Pace::Gradual {
            let added = text.added.iter().filter(|column| column.of(before).is_absent());
            ddl.repaired = added.filter(|column| is_repaired(column, after)).cloned().collect();
        }

        for (old, new) in &ddl.renames {
            ddl.switch.insert(format!(
                "{} becomes {}",
                ElementKey::column(old),
                ElementKey::column(new)
            ));
        }

        for element in ElementKey::all(after, before) {
            // Ignore columns that the SQL does not name, unless a clause such as CONVERT TO
            // CHARACTER SET may change any.
            if matches!(element, ElementKey::Column(_))
                && !text.named.contains_key(&element)
                && text.opaque.is_empty()
            {
                continue;
            }

            let old = element.of(before);
            let new = element.of(after);
            let written = match &new {
                Definition::Index(new) => {
                    text.indexes.iter().find(|(it, _)| is_same_key(it, new)).map(|(_, sql)| sql)
                }
                Definition::Column(_) | Definition::Absent => text.columns.get(&element),
            };

            // A new foreign key implicitly creates an index. The index is named after the
            // constraint, whose name differs between shards.
            let is_implicit = |key: &Index| {
                after.foreign_keys.iter().any(|foreign_key| {
                    !before.foreign_keys.contains(foreign_key) && foreign_key.is_served_by(key)
                })
            };
            if old.is_absent() && written.is_none() && new.as_plain_index().is_some_and(is_implicit)
            {
                continue;
            }

            let change = ElementChange { element, before: old, after: new, text: written.cloned() };

            // `origin` differs from the element if the DDL renames a column to it.
            let origin = ddl.origin(&change.element);
            ddl.read_change(text, sql_mode, &change, &origin.of(before), &origin.of(merged));

            let is_same = change.before.is_same(&change.after)
                && !change.before.differs_in_collation(&change.after);
            if !is_same || origin != change.element {
                ddl.changes.push(change);
            }
        }

        // Only a DDL that does nothing else counts as a repartitioning.
        if ddl.is_switch()
            && ddl.switch == text.repartitioning
            && ddl.changes.is_empty()
            && ddl.keeps_values()
        {
            ddl.repartitioning = Some(text.repartitioning.clone());
        }

        let has_only_clauses =
            ddl.switch.iter().all(|key| clauses.iter().any(|clause| clause.key == *key));
        if pace == Pace::Gradual && has_only_clauses && ddl.keeps_values() && ddl.cut.is_empty() {
            ddl.switch.clear();
            ddl.is_opaque = false;
            ddl.clauses = clauses;
        }

        ddl
    }

    pub(crate) fn is_switch(&self) -> bool {
        !self.switch.is_empty()
    }

    /// Whether the switch leaves all rows as they are, so that rows may still arrive with the
    /// definition before it.
    pub(crate) fn keeps_values(&self) -> bool {
        self.renames.is_empty() && !self.converts && !self.removes_rows && self.danger.is_none()
    }

    /// Whether the DDL converts, truncates or drops an existing column in a way that cannot be
    /// postponed. An ordinary DROP COLUMN does not count, because the target can run it later.
    pub(crate) fn may_lose_values(&self) -> bool {
        // A column is lost unless its successor, which may have a new name, covers it.
        let is_lost = |change: &ElementChange| {
            let rename =
                self.renames.iter().find(|rename| ElementKey::column(&rename.0) == change.element);
            let name = rename.map_or(change.element.clone(), |(_, new)| ElementKey::column(new));
            let mut results = self.changes.iter().filter(|result| result.element == name);

            change.before.as_column().is_some()
                && !results.any(|result| name.covers(&result.after, &change.before))
        };

        !self.cut.is_empty()
            || self.replaces_values
            || (self.is_switch() && self.changes.iter().any(is_lost))
    }

    /// What remains of the DDL if the target has already run its switch: the changes of single
    /// columns and indexes.
    pub(crate) fn without_switch(self) -> Self {
        if !self.is_switch() {
            return self;
        }
        Self {
            switch: BTreeSet::new(),
            is_opaque: false,
            reorders: false,
            has_run_in_part: true,
            ..self
        }
    }

    pub(crate) fn kind(&self) -> DdlKind {
        if self.is_switch() || !self.cut.is_empty() {
            DdlKind::Switch
        } else if self.changes.iter().any(ElementChange::contracts)
            || self.clauses.iter().any(Clause::contracts)
        {
            DdlKind::Contract
        } else if self.changes.is_empty() && self.clauses.is_empty() {
            DdlKind::None
        } else {
            DdlKind::Expand
        }
    }

    /// The name that the element had before the DDL.
    pub(crate) fn origin(&self, element: &ElementKey) -> ElementKey {
        let rename = self.renames.iter().find(|(_, new)| ElementKey::column(new) == *element);
        rename.map_or_else(|| element.clone(), |(old, _)| ElementKey::column(old))
    }

    /// Classifies the changes that belong to no column or index: constraints, the engine and
    /// partitions. Returns those that shards can pass one at a time.
    fn read_table(
        &mut self,
        text: &Text,
        before: &Table,
        after: &Table,
        merged: &Table,
    ) -> Vec<Clause> {
        let mut clauses = text.clauses.clone();
        text.opaque.iter().for_each(|clause| self.add_opaque(clause.clone()));

        // Dropping a unique key shows as an index change, but dropping a CHECK or foreign key does
        // not. A foreign key is described by its columns, because its name differs between shards.
        for (name, sql) in text
            .dropped_constraints
            .iter()
            .filter(|(name, _)| before.index(name).is_none() || before.foreign_key(name).is_some())
        {
            let what = before.foreign_key(name).map(|key| format!("on {}", key.columns.join(", ")));
            let key =
                format!("drop the constraint {}", what.as_ref().unwrap_or(name).to_lowercase());
            let kind = match what {
                Some(_) => ClauseKind::DropForeignKey,
                None => ClauseKind::DropCheck { name: name.to_lowercase() },
            };

            self.add_opaque(key.clone());
            clauses.push(Clause { key, sql: sql.clone(), kind });
        }

        let engine = |table: &Table| table.engine.as_deref().unwrap_or("InnoDB").to_lowercase();
        if engine(before) != engine(after) && engine(merged) != engine(after) {
            self.add_opaque(format!("engine = {}", engine(after)));
        }

        // A partition of the same name may then hold other rows in the target than in the shard.
        if text.empties_partitions && partitions(before) != partitions(merged) {
            self.danger = Some(
                "the shards were created with different partitions, so it may delete other rows"
                    .to_owned(),
            );
        }

        // One ALTER may drop a constraint, and add another under the same name.
        clauses.sort_by_key(Clause::contracts);
        clauses
    }

    /// Determines whether the change of one element is a switch or may truncate values. `old` and
    /// `merged` are what the shard and the target have under the element's old name.
    fn read_change(
        &mut self,
        text: &Text,
        sql_mode: u64,
        change: &ElementChange,
        old: &Definition,
        merged: &Definition,
    ) {
        let ElementChange { element, after, .. } = change;

        // In `DROP c, ADD c INT` or `RENAME COLUMN c TO d, ADD c INT`, `c` is a new column under an
        // old name.
        let is_vacated = text.dropped.contains(element)
            || self.renames.iter().any(|it| ElementKey::column(&it.0) == *element);
        if let Some(new) = after.as_column()
            && text.added.contains(element)
            && (old.is_absent() || is_vacated)
        {
            return self.read_added(element, new, old);
        }

        let joins = |one: &Definition, other: &Definition| element.join(one, other).is_some();

        // The target fits only the new definition, so it has already been altered.
        if !joins(merged, old) && joins(merged, after) {
            return;
        }

        self.converts |= !joins(old, after);
        if !joins(old, after) || old.differs_in_collation(after) {
            let name = after
                .as_column()
                .map_or_else(|| after.to_string().to_lowercase(), column::type_name);
            self.switch.insert(format!("{element} becomes {name}"));
        }

        let (Some(old), Some(new), Some(written)) =
            (old.as_column(), after.as_column(), &change.text)
        else {
            return;
        };

        // The DDL restates the column, but neither its definition nor its name shows a change.
        let looks_same = column::is_same(old, new) && self.origin(element) == *element;
        let is_moved = looks_same && old.data_type == new.data_type && text.moved.contains(element);
        self.reorders |= is_moved;

        // Definitions omit some details, so only the original SQL can apply them: the digits of
        // FLOAT(7,2), JSON versus LONGTEXT in MariaDB, and the width of TINYINT(1), which many
        // clients treat as a boolean.
        let may_change_width = looks_same && new.data_type == DataType::TinyInt;
        if column::has_hidden_details(new)
            || (!is_moved && (column::is_json(new) || may_change_width))
        {
            self.add_opaque(text.canonical(written));
            self.converts = true;
            self.replaces_values = true;
        }

        // Making a TIMESTAMP NOT NULL may replace NULLs with the current time, even in strict mode.
        if old.nullable && !new.nullable && matches!(new.data_type, DataType::Timestamp { .. }) {
            self.cut.insert(element.clone());
        }

        // Without strict mode, narrowing a column truncates values instead of failing.
        if !column::covers(new, old) && sql_mode & STRICT == 0 {
            self.cut.insert(element.clone());
        }
    }

    /// Classifies ADD COLUMN. It is an expansion if its values are repaired, or if there is a
    /// *filler*: a constant value that the rows of the other shards get until they add it too.
    fn read_added(&mut self, element: &ElementKey, new: &Column, old: &Definition) {
        if self.repaired.contains(element) {
            return;
        }

        let filler = column::filler(new);
        let value = column::initial_value(new).unwrap_or_else(|| "no value".to_owned());
        self.replaces_values |= !old.is_absent();
        self.converts |= !old.is_absent() || filler.is_none();

        // The DDL replaces a column with a new one of the same name, as in `DROP c, ADD c INT`. No
        // definition shows that its values are gone.
        if !old.is_absent() {
            self.add_opaque(format!(
                "{element} is replaced by {} with {value}",
                column::type_name(new)
            ));
        }

        if new.auto_increment || matches!(new.default_value(), Some(DefaultValue::Expression(_))) {
            self.danger = Some(format!(
                "the default of {element} is no constant, so existing rows get other values than \
                 in their sources until the shards are copied again"
            ));
        } else if filler.is_none() {
            self.switch
                .insert(format!("{element} is added as {} with {value}", column::type_name(new)));
        }
    }

    /// Makes the DDL a switch that has to run as it is written.
    fn add_opaque(&mut self, what: String) {
        self.switch.insert(what);
        self.is_opaque = true;
    }
}

impl Clause {
    fn contracts(&self) -> bool {
        matches!(self.kind, ClauseKind::AddCheck { .. })
    }
}

impl ElementChange {
    /// Whether part of the change has to wait until no shard has the old definition.
    pub(crate) fn contracts(&self) -> bool {
        self.element
            .join(&self.before, &self.after)
            .is_none_or(|joined| !joined.is_same(&self.after))
            || self.before.differs_in_collation(&self.after)
    }
}

/// Whether DM needs the column's value to find a row of the table, or the children of a cascade.
/// Without a key, that holds for every column.
pub(crate) fn finds_rows_by(table: &Table, column: &ElementKey) -> bool {
    let is_it = |name: &String| ElementKey::column(name) == *column;
    table.identity().is_none_or(|key| key.iter().any(|&at| is_it(&table.columns[at].name)))
        || table.foreign_keys.iter().any(|key| key.columns.iter().any(is_it))
}

/// Whether the new column of `table` has no filler, and other values in the target do no harm until
/// they are repaired.
fn is_repaired(element: &ElementKey, table: &Table) -> bool {
    let definition = element.of(table);
    let Some(new) = definition.as_column() else { return false };

    let mut key_parts = table.unique_keys().flat_map(|key| &key.parts);
    let is_unique = key_parts.any(|part| match &part.on {
        IndexOn::Column(name) => ElementKey::column(name) == *element,
        IndexOn::Expression(text) => plain_words(text, SqlMode::default())
            .iter()
            .any(|name| name.eq_ignore_ascii_case(&new.name)),
    });

    // The other shards must be able to insert rows without the column.
    let has_value = new.default.is_some() || column::initial_value(new).is_some();
    column::needs_repair(new)
        && has_value
        && !new.auto_increment
        && !is_unique
        && !finds_rows_by(table, element)
}

/// The PARTITION BY clause, without what servers add when they print it.
pub(crate) fn partitions(table: &Table) -> Vec<String> {
    let words = plain_words(&table.partitioning(), SqlMode::default()).into_iter();
    words.filter(|word| !["engine", "=", "innodb", "(", ")"].contains(&word.as_str())).collect()
}

/// The foreign keys that change child rows. The binlog omits these changes, so the rows diverge
/// while only one of the source and the target has such a key.
fn cascading_keys(table: &Table) -> impl Iterator<Item = &ForeignKey> {
    table.foreign_keys.iter().filter(|key| key.changes_rows())
}
