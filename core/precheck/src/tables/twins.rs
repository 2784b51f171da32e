//! Finds the databases, tables and views of a task whose names are different, but the same in the
//! target.
//!
//! A view is only a warning: no row depends on it, and the cutover's checklist blocks until the
//! target has it.

use std::collections::BTreeMap;

use dm_model::{NameRule, TableName};
use dm_rules::Twins;

use crate::{
    gather::GatheredServers,
    verdict::{Finding, FindingCode},
};

/// Source objects by their names in the target. A database has an empty table name.
#[derive(Default)]
struct Objects {
    databases: BTreeMap<TableName, TableName>,
    tables: BTreeMap<TableName, TableName>,
    views: BTreeMap<TableName, TableName>,
}

/// Nothing if the target has not answered, for which another check fails.
pub(super) fn findings(seen: &[GatheredServers]) -> Vec<Finding> {
    let Some(target) = seen.iter().flat_map(|both| &both.target).next() else { return Vec::new() };
    let database = |name: &str| TableName::new(name, "");
    let mut objects = Objects::default();

    for source in seen.iter().flat_map(|both| &both.source) {
        for schema in &source.schemas {
            objects.databases.insert(database(&schema.target), database(&schema.name));
        }
        for table in &source.tables {
            objects.tables.extend(table.target.clone().map(|at| (at, table.name.clone())));
        }
        objects.views.extend(source.views.iter().map(|(view, at)| (at.clone(), view.clone())));
    }

    objects.findings(NameRule::of(&target.facts))
}

impl Objects {
    fn findings(&self, names: NameRule) -> Vec<Finding> {
        let fail = |twins: Twins| {
            let text = format!("[code=26001] {twins}. {}", twins.fix());
            Finding::fail(text).with_code(FindingCode::NamesDifferByCase)
        };
        let mut findings = Vec::new();

        for (one, other) in pairs(names, &self.databases) {
            findings.push(fail(Twins::Databases(one.schema.clone(), other.schema.clone())));
        }
        for (one, other) in pairs(names, &self.tables) {
            findings.push(fail(Twins::Tables(one.clone(), other.clone())));
        }

        for group in names.twins(self.tables.keys().chain(self.views.keys())) {
            let view = group.iter().find_map(|at| Some((*at, self.views.get(*at)?)));
            let Some((at, view)) = view else { continue };
            let Some(other) = group.into_iter().find(|other| *other != at) else { continue };

            let text = format!(
                "the view {view} cannot be created beside {other}, because the target ignores the \
                 case of names. Rename or exclude it before the cutover"
            );
            findings.push(Finding::warn(text).with_code(FindingCode::NamesDifferByCase));
        }

        findings
    }
}

/// In each group of twins, the last is paired with every other.
fn pairs(
    names: NameRule,
    by_target: &BTreeMap<TableName, TableName>,
) -> Vec<(&TableName, &TableName)> {
    let mut pairs = Vec::new();
    for mut group in names.twins(by_target.keys()) {
        let Some(last) = group.pop_last() else { continue };
        pairs.extend(group.into_iter().map(|at| (&by_target[at], &by_target[last])));
    }

    pairs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::CheckState::{Fail, Warn};

    #[test]
    fn only_the_target_decides_which_names_are_the_same() {
        let unrouted = |names: &[(&str, &str)]| {
            let names = names.iter().map(|(schema, table)| TableName::new(*schema, *table));
            names.map(|name| (name.clone(), name)).collect()
        };
        let objects = Objects {
            databases: unrouted(&[("a", ""), ("b", ""), ("B", "")]),
            tables: unrouted(&[("a", "t"), ("a", "T"), ("a", "ß"), ("a", "ẞ"), ("a", "u")]),
            views: unrouted(&[("a", "U"), ("a", "v")]),
        };
        let severities =
            |names| objects.findings(names).iter().map(|found| found.severity).collect::<Vec<_>>();

        assert_eq!(severities(NameRule::Exact), []);
        assert_eq!(severities(NameRule::MySql), [Fail, Fail, Warn]);
        assert_eq!(severities(NameRule::TiDb), [Fail, Fail, Fail, Warn]);
    }
}
