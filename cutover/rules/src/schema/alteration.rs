//! Plans the DDL that gives a former source's tables the changes that the application has made in
//! the target since the cutover (ADR 147).
//!
//! 1. `merge` computes the definition that each changed table is to have.
//! 2. `draft` fits these definitions to the `limits` of the server, and to each other.
//! 3. `clauses` turns each present definition into the wanted one.
//!
//! A plan follows from the definitions and the [`Baseline`] alone, so after an interruption the
//! next one has what remains. Whatever a step leaves out is in the table's [`Report`].
//!
//! The DDL runs in phases before and after the repair of the rows. Of a table's definitions,
//! `former` is the former source's present one, `current` the target's, and `wanted` the one that
//! the former source is to have.

mod baseline;
mod clauses;
mod column;
mod definition;
mod draft;
mod element;
mod expression;
mod limits;
mod merge;
mod partitioning;
mod renamed;
mod report;
mod substitutes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use dm_model::{Product, TableName};

pub use self::{
    baseline::{Baseline, body},
    clauses::Phase,
    definition::Definition,
    merge::Versions,
    renamed::Predecessor,
    report::Report,
    substitutes::{Original, Substitutes},
};
use self::{
    clauses::{Clause, Clauses, Form, Task},
    definition::parent_of,
    draft::{Draft, Drafts},
    element::{Element, Key},
};

const PHASES: [Phase; 5] =
    [Phase::Relax, Phase::Extend, Phase::Constrain, Phase::Link, Phase::Drop];

/// A table of the former source, with its present definition.
#[derive(Debug)]
pub enum Table {
    /// The rollback must not alter it, but has to respect its foreign keys and constraint names.
    Excluded(Definition),
    /// Its foreign keys may still have to follow their parents.
    Unchanged(Definition),
    /// The target no longer has it.
    Dropped(Definition, Box<Predecessor>),
    /// The definition is `None` if the former source lacks the table.
    Changed(Option<Definition>, Box<Versions>),
}

/// The plan for one table.
#[derive(Debug)]
pub struct Alteration {
    pub table: TableName,
    pub report: Report,
    /// The definition before the `clauses`.
    start: Definition,
    is_created: bool,
    is_dropped: bool,
    clauses: Vec<Clause>,
}

/// The plans for those `tables` that need a statement or a finding, in the order of their names.
/// `product` is that of the former source.
pub fn plan(
    tables: &BTreeMap<TableName, Table>,
    substitutes: &Substitutes,
    product: Product,
) -> Vec<Alteration> {
    let mut drafts: Drafts<'_> =
        tables.iter().map(|(name, table)| (name, table.to_draft(name, substitutes))).collect();
    draft::fit(&mut drafts, product);
    report_renames(tables, &mut drafts);

    // For each parent table, the column lists that retained foreign keys refer to.
    let mut referenced: BTreeMap<TableName, Vec<Vec<String>>> = BTreeMap::new();
    for key in drafts.values().flat_map(|draft| &draft.retained) {
        referenced.entry(parent_of(key)).or_default().push(key.parent_columns.clone());
    }

    let mut alterations = Vec::new();
    for (name, draft) in drafts.into_iter().filter(|(_, draft)| !draft.is_excluded) {
        let has_ignored_columns =
            matches!(&tables[name], Table::Changed(_, it) if !it.ignored_columns.is_empty());
        let referenced = referenced.remove(name).unwrap_or_default();
        alterations.extend(Alteration::new(name, draft, &referenced, has_ignored_columns, product));
    }

    alterations
}

/// Compares each new table with the first dropped one of its database that it resembles.
fn report_renames(tables: &BTreeMap<TableName, Table>, drafts: &mut Drafts<'_>) {
    let mut dropped: BTreeMap<&str, Vec<(&TableName, &Predecessor)>> = BTreeMap::new();
    for (name, table) in tables {
        if let Table::Dropped(_, predecessor) = table {
            dropped.entry(&name.schema).or_default().push((name, predecessor));
        }
    }

    for (name, draft) in drafts.iter_mut().filter(|(_, draft)| draft.former.is_none()) {
        let Some((current, wanted)) = draft.current.zip(draft.wanted.as_ref()) else { continue };
        let mut candidates = dropped.get(name.schema.as_str()).into_iter().flatten();
        let Some((old_name, old)) = candidates.find(|(_, old)| old.resembles(current)) else {
            continue;
        };

        let differences = old.differences(current, wanted);
        if !differences.is_empty() {
            let text = format!("resembles the dropped {old_name}, but {}", differences.join(", "));
            draft.report.deviations.push(text);
        }
    }
}

impl Table {
    fn to_draft(&self, name: &TableName, substitutes: &Substitutes) -> Draft<'_> {
        let mut report = Report::default();
        let (former, wanted, current) = match self {
            Self::Excluded(own) | Self::Unchanged(own) => (Some(own), Some(own.clone()), None),
            Self::Dropped(own, _) => (Some(own), None, None),
            Self::Changed(own, versions) => {
                let wanted = merge::wanted(name, own.as_ref(), versions, substitutes, &mut report);
                (own.as_ref(), Some(wanted), Some(&versions.current))
            }
        };

