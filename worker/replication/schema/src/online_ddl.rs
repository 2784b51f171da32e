//! Turns the statements of gh-ost, pt-online-schema-change and similar tools into ordinary DDL on
//! the real table.
//!
//! A tool creates a ghost table, alters it, copies the rows into it, and swaps it with the real
//! table: `RENAME TABLE t TO _t_del, _t_gho TO t`. Rows of tool tables (here `_t_gho` and `_t_del`)
//! are never replicated. The DDL on the ghost is saved, and applied to the real table at the swap.
//! The swap may take two statements, so the target keeps a renamed or dropped real table until it
//! is clear whether a ghost replaces it.
//!
//! A [`Rewriter`] handles one statement and has no side effects. docs/reference/online-ddl.md lists
//! the cases.

mod derived;
mod equivalence;
mod problem;
mod saved;

use std::collections::BTreeMap;

use dm_ddl::{
    ParseContext, Piece, StatementKind,
    alter::Change,
    statement::{Body, TableRole},
    table::Table,
};
use dm_model::TableName;
use dm_rules::{
    block_allow::BlockAllowList,
    online_ddl::{OnlineDdl, TableKind},
};

pub use self::derived::SwapTableDefs;
pub use self::problem::SwapProblem;
use crate::{
    changed_tables::changed_tables,
    table_defs::TableDefs,
    tool_table::{Ghost, GhostDdl, ToolTable},
};

/// A swap that can be reverted without data loss, because no rows were written since. It is kept
/// only in memory: the subtask's next owner would not have seen all writes.
#[derive(Debug, Clone)]
pub struct Undo {
    pub real: TableName,
    /// The name that the swap gave the old table, such as `_t_del`.
    pub original: TableName,
    /// The real table's definition before the swap.
    table_def: Table,
}

/// The result of rewriting one statement.
#[derive(Debug, Default)]
pub struct Rewritten {
    /// The DDL that replaces the statement.
    pub pieces: Vec<Piece>,
    /// The new state of each tool table that the statement changes. `None`: the table no longer
    /// exists.
    pub tool_tables: BTreeMap<TableName, Option<ToolTable>>,
    pub undos: Vec<Undo>,
    /// Set if an operator must decide what the target executes. `pieces` then serve only to track
    /// table definitions.
    pub problem: Option<(TableName, SwapProblem)>,
    /// Real tables that still exist: `pieces` drop them only to invalidate their tracked
    /// definitions.
    pub still_existing: Vec<TableName>,
    /// Real tables that take over a target table whose rows are incomplete. They have to be copied
    /// again.
    pub incomplete: Vec<TableName>,
    /// If set, the result is invalid: the caller must look up this table's definitions and rewrite
    /// the statement again.
    pub needs: Option<TableName>,
}

/// Rewrites one binlog statement, given as pieces. A tool table is tracked as `Ghost` (with its
/// saved DDL), `Original` (the real table under a name such as `_t_del`), or `Replaced` (an
/// original whose former name another table has taken).
pub struct Rewriter<'a> {
    /// The name patterns that classify a table as real, ghost or trash (the old table after a
    /// swap).
    pub patterns: &'a OnlineDdl,
    pub block_allow: &'a BlockAllowList,
    pub table_defs: &'a TableDefs,
    /// The definitions that the caller has fetched in response to `Rewritten::needs`.
    pub looked_up: &'a BTreeMap<TableName, SwapTableDefs>,
    pub undos: &'a [Undo],
    /// Whether a TRUNCATE of the table removes the same rows from the target as a DROP TABLE.
    pub truncates_like_drop: &'a dyn Fn(&TableName) -> bool,
    pub context: ParseContext,
    pub result: Rewritten,
}

