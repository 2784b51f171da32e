//! Finds the source table definition and the column mapping for the rows under a table map.
//!
//! While a DDL on the target table is uncommitted, no mapping can be compiled, so the rows are
//! postponed.
//!
//! An unknown source definition is requested (`Asked`), and the event waits (`Blocked`). `fits`
//! checks a definition against the column types of the table map event.

use std::sync::Arc;

use dm_row::mapping::Mapping;
use dm_schema::{
    table_defs::TableDefState,
    table_map_check::{fits, fits_with_row_id},
};

use crate::{
    engine::{
        Blocked, Config, Error,
        interrupt::Interrupt,
        state::{Cursor, ForeignKeys, PendingWork, Schemas},
    },
    tables::catalog::Routed,
};

/// How rows become changes.
pub(super) enum RowConversion {
    Now(Arc<Mapping>),
    /// The rows are mapped after a DDL finishes; until then they are kept with the source's table
    /// definition.
    Later(Arc<dm_ddl::table::Table>),
}

impl RowConversion {
    /// Whether images may lack the source's column.
    pub(super) fn can_do_without(&self, column: usize) -> bool {
        match self {
            Self::Now(mapping) => mapping.can_do_without(column),
            // Checked again once the target's table definition is known.
            Self::Later(table_def) => {
                table_def.columns.get(column).is_none_or(|column| column.generated.is_some())
            }
        }
    }

    pub(super) fn n_source_columns(&self) -> usize {
        match self {
            Self::Now(mapping) => mapping.n_source_columns(),
            Self::Later(table_def) => table_def.columns.len(),
        }
    }
}

/// Resolves table definitions and compiles mappings, which [`Schemas`] then caches.
pub(super) struct RowMapper<'a> {
    pub(super) config: &'a Config,
    pub(super) cursor: &'a Cursor,
    pub(super) pending: &'a PendingWork,
    pub(super) foreign_keys: &'a ForeignKeys,
    pub(super) schemas: &'a mut Schemas,
}

