//! Connects the reader with [`dm_schema::online_ddl`], which replicates an online schema change as
//! plain DDL.
//!
//! This module looks up the table definitions that a swap needs, and tracks the tool tables.
//!
//! An undo is kept in case the tool swaps the original table back, and is discarded once either
//! table changes.

use std::{collections::BTreeMap, sync::Arc};

use dm_ddl::{Piece, statement::TableRole};
use dm_model::TableName;
use dm_row::literal::Dialect;
use dm_rules::online_ddl::TableKind;
use dm_schema::{
    StoredTableDef,
    changed_tables::changed_tables,
    history::ChangesSince,
    online_ddl::{Rewriter, Rewritten, SwapTableDefs, Undo},
    tool_table::{Ghost, ToolTable},
    without_extracted_columns,
};

use super::parse::DdlEvent;
use crate::{
    engine::{
        Blocked, Config, Error,
        interrupt::Interrupt,
        state::{Cursor, ForeignKeys, PendingWork, Schemas, UnfinishedTables},
    },
    tables::catalog::Route,
};

/// What a statement means for online schema changes.
#[derive(Debug, Default)]
pub(in crate::engine) struct OnlineChange {
    /// The pieces as the source logged them.
    own: Vec<Piece>,
    rewritten: Rewritten,
}

impl OnlineChange {
    /// The DDL that replaces the statement; `None` if the statement is unchanged.
    pub(in crate::engine) fn pieces(&self) -> Option<&[Piece]> {
        (self.rewritten.pieces != self.own).then_some(&self.rewritten.pieces)
    }

    /// The real tables whose definition after a swap is unknown ([`Rewritten::still_existing`]).
    /// They still exist: `pieces` has a DROP TABLE for them only to discard the tracked definition.
    pub(in crate::engine) fn still_existing(&self) -> &[TableName] {
        &self.rewritten.still_existing
    }

    /// The real tables that have to be copied again ([`Rewritten::incomplete`]).
    pub(in crate::engine) fn incomplete(&self) -> &[TableName] {
        &self.rewritten.incomplete
    }
}

/// Follows the tables of gh-ost and similar tools, and replaces their cut-over with DDL on the real
/// table.
#[derive(Debug)]
pub(in crate::engine) struct OnlineDdl {
    config: Arc<Config>,
    undos: Vec<Undo>,
}

impl OnlineDdl {
    pub(in crate::engine) fn new(config: Arc<Config>) -> Self {
        Self { config, undos: Vec::new() }
    }

    /// Rewrites the statement without recording its effect, so the call can be repeated after a
    /// wait.
    ///
    /// `cursor` is the reader's position, and `pending` holds the DDLs that the target has not
    /// finished. `event.instead` is set by `binlog skip` or `replace`.
    pub(super) fn online_change(
        &self,
        cursor: &Cursor,
        pending: &PendingWork,
        schemas: &mut Schemas,
        event: &DdlEvent<'_>,
    ) -> Result<OnlineChange, Interrupt> {
        let Some(patterns) = &self.config.online_ddl else { return Ok(OnlineChange::default()) };
        let own = event.ddl_pieces().to_vec();
        if schemas.table_defs.is_stored(cursor.number()) {
            // An earlier run has committed the statement and its effect on the tool tables. Keep
            // only the pieces that involve no tool table.
            let is_real = |piece: &&Piece| {
                let mut tables =
                    piece.tables().filter(|(role, _)| *role != TableRole::ForeignKeyParent);
                tables.all(|(_, name)| patterns.kind_of(&name) == TableKind::Real)
            };

            let rewritten = Rewritten {
                pieces: own.iter().filter(is_real).cloned().collect(),
                ..Rewritten::default()
            };

            return Ok(OnlineChange { own, rewritten });
        }

        // Whether a TRUNCATE of the table may stand in for a DROP and a CREATE. An event filter may
        // treat these statements differently, and only a TRUNCATE deletes the rows of a shard.
        let truncates_like_drop = |table: &TableName| {
            !self.config.merges.is_sharded && !self.config.event_filter.applies_to(table)
        };
        let mut looked_up = BTreeMap::new();

        // The rewriter names one missing table definition at a time. Look it up and retry until
        // none is missing.
        let mut rewritten = loop {
            let rewriter = Rewriter {
                patterns,
                block_allow: &self.config.block_allow,
                table_defs: &schemas.table_defs,
                looked_up: &looked_up,
                undos: &self.undos,
                truncates_like_drop: &truncates_like_drop,
                context: event.text.context,
                result: Rewritten::default(),
            };

            let rewritten = rewriter
                .rewrite(&own)
                .map_err(|cause| cursor.ddl_error(&cause.into(), &event.text.sql))?;
            let Some(table) = rewritten.needs.clone() else { break rewritten };
            let table_defs = self.swap_table_defs(cursor, pending, schemas, &table)?;
            looked_up.insert(table, table_defs);
        };

        // A `problem` means that no safe ALTER was found for the swap, so an operator must decide.
        // Once one has, DM does not know what the target executed, and cannot undo it.
        if event.instead.is_some() {
            rewritten.undos.clear();
        } else if let Some((table, problem)) = rewritten.problem.take() {
            return Err(cursor
                .ddl_error(&Error::OnlineSwap { table, problem }, &event.text.sql)
                .into());
        }

        if event.parsed.is_err() || event.text.unreadable.is_some() {
            forget_statements(schemas, &event.text.sql, &mut rewritten);
        }

        Ok(OnlineChange { own, rewritten })
    }

