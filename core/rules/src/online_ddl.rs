//! Recognizes the helper tables of online schema change tools (gh-ost, pt-online-schema-change,
//! spirit) by their names. These tools fill an altered ghost copy of a table, and then swap it in
//! with RENAME.
//!
//! Such tables are neither copied nor replicated nor compared. But a name alone proves no tool: a
//! new task takes `_orders_old` as a real table if there is no `orders`, its *base table*.

use std::collections::BTreeSet;

use dm_model::TableName;
use regex::Regex;

use crate::block_allow::BlockAllowList;

/// The kind of a table, by its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableKind {
    Real,
    /// The copy that is being built (`_t_gho`, `_t_new`).
    Ghost,
    /// What is left over (`_t_ghc`, `_t_del`, `_t_old`).
    Trash,
}

/// The patterns of `shadow-table-rules` and `trash-table-rules`.
#[derive(Debug, Clone)]
pub struct OnlineDdl {
    ghost: Vec<Regex>,
    trash: Vec<Regex>,
    real_tables: BTreeSet<TableName>,
}

impl OnlineDdl {
    /// The original DM's default patterns, and the timestamp that spirit appends to an old table
    /// that it keeps.
    pub const GHOST: &'static str = "^_(.+)_(?:new|gho)$";
    pub const TRASH: &'static str = "^_(.+)_(?:ghc|del|old|old_[0-9]{8}_[0-9]{6})$";

    /// Compiles patterns; an empty list means DM's default pattern.
    pub fn compile(ghost: &[String], trash: &[String]) -> Result<Self, regex::Error> {
        let compile = |patterns: &[String], default: &str| -> Result<Vec<Regex>, regex::Error> {
            if patterns.is_empty() {
                return Ok(vec![Regex::new(default)?]);
            }
            patterns.iter().map(|pattern| Regex::new(pattern)).collect()
        };
        Ok(Self {
            ghost: compile(ghost, Self::GHOST)?,
            trash: compile(trash, Self::TRASH)?,
            real_tables: BTreeSet::new(),
        })
    }

    /// Makes these tables real, whatever their names are. An empty database name stands for every
    /// database.
    #[must_use]
    pub fn with_real_tables(self, real_tables: BTreeSet<TableName>) -> Self {
        Self { real_tables, ..self }
    }

    /// The `allowed` ones among `all` tables of a source that have a tool's name, and whose base
    /// table neither exists nor is excluded. No tool can be changing that table, and they cannot be
    /// a copy of rows that must stay in the source.
    pub fn without_base_table(
        &self,
        all: &[TableName],
        allowed: &BlockAllowList,
    ) -> BTreeSet<TableName> {
        // The source may ignore the case of names.
        let fold = |name: &TableName| {
            TableName::new(name.schema.to_lowercase(), name.table.to_lowercase())
        };
        let existing: BTreeSet<TableName> = all.iter().map(fold).collect();
        let is_absent =
            |base: &TableName| allowed.allows_table(base) && !existing.contains(&fold(base));

        let has_no_base = |table: &&TableName| {
            let bases = self.base_tables(table);
            !bases.is_empty() && bases.iter().all(is_absent) && allowed.allows_table(table)
        };
        all.iter().filter(has_no_base).cloned().collect()
    }

    /// The tables for which a tool may have chosen this name. pt-online-schema-change adds
    /// underscores until a name is free, and gh-ost's `--timestamp-old-table` adds 14 digits.
    fn base_tables(&self, table: &TableName) -> Vec<TableName> {
        let patterns = self.ghost.iter().chain(&self.trash);
        let mut names = Vec::new();

        for group in patterns.filter_map(|pattern| pattern.captures(&table.table)?.get(1)) {
            let name = group.as_str();
            let stem = name.rsplit_once('_').and_then(|(stem, time)| {
                (time.len() == 14 && time.bytes().all(|byte| byte.is_ascii_digit())).then_some(stem)
            });
            for name in [Some(name), stem] {
                names.extend(std::iter::successors(name, |name| name.strip_prefix('_')));
            }
        }

        names.into_iter().map(|name| TableName::new(table.schema.as_str(), name)).collect()
    }