        let is_excluded = matches!(self, Self::Excluded(_));
        Draft { former, wanted, current, is_excluded, retained: Vec::new(), report }
    }
}

impl Alteration {
    /// `None` if there is nothing to do or to say.
    fn new(
        table: &TableName,
        draft: Draft<'_>,
        referenced: &[Vec<String>],
        has_ignored_columns: bool,
        product: Product,
    ) -> Option<Self> {
        let Draft { former, wanted, current, retained, mut report, .. } = draft;
        if let Some((wanted, current)) = wanted.as_ref().zip(current) {
            report.unproven_keys = unproven_keys(former, wanted, current);
        }

        let is_created = former.is_none();
        let is_dropped = wanted.is_none();
        let is_unchanged = former == wanted.as_ref()
            && former.is_some_and(|former| former.foreign_keys.len() == retained.len());
        if is_unchanged && report.is_empty() {
            return None;
        }

        // A new table gets its foreign keys later. A table that will be dropped gives up its
        // constraints first, because the target may have renamed it and kept their names.
        let start = former.cloned().or_else(|| Some(wanted.as_ref()?.without_foreign_keys()))?;
        let wanted = wanted.unwrap_or_else(|| {
            let mut rest = start.without_foreign_keys();
            rest.checks.retain(|check| check.name.is_none());
            rest
        });

        let current_keys = current.map_or(&[][..], |current| &current.keys);
        let retained = &retained;
        let task =
            Task { former: &start, wanted: &wanted, current_keys, retained, referenced, product };
        let Clauses { list, losses, suspends_primary_key } = Clauses::of(&task);

        report.losses.extend(losses);
        if suspends_primary_key && has_ignored_columns {
            let loss = "drops the primary key, and so the ignored columns of changed rows";
            report.losses.push(loss.to_owned());
        }

        Some(Self { table: table.clone(), report, start, is_created, is_dropped, clauses: list })
    }

    /// The statements in the order of execution.
    pub fn statements(&self) -> Vec<(Phase, String)> {
        let table = &self.table;
        let mut statements = Vec::new();
        if self.is_created {
            statements
                .push((Phase::Extend, format!("CREATE TABLE {table} {}", self.start.to_sql())));
        }

        for phase in PHASES {
            let joint = self.alter(table, phase, &[Form::Tried, Form::Judged]);
            let separate =
                self.clauses.iter().filter(|it| it.phase == phase && it.form == Form::Separate);
            let separate = separate.map(|clause| format!("ALTER TABLE {table} {}", clause.sql));
            statements.extend(joint.into_iter().chain(separate).map(|sql| (phase, sql)));
        }

        if self.is_dropped {
            statements.push((Phase::Drop, format!("DROP TABLE {table}")));
        }

        statements
    }

    /// The [`statements`](Self::statements) for the temporary table `name`, without what such a
    /// table cannot have. A first one without a phase creates the table as it is now. Empty if
    /// there is nothing to try.
    pub fn trial(&self, name: &TableName) -> Vec<(Option<Phase>, String)> {
        let alter = |phase| Some((Some(phase), self.alter(name, phase, &[Form::Tried])?));
        let mut statements: Vec<_> = PHASES.into_iter().filter_map(alter).collect();
        if self.is_dropped || (statements.is_empty() && !self.is_created) {
            return Vec::new();
        }

        let definition = limits::to_temporary(&self.start).to_sql();
        let phase = self.is_created.then_some(Phase::Extend);
        statements.insert(0, (phase, format!("CREATE TEMPORARY TABLE {name} {definition}")));
        statements
    }

    /// The clauses that precede the repair of the rows, and can decide whether a row fits.
    pub fn relaxations(&self) -> Vec<String> {
        let early = self.clauses.iter().filter(|clause| clause.phase < Phase::Constrain);
        early.filter(|clause| clause.form != Form::Judged).map(|it| it.sql.clone()).collect()
    }

    fn alter(&self, table: &TableName, phase: Phase, forms: &[Form]) -> Option<String> {
        let own = self.clauses.iter().filter(|it| it.phase == phase && forms.contains(&it.form));
        let clauses: Vec<&str> = own.map(|clause| clause.sql.as_str()).collect();
        (!clauses.is_empty()).then(|| format!("ALTER TABLE {table} {}", clauses.join(", ")))
    }
}

/// See [`Report::unproven_keys`]. For example, `utf8mb4_unicode_520_ci` ignores trailing spaces,
/// and its substitute in TiDB does not (MySQL manual, "Collation Pad Attributes").
fn unproven_keys(
    former: Option<&Definition>,
    wanted: &Definition,
    current: &Definition,
) -> Vec<String> {
    let is_new = |key: &Key| former.is_none_or(|former| !former.keys.contains(key));
    let has_other_collation = |name: &str| {
        let columns = wanted.column(name).zip(current.column(name));
        columns.is_some_and(|(own, other)| own.def.collation != other.def.collation)
    };

    let new_keys = wanted.keys.iter().filter(|key| key.is_unique() && is_new(key));
    new_keys.filter(|key| key.columns().any(has_other_collation)).map(Key::to_sql).collect()
}
