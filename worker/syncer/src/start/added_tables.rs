//! Finds the tables that an edit of the task has added since its last run, and that its full copy
//! therefore lacks (ADR 142).
//!
//! A table is added if the current rules select it, and the stored ones do not.
//!
//! The new selection is stored after the copies of these tables are scheduled, and before a stream
//! or a copy starts. So after a crash the next owner either finds the same tables again, or their
//! copies.

use std::collections::BTreeSet;

use dm_fence::Existence;
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_mysql::Purpose;
use dm_replication::{name_case::Spelling, tables::table_list};
use dm_rules::route::Router;
use dm_store::fence::{SqlWrite, departure::provenance, selection, task_fact};
use dm_subtask::{end::EarlyEnd, ownership::Ownership, selection::current};

use super::EngineStart;
use crate::idle_row;

/// The tables whose copy has to be scheduled.
#[derive(Default)]
pub(crate) struct AddedTables {
    /// Spelled as in the binlog.
    pub(crate) tables: BTreeSet<TableName>,
    /// The former rules, if they had other `reference-tables`.
    pub(crate) former: Option<Router>,
    /// The statements that store the new selection, and what the last one has left in the target.
    /// The caller commits them once the copies are scheduled.
    pub(crate) done: Vec<SqlWrite>,
}

impl AddedTables {
    /// Stores the selection at once if no table was added. Otherwise it creates the control stream,
    /// which schedules the copies.
    ///
    /// # Errors
    /// The target has failed, or another worker has taken over.
    pub(crate) async fn find(
        ownership: &Ownership,
        start: &mut EngineStart,
    ) -> Result<Self, EarlyEnd> {
        let now = current(ownership);
        let has_copy = ownership.config.mode.has_load();
        let is_outdated =
            start.selection.as_ref().map_or(has_copy || now.is_shard, |last| *last != now);
        if !is_outdated {
            return Ok(Self::default());
        }

        let mut tables = if has_copy { uncopied(ownership, start).await? } else { BTreeSet::new() };
        let mut former = None;
        if let Some(last) = &start.selection
            && last.rules.reference_tables() != now.rules.reference_tables()
        {
            let router = last.rules.router(&ownership.config.id.source);
            let router = router.map_err(|error| Report::of(&error, Retry::Never))?;
            tables.extend(with_other_role(ownership, start, &router));
            former = Some(router);
        }

        let mut done = vec![selection::put(&ownership.target, &now)];
        if let Some(last) = &start.selection {
            let mut conn =
                ownership.target.connector().for_purpose(Purpose::Check).borrow().await?;
            done.append(
                &mut Box::pin(provenance::outlive(&mut conn, &ownership.target, last)).await?,
            );
            conn.give_back().await;
        }

        let Some(row) = start.rows.first_mut() else { return Ok(Self::default()) };

        if tables.is_empty() && former.is_none() {
            idle_row::write(ownership, row, &done).await?;
            return Ok(Self::default());
        }
        if start.control_rows.is_empty() {
            start.control_rows = idle_row::create_control_rows(ownership, row).await?;
        }

        Ok(Self { tables, former, done })
    }
}

/// The tables whose role has changed with `reference-tables`: the new origins, and the shards of
/// former reference tables. They are copied even if the task has no full copy.
fn with_other_role(ownership: &Ownership, start: &EngineStart, former: &Router) -> Vec<TableName> {
    let spelling = Spelling::with_case(ownership.source.facts.lower_case_table_names == 0);
    let has_changed = |table: &&TableName| {
        former.reference_role(table) != ownership.rules.router.reference_role(table)
    };

    // Replication may have yet to read the rows of a table that the source has dropped.
    let stored = table_list::newest(spelling, &start.table_defs);
    let followed = stored.values().filter(|row| {
        !row.existence.is_over() && ownership.rules.block_allow.allows_table(&row.table)
    });

    let tables = start.replicated.iter().chain(followed.map(|row| &row.table));
    tables.filter(has_changed).map(|table| spelling.of_table(table)).collect()
}

/// The replicated tables that the rules of the last run did not select.
async fn uncopied(
    ownership: &Ownership,
    start: &EngineStart,
) -> Result<BTreeSet<TableName>, EarlyEnd> {
    let Ownership { config, source, target, .. } = ownership;
    let spelling = Spelling::with_case(source.facts.lower_case_table_names == 0);
    let stored = table_list::newest(spelling, &start.table_defs);

    // A table that the source has renamed since the checkpoint brings its rows to the new name.
    let listed =
        stored.values().filter(|row| row.is_only_listed() && row.existence == Existence::Exists);
    let mut tables = start.replicated.clone();
    tables.extend(listed.map(|row| row.table.clone()));

    let rules = if let Some(last) = &start.selection {
        Some(last.rules.clone())
    } else {
        // An earlier release has only stored the rules of the full copy. A table that was copied
        // later has a definition.
        tables.retain(|table| {
            stored.get(&spelling.of_table(table)).is_none_or(|row| row.is_only_listed())
        });

        let mut conn = target.connector().for_purpose(Purpose::Check).connect().await?;
        let rules = task_fact::copy_rules(&mut conn, target).await;
        let _closed = conn.disconnect().await;
        rules?
    };

    let Some(rules) = rules else { return Ok(BTreeSet::new()) };
    let added = rules.added(config, tables).map_err(|error| Report::of(&error, Retry::Never))?;

    Ok(added.iter().map(|table| spelling.of_table(table)).collect())
}
