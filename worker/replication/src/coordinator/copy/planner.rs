//! Decides which tables are copied next, and where a table resumes if its copy is abandoned.
//!
//! The tables of a foreign-key group are copied together. A schema has a row in `dm_table_stream`
//! too while its DDL, such as `DROP DATABASE`, waits for tables that are behind.
//!
//! To mark a table is to give it the state `Copy`. An *added* table is new to the task. An
//! *automatic* copy (`is_to_recreate`) is one that DM has scheduled in place of a DDL.

use std::{cell::LazyCell, collections::BTreeSet};

use dm_ddl::table::Table;
use dm_fence::{Existence, ReadPoint, TableProgress};
use dm_merge::wait::Wait;
use dm_model::{
    TableName, UnixMillis,
    error::{Report, Retry},
};
use dm_schema::{StoredTableDef, is_schema};

use super::{Attempts, CopyStep, JoinState, MAX_TRIES};
use crate::{
    coordinator::Coordinator,
    engine::Reached,
    name_case::Spelling,
    source::missing_rows::Obstacle,
    table_copy::{CopyOrder, DueTable, Error, TargetKind, parents, unrepaired},
    table_stream::{AutoCopy, TableState, TableStream, TargetRows},
    tables::{
        catalog::is_reached_by_schema,
        fk_group::{FkGroups, is_unmarked},
    },
};

/// A read-only view of the [`Coordinator`]. The rows that it returns take effect when they are
/// committed.
#[derive(Debug)]
pub struct CopyPlanner<'a> {
    coordinator: &'a Coordinator,
    defers_automatic_copies: bool,
}

impl Coordinator {
    /// Decides which tables are copied next, and how a table continues without its copy.
    pub fn copy_planner(&self) -> CopyPlanner<'_> {
        CopyPlanner { coordinator: self, defers_automatic_copies: false }
    }
}

impl<'a> CopyPlanner<'a> {
    /// A planner for which no automatic copy is due, because the binlog may hold more DDL of the
    /// same *upgrade*: a series of schema changes by the application.
    #[must_use]
    pub fn during_upgrade(self) -> Self {
        Self { defers_automatic_copies: true, ..self }
    }

    /// Which rows the target holds of a table that was newly added to the allow list.
    pub fn rows_of_added(&self, table: &TableName) -> TargetRows {
        // The target may hold stale rows from a time when the table was part of the task. A stored
        // definition shows that, unless it only comes from the initial table list.
        if self.coordinator.table_defs.get(table).is_some_and(|row| !row.is_only_listed()) {
            TargetRows::Unknown
        } else {
            TargetRows::None
        }
    }

    /// The parents that must share a stream with a table whose definition is not stored.
    pub fn parents_of(&self, table: &TableName, table_def: &Table) -> Vec<TableName> {
        parents(&self.coordinator.config, table, table_def, TargetKind::Own)
    }

