//! Plans the foreign-key actions, such as `ON DELETE CASCADE`, of a deleted or updated parent row.
//! The binlog lacks the changes to child rows, so DM replays them itself. See [`dm_row::cascade`].
//!
//! A [`Walk`] is the plan for one parent row, which the applier executes. The tables *below* a
//! parent are those that its cascades can reach. A cascade into an unmarked table is safe only if
//! the parent row proves the shard of its children, because its key is unique in the target.
//! Otherwise it is skipped, and the children are compared with the source (internals/batches.md,
//! "Cascades into merged tables").

use std::{collections::BTreeSet, sync::Arc};

use dm_binlog::Value;
use dm_copy_plan::ChunkKey;
use dm_ddl::table::Table;
use dm_model::TableName;
use dm_original_checkpoint::replay::Written;
use dm_row::{
    cascade::{
        CascadeAction, CascadeStep, ChildRows, HeldRows, Link, Literal, Reach, Undecidable, Walk,
        WalkPurpose,
    },
    literal::LiteralPlan,
    mapping,
};

use crate::{
    engine::{
        Blocked, Config, Error, RunError,
        interrupt::Interrupt,
        state::{Cursor, DetachedTables, ForeignKeys, PendingWork, Schemas, UnfinishedTables},
    },
    tables::catalog::Routed,
};

/// The table of a rows event to which foreign keys refer.
pub(super) struct Parent {
    table: TableName,
    referred: Vec<Referred>,
    /// The foreign keys that reference it, in InnoDB's order.
    links: Vec<Arc<Link>>,
    /// The links below it along which a cascade could change another shard's rows.
    unproven: Vec<Arc<Link>>,
    purpose: WalkPurpose,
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
    pub(super) pending: &'a PendingWork,
    pub(super) cursor: &'a mut Cursor,
    pub(super) schemas: &'a mut Schemas,
}