    /// Records the effect of a planned statement on the tool tables. Returns what its transaction
    /// must store.
    pub(super) fn follow_online_change(
        &mut self,
        cursor: &Cursor,
        schemas: &mut Schemas,
        foreign_keys: &mut ForeignKeys,
        change: &OnlineChange,
    ) -> Vec<StoredTableDef> {
        for table in change.own.iter().flat_map(changed_tables) {
            self.forbid_undo(&table);
            if change.pieces().is_some() {
                // A definition that was fetched from the source for this swap is not valid for
                // later positions.
                schemas.table_defs.forget_answer(&table);
            }

            // A DROP TABLE may have removed this table from the foreign key tracking although the
            // target still has it: the tool dropped it to free its name for the ghost (`keeps`
            // names such a table), or a swap with a `problem` produced a synthetic DROP. So its
            // foreign keys must be looked up again.
            let is_kept = schemas
                .table_defs
                .tool_tables()
                .values()
                .any(|known| known.keeps() == Some(&table));
            if is_kept || change.rewritten.problem.is_some() {
                foreign_keys.look_up_again(table);
            }
        }

        self.undos.extend(change.rewritten.undos.clone());
        let transaction = cursor.number();
        let changed = change.rewritten.tool_tables.clone().into_iter();

        changed
            .map(|(table, known)| schemas.table_defs.set_tool_table(table, known, transaction))
            .collect()
    }

    /// Notes that rows of a table change, whether they are replicated or not.
    pub(in crate::engine) fn note_rows(
        &mut self,
        cursor: &Cursor,
        schemas: &mut Schemas,
        unfinished: &UnfinishedTables,
        table: &TableName,
        route: &Route,
    ) {
        self.forbid_undo(table);

        // The rest concerns tool tables, whose rows are never replicated.
        let (Route::Ignored, Some(patterns)) = (route, &self.config.online_ddl) else { return };
        let known = match schemas.table_defs.tool_tables().get(table) {
            // The real table gets rows while it is named `_t_del`. The target misses them, so
            // renaming it back is no longer harmless. If its copy is unfinished, that is restarted;
            // otherwise an operator must decide.
            Some(ToolTable::Original { of, is_changed: false, is_incomplete: false }) => {
                let is_incomplete = unfinished.tables().contains_key(of);
                ToolTable::Original { of: of.clone(), is_changed: !is_incomplete, is_incomplete }
            }
            // The task began after the ghost was created.
            None if self.config.block_allow.allows_schema(&table.schema)
                && patterns.kind_of(table) == TableKind::Ghost =>
            {
                ToolTable::Ghost(Ghost::default())
            }
            Some(_) | None => return,
        };

        schemas.table_defs.learn_tool_table(table.clone(), known, cursor.number());
    }

    /// Discards the undos that involve `table`, because it has changed since the swap.
    fn forbid_undo(&mut self, table: &TableName) {
        self.undos.retain(|undo| undo.real != *table && undo.original != *table);
    }

    /// Fetches the definitions from which the tool's ALTER is derived if the task has not seen it:
    /// the source's after the swap and, unless the earlier one is tracked, the target's.
    fn swap_table_defs(
        &self,
        cursor: &Cursor,
        pending: &PendingWork,
        schemas: &mut Schemas,
        table: &TableName,
    ) -> Result<SwapTableDefs, Interrupt> {
        let mut target = None;

        // Compared with the target, an ignored column that the tool has renamed would look like a
        // new one.
        if schemas.table_defs.table(table).is_none()
            && self.config.ignored_columns.of(table).keeps_all()
            && let Route::To(routed) = schemas.route(table).map_err(|error| cursor.error(&error))?
        {
            if pending.is_postponed(cursor, &routed) {
                return Err(Blocked::Ddl(routed.target.clone()).into());
            }
            target = schemas
                .target_table_def(&routed.target)?
                .map(|it| without_extracted_columns(&it, &routed.extracted));
        }

        let answer = schemas.answer_from(cursor, table, cursor.stream.span().end)?;
        // The source's current definition is the one after the swap only if no later DDL changed
        // the columns.
        let after =
            if matches!(answer.since, ChangesSince::Unchanged) { answer.now.clone() } else { None };

        // `is_split`: for TiDB, an ALTER is executed clause by clause.
        Ok(SwapTableDefs { after, target, is_split: self.config.dialect == Dialect::TiDb })
    }
}

/// Discards the saved DDL of every ghost whose name occurs in an unreadable statement, which may
/// have altered it. The swap then derives the ALTER by comparing definitions.
fn forget_statements(schemas: &Schemas, sql: &str, rewritten: &mut Rewritten) {
    let sql = sql.to_lowercase();
    for (name, known) in schemas.table_defs.tool_tables() {
        let is_gone = rewritten.tool_tables.get(name) == Some(&None);
        if let ToolTable::Ghost(ghost) = known
            && !is_gone
            && sql.contains(&name.table.to_lowercase())
        {
            let ghost = Ghost { statements: Vec::new(), ..ghost.clone() };
            rewritten.tool_tables.insert(name.clone(), Some(ToolTable::Ghost(ghost)));
        }
    }
}
