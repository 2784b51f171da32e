//! Plans the foreign-key actions, such as `ON DELETE CASCADE`, of a deleted or updated parent row.
//! The binlog lacks the changes to child rows, so DM replays them itself. See [`dm_row::cascade`].
//!
//! The *replay* is the part of the binlog that the original DM may have applied before this task
//! took over from it.

use std::sync::Arc;

use dm_binlog::Value;
use dm_copy_plan::ChunkKey;
use dm_model::TableName;
use dm_original_checkpoint::replay::Written;
use dm_row::{
    cascade::{CascadeAction, CascadeStep, HeldRows, Link, Literal, Reach, Undecidable, Walk},
    literal::LiteralPlan,
    mapping,
};

use crate::{
    engine::{
        Config, Error, RunError,
        state::{Cursor, DetachedTables, ForeignKeys, Schemas, UnfinishedTables},
    },
    tables::catalog::Routed,
};

/// The table of a rows event to which foreign keys refer.
pub(super) struct Parent {
    table: TableName,
    referred: Vec<Referred>,
}

/// A column to which a foreign key refers.
struct Referred {
    name: String,
    index: usize,
    /// How to render the column's values as SQL literals.
    plan: LiteralPlan,
}

impl Parent {
    pub(super) fn is_referred(&self, column: usize) -> bool {
        self.referred.iter().any(|referred| referred.index == column)
    }
}

/// Plans the cascading actions that the binlog does not contain.
pub(super) struct CascadePlanner<'a> {
    pub(super) config: &'a Config,
    pub(super) detached: &'a DetachedTables,
    pub(super) foreign_keys: &'a ForeignKeys,
    pub(super) unfinished: &'a UnfinishedTables,
    pub(super) cursor: &'a mut Cursor,
    pub(super) schemas: &'a mut Schemas,
}