    /// The next action for table copies. `running`: the foreign-key group that is being copied.
    ///
    /// `Start` begins a copy, and `Mark` schedules further tables that must be copied with it.
    /// `GiveUp` cancels a copy that has become pointless, and `Postpone` lets a table replicate on
    /// and be repaired later.
    pub fn copy_step(&self, running: Option<&[TableName]>, now: UnixMillis) -> Option<CopyStep> {
        let can_give_up = |table: &TableName| {
            self.coordinator.rows.get(table).is_some_and(TableStream::can_give_up_copy)
        };

        // A DROP DATABASE waits for this table, so copying it is pointless.
        if let Some((_, table)) = self.awaited_by_schemas().find(|(_, table)| can_give_up(table)) {
            return Some(CopyStep::GiveUp(table.clone()));
        }

        // Neither the lock nor an operator would end the wait of a table that is no longer
        // replicated.
        if let Some(row) = self
            .coordinator
            .rows()
            .find(|row| !row.goes_on_by_itself() && self.has_left_task(&row.table))
        {
            return Some(CopyStep::GiveUp(row.table.clone()));
        }

        // Copying a schema means skipping its DDLs, so all its detached tables need a copy too.
        if let Some(schema) = self
            .coordinator
            .rows()
            .find(|row| is_schema(&row.table) && row.is_to_copy())
            .map(|row| &row.table)
        {
            let is_left = |row: &&TableStream| {
                (row.is_detached()
                    && !row.is_to_copy()
                    && !row.is_withheld()
                    && self.coordinator.target_of(&row.table).is_some())
                    && is_reached_by_schema(&self.coordinator.config, &schema.schema, &row.table)
            };
            let left: Vec<TableName> =
                self.coordinator.rows().filter(is_left).map(|row| row.table.clone()).collect();

            return Some(if left.is_empty() {
                CopyStep::GiveUp(schema.clone())
            } else {
                CopyStep::Mark(left)
            });
        }

        let fk_group = running.is_none().then(|| self.due_fk_group(now))??;
        let mut fk_group = self.only_added(&fk_group).unwrap_or(fk_group);

        // A table without a target is no longer replicated.
        if let Some(table) =
            fk_group.iter().find(|table| self.coordinator.target_of(table).is_none())
        {
            return Some(CopyStep::GiveUp(table.clone()));
        }

        // Only an operator marks a withheld table. Until then `copy_order` refuses its group.
        if self.withheld_in(&fk_group).is_some() {
            fk_group.retain(|it| self.coordinator.row(it).is_some_and(TableStream::is_to_copy));
            return Some(CopyStep::Start(fk_group));
        }

        let is_repair = |table: &&TableName| {
            self.coordinator.rows.get(table).is_some_and(TableStream::is_to_repair)
        };
        let is_asked_for = |table: &TableName| {
            self.coordinator
                .rows
                .get(table)
                .is_some_and(|row| row.is_to_copy() && !row.is_to_repair())
        };

        // A repair never causes other tables to be copied.
        if let Some(table) = fk_group.iter().find(is_repair)
            && !fk_group.iter().any(is_asked_for)
        {
            let must_wait = fk_group.len() > 1 || self.schema_before_copy(&fk_group).is_some();
            let postponed =
                if must_wait { self.without_repair(table, None).map(Box::new) } else { None };
            return Some(
                postponed.map_or_else(|| CopyStep::Start(vec![table.clone()]), CopyStep::Postpone),
            );
        }

        // The whole group must be marked before the copy starts. While it waits for a schema, mark
        // only the tables that hold up that schema's DROP DATABASE.
        let mut others: Vec<TableName> =
            fk_group.iter().filter(|it| !is_asked_for(it)).cloned().collect();
        if self.schema_before_copy(&fk_group).is_some() {
            others.retain(|table| self.is_before_its_drop(table));
        } else if others.is_empty() {
            return Some(CopyStep::Start(fk_group));
        }

        (!others.is_empty()).then_some(CopyStep::Mark(others))
    }