    /// The kind of a table of the source. Only one that is not `Real` is left out for its name.
    pub fn kind_of(&self, table: &TableName) -> TableKind {
        let kind = self.kind(&table.table);
        let is_real = kind == TableKind::Real
            || self.real_tables.contains(table)
            || self.real_tables.contains(&TableName::new("", table.table.as_str()));

        if is_real { TableKind::Real } else { kind }
    }

    /// Whether the name is that of a ghost of the real table. pt-online-schema-change adds
    /// underscores until a name is free.
    pub fn is_ghost_of(&self, ghost: &str, real: &str) -> bool {
        let mut named = self.ghost.iter().filter_map(|pattern| pattern.captures(ghost)?.get(1));
        named.any(|name| {
            name.as_str()
                .strip_suffix(real)
                .is_some_and(|added| added.bytes().all(|byte| byte == b'_'))
        })
    }

    /// The kind that the name suggests. [`kind_of`](Self::kind_of) also knows the real tables.
    pub fn kind(&self, table: &str) -> TableKind {
        if self.ghost.iter().any(|pattern| pattern.is_match(table)) {
            TableKind::Ghost
        } else if self.trash.iter().any(|pattern| pattern.is_match(table)) {
            TableKind::Trash
        } else {
            TableKind::Real
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_patterns_know_the_names_of_gh_ost_and_pt_osc() {
        let rules = OnlineDdl::compile(&[], &[]).unwrap();
        assert_eq!(rules.kind("_orders_gho"), TableKind::Ghost);
        assert_eq!(rules.kind("_orders_new"), TableKind::Ghost);
        assert_eq!(rules.kind("_orders_ghc"), TableKind::Trash);
        assert_eq!(rules.kind("_orders_old"), TableKind::Trash);
        assert_eq!(rules.kind("orders_new"), TableKind::Real);
        assert_eq!(rules.kind("__new"), TableKind::Real);
    }

    #[test]
    fn a_table_is_real_if_its_base_table_neither_exists_nor_is_excluded() {
        use crate::{CaseSensitivity, block_allow};

        let pattern =
            |name: &str| block_allow::TablePattern { db_name: "s".into(), tbl_name: name.into() };
        let ignore_tables = vec![pattern("cards"), pattern("_logs_old")];
        let rule = block_allow::Rule { ignore_tables, ..block_allow::Rule::default() };
        let allowed = BlockAllowList::compile(&rule, CaseSensitivity::Sensitive).unwrap();

        let names = "Users _users_old __users_new _users_20260101120000_del _cards_old \
                     _cards_20260101120000_del _logs_old _orders_old _orders_gho";
        let all: Vec<_> = names.split(' ').map(|name| TableName::new("s", name)).collect();
        let rules = OnlineDdl::compile(&[], &[]).unwrap();
        let real = rules.without_base_table(&all, &allowed);
        let found: Vec<&str> = real.iter().map(|name| name.table.as_str()).collect();
        assert_eq!(found, ["_orders_gho", "_orders_old"]);

        let rules = rules.with_real_tables(real);
        assert_eq!(rules.kind_of(&TableName::new("s", "_orders_old")), TableKind::Real);
        assert_eq!(rules.kind_of(&TableName::new("other", "_orders_old")), TableKind::Trash);
    }

    #[test]
    fn own_patterns_replace_the_default() {
        let rules = OnlineDdl::compile(&["^_(.+)_shadow$".into()], &[]).unwrap();
        assert_eq!(rules.kind("_orders_shadow"), TableKind::Ghost);
        assert_eq!(rules.kind("_orders_gho"), TableKind::Real);
    }
}
