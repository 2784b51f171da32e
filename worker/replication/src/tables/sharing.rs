//! Determines whether other sources of the task write to the same target table or schema. If they
//! do, a `DROP TABLE` from this source must not drop it.
//!
//! Routes show only where other sources' tables could go; the target's meta tables show which
//! exist. These are reread for each DDL, because other sources create and drop tables at any time.
//! With `shard-mode` a matching route is enough, because shards may be created later.
//!
//! `Reachability` says how another source's rules could lead to a target object: not at all, by an
//! unrouted table of the same name, or by a route. `RowsLeft` marks a dropped source table whose
//! rows remain in the target.

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::Existence;
use dm_model::{NameRule, SourceId, TableName};
use dm_rules::{OtherSources, other_sources::SourceRules, reachability::Reachability};

use crate::merges::Merges;

/// What a DDL changes in the target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetObject {
    Schema(String),
    Table(TableName),
}

/// What is known for the DDL that is being read.
#[derive(Debug, Default)]
pub struct Sharing {
    answers: BTreeMap<TargetObject, bool>,
    asked: BTreeSet<TargetObject>,
}

impl Sharing {
    /// Whether other sources write to `object`. Assumes so if their rules allow it and no answer
    /// has arrived.
    pub(crate) fn with_others(&self, others: &OtherSources, object: &TargetObject) -> bool {
        match reachability(others, object) {
            Reachability::None => false,
            Reachability::SameName | Reachability::Route => {
                self.answers.get(object).copied().unwrap_or(true)
            }
        }
    }

    /// Whether replaying a cascade still needs a lookup. As in the precheck, a route that names the
    /// table counts as sharing without one. A schema-level route does not, or an unshared table
    /// would lose its cascades.
    pub fn is_unknown(&self, others: &OtherSources, object: &TargetObject) -> bool {
        let is_named = matches!(object, TargetObject::Table(table) if others.name_table(table));
        reachability(others, object) != Reachability::None
            && !is_named
            && !self.answers.contains_key(object)
    }

    /// Whether a DDL needs an answer, and none has come.
    pub(crate) fn is_unknown_to_ddl(&self, merges: &Merges, object: &TargetObject) -> bool {
        let needs_answer = match reachability(&merges.others, object) {
            Reachability::None => false,
            Reachability::SameName => true,
            Reachability::Route => !merges.is_sharded,
        };
        needs_answer && !self.answers.contains_key(object)
    }

    /// Marks the lookup as requested. Returns false if it already was.
    pub fn ask(&mut self, object: &TargetObject) -> bool {
        self.asked.insert(object.clone())
    }

    pub fn is_asked(&self, object: &TargetObject) -> bool {
        self.asked.contains(object)
    }

    /// Records the result of a lookup. Late and repeated answers are ignored.
    pub fn answer(&mut self, object: TargetObject, is_shared: bool) {
        if self.asked.remove(&object) {
            self.answers.insert(object, is_shared);
        }
    }

    /// Discards the answers, which may be outdated by the next DDL.
    pub fn forget(&mut self) {
        self.answers.clear();
    }
}

/// What a source has stored about its tables in the target's meta tables.
#[derive(Debug, Clone, Default)]
pub struct SourceTables {
    pub stored: BTreeMap<TableName, Existence>,
    /// Tables that the source had when its subtask started, and that had no stored definition. A
    /// lagging subtask may not have reached their CREATE TABLE yet, but can at any moment, so they
    /// count as existing.
    pub unseen: Vec<TableName>,
}

/// Where the tables of the other sources go.
#[derive(Debug)]
pub struct OtherTargets<'a> {
    names: NameRule,
    /// Folded by `names`.
    used: BTreeSet<TargetObject>,
    not_started: Vec<&'a SourceRules>,
    is_copied: bool,
}

impl<'a> OtherTargets<'a> {
    /// `tables`: of the sources that have begun, by source id. `is_copied`: the task began with a
    /// full copy. `names` is the target's rule.
    pub fn new(
        others: &'a OtherSources,
        tables: &BTreeMap<String, SourceTables>,
        is_copied: bool,
        names: NameRule,
    ) -> Self {
        let mut used = BTreeSet::new();
        let mut not_started = Vec::new();

        // Route each table of each started source with that source's rules, and collect the targets
        // that are in use.
        for rules in others.rules() {
            let Some(tables) = tables.get(rules.source.as_str()) else {
                not_started.push(rules);
                continue;
            };

            let mut all: BTreeMap<&TableName, Existence> =
                tables.unseen.iter().map(|table| (table, Existence::Exists)).collect();
            for (table, existence) in &tables.stored {
                // The stored state wins, except that an `unseen` table with `RowsLeft` may have
                // been created again.
                if *existence != Existence::RowsLeft || !all.contains_key(table) {
                    all.insert(table, *existence);
                }
            }

            for (table, existence) in all {
                let Ok(routed) = rules.router.route_table(table, rules.source.as_str()) else {
                    continue;
                };

                let is_used = match existence {
                    Existence::Exists | Existence::MayExist => true,
                    // The merged table keeps the rows of a dropped shard.
                    Existence::RowsLeft => routed.table != *table,
                    Existence::Gone => false,
                };
                if is_used {
                    used.insert(fold(names, &TargetObject::Schema(routed.table.schema.clone())));
                    used.insert(fold(names, &TargetObject::Table(routed.table)));
                }
            }
        }

        Self { names, used, not_started, is_copied }
    }

