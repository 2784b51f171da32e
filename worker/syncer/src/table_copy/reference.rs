//! Replaces the target of a reference table of which this source has become the origin (ADR 136).
//!
//! The old table may have a shard column in its keys, or the definition of another shard, so it is
//! dropped and created again. An attempt may be interrupted anywhere; the next one repeats it.

use dm_copy::View;
use dm_ddl::table::{ForeignKey, print};
use dm_model::quoting::quote_identifier;
use dm_replication::{name_case::Spelling, table_copy::DueTable, table_stream::TableState};
use dm_store::fence::table_def;
use dm_subtask::{end::EarlyEnd, target::writer::WriteRefusal};
use mysql_async::Conn;

use super::{CopyJob, TableCopyPlan, table_defs::TableDefReader};

impl CopyJob {
    /// Whether the table is a new origin, and its target was filled by this task. The rows of any
    /// other target are not DM's to delete.
    pub(super) async fn takes_over(
        &self,
        conn: &mut Conn,
        due: &DueTable,
    ) -> dm_mysql::Result<bool> {
        let router = &self.config.router;
        let is_added = matches!(due.row.reason.state, TableState::Copy { is_added: true, .. });
        if !is_added || router.reference_rule(&due.target.table).is_none() {
            return Ok(false);
        }

        // The routes of a source that has left are not known, so an equal name counts too.
        let stored = table_def::tables_of_task(conn, &self.ownership.target).await?;
        let has_other_copy = stored.iter().any(|(source, stored)| {
            stored.tables.keys().any(|table| {
                let is_own = source == self.config.source.as_str() && *table == due.row.table;
                let has_target = router
                    .route_table(table, source)
                    .is_ok_and(|routed| routed.table == due.target.table);
                !is_own && (has_target || table.table == due.row.table.table)
            })
        });

        Ok(due.stored.is_some() || has_other_copy)
    }

    /// Drops and creates the targets that are taken over. Foreign keys to them lose the shard
    /// column, and those that it has ruled out are added.
    pub(super) async fn replace_references(
        &self,
        plans: &[TableCopyPlan],
        view: &View,
    ) -> Result<(), EarlyEnd> {
        let plans: Vec<&TableCopyPlan> = plans.iter().filter(|plan| plan.takes_over).collect();
        for plan in &plans {
            self.drop_target(plan).await?;
        }

        // The target would refuse a new table that a foreign key does not fit.
        if self.config.router.has_shard_columns() {
            for plan in &plans {
                self.restore_foreign_keys(&plan.due).await?;
            }
        }

        for TableCopyPlan { due, .. } in plans {
            view.ensure_target(&self.ownership, &due.row.table, &due.target.table).await?;
        }

        Ok(())
    }

    async fn restore_foreign_keys(&self, parent: &DueTable) -> Result<(), EarlyEnd> {
        let mut from = TableDefReader::new(self.ownership.source.connector.clone());
        let mut to = TableDefReader::new(self.ownership.target.connector().clone());
        let spelling = Spelling::new(&self.config);

        for (child, _) in &parent.children {
            let routed = self.config.router.route_table(child, self.config.source.as_str());
            let Ok(target) = routed.map(|routed| routed.table) else { continue };
            let Some(now) = from.read(child).await? else { continue };
            let Some(there) = to.read(&target).await? else { continue };
            let keys = self.config.ignored_columns.of(child).table(&now).foreign_keys.clone();

            let mut clauses = Vec::new();
            for mut key in keys {
                if spelling.of_table(&key.parent(child)) != parent.row.table {
                    continue;
                }
                key.set_parent(&target, &parent.target.table);

                let is_same = |other: &&ForeignKey| {
                    other.parent_table.eq_ignore_ascii_case(&key.parent_table)
                        && other.columns.starts_with(&key.columns)
                };
                match there.foreign_keys.iter().find(is_same) {
                    Some(found) if found.columns == key.columns => continue,
                    Some(ForeignKey { name: Some(name), .. }) => {
                        clauses.push(format!("DROP FOREIGN KEY {}", quote_identifier(name)));
                    }
                    Some(_) | None => {}
                }
                clauses.push(format!("ADD {}", print::foreign_key(&key)));
            }

            for clause in clauses {
                let statement = format!("ALTER TABLE {target} {clause}");
                self.ddl(&target, statement).await.map_err(WriteRefusal::into_early_end)?;
            }
        }

        Ok(())
    }
}
