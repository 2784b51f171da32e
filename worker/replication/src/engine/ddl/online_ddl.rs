//! Connects the reader with [`dm_schema::online_ddl`]: looks up the structures that a swap needs, and keeps what is known
//! about the tables of the tools.

use std::collections::BTreeMap;

use dm_ddl::{Piece, Treatment, split};
use dm_model::TableName;
use dm_row::literal::Dialect;
use dm_rules::online_ddl::TableKind;
use dm_schema::{
    StoredStructure,
    changed_tables::changed_tables,
    history::Since,
    online_ddl::{Rewriter, Rewritten, SwapStructures},
    tool_table::{Ghost, ToolTable},
};

use super::{Blocked, Command, DdlEvent, Error, Need, Reader, RunError};
use crate::tables::catalog::Route;

/// What a statement means for online schema changes.
#[derive(Debug, Default)]
pub(in crate::engine) struct OnlineChange {
    own: Vec<Piece>,
    rewritten: Rewritten,
}

impl OnlineChange {
    /// The DDL that takes the place of the statement. `None`: it stays as it is.
    pub(in crate::engine) fn pieces(&self) -> Option<&[Piece]> {
        (self.rewritten.pieces != self.own).then_some(&self.rewritten.pieces)
    }

    /// See [`Rewritten::living_on`].
    pub(in crate::engine) fn living_on(&self) -> &[TableName] {
        &self.rewritten.living_on
    }
}

impl Reader {
    /// Changes nothing, so it can be repeated when the event had to wait.
    pub(in crate::engine) fn online_change(&mut self, event: &DdlEvent<'_>) -> Result<Need<OnlineChange>, RunError> {
        let config = std::sync::Arc::clone(&self.config);
        let Some(patterns) = &config.online_ddl else { return Ok(Need::Here(OnlineChange::default())) };
        let statement = event.parsed.as_ref().ok().filter(|statement| statement.treatment() == Treatment::Ddl);
        let own = statement.and_then(|statement| split(statement, &event.text.schema).ok()).unwrap_or_default();
        if self.structures.is_stored(self.intake.current()) {
            // A former owner has committed the statement and its effect on the tool tables.
            let is_real =
                |piece: &&Piece| changed_tables(piece).iter().all(|it| patterns.kind(&it.table) == TableKind::Real);
            let rewritten = Rewritten { pieces: own.iter().filter(is_real).cloned().collect(), ..Rewritten::default() };
            return Ok(Need::Here(OnlineChange { own, rewritten }));
        }
        let rank = self.overlap.enter(&self.stream.place());
        let mut looked_up = BTreeMap::new();
        let mut rewritten = loop {
            let is_copied_later = |table: &TableName| match (self.catalog.target_of(&config, table), rank) {
                (Ok(Some(target)), Ok(rank)) => self.overlap.holds_all(table, &target, rank),
                _ => false,
            };
            let rewriter = Rewriter {
                patterns,
                block_allow: &config.block_allow,
                is_copied_later: &is_copied_later,
                structures: &self.structures,
                looked_up: &looked_up,
                undos: &self.undos,
                context: event.text.context,
                result: Rewritten::default(),
            };
            let rewritten = rewriter.rewrite(&own).map_err(|cause| self.ddl_error(&cause.into(), &event.text.sql))?;
            let Some(table) = rewritten.needs.clone() else { break rewritten };
            match self.swap_structures(&table)? {
                Need::Here(structures) => looked_up.insert(table, structures),
                Need::Wait(blocked) => return Ok(Need::Wait(blocked)),
            };
        };
        if event.instead.is_some() {
            rewritten.undos.clear();
        } else if let Some((table, problem)) = rewritten.problem.take() {
            return Err(self.ddl_error(&Error::OnlineSwap { table, problem }, &event.text.sql));
        }
        if event.parsed.is_err() || event.text.unreadable.is_some() {
            self.forget_statements(&event.text.sql, &mut rewritten);
        }
        Ok(Need::Here(OnlineChange { own, rewritten }))
    }

    /// The statement is decided. Returns what its transaction has to store.
    pub(in crate::engine) fn follow_online_change(&mut self, change: &OnlineChange) -> Vec<StoredStructure> {
        for table in change.own.iter().flat_map(changed_tables) {
            self.forbid_undo(&table);
            if change.pieces().is_some() {
                self.structures.forget_answer(&table);
            }
            // In both cases a DROP TABLE may have been followed, although the table lives on.
            let is_kept = self.structures.tool_tables().values().any(|known| known.keeps() == Some(&table));
            if is_kept || change.rewritten.problem.is_some() {
                self.foreign_keys.look_up_again(table);
            }
        }
        self.undos.extend(change.rewritten.undos.clone());
        let transaction = self.intake.current();
        let changed = change.rewritten.tool_tables.clone().into_iter();
        changed.map(|(table, known)| self.structures.set_tool_table(table, known, transaction)).collect()
    }

    /// Notes that rows of a table change, whether they are replicated or not.
    pub(super) fn note_rows(&mut self, table: &TableName, route: &Route) {
        self.forbid_undo(table);
        let (Route::Ignored, Some(patterns)) = (route, &self.config.online_ddl) else { return };
        let known = match self.structures.tool_tables().get(table) {
            Some(ToolTable::Original { of, is_changed: false }) => {
                ToolTable::Original { of: of.clone(), is_changed: true }
            }
            // The task began after the ghost was created.
            None if self.config.block_allow.allows_schema(&table.schema)
                && patterns.kind(&table.table) == TableKind::Ghost =>
            {
                ToolTable::Ghost(Ghost::default())
            }
            Some(_) | None => return,
        };
        self.structures.learn_tool_table(table.clone(), known, self.intake.current());
    }

    fn forbid_undo(&mut self, table: &TableName) {
        self.undos.retain(|undo| undo.real != *table && undo.original != *table);
    }

    /// A statement that cannot be read may have altered every ghost that it names.
    fn forget_statements(&self, sql: &str, rewritten: &mut Rewritten) {
        let sql = sql.to_lowercase();
        for (name, known) in self.structures.tool_tables() {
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

    fn swap_structures(&mut self, table: &TableName) -> Result<Need<SwapStructures>, RunError> {
        let mut target = None;
        if self.structures.table(table).is_none()
            && let Route::To(routed) = self.catalog.route(&self.config, table).map_err(|error| self.error(&error))?
        {
            if self.is_postponed(&routed) {
                return Ok(Need::Wait(Blocked::Ddl(routed.target.clone())));
            }
            target = match self.target_structure(&routed.target) {
                Need::Here(structure) => structure.as_deref().cloned(),
                Need::Wait(blocked) => return Ok(Need::Wait(blocked)),
            };
            if let Some(target) = &mut target {
                target
                    .columns
                    .retain(|column| !routed.extracted.iter().any(|(name, _)| name.eq_ignore_ascii_case(&column.name)));
            }
        }
        let Some(answer) = self.structures.answer_of(table) else {
            if self.structures.ask(table) {
                let (from, server_uuid) = (self.stream.span().end, self.stream.server_uuid().to_owned());
                self.ask(Command::ReadSource { table: table.clone(), from, server_uuid });
            }
            return Ok(Need::Wait(Blocked::SourceStructure(table.clone())));
        };
        let after = answer.now.clone().filter(|_| matches!(answer.since, Since::Unchanged));
        Ok(Need::Here(SwapStructures { after, target, is_split: self.config.dialect == Dialect::TiDb }))
    }
}
