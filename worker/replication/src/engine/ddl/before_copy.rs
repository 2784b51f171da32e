//! Handles DDL during the key replay that precedes a new copy of a table. A separate stream replays
//! the table's key changes up to the binlog position of the copy's snapshot.
//!
//! That stream tracks table definitions but executes no DDL. A statement that may change the keys
//! of its tables, such as `DROP DATABASE`, stops it. The main stream replicates the other tables
//! meanwhile.
//!
//! The replay is needed when a copy cannot simply delete the table's old rows, as in a target that
//! shards share. It leaves exactly the snapshot's keys in the target, and the copy then overwrites
//! those rows.

use dm_ddl::{Piece, StatementKind};
use dm_model::{TableName, UnixMillis};
use dm_row::cascade::HeldRows;
use dm_rules::online_ddl::TableKind;
use dm_schema::changed_tables::changed_tables;

use super::{DdlPipeline, execute::Runs, parse::DdlEvent};
use crate::{
    apply::batch::Metadata,
    engine::{Error, RunError, read::Work},
    source::binlog_operator::Replacement,
    table_copy::keys,
};

impl DdlPipeline<'_> {
    /// Applies the DDL to the tracked definitions of the replayed tables, and returns work that
    /// only stores them. Fails if the DDL may change key values, as dropping a primary key column
    /// does.
    pub(super) fn follow_before_copy(
        &mut self,
        event: DdlEvent<'_>,
        src_ts: Option<UnixMillis>,
    ) -> Result<Work, RunError> {
        let number = self.cursor.number();
        let pieces = event.ddl_pieces();

        // The main stream has committed everything up to `main_watermark`, and may have yet to
        // execute a later DDL.
        let is_ahead_of_main =
            self.detached.before_copy().is_some_and(|it| number > it.main_watermark);
        let mut table_defs = Vec::new();
        let mut is_altered = false;

        // Definitions that are already stored under this sequence number must not count as this
        // DDL's result.
        self.schemas.table_defs.expect_result();

        // For each table, decide whether the DDL stops the replay, invalidates the table's
        // definition, or can be applied to that definition.
        for table in self.detached.tables().cloned().collect::<Vec<_>>() {
            let stop = || {
                self.cursor.ddl_error(&Error::BeforeCopy { table: table.clone() }, &event.text.sql)
            };
            let is_dropped = pieces.iter().any(|piece| {
                piece.kind() == StatementKind::DropDatabase
                    && piece.database() == Some(table.schema.as_str())
            });

            let own: Vec<&Piece> =
                pieces.iter().filter(|piece| changed_tables(piece).contains(&table)).collect();
            let may_be_named = event.parsed.is_err()
                && event.text.sql.to_lowercase().contains(&table.table.to_lowercase());

            if !own.is_empty() {
                // Fail if a source failover has changed the order of the table's transactions.
                self.detached.check_table_order(self.cursor, &table)?;
            }

            if !self.detached.applies(&table, number) {
                // The replay does not cover the table at this position. But a DROP DATABASE that
                // the main stream has yet to execute would destroy the new copy.
                if is_dropped && is_ahead_of_main {
                    return Err(stop());
                }
            } else if self.is_online_swap(&table, &own)
                && self.unfinished.held(&table) != HeldRows::Some
            {
                // The swap keeps the keys. It is not accepted if the target holds only part of the
                // table (`HeldRows::Some`), whose covered ranges depend on the definition. The
                // table's next row event triggers a lookup of the new definition.
                self.schemas.table_defs.forget(&table);
                self.schemas.catalog.source_changed(&table);
                table_defs.push(self.schemas.table_defs.entry(&table, number));
            } else if is_dropped
                || may_be_named
                || !own
                    .iter()
                    .all(|it| keys::are_kept_by(it, self.schemas.table_defs.table(&table)))
            {
                return Err(stop().about([table.clone()]));
            } else {
                // CREATE TABLE is not applied, because this stream does not track the database
                // defaults or the LIKE table that it depends on. The new table's definition is
                // looked up instead.
                is_altered |= own.iter().any(|piece| piece.kind() != StatementKind::CreateTable);
            }
        }

        if is_altered {
            // Plan the DDL as if it were skipped, so that it changes only the tracked definitions.
            let event = DdlEvent { before: &[], instead: Some(&Replacement::Nothing), ..event };
            let plan = self.plan(&event)?;

            // The covered ranges of an unfinished table must stay valid too.
            let mut restarted = self.executor().restarts(&plan, &event, &[]).into_keys();
            if let Some(table) = restarted.find(|it| self.unfinished.held(it) == HeldRows::Some) {
                return Err(self
                    .cursor
                    .ddl_error(&Error::BeforeCopy { table: table.clone() }, &event.text.sql)
                    .about([table]));
            }

            table_defs.extend(self.executor().follow(&plan, &[], number, Runs::AsInSource));
            table_defs.retain(|entry| self.detached.applies(&entry.table, number));
        }

        Ok(self.executor().metadata_only(Metadata { table_defs, suspended: Vec::new() }, src_ts))
    }

    /// Whether the pieces are the cut-over of an online schema change,
    /// `RENAME TABLE t TO _t_del, _t_gho TO t`: the ghost table, which has the same rows, replaces
    /// the table.
    fn is_online_swap(&self, table: &TableName, pieces: &[&Piece]) -> bool {
        let (Some(patterns), [out, back]) = (&self.config.online_ddl, pieces) else { return false };
        let is = |name: Option<TableName>, kind| {
            name.is_some_and(|name| patterns.kind_of(&name) == kind)
        };

        is(out.renamed_to(), TableKind::Trash)
            && is(back.target(), TableKind::Ghost)
            && back.renamed_to().as_ref() == Some(table)
    }
}
