//! Decides which tables a subtask leaves out because they have the name of an online schema change
//! tool's table, and whether a task without a cutover may succeed without them.

use std::collections::BTreeSet;

use dm_model::{
    TableName,
    error::{Class, Code, Coded, Level, Scope},
};
use dm_rules::{
    block_allow::BlockAllowList,
    online_ddl::{OnlineDdl, TableKind},
};

use super::SubtaskConfig;

const LEFT_OUT: Code = Code::new(
    63602,
    Class::Config,
    Scope::Upstream,
    Level::High,
    "If a schema change is running, resume the task when it has finished. Otherwise exclude these \
     tables with `--exclude` or `block-allow-list`, or accept their absence with `--accept 63602` \
     or `ignore-checking-items: [online_ddl]`. A new task with `online-ddl: false` copies them.",
);

/// The most tables that a message names.
const MAX_NAMED: usize = 10;

/// Tables that the block-allow list selects, and that the result of a task would lack.
#[derive(Debug, thiserror::Error)]
#[error("tables with the names of an online schema change tool would be left out: {names}")]
pub struct LeftOut {
    names: String,
}

impl Coded for LeftOut {
    fn code(&self) -> Code {
        LEFT_OUT
    }
}

impl SubtaskConfig {
    /// The patterns of tool tables, with [`real_tables`](Self::real_tables) as exceptions. `None`
    /// for `online-ddl: false`.
    pub fn tool_patterns(&self) -> Option<OnlineDdl> {
        let patterns = &self.online_ddl;
        if !patterns.enabled {
            return None;
        }

        // The patterns were checked when the task file was read.
        let tools = OnlineDdl::compile(&patterns.shadow_table_rules, &patterns.trash_table_rules);
        Some(tools.ok()?.with_real_tables(self.real_tables.clone()))
    }

    /// Chooses the real tables as a first copy does, from `all` tables of the source or the dump.
    pub fn real_tables_among(
        &self,
        all: &[TableName],
        allowed: &BlockAllowList,
    ) -> BTreeSet<TableName> {
        let tools = self.tool_patterns();
        tools.iter().flat_map(|tools| tools.without_base_table(all, allowed)).collect()
    }

    /// Returns the `allowed` ones of `all` tables that are left out for their names.
    ///
    /// # Errors
    /// There are some, the task has not accepted that, and it does not replicate. A task that
    /// replicates ends with a cutover, whose checklist has them.
    pub fn check_left_out(
        &self,
        all: &[TableName],
        allowed: &BlockAllowList,
    ) -> Result<BTreeSet<TableName>, LeftOut> {
        let Some(tools) = self.tool_patterns() else { return Ok(BTreeSet::new()) };
        let is_left_out = |table: &&TableName| {
            tools.kind_of(table) != TableKind::Real && allowed.allows_table(table)
        };
        let tables: BTreeSet<TableName> = all.iter().filter(is_left_out).cloned().collect();

        let mut ignored = self.ignore_checking_items.iter();
        let is_accepted = ignored.any(|item| item == "online_ddl" || item == "all");
        if tables.is_empty() || is_accepted || self.mode.has_sync() {
            return Ok(tables);
        }

        let mut names: Vec<String> =
            tables.iter().take(MAX_NAMED).map(ToString::to_string).collect();
        if tables.len() > MAX_NAMED {
            names.push(format!("and {} more", tables.len() - MAX_NAMED));
        }
        Err(LeftOut { names: names.join(", ") })
    }
}
