//! Fits the wanted definitions of all tables to the [`limits`] of the former source and to each
//! other. What cannot exist is left out and reported, so that the operator can still roll back.
//!
//! A draft is one table's plan while it is fitted. `former` is the former source's present
//! definition, and `wanted` the one that it is to have after the rollback. A *support* is an index
//! that DM adds because the server requires one.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::{ForeignKey, IndexKind};
use dm_model::{Product, TableName, quoting::quote_identifier};

use super::{
    definition::{Definition, parent_of},
    element::{Element, Key},
    limits,
    report::Report,
};

/// One table of the former source, before and after the rollback.
#[derive(Debug)]
pub(super) struct Draft<'a> {
    pub(super) former: Option<&'a Definition>,
    pub(super) wanted: Option<Definition>,
    /// The target's definition, if the table has changed.
    pub(super) current: Option<&'a Definition>,
    /// The rollback must not alter the table.
    pub(super) is_excluded: bool,
    /// The foreign keys that stay throughout the rollback.
    pub(super) retained: Vec<ForeignKey>,
    pub(super) report: Report,
}

pub(super) type Drafts<'a> = BTreeMap<&'a TableName, Draft<'a>>;

/// What becomes of one foreign key of a wanted definition.
enum KeyOutcome {
    Retained,
    /// It is new, or is dropped while its columns change.
    Added,
    Impossible(String),
}

pub(super) fn fit(drafts: &mut Drafts<'_>, product: Product) {
    let children = drafts.values().filter_map(|draft| draft.wanted.as_ref());
    let parents: BTreeSet<TableName> = children.flat_map(Definition::parents).collect();
    for (name, draft) in drafts.iter_mut().filter(|(_, draft)| draft.current.is_some()) {
        draft.fit_partitioning(parents.contains(*name), product);
        draft.fit_fulltext();
    }

    let names: Vec<&TableName> = drafts.keys().copied().collect();
    for name in names {
        fit_foreign_keys(drafts, name, product);
    }

    for draft in drafts.values_mut().filter(|draft| draft.current.is_some()) {
        draft.add_supports();
    }
    free_names(drafts, product);
}

impl Draft<'_> {
    fn fit_partitioning(&mut self, is_parent: bool, product: Product) {
        let Some(wanted) = &mut self.wanted else { return };
        let present = self.former.and_then(|former| former.partitioning.as_ref());
        let versions = [Some(&*wanted), self.former, self.current].into_iter().flatten();
        let columns: Vec<&str> = versions.flat_map(Definition::column_names).collect();

        let judge = |it, table| limits::of_partitioning(it, table, &columns, product);
        let Some(partitioning) = &wanted.partitioning else { return };
        // If the present partitioning breaks the rules and exists nevertheless, they are not
        // applied.
        if present.zip(self.former).is_some_and(|(it, former)| judge(it, former).is_some()) {
            return;
        }

        let has_foreign_keys = present.is_none() && (is_parent || !wanted.foreign_keys.is_empty());
        let obstacle = judge(partitioning, wanted);
        let Some(obstacle) =
            obstacle.or_else(|| has_foreign_keys.then(|| "it has foreign keys".into()))
        else {
            return;
        };

        let of_present = present.and_then(|it| judge(it, wanted));
        wanted.partitioning = if of_present.is_some() { None } else { present.cloned() };
        self.report.omissions.push(match (&wanted.partitioning, of_present) {
            (Some(_), _) => format!("keeps its old partitions, because {obstacle}"),
            (None, Some(obstacle)) => format!("loses its partitions, because {obstacle}"),
            (None, None) => format!("is not partitioned, because {obstacle}"),
        });
    }

    fn fit_fulltext(&mut self) {
        let Some(wanted) = &mut self.wanted else { return };
        for key in std::mem::take(&mut wanted.keys) {
            let is_fulltext = key.def.kind == IndexKind::Fulltext;
            match limits::of_fulltext(&key, wanted) {
                Some(obstacle) if is_fulltext => {
                    let text = format!("lacks {}, because {obstacle}", key.to_sql());
                    self.report.omissions.push(text);
                }
                Some(_) | None => wanted.keys.push(key),
            }
        }
    }

    /// TiDB needs no index on an AUTO_INCREMENT column, and the target has none for a foreign key
    /// that it lacks. The test of the former is `what_only_tidb_has_is_replaced_or_named` in
    /// `tests/cases/rollback/schema/changes.rs`.
    fn add_supports(&mut self) {
        let Some(wanted) = &mut self.wanted else { return };
        let numbered = wanted.columns.iter().filter(|column| column.def.auto_increment);
        let numbered = numbered.map(|column| vec![column.def.name.clone()]);
        let of_keys = wanted.foreign_keys.iter().map(|key| key.columns.clone());

        for columns in numbered.chain(of_keys) {
            // MyISAM takes an AUTO_INCREMENT column anywhere in a key.
            let was_unsupported = self.former.is_some_and(|former| {
                former.column(&columns[0]).is_some_and(|column| column.def.auto_increment)
                    && !former.keys.iter().any(|key| key.supports(&columns))
            });

            if !was_unsupported && !wanted.keys.iter().any(|key| key.supports(&columns)) {
                let key = Key::support(&columns);
                self.report.deviations.push(format!("needs the additional {}", key.to_sql()));
                wanted.keys.push(key);
            }
        }
    }

    /// Whether one of these columns gets another type or collation, or changes its NOT NULL.
    fn changes(&self, columns: &[String]) -> bool {
        let Some((former, wanted)) = self.former.zip(self.wanted.as_ref()) else { return true };
        columns.iter().any(|name| match (former.column(name), wanted.column(name)) {
            (Some(old), Some(new)) => {
                old.is_converted_to(new) || old.def.nullable != new.def.nullable
            }
            (old, new) => old.is_some() != new.is_some(),
        })
    }
}