impl Rewriter<'_> {
    /// Returns the DDL that replaces the statement's `pieces`, and the new states of its tool
    /// tables.
    pub fn rewrite(mut self, pieces: &[Piece]) -> Result<Rewritten, dm_ddl::Error> {
        for piece in pieces {
            match changed_tables(piece).as_slice() {
                [from, to] if is_rename(piece) && (self.is_tools(from) || self.is_tools(to)) => {
                    self.rename(from, to)?
                }
                [table] if self.is_tools(table) => self.on_tool_table(table, piece)?,
                [table] if self.is_rotation(table, piece) => {
                    self.release(table);
                    self.outdate_ghosts_of(table);
                    self.emit(&format!("TRUNCATE TABLE {table}"))?;
                }
                tables => self.on_real_tables(tables, piece)?,
            }
        }

        Ok(self.result)
    }

    /// Whether the piece is the `CREATE TABLE t LIKE _t_old` after `RENAME TABLE t TO _t_old`, and
    /// so amounts to emptying the table that the target has kept. LIKE does not copy foreign keys,
    /// so the table must have none.
    fn is_rotation(&self, table: &TableName, piece: &Piece) -> bool {
        let model = piece
            .tables()
            .find(|(role, _)| *role == TableRole::LikeSource)
            .and_then(|(_, it)| self.get(&it));
        matches!(model, Some(ToolTable::Original { of, is_changed: false, .. }) if of == *table)
            && self.table_defs.table(table).is_some_and(|it| it.foreign_keys.is_empty())
            && (self.truncates_like_drop)(table)
    }

    /// Saves the DDL of a ghost. Only a DROP can reach the target: of the real table that was kept
    /// for a swap.
    fn on_tool_table(&mut self, table: &TableName, piece: &Piece) -> Result<(), dm_ddl::Error> {
        let statement =
            GhostDdl { sql: piece.text().to_owned(), sql_mode: self.context.sql_mode.0 };
        let is_ghost = self.patterns.kind_of(table) == TableKind::Ghost
            && self.block_allow.allows_schema(&table.schema);

        match (piece.kind(), self.get(table)) {
            (StatementKind::DropTable, Some(known)) => {
                // After `RENAME TABLE t TO _t_del`, the target still has `t`, which `keeps`
                // returns. If `_t_del` is dropped before a ghost takes the name, `t` is really
                // gone.
                if let Some(real) = known.keeps() {
                    self.emit(&format!("DROP TABLE {real}"))?;
                }
                self.result.tool_tables.insert(table.clone(), None);
            }
            (StatementKind::CreateTable, None) if is_ghost => {
                self.put(
                    table,
                    ToolTable::Ghost(Ghost { statements: vec![statement], dropped: None }),
                );
            }
            // The target misses this DDL on the renamed real table, so renaming it back is no
            // longer harmless.
            (_, Some(ToolTable::Original { of, is_incomplete, .. })) => {
                self.put(table, ToolTable::Original { of, is_changed: true, is_incomplete })
            }
            (StatementKind::CreateTable | StatementKind::TruncateTable, _) => {}
            // An empty list means that the ghost's earlier DDL is unknown or outdated, so saving
            // more is useless.
            (_, Some(ToolTable::Ghost(mut ghost))) if !ghost.statements.is_empty() => {
                ghost.statements.push(statement);
                self.put(table, ToolTable::Ghost(ghost));
            }
            (_, Some(ToolTable::Ghost(_) | ToolTable::Replaced) | None) => {}
        }

        Ok(())
    }

    /// Passes ordinary DDL through, but defers the DROP of a table that has a ghost: it may be the
    /// first half of a swap.
    fn on_real_tables(&mut self, tables: &[TableName], piece: &Piece) -> Result<(), dm_ddl::Error> {
        if piece.kind() == StatementKind::DropDatabase {
            let gone = self
                .all()
                .into_keys()
                .filter(|name| Some(name.schema.as_str()) == piece.database());
            self.result.tool_tables.extend(gone.map(|name| (name, None)));
        }

        for table in tables {
            self.drop_if_kept(table)?;
            let ghosts = self.ghosts_of(table);
            if let (StatementKind::DropTable, Some((name, ghost))) = (piece.kind(), ghosts.first())
                && self.block_allow.allows_table(table)
            {
                self.put(
                    name,
                    ToolTable::Ghost(Ghost { dropped: Some(table.clone()), ..ghost.clone() }),
                );
                return Ok(());
            }

            self.outdate_ghosts_of(table);
        }

        self.result.pieces.push(piece.clone());

        Ok(())
    }

    /// Handles a rename from or to the name of a tool table.
    fn rename(&mut self, from: &TableName, to: &TableName) -> Result<(), dm_ddl::Error> {
        if !self.is_tools(from) {
            // `t TO _t_del`: the target keeps `t` until it is clear what replaces it.
            if self.block_allow.allows_table(from) {
                self.put(
                    to,
                    ToolTable::Original {
                        of: from.clone(),
                        is_changed: false,
                        is_incomplete: false,
                    },
                );
            }
            return Ok(());
        }

        // The target table that `to` gets is that of `from`, or the one that was kept under the
        // name `to`.
        let is_incomplete = |(name, known): (TableName, ToolTable)| {
            matches!(
                known,
                ToolTable::Original { of, is_incomplete: true, .. } if name == *from || of == *to
            )
        };
        if !self.is_tools(to) && self.all().into_iter().any(is_incomplete) {
            self.result.incomplete.push(to.clone());
        }

        let known = self.get(from);
        if known.is_some() {
            self.result.tool_tables.insert(from.clone(), None);
        }

        match known {
            // From one tool name to another: only the state moves.
            Some(known) if self.is_tools(to) => self.put(to, known),
            None if self.is_tools(to) => {}
            // `_t_del TO t`, unchanged: the tool has reverted its rename, and the target still has
            // `t`.
            Some(ToolTable::Original { of, is_changed: false, .. }) if of == *to => {}
            // `_t_del TO u`: the two renames amount to an ordinary `t TO u`.
            Some(ToolTable::Original { of, is_changed: false, .. }) => {
                self.drop_if_kept(to)?;
                self.emit(&format!("RENAME TABLE {of} TO {to}"))?;
            }
            known if self.block_allow.allows_table(to) => self.swap(from, to, known)?,
            // `to` is not replicated.
            _ => drop(self.release(to)),
        }

        Ok(())
    }

    /// Handles the swap: the tool table `from` is renamed to the replicated table `real`.
    fn swap(
        &mut self,
        from: &TableName,
        real: &TableName,
        known: Option<ToolTable>,
    ) -> Result<(), dm_ddl::Error> {
        let original = self.release(real);

        // The ghost's rows were not replicated, so the target must have kept the real table, to
        // alter it instead.
        let is_in_target =
            original.is_some() || known.as_ref().and_then(ToolTable::keeps) == Some(real);
        let before = self.table_defs.table(real);
        let is_named_ghost = self.patterns.kind_of(from) == TableKind::Ghost;
        let pieces = match known {
            _ if !is_in_target => Err(SwapProblem::NoOriginal),
            Some(ToolTable::Ghost(ghost)) if !ghost.statements.is_empty() => {
                saved::pieces(&ghost.statements, real, before, &self.context)
            }
            Some(ToolTable::Ghost(_)) => self.derive(real),
            None if is_named_ghost => self.derive(real),
            // The incoming table is not a ghost, so an old table is being swapped back.
            Some(ToolTable::Original { .. } | ToolTable::Replaced) | None => self.undo(from, real),
        };

        self.outdate_ghosts_of(real);
        let problem = match pieces {
            Ok(pieces) => {
                // `can_undo`: the DDL loses no values, as with ADD COLUMN, so a reverse ALTER could
                // restore the table.
                if let Some((original, before)) =
                    original.zip(before).filter(|(_, it)| equivalence::can_undo(it, &pieces))
                {
                    self.result.undos.push(Undo {
                        real: real.clone(),
                        original,
                        table_def: before.clone(),
                    });
                }

                // A direct ALTER may yield other values than the tool's row copy, as with
                // `DEFAULT NOW()`.
                let problem = equivalence::check(&pieces).err();
                self.result.pieces.extend(pieces);
                problem
            }
            Err(problem) => {
                // This DROP is never executed. It invalidates the definition, which is then read
                // from the source again.
                self.emit(&format!("DROP TABLE {real}"))?;
                self.result.still_existing.push(real.clone());
                Some(problem)
            }
        };

        self.result.problem =
            self.result.problem.take().or(problem.map(|problem| (real.clone(), problem)));

        Ok(())
    }

    /// Derives the ALTER from the definitions before and after the swap, if the ghost's DDL was not
    /// saved.
    fn derive(&mut self, real: &TableName) -> Result<Vec<Piece>, SwapProblem> {
        let Some(table_defs) = self.looked_up.get(real) else {
            self.result.needs = Some(real.clone());
            return Ok(Vec::new());
        };
        table_defs.pieces(real, self.table_defs.table(real), &self.context)
    }

    /// The reverse ALTER for a tool that swaps the original table back.
    fn undo(&self, original: &TableName, real: &TableName) -> Result<Vec<Piece>, SwapProblem> {
        let undo = self.undos.iter().find(|undo| undo.original == *original && undo.real == *real);
        let (undo, now) = undo.zip(self.table_defs.table(real)).ok_or(SwapProblem::OldRows)?;
        derived::alter(real, &now.clauses_to(&undo.table_def)?, &self.context)
    }

    /// Emits the deferred DROP of a table that the target kept for a swap, once an ordinary table
    /// takes its name.
    fn drop_if_kept(&mut self, real: &TableName) -> Result<(), dm_ddl::Error> {
        self.release(real).map_or(Ok(()), |_| self.emit(&format!("DROP TABLE {real}")))
    }

    /// Stops keeping `real` for a pending swap. Returns the tool table for which the target kept
    /// it.
    fn release(&mut self, real: &TableName) -> Option<TableName> {
        let (name, known) =
            self.all().into_iter().find(|(_, known)| known.keeps() == Some(real))?;
        let released = match known {
            ToolTable::Ghost(ghost) => ToolTable::Ghost(Ghost { dropped: None, ..ghost }),
            ToolTable::Original { .. } | ToolTable::Replaced => ToolTable::Replaced,
        };
        self.put(&name, released);

        Some(name)
    }

    /// Discards the saved DDL of a changed table's ghosts, because it no longer describes how they
    /// differ from it.
    fn outdate_ghosts_of(&mut self, real: &TableName) {
        for (name, ghost) in
            self.ghosts_of(real).into_iter().filter(|(_, ghost)| !ghost.statements.is_empty())
        {
            self.put(&name, ToolTable::Ghost(Ghost { statements: Vec::new(), ..ghost }));
        }
    }

    fn ghosts_of(&self, real: &TableName) -> Vec<(TableName, Ghost)> {
        let is_named = |name: &TableName| {
            name.schema == real.schema && self.patterns.is_ghost_of(&name.table, &real.table)
        };
        let ghosts = self.all().into_iter().filter_map(|(name, known)| match known {
            ToolTable::Ghost(ghost) => is_named(&name).then_some((name, ghost)),
            ToolTable::Original { .. } | ToolTable::Replaced => None,
        });

        ghosts.collect()
    }

    /// Whether the name is that of a tool table.
    fn is_tools(&self, table: &TableName) -> bool {
        self.patterns.kind_of(table) != TableKind::Real
    }

    /// The state of a tool table, including the effect of this statement's earlier pieces.
    fn get(&self, table: &TableName) -> Option<ToolTable> {
        self.result
            .tool_tables
            .get(table)
            .cloned()
            .unwrap_or_else(|| self.table_defs.tool_tables().get(table).cloned())
    }

    fn all(&self) -> BTreeMap<TableName, ToolTable> {
        let names = self.table_defs.tool_tables().keys().chain(self.result.tool_tables.keys());
        names.filter_map(|name| Some((name.clone(), self.get(name)?))).collect()
    }

    fn put(&mut self, table: &TableName, known: ToolTable) {
        self.result.tool_tables.insert(table.clone(), Some(known));
    }

    fn emit(&mut self, sql: &str) -> Result<(), dm_ddl::Error> {
        self.result.pieces.extend(dm_ddl::pieces(sql, &self.context, "")?);
        Ok(())
    }
}

/// Whether the piece renames a table and does nothing else.
fn is_rename(piece: &Piece) -> bool {
    match &piece.statement().body {
        Body::AlterTable(alter) => {
            alter.clauses.iter().all(|clause| matches!(clause.change, Change::RenameTable { .. }))
        }
        body => matches!(body, Body::RenameTable { .. }),
    }
}
