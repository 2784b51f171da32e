//! What the reader has looked up for the DDL that it is reading, because the statement does not say it.

use std::collections::BTreeMap;

use dm_ddl::{ForeignKeyFate, table::ForeignKey};
use dm_fence::SequenceNumber;
use dm_model::TableName;

#[derive(Debug, Default)]
pub struct DdlFindings {
    /// Set to the DDL's number when nothing has to be looked up any more.
    pub complete_for: Option<SequenceNumber>,
    pub doubts: BTreeMap<TableName, Doubt>,
    pub unnamed_engine: Option<UnnamedEngine>,
    /// The foreign keys of tables after the DDL, where the source shows them and the statement does not.
    pub foreign_keys_after: BTreeMap<TableName, Vec<ForeignKey>>,
    /// The foreign keys that the source has kept, although the DDL drops them.
    pub ignored_drops: Vec<String>,
    /// The tables that its IF EXISTS has not found.
    pub missing_tables: Vec<TableName>,
    /// It is a CREATE TABLE IF NOT EXISTS that has found a view, and has done nothing.
    pub has_found_view: bool,
}

/// What is not known about the table of the DDL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Doubt {
    /// The DDL can be executed, but does not show the table's definition.
    Result,
    /// Its translation would be a guess, for this reason.
    Translation(String),
}

/// What became of the foreign keys of the DDL, if the binlog does not name its table's engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnnamedEngine {
    pub keys: ForeignKeyFate,
    /// The table lives on, but only the source's default engine tells.
    pub is_guess: bool,
}