    fn withheld_in<'t>(&self, tables: &'t [TableName]) -> Option<&'t TableName> {
        tables.iter().find(|it| self.coordinator.row(it).is_some_and(TableStream::is_withheld))
    }

    /// The group's added tables, if the others can keep their rows. An added table is empty until
    /// its parents have reached its first round, so none of their older cascades can change it.
    fn only_added(&self, fk_group: &[TableName]) -> Option<Vec<TableName>> {
        let state = |table: &TableName| self.coordinator.row(table).map(|row| &row.reason.state);
        let is_added = |table: &TableName| {
            matches!(state(table), Some(TableState::Copy { is_added: true, .. }))
        };
        let (added, others): (Vec<TableName>, Vec<TableName>) =
            fk_group.iter().cloned().partition(is_added);

        // The child of an added table has missed its cascades. An unmarked one is compared instead.
        let config = &self.coordinator.config;
        let merged = LazyCell::new(|| self.coordinator.merged_targets());
        let mut children = added.iter().flat_map(|table| self.children_of(table));
        let has_stale_child = children
            .any(|(child, _)| others.contains(&child) && !is_unmarked(config, &child, &merged));

        let needs_copy = |table: &TableName| {
            matches!(
                state(table),
                Some(
                    TableState::Copy { .. }
                        | TableState::NeedsCopy(_)
                        | TableState::AtMultiTableDdl
                )
            )
        };
        let needs_all = config.parent_keys || has_stale_child || others.iter().any(needs_copy);

        (!added.is_empty() && !needs_all).then_some(added)
    }

    /// Whether the task's settings and rules allow an automatic copy of the table. The copy checks
    /// the target itself.
    pub(crate) fn allows_auto_copy(&self, table: &TableName) -> bool {
        let is_own = |target| !self.coordinator.merged_targets().contains(&target);
        AutoCopy::obstacle_in_task(&self.coordinator.config, table).is_none()
            && self.coordinator.target_of(table).is_some_and(is_own)
    }

    /// The state of a table whose round has failed permanently. A shard leaves the shard-DDL lock,
    /// so that the others do not wait for it, unless `table copy` could not overwrite the rows that
    /// it has.
    pub fn state_after_failure(&self, table: &TableName, error: &Report) -> TableState {
        let Coordinator { config, table_defs, .. } = self.coordinator;
        let has_cascades = table_defs
            .get(table)
            .and_then(|it| it.table_def.as_deref())
            .is_some_and(Table::has_cascades);

        let can_overwrite =
            !has_cascades && !config.filters_rows_of(table) && self.copy_fk_group(table).len() == 1;
        if config.merges.is_sharded && self.is_merged(table) && can_overwrite {
            return TableState::NeedsCopy(format!("its copy has failed: {error}"));
        }

        let workaround = error.workaround.replace("`table copy` again", "`table resume`");
        TableState::Refused(Box::new(Report { workaround, ..error.clone() }))
    }

    /// Whether other tables have, or had, the table's target.
    pub fn is_merged(&self, table: &TableName) -> bool {
        self.coordinator
            .target_of(table)
            .is_some_and(|it| self.coordinator.merged_targets().contains(&it))
    }

    /// The `auto_copy` value for tables that are marked because they must be copied with `members`.
    /// If that group is copied automatically, so are they: otherwise their copy would count as one
    /// to which an operator has consented.
    pub fn inherited_mark(&self, members: &[TableName]) -> Option<AutoCopy> {
        let group = self.copy_fk_group(members.first()?);
        group
            .iter()
            .filter_map(|it| self.coordinator.row(it))
            .any(TableStream::is_to_recreate)
            .then(AutoCopy::default)
    }

    /// The detached schema that must return before any of these tables is copied, because its
    /// pending DROP DATABASE would drop the copy.
    pub fn schema_before_copy(&self, tables: &[TableName]) -> Option<&'a TableName> {
        let mut schemas =
            self.coordinator.rows().filter(|row| row.is_schema_detached()).map(|row| &row.table);
        schemas.find(|detached| {
            tables.iter().any(|table| {
                is_reached_by_schema(&self.coordinator.config, &detached.schema, table)
            })
        })
    }

    /// The schemas that wait at their DROP DATABASE, each paired with a table that was behind.
    fn awaited_by_schemas(&self) -> impl Iterator<Item = (&TableStream, &TableName)> {
        self.coordinator.partners().filter(|(row, partner)| {
            is_schema(&row.table) && !row.is_to_copy() && !is_schema(partner)
        })
    }

    /// Whether the table's schema waits for it to apply changes from before a DROP DATABASE.
    /// Marking the table for a copy skips those changes.
    fn is_before_its_drop(&self, table: &TableName) -> bool {
        let Some(row) = self.coordinator.rows.get(table) else { return false };
        self.awaited_by_schemas()
            .any(|(schema, it)| it == table && row.progress.since < schema.progress.since)
    }

    /// The row with which the table resumes: at its schema's DROP DATABASE or, if it is no longer
    /// replicated, at the main stream's position. `None` if the copy can no longer be abandoned.
    pub fn without_copy(&self, table: &TableName, main: &Reached) -> Option<TableStream> {
        let row =
            self.coordinator.rows.get(table).filter(|row| {
                row.can_give_up_copy() || self.coordinator.target_of(table).is_none()
            })?;
        let progress = match self.awaited_by_schemas().find(|(_, it)| *it == table) {
            Some((TableStream { progress, .. }, _)) => TableProgress {
                since: progress.since,
                has_several_orders: progress.has_several_orders,
                ..TableProgress::at(progress.start.clone())
            },
            None if self.coordinator.target_of(table).is_none() => {
                let number = main.low_watermark;
                let location = main.location.clone();
                let start = ReadPoint { number, location, source_uuid: String::new() };

                TableProgress {
                    since: number.next().max(row.progress.since),
                    gtids: None,
                    ..TableProgress::at(start)
                }
            }
            None => return None,
        };

        Some(TableStream::new(table.clone(), progress, TableState::Ready, row.reason.since))
    }

    /// The foreign-key group of the table that has waited longest for its copy.
    fn due_fk_group(&self, now: UnixMillis) -> Option<Vec<TableName>> {
        let is_due = |it: &Attempts| !it.needs_operator() && it.is_due(now);
        let rows = self.coordinator.rows().filter(|row| row.is_to_copy() && !row.reason.is_paused);
        let rows = rows.filter(|row| !row.is_candidate());
        let rows = rows.filter(|row| !(self.defers_automatic_copies && row.is_to_recreate()));
        let due = rows
            .map(|row| &row.table)
            .filter(|table| self.coordinator.copies.get(table).is_none_or(is_due));

        // Tables that wait for a schema come last; the others go by the end of their backoff
        // (`wait.1`).
        let waits = |table| self.schema_before_copy(std::slice::from_ref(table)).is_some();
        Some(self.copy_fk_group(due.min_by_key(|table| {
            (waits(table), self.coordinator.copies.get(table).map(|copy| copy.wait.1))
        })?))
    }

    /// The tables to copy together with `table`: its foreign-key group, and tables that wait for it
    /// at a multi-table DDL, which they could never pass after the copy.
    pub(crate) fn copy_fk_group(&self, table: &TableName) -> Vec<TableName> {
        // An unmarked child cannot be copied over its rows. It is compared afterwards instead.
        let by_keys = self.coordinator.fk_groups_with(|_| false);
        let by_all_keys = self.coordinator.fk_groups();
        // Whether only such an unmarked child's foreign key ties the two tables, so that the
        // partner is not copied with `row`.
        let only_waits = &|row: &TableStream, partner: &TableName| {
            matches!(row.reason.state, TableState::Copy { is_added: false, .. })
                && by_all_keys.neighbours(&row.table).contains(partner)
                && !by_keys.neighbours(&row.table).contains(partner)
        };

        let binds = |row: &&TableStream| {
            row.is_to_copy() || row.reason.state == TableState::AtMultiTableDdl
        };
        let pairs = self.coordinator.rows().filter(binds).flat_map(|row| {
            let bound = row.reason.partners.iter().filter(move |partner| !only_waits(row, partner));
            bound.map(move |partner| (row.table.clone(), partner.clone()))
        });

        let pairs = pairs.filter(|(table, partner)| {
            !self.coordinator.is_candidate(table) && !self.coordinator.is_candidate(partner)
        });

        let partners = FkGroups::new(
            pairs.filter(|(_, it)| self.coordinator.stream_of(it).is_none() && !is_schema(it)),
        );

        let mut fk_group = BTreeSet::from([table.clone()]);

        // Extend the set by partners and by foreign keys in turn, until it stops growing.
        loop {
            let more = by_keys.of(&partners.of(&fk_group));
            if more == fk_group {
                return fk_group
                    .into_iter()
                    .filter(|it| it == table || self.coordinator.target_of(it).is_some())
                    .collect();
            }

            fk_group = more;
        }
    }

    /// The row with which a table resumes unrepaired, or waits for an operator after `error`.
    /// `None` if the repair has already changed rows.
    pub fn without_repair(&self, table: &TableName, error: Option<&Report>) -> Option<TableStream> {
        let row = self
            .coordinator
            .rows
            .get(table)
            .filter(|row| row.is_to_repair() && row.reason.rows == TargetRows::Replicated)?;
        let state = match error {
            None => TableState::Ready,
            Some(error) if error.code == Error::NO_REPAIR => {
                TableState::Refused(Box::new(error.clone()))
            }
            Some(error) => unrepaired(table, error.to_string()),
        };

        Some(row.clone().with_state(state))
    }

    /// Collects what the copy of this group needs: routes, stored definitions and failure counts. A
    /// `CopyOrder` here is an instruction to copy, not a sequence. All its tables must be in the
    /// state `Copy`.
    pub fn copy_order(&self, fk_group: &[TableName]) -> Result<CopyOrder, Report> {
        let with_rows =
            self.coordinator.table_defs.iter().filter(|(_, row)| row.existence != Existence::Gone);

        // The next table of its target replaces the rows of a table that was renamed to an excluded
        // name.
        let known = with_rows
            .filter(|(_, row)| row.renamed_to_excluded.is_none())
            .map(|(table, _)| table)
            .chain(self.coordinator.rows.keys())
            .filter(|it| !self.is_tool_table(it) && !is_schema(it));

        let known = known.cloned().collect();
        let waiting = self.waiting_beside(fk_group);
        let whole_group: Vec<TableName> =
            fk_group.first().into_iter().flat_map(|table| self.copy_fk_group(table)).collect();
        if let Some(table) = self.withheld_in(&whole_group) {
            let why = format!("it waits until {table} is copied or excluded");
            return Err(Error::NotNow(why).into());
        }

        // The tables that are not copied now and keep their rows: the rest of the group, and
        // candidates.
        let complete = whole_group
            .into_iter()
            .chain(self.coordinator.candidates().cloned())
            .filter(|table| !fk_group.contains(table))
            .collect();
        let mut order = CopyOrder {
            tables: Vec::new(),
            complete,
            waiting,
            known,
            new_names: fk_group.iter().filter(|it| self.is_new_name(it)).cloned().collect(),
            n_failures: 0,
            n_refusals: 0,
        };

        for row in fk_group.iter().filter_map(|table| self.coordinator.rows.get(table)) {
            if row.reason.is_paused {
                return Err(Error::NotNow(format!(
                    "it is copied together with {}, which an operator has suspended",
                    row.table
                ))
                .into());
            }

            let target = self
                .coordinator
                .config
                .router
                .route_table(&row.table, self.coordinator.config.source.as_str());
            let target = target.map_err(|error| Report::of(&error, Retry::Never))?;
            let attempts = self.coordinator.copies.get(&row.table);
            order.n_failures = order.n_failures.max(attempts.map_or(0, |it| it.n_failures));
            order.n_refusals =
                order.n_refusals.max(attempts.map_or(0, |it| it.n_refusals.min(MAX_TRIES)));

            let is_known_to_lock = self.coordinator.versions.contains_key(&target.table);
            order.tables.push(DueTable {
                row: row.clone(),
                stored: self
                    .coordinator
                    .table_defs
                    .get(&row.table)
                    .and_then(StoredTableDef::last_replicated),
                joined: if let Some(JoinState::Joined(it)) = attempts.map(|it| &it.membership) {
                    Some(it.clone())
                } else {
                    None
                },
                is_merged: self
                    .coordinator
                    .config
                    .merges
                    .is_known_merged(&target.table, is_known_to_lock),
                target,
                children: self.children_of(&row.table),
            });
        }

        Ok(order)
    }

    /// Whether replication has certainly written no row to the target of an automatic copy.
    fn is_new_name(&self, table: &TableName) -> bool {
        let core = self.coordinator;
        let mark = core.row(table).and_then(|row| row.reason.auto_copy.as_ref());
        let target = core.target_of(table);
        let mut with_rows =
            core.table_defs.iter().filter(|(_, it)| it.existence != Existence::Gone);

        // The first steps of a refused ALTER may have renamed the target table.
        core.config.merges.knows_all_tables()
            && mark.is_some_and(|mark| !mark.recreates)
            && core.table_defs.get(table).is_none_or(|it| it.existence == Existence::Gone)
            && !with_rows.any(|(name, _)| core.target_of(name) == target)
    }

    /// If the group is copied automatically, the other tables whose automatic copy could begin now.
    fn waiting_beside(&self, fk_group: &[TableName]) -> Vec<TableName> {
        let can_begin = |row: &&TableStream| {
            // Another tenant's shard does not refer to the group, and there may be thousands.
            let is_near = !self.coordinator.config.merges.is_sharded
                || fk_group.iter().any(|member| member.schema == row.table.schema);

            row.is_to_recreate()
                && is_near
                && !row.reason.is_paused
                && self.coordinator.target_of(&row.table).is_some()
                && self
                    .coordinator
                    .copies
                    .get(&row.table)
                    .is_none_or(|attempts| !attempts.needs_operator())
                && self.schema_before_copy(std::slice::from_ref(&row.table)).is_none()
        };

        let tables = self.coordinator.rows().filter(can_begin).map(|row| row.table.clone());
        let (members, others): (Vec<TableName>, Vec<TableName>) =
            tables.partition(|table| fk_group.contains(table));

        if members.is_empty() { Vec::new() } else { others }
    }

    /// The replicated tables whose foreign keys reference `parent`, each with the referenced
    /// columns.
    fn children_of(&self, parent: &TableName) -> Vec<(TableName, Vec<String>)> {
        let spelling = Spelling::new(&self.coordinator.config);
        let keys = self.coordinator.existing().flat_map(|(child, table_def)| {
            table_def.foreign_keys.iter().map(move |key| (child, key))
        });

        keys.filter(|(child, key)| {
            spelling.of_table(&key.parent(child)) == *parent
                && self.coordinator.target_of(child).is_some()
        })
        .map(|(child, key)| (child.clone(), key.parent_columns.clone()))
        .collect()
    }

    /// Whether the block-allow list now excludes the name. A tool table stays as long as its schema
    /// is allowed.
    pub(crate) fn has_left_task(&self, name: &TableName) -> bool {
        let rules = &self.coordinator.config.block_allow;
        let follows_schema = is_schema(name) || self.is_tool_table(name);
        let is_allowed = !is_schema(name) && rules.allows_table(name);
        !(is_allowed || (follows_schema && rules.allows_schema(&name.schema)))
    }

    fn is_tool_table(&self, table: &TableName) -> bool {
        self.coordinator
            .config
            .online_ddl
            .as_ref()
            .is_some_and(|it| it.kind_of(table) != dm_rules::online_ddl::TableKind::Real)
    }

    /// Why the table's copy is waiting: it failed, or the shard-DDL lock has not accepted the
    /// table's definition.
    pub fn copy_wait(&self, table: &TableName) -> Option<Wait> {
        let attempts = self.coordinator.copies.get(table)?;
        Some(match (attempts.error.clone().map(Box::new), &attempts.membership) {
            (Some(error), _) if Obstacle::has_code(error.code) => Wait::CopyObstacle {
                yields_to_command: Obstacle::yields_to_command(error.code),
                error,
            },
            (Some(error), _) if error.retry == Retry::Never => Wait::CopyFailed(error),
            (Some(error), _) => Wait::CopyRetry(error),
            (None, JoinState::Joining { reason: None, .. }) => Wait::LockAnswer,
            (None, JoinState::Joining { reason, .. }) => Wait::Lock(reason.clone()),
            (None, JoinState::Rejected { reason, .. }) => Wait::Rejected(reason.clone()),
            (None, JoinState::Out | JoinState::Joined(_)) => return None,
        })
    }

    /// Why the last attempt to copy the table has failed.
    pub fn copy_error(&self, table: &TableName) -> Option<&'a Report> {
        self.coordinator.copies.get(table)?.error.as_ref()
    }

    /// The rows after `table resume` gives up a copy that was refused before it began.
    pub fn without_refused_copy(&self, table: &TableName) -> Option<Vec<TableStream>> {
        self.coordinator.copies.get(table).filter(|attempts| attempts.needs_operator())?;

        let resumed = |member: &TableName| {
            let row = self.coordinator.rows.get(member).filter(|row| {
                matches!(row.reason.state, TableState::Copy { can_resume: true, .. })
            })?;
            let mut row = row.clone().with_state(TableState::Ready);
            row.reason.is_paused &= member != table;
            Some(row)
        };

        self.copy_fk_group(table).iter().map(resumed).collect()
    }
}