    /// Whether another source has a table that is routed to `object`.
    ///
    /// # Errors
    ///
    /// The answer cannot be determined until the returned source has started.
    pub fn share(&self, object: &TargetObject) -> Result<bool, &'a SourceId> {
        if self.used.contains(&fold(self.names, object)) {
            return Ok(true);
        }

        let may_share = |SourceRules { allowed, router, .. }: &SourceRules| {
            let reachability = match object {
                TargetObject::Schema(schema) => router.reachability_of_schema(schema, allowed),
                TargetObject::Table(table) => router.reachability_of(table, allowed),
            };
            match reachability {
                Reachability::None => false,
                // Before its copy a source has no rows in the target.
                Reachability::SameName => !self.is_copied,
                Reachability::Route => true,
            }
        };

        self.not_started
            .iter()
            .find(|rules| may_share(rules))
            .map_or(Ok(false), |rules| Err(&rules.source))
    }
}

fn fold(names: NameRule, object: &TargetObject) -> TargetObject {
    match object {
        TargetObject::Schema(schema) => TargetObject::Schema(names.fold(schema)),
        TargetObject::Table(name) => TargetObject::Table(names.fold_table(name)),
    }
}

fn reachability(others: &OtherSources, object: &TargetObject) -> Reachability {
    match object {
        TargetObject::Schema(schema) => others.reachability_of_schema(schema),
        TargetObject::Table(table) => others.reachability_of(table),
    }
}

#[cfg(test)]
mod tests {
    use dm_rules::{block_allow, route};

    use super::*;

    #[test]
    fn only_tables_share_a_target_and_a_source_that_has_not_begun_may_have_any() {
        let two = SourceId::parse("two").unwrap();
        let allowed = block_allow::Rule::default();
        let routes = [route::Rule {
            schema_pattern: "b".into(),
            target_schema: "app".into(),
            ..route::Rule::default()
        }];

        let others = OtherSources::compile([(&two, &allowed, &routes[..])], None).unwrap();
        let table = |schema, table| TargetObject::Table(TableName::new(schema, table));
        let stored = [
            ("b", "Has", Existence::Exists),
            ("b", "had", Existence::RowsLeft),
            ("b", "gone", Existence::Gone),
            ("b", "maybe", Existence::MayExist),
            ("c", "has", Existence::Exists),
            ("c", "again", Existence::RowsLeft),
            ("c", "gone", Existence::Gone),
            ("d", "had", Existence::RowsLeft),
        ];

        let stored = stored
            .map(|(schema, table, existence)| (TableName::new(schema, table), existence))
            .into();
        let unseen = ["again", "gone", "unseen"].map(|table| TableName::new("c", table)).into();
        let begun = OtherTargets::new(
            &others,
            &[("two".to_owned(), SourceTables { stored, unseen })].into(),
            false,
            NameRule::TiDb,
        );

        for (object, is_shared) in [
            (table("app", "has"), true),
            (table("app", "had"), true),
            (table("app", "gone"), false),
            (table("app", "maybe"), true),
            (table("c", "again"), true),
            (table("c", "gone"), false),
            (table("c", "unseen"), true),
            (table("app", "other"), false),
            (table("b", "has"), false),
            (table("c", "has"), true),
            (table("d", "had"), false),
            (TargetObject::Schema("app".into()), true),
            (TargetObject::Schema("d".into()), false),
        ] {
            assert_eq!(begun.share(&object), Ok(is_shared), "{object:?}");
        }

        for is_copied in [false, true] {
            let not_started =
                OtherTargets::new(&others, &BTreeMap::new(), is_copied, NameRule::Exact);
            assert_eq!(not_started.share(&table("app", "t")), Err(&two));
            assert_eq!(not_started.share(&table("b", "t")), Ok(false));
            assert_eq!(
                not_started.share(&table("c", "t")),
                if is_copied { Ok(false) } else { Err(&two) }
            );
        }
    }
}
