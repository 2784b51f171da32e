//! Recognizes the helper tables of online schema change tools (gh-ost, pt-online-schema-change,
//! spirit) by their names. These tools fill an altered *ghost* copy of a table, and then swap it in
//! with RENAME.
//!
//! Such tables are neither copied nor replicated nor compared.

use regex::Regex;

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
        Ok(Self { ghost: compile(ghost, Self::GHOST)?, trash: compile(trash, Self::TRASH)? })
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
    fn own_patterns_replace_the_default() {
        let rules = OnlineDdl::compile(&["^_(.+)_shadow$".into()], &[]).unwrap();
        assert_eq!(rules.kind("_orders_shadow"), TableKind::Ghost);
        assert_eq!(rules.kind("_orders_gho"), TableKind::Real);
    }
}
