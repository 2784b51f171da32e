//! The state of a table that an online schema change tool creates, such as gh-ost's `_t_gho` and
//! `_t_del` for the real table `t`. The target never has such a table.
//!
//! The state is stored as JSON in `dm_table_structure`, instead of a definition, so field names
//! must not change.

use dm_model::TableName;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ToolTable {
    /// The copy that the tool alters and fills.
    Ghost(Ghost),
    /// A replicated table that was renamed to free its name for the ghost. The target still has it
    /// under the name `of`.
    Original {
        of: TableName,
        /// DDL or row events changed the table under its new name, and were not applied to the
        /// target. Row events do not count if the table `is_incomplete`, because it is then copied
        /// again if it returns.
        is_changed: bool,
        /// Under the new name, its unfinished copy was given up or missed row events, so the target
        /// lacks rows of it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_incomplete: bool,
    },
    /// An original table whose former name now belongs to another table.
    Replaced,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ghost {
    /// The ghost's CREATE TABLE and all later DDL. Empty if they do not describe how it differs
    /// from the real table.
    pub statements: Vec<GhostDdl>,
    /// The real table, if the source has dropped it to free its name. The target still has it.
    pub dropped: Option<TableName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GhostDdl {
    pub sql: String,
    pub sql_mode: u64,
}

impl ToolTable {
    /// Whether a stored table definition says that an online schema change is in progress. The
    /// trash table of a finished one does not.
    pub fn is_stored_ghost(text: &str) -> bool {
        matches!(serde_json::from_str(text), Ok(Self::Ghost(_)))
    }

    /// The real table that the source has renamed or dropped, and that the target keeps until the
    /// swap is resolved.
    pub fn keeps(&self) -> Option<&TableName> {
        match self {
            Self::Ghost(ghost) => ghost.dropped.as_ref(),
            Self::Original { of, .. } => Some(of),
            Self::Replaced => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ghost_is_a_change_in_progress() {
        let stored = |table| serde_json::to_string(&table).unwrap();
        let texts = [
            stored(ToolTable::Ghost(Ghost::default())),
            stored(ToolTable::Replaced),
            "CREATE TABLE t".into(),
            String::new(),
        ];
        assert_eq!(
            texts.map(|text| ToolTable::is_stored_ghost(&text)),
            [true, false, false, false]
        );
    }
}