impl CascadePlanner<'_> {
    /// Whether a change of this table may cascade to rows that the target holds. The cascades must
    /// be up to date.
    pub(super) fn may_cascade(&self, routed: &Routed) -> bool {
        let may_act = |link: &Arc<Link>| {
            // A child without rows may have descendants with rows. Then `walk` reports the error.
            let reaches_rows = |action| {
                !self
                    .reach(&link.child, &action, &BTreeSet::new())
                    .is_ok_and(|reach| reach.targets.is_empty())
            };
            self.held(link) != HeldRows::None || link.possible_actions().any(reaches_rows)
        };
        self.foreign_keys.cascades().links(&routed.source).iter().any(may_act)
    }

    /// Whether the copy of every table below `parent` is complete.
    pub(super) fn holds_all_below(&self, parent: &Parent) -> bool {
        let links = self.foreign_keys.cascades().below(&parent.table);
        links.into_iter().all(|link| self.held(link) == HeldRows::All)
    }

    /// Resolves the columns that foreign keys reference. The table's definition must be known.
    pub(super) fn parent(
        &mut self,
        routed: &Routed,
        purpose: WalkPurpose,
    ) -> Result<Parent, Interrupt> {
        let table = &routed.source;

        // Some tables lag behind the others. A cascade is correct only if all tables connected by
        // foreign keys are at the same position, so this binlog reader must apply them all.
        // Unmarked shards are copied one by one, so there `tables_to_check` has the child compared
        // instead.
        if self.detached.is_in_use() && !self.foreign_keys.has_unmarked() {
            let mut fk_group = self.foreign_keys.fk_groups().of([table]).into_iter();
            if let Some(other) = fk_group.find(|it| !self.detached.has_table(it)) {
                return Err(self
                    .cursor
                    .error(&Error::FkGroupSplit { table: table.clone(), other })
                    .into());
            }
        }

        let unproven = self.unproven(table)?;
        let table_def = self.schemas.table_defs.table(table);
        let referred = self.referred(table, table_def)?;
        let links = self.links(table, table_def);

        Ok(Parent { table: table.clone(), referred, links, unproven, purpose })
    }

    /// As [`parent`](Self::parent), for a copy of a reference table. `None` if `table_def` lacks a
    /// referenced column.
    pub(super) fn reference_copy(
        &mut self,
        table: &TableName,
        table_def: Option<&Table>,
    ) -> Result<Option<Parent>, Blocked> {
        let unproven = self.unproven(table)?;
        let Ok(referred) = self.referred(table, table_def) else { return Ok(None) };
        let links = self.links(table, table_def);

        Ok(Some(Parent {
            table: table.clone(),
            referred,
            links,
            unproven,
            purpose: WalkPurpose::Cascade,
        }))
    }

    /// The links below `table` for which a parent row does not prove the shard of its children.
    fn unproven(&mut self, table: &TableName) -> Result<Vec<Arc<Link>>, Blocked> {
        let mut unproven = Vec::new();
        if self.foreign_keys.has_unmarked() {
            let cascades = Arc::clone(self.foreign_keys.cascades());
            for link in cascades.below(table) {
                if link.is_unmarked() && !self.proves_shard(link)? {
                    unproven.push(Arc::clone(link));
                }
            }
        }

        Ok(unproven)
    }

    /// Whether the target has all parent rows of this shard, and refuses their keys to the others.
    fn proves_shard(&mut self, link: &Link) -> Result<bool, Blocked> {
        let is_complete = link.rows == ChildRows::OfParentShard
            && self.unfinished.held(&link.parent) == HeldRows::All
            && !self.config.filters_rows_of(&link.parent);
        let target = match self.schemas.target_name(&link.parent) {
            Some(target) if is_complete => target,
            Some(_) | None => return Ok(false),
        };

        if self.pending.changes_any(&self.schemas.catalog.uses(&target)) {
            return Err(Blocked::Ddl(target));
        }

        Ok(self.schemas.target_table_def(&target)?.is_some_and(|parent| link.is_unique_in(&parent)))
    }

    /// [`referred`](Self::referred) has refused a table that has links but no definition.
    fn links(&self, table: &TableName, table_def: Option<&Table>) -> Vec<Arc<Link>> {
        let cascades = self.foreign_keys.cascades();
        table_def.into_iter().flat_map(|it| cascades.ordered_links(table, it)).collect()
    }

    fn referred(
        &self,
        table: &TableName,
        table_def: Option<&Table>,
    ) -> Result<Vec<Referred>, RunError> {
        let referred = |name: &str| {
            let found = table_def.and_then(|table_def| Some((table_def, table_def.column(name)?)));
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

        self.foreign_keys.cascades().referred(table).into_iter().map(referred).collect()
    }

    /// The cascades of one row change. The keys of the child rows are unknown, so the transaction
    /// conflicts with all others on the child tables. Another stream runs the cascades into the
    /// tables that are `elsewhere`.
    pub(super) fn walk(
        &mut self,
        parent: &Parent,
        old: &[Value<'_>],
        new: Option<&[Value<'_>]>,
        elsewhere: &BTreeSet<TableName>,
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

        let mut reached = Vec::new();
        if self.foreign_keys.has_unmarked() {
            reached = cascades.reached(&parent.table, &action);
            reached.retain(|link| {
                !elsewhere.contains(&link.child) && self.held(link) != HeldRows::None
            });
        }

        let is_unmarked = reached.iter().any(|link| link.is_unmarked());
        if parent.purpose == WalkPurpose::Record && !is_unmarked {
            return Ok(None);
        }

        let tables_to_check = self.tables_to_check(parent, &reached);
        self.use_whole(reached.iter().map(|link| &link.target));

        // The copy is optimistic about cycles and about chunk keys that cascade. The error restarts
        // the table, which is impossible for an unmarked shard.
        let reach = match self.reach(&parent.table, &action, &(&tables_to_check | elsewhere)) {
            Ok(reach) if reach.targets.is_empty() && tables_to_check.is_empty() => return Ok(None),
            Ok(reach) => reach,
            Err(_) if is_unmarked => {
                let all = reached.iter().map(|link| link.child.clone());
                return Ok(Some(Walk::check_only(all.collect())));
            }
            Err(Undecidable(table)) => {
                let error = Error::FkGroupApart { table: table.clone() };
                return Err(self.cursor.error(&error).about([table]));
            }
        };
        self.use_whole(reach.targets.iter());

        let row = self.literals(parent, old, |_| true)?;
        let mut walk = Walk::new(Arc::clone(&cascades), reach.skipped, &parent.links, &action, row);
        walk.tables_to_check = tables_to_check;
        walk.purpose = parent.purpose;

        // A walk that only records shards changes no row.
        if let Some(step) = walk.steps().find(|step| self.may_hit_newer_rows(step))
            && walk.purpose == WalkPurpose::Cascade
        {
            return Err(self
                .cursor
                .error(&Error::CascadeReplay { table: step.link.target.clone() }));
        }

        Ok(Some(walk))
    }

    /// The children of `reached` that the cascade must not change, and those below them.
    fn tables_to_check(&self, parent: &Parent, reached: &[&Arc<Link>]) -> BTreeSet<TableName> {
        let mut tables_to_check = BTreeSet::new();
        for link in reached {
            if parent.unproven.iter().any(|unproven| Arc::ptr_eq(unproven, link))
                || !self.detached.applies(&link.child, self.cursor.number())
                || (link.is_unmarked()
                    && !matches!(self.cursor.written_by_dm(self.config, &link.child), Written::No))
            {
                let below = self.foreign_keys.cascades().below(&link.child);
                tables_to_check
                    .extend(below.into_iter().chain([*link]).map(|link| link.child.clone()));
            }
        }

        tables_to_check.retain(|table| reached.iter().any(|link| link.child == *table));
        tables_to_check
    }

    /// Orders the transaction against all others on these target tables.
    pub(super) fn use_whole<'t>(&mut self, targets: impl Iterator<Item = &'t TableName>) {
        for target in targets {
            self.cursor.intake.use_whole([
                self.schemas.catalog.schema_resource(&target.schema),
                self.schemas.catalog.table_resource(target),
            ]);
        }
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

    fn reach(
        &self,
        parent: &TableName,
        action: &CascadeAction,
        spared: &BTreeSet<TableName>,
    ) -> Result<Reach, Undecidable> {
        let is_chunk_key = |link: &Link, name: &str| {
            // The link's own definition lacks the indexes on ignored columns.
            let table_def = self.schemas.table_defs.table(&link.child).unwrap_or(&link.table_def);
            ChunkKey::of(table_def)
                .zip(table_def.column(name))
                .is_none_or(|(key, (at, _))| key.columns.contains(&at))
        };
        let held = |link: &Link| {
            if spared.contains(&link.child) { HeldRows::None } else { self.held(link) }
        };

        self.foreign_keys.cascades().reach(parent, action, held, is_chunk_key)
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
            let Some(value) = row.get(*index).filter(|value| **value != Value::Null) else {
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
