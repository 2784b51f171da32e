//! What the reader has looked up for the DDL that it is reading, because the statement does not say it.

use std::collections::BTreeMap;

use dm_ddl::{ForeignKeyFate, table::ForeignKey};
use dm_fence::SequenceNumber;
use dm_model::TableName;

#[derive(Debug, Default)]
pub(crate) struct DdlFindings {
    /// Set to the DDL's number when nothing has to be looked up any more.
    pub(crate) complete_for: Option<SequenceNumber>,
    pub(crate) doubts: BTreeMap<TableName, Doubt>,
    pub(crate) unnamed_engine: Option<UnnamedEngine>,
    /// The foreign keys of tables after the DDL, where the source shows them and the statement does not.
    pub(crate) foreign_keys_after: BTreeMap<TableName, Vec<ForeignKey>>,
    /// The foreign keys that the source has kept, although the DDL drops them.
    pub(crate) ignored_drops: Vec<String>,
    /// The tables that its IF EXISTS has not found.
    pub(crate) missing_tables: Vec<TableName>,
    /// It is a CREATE TABLE IF NOT EXISTS that has found a view, and has done nothing.
    pub(crate) has_found_view: bool,
}

/// What is not known about the table of the DDL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// The DDL can be executed, but does not show the table's structure.
    Result,
    /// Its translation would be a guess, for this reason.
    Translation(String),
}

/// What became of the foreign keys of the DDL, if the binlog does not name its table's engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UnnamedEngine {
    pub(crate) keys: ForeignKeyFate,
    /// The table lives on, but only the source's default engine tells.
    pub(crate) is_guess: bool,
}