fn fit_foreign_keys(drafts: &mut Drafts<'_>, name: &TableName, product: Product) {
    let keys = drafts[name].wanted.iter().flat_map(|wanted| &wanted.foreign_keys);
    let key_outcomes: Vec<(ForeignKey, KeyOutcome)> =
        keys.map(|key| (key.clone(), key_outcome(drafts, name, key, product))).collect();

    for (key, key_outcome) in key_outcomes {
        let draft = drafts.get_mut(name).expect("invariant: the name is one of its keys");
        match key_outcome {
            KeyOutcome::Retained => draft.retained.push(key),
            KeyOutcome::Added => {}
            KeyOutcome::Impossible(obstacle) if draft.is_excluded => {
                let text = format!(
                    "cannot be changed while {name}, which the rollback leaves alone, has {}: \
                     {obstacle}",
                    key.to_sql()
                );
                draft.retained.push(key.clone());
                if let Some(parent) = drafts.get_mut(&parent_of(&key)) {
                    parent.report.refusals.push(text);
                }
            }
            KeyOutcome::Impossible(obstacle) => {
                draft.report.omissions.push(format!("lacks {}, because {obstacle}", key.to_sql()));
                if let Some(wanted) = &mut draft.wanted {
                    wanted.foreign_keys.retain(|other| *other != key);
                }
            }
        }
    }
}

fn key_outcome(
    drafts: &Drafts<'_>,
    name: &TableName,
    key: &ForeignKey,
    product: Product,
) -> KeyOutcome {
    let child = &drafts[name];
    let parent = drafts.get(&parent_of(key));
    let obstacle = |version: for<'a> fn(&'a Draft<'_>) -> Option<&'a Definition>| {
        limits::of_foreign_key(key, version(child)?, parent.and_then(version), product)
    };

    // A key that exists although it breaks the rules may stay. So may an excluded child's key to a
    // dropped table, which is reported by a finding outside this plan.
    let exists = child.former.is_some_and(|former| former.foreign_keys.contains(key));
    let loses_parent = child.is_excluded && parent.is_some_and(|parent| parent.wanted.is_none());
    if exists && (loses_parent || obstacle(|draft| draft.former).is_some()) {
        return KeyOutcome::Retained;
    }
    if let Some(obstacle) = obstacle(|draft| draft.wanted.as_ref()) {
        return KeyOutcome::Impossible(obstacle);
    }

    let is_changed = child.changes(&key.columns)
        || parent.is_some_and(|parent| parent.changes(&key.parent_columns));
    if exists && !is_changed {
        KeyOutcome::Retained
    } else if !child.is_excluded {
        KeyOutcome::Added
    } else if product == Product::MariaDb {
        KeyOutcome::Impossible("MariaDB does not change the columns of a foreign key".to_owned())
    } else {
        KeyOutcome::Retained
    }
}

/// Lets the server name a new constraint whose name is taken. TiDB allows the same name in several
/// tables of a database. MySQL does not (MySQL manual, "FOREIGN KEY Constraints" and "CHECK
/// Constraints"), and MariaDB only for CHECK constraints.
fn free_names(drafts: &mut Drafts<'_>, product: Product) {
    let mut taken = BTreeSet::new();

    // The constraints that exist already keep their names, so they are visited first.
    for is_new in [false, true] {
        for (table, draft) in drafts.iter_mut() {
            let Some(wanted) = &mut draft.wanted else { continue };
            let former = draft.former;
            let check_scope = if product == Product::MariaDb { table.table.as_str() } else { "" };

            let of_keys = wanted.foreign_keys.iter_mut().filter_map(|key| {
                let exists = former.is_some_and(|former| former.foreign_keys.contains(key));
                (exists != is_new).then_some((None, &mut key.name))
            });
            let of_checks = wanted.checks.iter_mut().filter_map(|check| {
                let exists = former.is_some_and(|former| former.checks.contains(check));
                (exists != is_new).then_some((Some(check_scope), &mut check.name))
            });

            for (scope, name) in of_keys.chain(of_checks) {
                let is_taken = |own: &mut String| {
                    !taken.insert((table.schema.as_str(), scope, own.to_lowercase())) && is_new
                };
                if let Some(old) = name.take_if(is_taken)
                    && !is_generated(&old)
                {
                    let text = format!("has another name for {}", quote_identifier(&old));
                    draft.report.deviations.push(text);
                }
            }
        }
    }
}

/// Whether TiDB or MariaDB has chosen the name of a constraint.
fn is_generated(name: &str) -> bool {
    ["fk_", "CONSTRAINT_"].contains(&name.trim_end_matches(|c: char| c.is_ascii_digit()))
}
