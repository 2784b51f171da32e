//! Chooses the patterns of `dmctl migrate` that distinguish case.
//!
//! A pattern ignores case, unless the source has twins, such as `t` and `T`, and the pattern
//! matches only some of them as it is written. So `--exclude T` keeps `t`, and `--exclude ORDERS`
//! still excludes `orders`. A pattern that an existing task has keeps its meaning, whichever twins
//! come or go.
//!
//! The task keeps `case-sensitive: false`, which could not be changed later, and would apply to all
//! patterns. A single pattern becomes a regular expression instead.

use std::collections::BTreeSet;

use dm_model::{NameRule, TableName};
use dm_rules::{
    CaseSensitivity,
    block_allow::{self, BlockAllowList},
    pattern::{Wildcard, case_sensitive},
    route,
};

/// The rules of one source.
#[derive(Debug, Clone)]
pub(crate) struct Patterns {
    pub(crate) list: block_allow::Rule,
    pub(crate) routes: Vec<route::Rule>,
}

/// What a pattern names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Database,
    Table,
}

/// The wildcards that distinguish case.
pub(crate) type Sensitive = BTreeSet<(Part, String)>;

impl Patterns {
    /// The wildcards that match only some of the twins among `names`, in which a database has an
    /// empty table name. `allowed` is compiled from these patterns.
    pub(crate) fn separating(&self, allowed: &BlockAllowList, names: &[TableName]) -> Sensitive {
        let selected = || names.iter().filter(|name| allowed.selects_schema(&name.schema));
        let databases: Vec<_> = selected().map(|it| TableName::new(&it.schema, "")).collect();

        // Of all servers, TiDB knows the most letters.
        let mut twins: Vec<(Part, Vec<&str>)> = Vec::new();
        for group in NameRule::TiDb.twins(&databases) {
            twins.push((Part::Database, group.iter().map(|it| it.schema.as_str()).collect()));
        }
        for group in NameRule::TiDb.twins(selected()) {
            twins.push((Part::Table, group.iter().map(|it| it.table.as_str()).collect()));
        }

        let separates = |(part, text): &(Part, String)| {
            let Ok(wildcard) = Wildcard::compile(text, CaseSensitivity::Sensitive) else {
                return false;
            };
            twins.iter().filter(|(of, _)| of == part).any(|(_, group)| {
                let matched = group.iter().filter(|name| wildcard.matches(name));
                (1..group.len()).contains(&matched.count())
            })
        };
        self.texts().into_iter().filter(separates).collect()
    }

    /// `sensitive`, corrected for the wildcards that `former` has in either form.
    pub(crate) fn as_in(&self, former: &Self, sensitive: &Sensitive) -> Sensitive {
        let known = former.texts();
        let is_sensitive = |wildcard: &(Part, String)| {
            let (part, text) = wildcard;
            !known.contains(wildcard)
                && (sensitive.contains(wildcard) || known.contains(&(*part, case_sensitive(text))))
        };

        self.texts().into_iter().filter(is_sensitive).collect()
    }

    /// These patterns, with the `sensitive` ones rewritten.
    pub(crate) fn with(&self, sensitive: &Sensitive) -> Self {
        let mut patterns = self.clone();
        for (part, text) in patterns.texts_mut() {
            if sensitive.contains(&(part, text.clone())) {
                *text = case_sensitive(text);
            }
        }

        patterns
    }

    fn texts(&self) -> BTreeSet<(Part, String)> {
        self.clone().texts_mut().into_iter().map(|(part, text)| (part, text.clone())).collect()
    }

    fn texts_mut(&mut self) -> Vec<(Part, &mut String)> {
        let block_allow::Rule { do_dbs, do_tables, except_tables, .. } = &mut self.list;
        let tables = do_tables.iter_mut().chain(except_tables);
        let pairs = tables.map(|it| (&mut it.db_name, &mut it.tbl_name)).chain(
            self.routes.iter_mut().map(|it| (&mut it.schema_pattern, &mut it.table_pattern)),
        );

        let mut texts: Vec<_> = do_dbs.iter_mut().map(|text| (Part::Database, text)).collect();
        for (database, table) in pairs {
            texts.extend([(Part::Database, database), (Part::Table, table)]);
        }

        texts
    }
}