impl RowMapper<'_> {
    /// Decides whether the rows are mapped now, or after a running DDL.
    pub(super) fn way(
        &mut self,
        table: &Arc<dm_binlog::MappedTable>,
        routed: &Routed,
    ) -> Result<RowConversion, Interrupt> {
        if self.pending.is_postponed(self.cursor, routed) {
            self.refuse_twin(routed)?;
            return Ok(RowConversion::Later(self.postponed_table_def(table, routed)?));
        }
        self.mapping(table, routed).map(RowConversion::Now)
    }

    /// The compiled mapping for rows under this table map.
    fn mapping(
        &mut self,
        table: &Arc<dm_binlog::MappedTable>,
        routed: &Routed,
    ) -> Result<Arc<Mapping>, Interrupt> {
        self.schemas.take_stored_table_defs(self.cursor);
        if let Some(compiled) = self.schemas.catalog.mapping(&routed.source)
            && (Arc::ptr_eq(&compiled.map, table) || is_same_map(&compiled.map, table))
        {
            return Ok(Arc::clone(&compiled.mapping));
        }

        self.refuse_twin(routed)?;
        let target = self.schemas.target_table_def(&routed.target)?;
        let source = self.source_table_def(table, routed, target.as_deref())?;

        let Some(target) = target else {
            return Err(self
                .cursor
                .error(&Error::TargetMissing { table: routed.target.clone() })
                .into());
        };

        let mapping =
            self.schemas.catalog.compile(self.config, routed, &source, &target, Arc::clone(table));
        mapping.map_err(|error| self.cursor.error(&error).into())
    }

    /// Keeps rows out of a twin's target table. They get here if their table's CREATE TABLE was
    /// skipped, or is not in the binlog.
    fn refuse_twin(&mut self, routed: &Routed) -> Result<(), Interrupt> {
        self.schemas.take_stored_table_defs(self.cursor);
        let Some(twin) = self.schemas.defined_twin(&routed.target) else { return Ok(()) };

        let twins = dm_rules::Twins::Tables(routed.source.clone(), twin);
        Err(self.cursor.error(&twins.into()).into())
    }

    /// The table definition with which these rows were logged: the tracked one, or else one derived
    /// from the current source and target tables and the DDL logged since. Fails with error 36027
    /// if neither is possible.
    fn source_table_def(
        &mut self,
        map: &dm_binlog::MappedTable,
        routed: &Routed,
        target: Option<&dm_ddl::table::Table>,
    ) -> Result<Arc<dm_ddl::table::Table>, Interrupt> {
        let answer = match self.schemas.table_defs.state_of(&routed.source) {
            TableDefState::Known(table_def) if fits(&table_def, map, self.config.flavor) => {
                return Ok(table_def);
            }

            // The source has sent its current definition and the later DDL. The definition at this
            // position is derived from them below.
            TableDefState::Answered(answer) => answer,
            TableDefState::Asked | TableDefState::Unknown => {
                return Err(self.schemas.ask_source(self.cursor, &routed.source).into());
            }
            TableDefState::Known(table_def) => {
                // The rows do not match. An extra last column may be the hidden row id of Alibaba
                // Cloud RDS, which the source must confirm. Otherwise the tracked definition is
                // wrong, and is derived again.
                if fits_with_row_id(&table_def, map, self.config.flavor) {
                    let Some(answer) = self.schemas.table_defs.answer_of(&routed.source) else {
                        return Err(self.schemas.ask_source(self.cursor, &routed.source).into());
                    };
                    if answer.confirms_row_id(&table_def, map, self.config.history_settings()) {
                        self.schemas.table_defs.forget_answer(&routed.source);
                        return Ok(table_def);
                    }
                }

                self.schemas.table_defs.forget(&routed.source);
                return Err(self.schemas.ask_source(self.cursor, &routed.source).into());
            }
        };

        // Foreign keys may have to be taken from the target table, so wait while a DDL there
        // renames their parent.
        if let Some(blocked) =
            self.foreign_keys.renamed_parent(self.schemas, self.pending, &routed.source)
        {
            return Err(blocked.into());
        }

        let table_def = answer
            .table_def(&routed.source, map, target, self.config.history_settings())
            .map_err(|why| {
                let table = routed.source.clone();

                // A system-versioned table has hidden columns, so no definition fits its rows.
                self.cursor.error(&match answer
                    .now
                    .as_ref()
                    .is_some_and(dm_ddl::table::Table::is_system_versioned)
                {
                    true => Error::Map {
                        table: table.clone(),
                        source: dm_row::mapping::Error::SystemVersioned { table },
                    },
                    false => Error::NoTableDef { table, why },
                })
            })?;

        let table_def = self.foreign_keys.with_foreign_keys(
            self.cursor,
            self.schemas,
            routed,
            &table_def,
            &answer,
            target,
        )?;
        self.schemas.table_defs.learn(&routed.source, Arc::clone(&table_def), self.cursor.number());

        Ok(table_def)
    }

    /// The source's table definition for rows that are postponed. If it could only be derived from
    /// the target's table definition, reading has to wait.
    fn postponed_table_def(
        &mut self,
        map: &Arc<dm_binlog::MappedTable>,
        routed: &Routed,
    ) -> Result<Arc<dm_ddl::table::Table>, Blocked> {
        self.schemas.take_stored_table_defs(self.cursor);
        if let Some(table_def) = self.schemas.catalog.table_def(&routed.source, map) {
            return Ok(Arc::clone(table_def));
        }

        let wait = Err(Blocked::Ddl(routed.target.clone()));

        // If the target checks foreign keys, a row must be ordered against its parent rows, which
        // needs the mapping.
        if self.config.parent_keys {
            return wait;
        }

        let fits = |table_def: &Arc<_>| fits(table_def, map, self.config.flavor);
        let table_def = match self.schemas.table_defs.state_of(&routed.source) {
            TableDefState::Known(table_def) if fits(&table_def) => table_def,
            TableDefState::Answered(answer) => {
                // `None`: try without the target's definition, which the running DDL is changing.
                let Ok(table_def) =
                    answer.table_def(&routed.source, map, None, self.config.history_settings())
                else {
                    return wait;
                };

                // After a later DROP FOREIGN KEY, for example, only the target still shows the keys
                // to cascade on.
                if self.config.cascades && answer.foreign_keys.needs_target() {
                    return wait;
                }

                let Ok(table_def) = self.foreign_keys.with_foreign_keys(
                    self.cursor,
                    self.schemas,
                    routed,
                    &table_def,
                    &answer,
                    None,
                ) else {
                    return wait;
                };

                self.schemas.table_defs.learn(
                    &routed.source,
                    Arc::clone(&table_def),
                    self.cursor.number(),
                );

                table_def
            }
            // The tracked definition does not match the rows. It is derived again after the DDL.
            TableDefState::Known(_) => return wait,
            TableDefState::Asked | TableDefState::Unknown => {
                return Err(self.schemas.ask_source(self.cursor, &routed.source));
            }
        };

        self.schemas.catalog.keep_table_def(
            &routed.source,
            Arc::clone(&table_def),
            Arc::clone(map),
        );

        Ok(table_def)
    }
}

/// Whether two table map events describe the same columns, so that one mapping serves both.
fn is_same_map(a: &dm_binlog::MappedTable, b: &dm_binlog::MappedTable) -> bool {
    a.columns == b.columns
        && a.metadata.names == b.metadata.names
        && a.metadata.unsigned == b.metadata.unsigned
}