impl CascadePlanner<'_> {
    /// Whether a change of this table may cascade to rows that the target holds. The cascades must
    /// be up to date.
    pub(super) fn may_cascade(&self, routed: &Routed) -> bool {
        let may_act = |link: &Arc<Link>| {
            // A child without rows may have descendants with rows. Then `walk` reports the error.
            let reaches_rows =
                |it| !self.reach(&link.child, &it).is_ok_and(|it| it.targets.is_empty());
            self.held(link) != HeldRows::None || link.possible_actions().any(reaches_rows)
        };
        self.foreign_keys.cascades().links(&routed.source).iter().any(may_act)
    }

    /// Resolves the columns that foreign keys reference. The table's definition must be known.
    pub(super) fn parent(&self, routed: &Routed) -> Result<Parent, RunError> {
        let table = &routed.source;

        // Some tables lag behind the others. A cascade is correct only if all tables connected by
        // foreign keys are at the same position, so this binlog reader must apply them all.
        if self.detached.is_in_use() {
            let mut fk_group = self.foreign_keys.fk_groups().of([table]).into_iter();
            if let Some(other) = fk_group.find(|it| !self.detached.has_table(it)) {
                return Err(self
                    .cursor
                    .error(&Error::FkGroupSplit { table: table.clone(), other }));
            }
        }

        let referred = |name: &str| {
            let found =
                self.schemas.table_defs.table(table).and_then(|it| Some((it, it.column(name)?)));
            let Some((table_def, (index, column))) = found else {
                let why = format!("a foreign key refers to `{name}`, which is none of its columns");
                return Err(self.cursor.error(&Error::NoTableDef { table: table.clone(), why }));
            };

            Ok(Referred {
                name: name.to_owned(),
                index,
                plan: LiteralPlan::new(table_def, column, column, self.config.dialect),
            })
        };

        let referred = self
            .foreign_keys
            .cascades()
            .referred(table)
            .into_iter()
            .map(referred)
            .collect::<Result<_, _>>()?;

        Ok(Parent { table: table.clone(), referred })
    }

    /// The cascades of one row change. The keys of the child rows are unknown, so the transaction
    /// conflicts with all others on the child tables.
    pub(super) fn walk(
        &mut self,
        parent: &Parent,
        old: &[Value<'_>],
        new: Option<&[Value<'_>]>,
    ) -> Result<Option<Walk>, RunError> {
        let action = match new {
            None => CascadeAction::Delete,
            Some(new) => {
                match self.literals(parent, new, |index| old.get(index) != new.get(index))? {
                    changed if changed.is_empty() => return Ok(None),
                    changed => CascadeAction::Set(changed),
                }
            }
        };

        let cascades = Arc::clone(self.foreign_keys.cascades());

        // The copy is optimistic about cycles and about chunk keys that cascade. This error
        // restarts the table (ADR 102).
        let reach = self.reach(&parent.table, &action).map_err(|Undecidable(table)| {
            self.cursor.error(&Error::FkGroupApart { table: table.clone() }).about([table])
        })?;
        if reach.targets.is_empty() {
            return Ok(None);
        }

        for target in &reach.targets {
            self.cursor.intake.use_whole([
                self.schemas.catalog.schema_resource(&target.schema),
                self.schemas.catalog.table_resource(target),
            ]);
        }

        let row = self.literals(parent, old, |_| true)?;
        let walk = Walk::new(cascades, reach.skipped, &parent.table, &action, row);
        if let Some(step) = walk.steps().find(|step| self.may_hit_newer_rows(step)) {
            return Err(self
                .cursor
                .error(&Error::CascadeReplay { table: step.link.target.clone() }));
        }

        Ok(Some(walk))
    }

    /// Whether the step may change rows that the original DM wrote later, and that the replay does
    /// not write again.
    fn may_hit_newer_rows(&self, step: &CascadeStep) -> bool {
        match self.cursor.written_by_dm(self.config, &step.link.child) {
            // The operator has accepted the risk.
            _ if self.config.replay.as_ref().is_some_and(|replay| replay.is_accepted) => false,
            Written::No => false,
            // The child's later row events are replayed and repair a wrongly matched row. That
            // fails if the step cascades further (`reads`), or sets a non-NULL value or a unique
            // column (`can_replay`).
            Written::Maybe => !step.reads.is_empty() || !step.link.can_replay(&step.action),
            Written::Yes => true,
        }
    }

    fn reach(&self, parent: &TableName, action: &CascadeAction) -> Result<Reach, Undecidable> {
        let is_chunk_key = |link: &Link, name: &str| {
            // The link's own definition lacks the indexes on ignored columns.
            let table_def = self.schemas.table_defs.table(&link.child).unwrap_or(&link.table_def);
            ChunkKey::of(table_def)
                .zip(table_def.column(name))
                .is_none_or(|(key, (at, _))| key.columns.contains(&at))
        };
        self.foreign_keys.cascades().reach(parent, action, |link| self.held(link), is_chunk_key)
    }

    /// Which rows of the child the target holds. In another stream, its copy may have advanced.
    fn held(&self, link: &Link) -> HeldRows {
        if self.detached.has_table(&link.child) {
            self.unfinished.held(&link.child)
        } else {
            HeldRows::All
        }
    }

    /// The wanted referenced columns of `row`, as names and SQL literals. `None` stands for NULL.
    fn literals(
        &self,
        parent: &Parent,
        row: &[Value<'_>],
        is_wanted: impl Fn(usize) -> bool,
    ) -> Result<Vec<(String, Literal)>, RunError> {
        let literal = |Referred { name, index, plan }: &Referred| {
            let Some(value) = row.get(*index).filter(|it| **it != Value::Null) else {
                return Ok((name.clone(), None));
            };

            let mut text = Vec::new();
            plan.write(value, &mut text).map_err(|cause| {
                let source = mapping::Error::Value {
                    table: parent.table.clone(),
                    column: name.clone(),
                    cause,
                };
                self.cursor.error(&Error::Map { table: parent.table.clone(), source })
            })?;

            Ok((name.clone(), Some(text)))
        };

        parent.referred.iter().filter(|referred| is_wanted(referred.index)).map(literal).collect()
    }
}
