//! Tracks the source's foreign keys as of the binlog position being read. DM needs them to replay
//! actions such as `ON DELETE CASCADE`, and to keep a foreign-key group in one stream.
//!
//! They are part of the children's table definitions. A child may never have a row in the binlog,
//! so the definitions of all tables that may have foreign keys are looked up before the first
//! update or delete.
//!
//! A link may lead into an unmarked table. Its cascade could then change another shard's rows
//! (internals/batches.md, "Cascades into merged tables").

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_ddl::{
    Piece, StatementKind,
    table::{ForeignKey, IndexOn, Table},
};
use dm_fence::Existence;
use dm_model::TableName;
use dm_row::{
    cascade::{Cascades, ChildRows, Link},
    change::{fk_values::FkValuesPlan, shard_ownership::ShardOwnershipPlan},
};
use dm_rules::{
    EventName,
    event_filter::FilterDecision,
    reachability::Reachability,
    shard_marks::{OtherWriters, ShardMarks},
};
use dm_schema::{
    history::{
        ChangesSince, LaterStatement,
        foreign_keys::{self, HistoricalForeignKeys},
        statement_index::only_table,
    },
    table_defs::{SourceTableDef, TableDefState},
};

use super::{
    cascade_basis::CascadeBasis, cursor::Cursor, detached::DetachedTables, parents,
    pending::PendingWork, schemas::Schemas,
};
use crate::{
    engine::{Blocked, Config, Error, RunError, interrupt::Interrupt},
    name_case::Spelling,
    tables::{
        catalog::{Routed, TargetDefState, is_replicated, spec},
        fk_group::{FkGroups, cascades_apart},
        sharing::TargetObject,
    },
};

/// The known child tables, and the cascades derived from their foreign keys.
#[derive(Debug)]
pub(in crate::engine) struct ForeignKeys {
    config: Arc<Config>,
    /// Tables that have foreign keys at some position from here on.
    children: BTreeSet<TableName>,
    /// Tables that may have foreign keys here, and are dropped later.
    dropped: BTreeSet<TableName>,
    /// Schemas that are dropped later. Their tables are only known as the parents of others.
    dropped_schemas: BTreeSet<String>,
    /// Tables whose name, or the name of a column, a DDL of this run has changed.
    renamed: BTreeSet<TableName>,
    /// Tables of which only the keys are certain, not the columns. Valid until a DDL may concern
    /// them.
    looked_up: BTreeMap<TableName, Arc<Table>>,
    /// The version of the table definitions from which `cascades` was made.
    version: Option<u64>,
    /// Present if `cascades` depends on nothing but the tracked definitions and `looked_up`.
    basis: Option<CascadeBasis>,
    cascades: Arc<Cascades>,
    /// The tables that `cascades` connects.
    fk_groups: FkGroups,
    /// The links to unmarked shards, under the names of both the child and the parent.
    unmarked: BTreeMap<TableName, Vec<Arc<Link>>>,
    /// Compiled from `unmarked`, each for one version of the table definitions.
    shard_ownership_plans: BTreeMap<TableName, (u64, Arc<ShardOwnershipPlan>)>,
    /// Compiled from `cascades`, in the same way.
    fk_values_plans: BTreeMap<TableName, (u64, Option<Arc<FkValuesPlan>>)>,
}

impl ForeignKeys {
    pub(in crate::engine) fn new(config: Arc<Config>, children: Vec<TableName>) -> Self {
        Self {
            config,
            children: children.into_iter().collect(),
            dropped: BTreeSet::new(),
            dropped_schemas: BTreeSet::new(),
            renamed: BTreeSet::new(),
            looked_up: BTreeMap::new(),
            version: None,
            basis: None,
            cascades: Arc::default(),
            fk_groups: FkGroups::default(),
            unmarked: BTreeMap::new(),
            shard_ownership_plans: BTreeMap::new(),
            fk_values_plans: BTreeMap::new(),
        }
    }

    /// As of the last [`ForeignKeyResolver::refresh_cascades`].
    pub(in crate::engine) fn cascades(&self) -> &Arc<Cascades> {
        &self.cascades
    }

    /// As of the last [`ForeignKeyResolver::refresh_cascades`].
    pub(in crate::engine) fn fk_groups(&self) -> &FkGroups {
        &self.fk_groups
    }

    /// Whether a cascade leads into a merged table in which no column identifies the shard.
    pub(in crate::engine) fn has_unmarked(&self) -> bool {
        !self.unmarked.is_empty()
    }

    /// `None` unless the table is the parent or the child in such a cascade. The cascades must be
    /// up to date, and the table's definition known.
    pub(in crate::engine) fn shard_ownership(
        &mut self,
        schemas: &Schemas,
        routed: &Routed,
    ) -> Option<Arc<ShardOwnershipPlan>> {
        let links = self.unmarked.get(&routed.source)?;
        let version = schemas.table_defs.version();
        if let Some((_, plan)) =
            self.shard_ownership_plans.get(&routed.source).filter(|(of, _)| *of == version)
        {
            return Some(Arc::clone(plan));
        }

        let provable = links.iter().filter(|link| link.rows == ChildRows::OfParentShard);
        let links =
            Some(provable.cloned().collect::<Vec<_>>()).filter(|links| !links.is_empty())?;
        let table_def = schemas.table_defs.table(&routed.source)?;
        let spec = spec(&self.config, routed, table_def, table_def);

        let plan = Arc::new(ShardOwnershipPlan::new(&spec, &links));
        self.shard_ownership_plans.insert(routed.source.clone(), (version, Arc::clone(&plan)));

        Some(plan)
    }

    /// `None` if the table has no cascades, or if filters omit rows in or below it.
    pub(in crate::engine) fn fk_values(
        &mut self,
        schemas: &Schemas,
        routed: &Routed,
    ) -> Option<Arc<FkValuesPlan>> {
        let table = &routed.source;
        let version = schemas.table_defs.version();
        if let Some((_, plan)) = self.fk_values_plans.get(table).filter(|(of, _)| *of == version) {
            return plan.clone();
        }

        let table_def = schemas.table_defs.table(table)?;
        let spec = spec(&self.config, routed, table_def, table_def);
        let mut tables =
            self.cascades.below(table).into_iter().map(|link| &link.child).chain([table]);
        let plan = if tables.any(|table| self.config.filters_rows_of(table)) {
            None
        } else {
            FkValuesPlan::new(&spec, &self.cascades).map(Arc::new)
        };

        self.fk_values_plans.insert(table.clone(), (version, plan.clone()));
        plan
    }

    pub(in crate::engine) fn children(&self) -> impl Iterator<Item = &TableName> {
        self.children.iter()
    }

    /// Makes the next `refresh_cascades` look up the table's foreign keys, unless its definition is
    /// known.
    pub(in crate::engine) fn look_up_again(&mut self, table: TableName) {
        self.dropped.insert(table);
        (self.version, self.basis) = (None, None);
    }

    /// Finds tables that may have foreign keys at this position but not in the source's current
    /// state. Walks the later DDL backwards, so that renames lead to the names at this position.
    pub(in crate::engine) fn look_ahead(&mut self, later: &[LaterStatement]) {
        let n_before = self.n_candidates();
        for piece in foreign_keys::pieces(later).rev() {
            // A later DROP FOREIGN KEY, or a rename to a known child, marks a child. Other DDL only
            // hides whether the table had keys: DROP TABLE, or an ALTER that both copies and
            // renames it, which loses them in MariaDB and MySQL 5.7 (`may_lose_foreign_keys`).
            // See `tests/cases/differential/regressions/keys_lost_in_a_rename.sql`.
            if foreign_keys::may_drop_key(piece)
                || piece.renamed_to().is_some_and(|to| self.children.contains(&to))
            {
                self.children.extend(piece.target());
            } else if piece.kind() == StatementKind::DropDatabase {
                self.dropped_schemas.extend(piece.database().map(str::to_owned));
            } else if piece.kind() == StatementKind::DropTable
                || piece.may_lose_foreign_keys()
                || piece.renamed_to().is_some_and(|to| {
                    self.dropped.contains(&to) || self.dropped_schemas.contains(&to.schema)
                })
            {
                self.dropped.extend(piece.target());
            }
        }

        self.version = None;
        if self.n_candidates() > n_before {
            self.basis = None;
        }
    }

    /// How many tables and schemas may have foreign keys. The three sets only grow in `look_ahead`,
    /// so a higher sum shows that it has found a new one.
    fn n_candidates(&self) -> usize {
        self.children.len() + self.dropped.len() + self.dropped_schemas.len()
    }

    /// Updates the set of child tables for a DDL piece. Call it before the piece is applied to the
    /// table definitions, because the table's definition may be unknown afterwards.
    pub(in crate::engine) fn note_foreign_keys(&mut self, schemas: &Schemas, piece: &Piece) {
        if let Some(table) = only_table(piece) {
            self.looked_up.remove(&table);
        } else if !self.looked_up.is_empty() {
            self.looked_up.clear();
            self.basis = None;
        }

        self.version = None;
        if piece.kind() == StatementKind::DropDatabase {
            let stays = |table: &TableName| piece.database() != Some(table.schema.as_str());
            self.children.retain(stays);
            self.dropped.retain(stays);
        }

        let Some(table) = piece.target() else { return };

        if piece.renamed_to().is_some() || piece.renamed_columns().next().is_some() {
            self.renamed.extend(piece.renamed_to().into_iter().chain([table.clone()]));
        }
        self.dropped.remove(&table);

        let was_listed = self.children.remove(&table);
        let had_keys =
            schemas.table_defs.table(&table).map_or(was_listed, |it| !it.foreign_keys.is_empty());
        if piece.kind() != StatementKind::DropTable && (had_keys || piece.adds_foreign_key()) {
            self.children.insert(piece.renamed_to().unwrap_or(table));
        }
    }

    /// The table definition with the foreign keys that its table had at this position.
    ///
    /// They come from the answer if the later DDL can be undone, and otherwise, as after a later
    /// DROP FOREIGN KEY, from the target table. Fails if cascades are replayed and the target was
    /// evidently created without the keys.
    pub(in crate::engine) fn with_foreign_keys(
        &self,
        cursor: &Cursor,
        schemas: &Schemas,
        routed: &Routed,
        table_def: &Table,
        answer: &SourceTableDef,
        target: Option<&Table>,
    ) -> Result<Arc<Table>, RunError> {
        // After a later `DROP TABLE t; CREATE TABLE t …`, `children` may list `t` for the new
        // table's keys. The source no longer shows those of the old one (`Hidden`).
        let is_other_table =
            answer.table_history.is_dropped && answer.foreign_keys == HistoricalForeignKeys::Hidden;
        let had_keys = self.children.contains(&routed.source) && !is_other_table;
        let foreign_keys = match (answer.foreign_keys.known(target), target) {
            (Some(keys), _) => keys.to_vec(),
            // The target has no keys, or fewer than the source certainly had, so it cannot supply
            // the dropped ones.
            (_, Some(target))
                if !answer.foreign_keys.may_be_those_of(target)
                    && had_keys
                    && self.config.cascades =>
            {
                let table = routed.source.clone();
                return Err(cursor.error(&match &answer.foreign_keys {
                    // A later `DROP CONSTRAINT c`, for example, does not say whether `c` was a
                    // foreign key.
                    HistoricalForeignKeys::MayBeDropped { uncertain, .. } => {
                        let names: BTreeSet<&str> =
                            uncertain.iter().filter_map(|key| key.name.as_deref()).collect();
                        Error::ConstraintUnknown {
                            table,
                            names: names.into_iter().collect::<Vec<_>>().join(" or "),
                        }
                    }
                    _ => Error::ForeignKeysUnknown { table },
                }));
            }
            (_, Some(target)) => {
                let keys = target
                    .foreign_keys
                    .iter()
                    .map(|key| self.in_source_names(cursor, schemas, routed, key, answer));
                keys.collect::<Result<_, _>>()?
            }
            (_, None) => Vec::new(),
        };

        Ok(Arc::new(Table { foreign_keys, ..table_def.clone() }))
    }

    /// Translates a foreign key of the target table to source names: with a route from `shop` to
    /// `dw`, `REFERENCES dw.users` becomes `shop.users`. An unknown parent is an error only if DM
    /// must replay cascades.
    fn in_source_names(
        &self,
        cursor: &Cursor,
        schemas: &Schemas,
        child: &Routed,
        key: &ForeignKey,
        answer: &SourceTableDef,
    ) -> Result<ForeignKey, RunError> {
        let target = key.parent(&child.target);
        let mut key = key.clone();
        let routed = schemas.catalog.shards_of(&target).map(|routed| &routed.source);
        let seen = schemas.table_defs.tables().map(|(name, _)| name).chain(routed);
        let database = &child.source.schema;
        let parent = match parents::source_of(&target, database, seen, &answer.later, &self.config)
        {
            Some(parent) => parent,
            None if self.config.cascades && key.changes_rows() => {
                return Err(cursor
                    .error(&Error::ParentUnknown { table: child.source.clone(), parent: target }));
            }
            // Without cascades the key only orders DDLs, by target names. Any table routed to the
            // parent will do.
            None => {
                let same_name = key.parent(&child.source);
                let shards = schemas.catalog.shards_of(&target).map(|routed| routed.source.clone());
                let leads_there = |table: &TableName| {
                    schemas.target_of(table).is_ok_and(|to| to.as_ref() == Some(&target))
                };

                [same_name]
                    .into_iter()
                    .chain(shards)
                    .find(leads_there)
                    .unwrap_or_else(|| target.clone())
            }
        };

        key.set_parent(&child.source, &parent);

        Ok(key)
    }

    /// The target's keys cannot be read while a DDL there gives a new name to their parent or to
    /// its columns.
    pub(in crate::engine) fn renamed_parent(
        &self,
        schemas: &Schemas,
        pending: &PendingWork,
        child: &TableName,
    ) -> Option<Blocked> {
        schemas
            .table_defs
            .answer_of(child)
            .filter(|answer| self.config.cascades && answer.foreign_keys.needs_target())?;

        let target_of = |table: &TableName| schemas.target_name(table);
        let child = target_of(child)?;
        let TargetDefState::Known(Some(table_def)) = schemas.catalog.target(&child) else {
            return None;
        };

        let is_running = |table: &TableName| pending.changes_any(&schemas.catalog.uses(table));
        let mut parents = table_def.foreign_keys.iter().map(|key| key.parent(&child));
        let is_renamed = |parent: &TableName| {
            self.renamed.iter().any(|renamed| target_of(renamed).as_ref() == Some(parent))
        };

        parents.find(|parent| is_running(parent) && is_renamed(parent)).map(Blocked::Ddl)
    }
}

/// Looks up the child tables that are still unknown, and derives the cascades from their foreign
/// keys.
pub(in crate::engine) struct ForeignKeyResolver<'a> {
    pub(in crate::engine) config: &'a Config,
    pub(in crate::engine) cursor: &'a Cursor,
    pub(in crate::engine) detached: &'a DetachedTables,
    pub(in crate::engine) pending: &'a PendingWork,
    pub(in crate::engine) schemas: &'a mut Schemas,
    pub(in crate::engine) foreign_keys: &'a mut ForeignKeys,
}

impl ForeignKeyResolver<'_> {
    /// These tables and all that have to stay in one stream with them, as of the DDL that is being
    /// read.
    pub(in crate::engine) fn fk_group(
        &mut self,
        tables: &[TableName],
    ) -> Result<BTreeSet<TableName>, Interrupt> {
        // `parent_keys`: the target checks foreign keys itself. `cascades`: DM replays their
        // actions.
        if self.config.parent_keys {
            return Ok(
                FkGroups::by_foreign_keys(self.config, self.schemas.table_defs.tables()).of(tables)
            );
        }

        if self.config.cascades {
            let refreshed = self.refresh_cascades();
            // Do not store the looked-up definitions: under the DDL's sequence number they would
            // count as its result.
            self.schemas.table_defs.take_unsaved();
            refreshed?;
        }

        Ok(self.foreign_keys.fk_groups.of(tables))
    }

    /// Brings [`ForeignKeys::cascades`] up to date.
    pub(in crate::engine) fn refresh_cascades(&mut self) -> Result<(), Interrupt> {
        self.schemas.take_stored_table_defs(self.cursor);
        if self.foreign_keys.version == Some(self.schemas.table_defs.version()) {
            return Ok(());
        }

        self.foreign_keys.fk_values_plans.clear();
        let touched = self.schemas.table_defs.take_touched();
        if self.keeps_graph(&touched) {
            touched.iter().for_each(|table| self.update_links(table));
        } else {
            self.foreign_keys.basis = None;
            self.derive_cascades()?;
        }

        self.foreign_keys.version = Some(self.schemas.table_defs.version());

        Ok(())
    }

    /// Whether the same foreign keys cascade as before these tables changed.
    fn keeps_graph(&self, touched: &BTreeSet<TableName>) -> bool {
        let ForeignKeys { basis: Some(basis), children, dropped, .. } = &*self.foreign_keys else {
            return false;
        };
        touched.iter().all(|table| {
            let table_def = self.schemas.table_defs.table(table);
            let needs_lookup =
                table_def.is_none() && (children.contains(table) || dropped.contains(table));
            let holds =
                |target: TableName| !needs_lookup && basis.holds_with(table, &target, table_def);
            self.schemas.target_of(table).is_ok_and(|target| target.is_none_or(holds))
        })
    }

    /// Gives the links of `child` its current definition.
    fn update_links(&mut self, child: &TableName) {
        let Some(table_def) = self.schemas.table_defs.table(child) else { return };
        for new in Link::all(child, table_def) {
            let parent = Spelling::new(self.config).of_table(&new.parent);
            for link in Arc::make_mut(&mut self.foreign_keys.cascades).links_mut(&parent, child) {
                link.table_def = Arc::clone(&new.table_def);
                link.comparisons = comparisons(self.config, link);
            }
        }
    }

    /// Derives the cascades from all tables.
    fn derive_cascades(&mut self) -> Result<(), Interrupt> {
        let keys = &*self.foreign_keys;
        let is_unknown = |table: &&TableName| {
            self.schemas.table_defs.table(table).is_none() && !keys.looked_up.contains_key(table)
        };
        let unknown: Vec<TableName> =
            keys.children.union(&keys.dropped).filter(is_unknown).cloned().collect();

        // Request all lookups before waiting for any.
        let mut waits_for = None;
        for table in unknown {
            if let Some(blocked) =
                self.foreign_keys.renamed_parent(self.schemas, self.pending, &table)
            {
                waits_for = Some(blocked);
                continue;
            }
            match self.look_up(&table) {
                Err(Interrupt::Wait(blocked)) => waits_for = Some(blocked),
                other => other?,
            }
        }

        if let Some(blocked) = waits_for {
            return Err(blocked.into());
        }

        let links = self.links()?;

        // DROP DATABASE does not name its tables, so they are discovered as parents. They may be
        // children too: repeat until no new one appears.
        let n_dropped = self.foreign_keys.dropped.len();
        let keys = &mut *self.foreign_keys;
        let parents = links
            .iter()
            .map(|link| &link.parent)
            .filter(|it| keys.dropped_schemas.contains(&it.schema));
        keys.dropped.extend(parents.cloned());

        if keys.dropped.len() > n_dropped {
            return self.derive_cascades();
        }

        let is_ours = |link: &Link| {
            self.config.merges.others.reachability_of(&link.target) == Reachability::None
        };
        let needs_no_lookup = keys.dropped_schemas.is_empty() && links.iter().all(is_ours);
        let basis = needs_no_lookup.then(|| CascadeBasis::of(&links)).flatten();

        let links = self.with_child_rows(links)?;
        self.foreign_keys.shard_ownership_plans.clear();
        self.foreign_keys.unmarked.clear();
        for link in links.iter().filter(|link| link.is_unmarked()).cloned().map(Arc::new) {
            for table in BTreeSet::from([&link.child, &link.parent]) {
                self.foreign_keys
                    .unmarked
                    .entry(table.clone())
                    .or_default()
                    .push(Arc::clone(&link));
            }
        }

        let acting = links.iter().filter(|link| {
            is_replicated(self.config, &link.parent)
                && !self.detached.is_candidate(&link.parent)
                && !cascades_apart(self.config, &link.child, &link.parent)
        });
        self.foreign_keys.fk_groups =
            FkGroups::new(acting.map(|link| (link.child.clone(), link.parent.clone())));
        self.foreign_keys.cascades = Arc::new(Cascades::new(links));
        self.foreign_keys.basis = if self.foreign_keys.has_unmarked() { None } else { basis };

        Ok(())
    }

    /// Derives the foreign keys of one possible child table. Returns `Wait` while a query or a DDL
    /// on its target is outstanding; the event is then handled again.
    fn look_up(&mut self, table: &TableName) -> Result<(), Interrupt> {
        // A stored definition would make a member of the table.
        if self.detached.is_candidate(table) || self.schemas.is_unlogged(table) {
            return Ok(());
        }

        let Some(routed) = self.schemas.replicated(self.cursor, table)? else { return Ok(()) };
        let TableDefState::Answered(answer) = self.schemas.table_defs.state_of(table) else {
            return Err(self.schemas.ask_source(self.cursor, table).into());
        };

        // A later CREATE TABLE IF NOT EXISTS leaves open whether the table exists here. It may if
        // there is no complete table list (`is_listed`), if the list names it, or if this stream
        // does not track it.
        let may_exist = || {
            !self.config.merges.is_listed
                || self.schemas.table_defs.existence_without_def(table).is_some()
                || !self.detached.applies(table, self.cursor.number())
        };

        // The children were listed earlier, and this stream may have started after a DROP.
        let is_gone = answer.now.is_none()
            && matches!(answer.since, ChangesSince::Unchanged)
            && self.schemas.table_defs.existence_without_def(table).is_none_or(Existence::is_over)
            && self.config.merges.is_listed;

        // A table that does not exist here gets no keys. Otherwise it would count as feeding its
        // target.
        if is_gone
            || answer.table_history.is_created_later
            || (answer.table_history.may_be_created_later && !may_exist())
        {
            self.keep_looked_up(table, Arc::default());
            return Ok(());
        }

        // The current source definition is valid here if no DDL has changed its columns since.
        // Otherwise, and for dropped indexes or foreign keys, consult the target table, which has
        // not seen the later DDL.
        let is_unchanged = matches!(answer.since, ChangesSince::Unchanged);
        let certain = if is_unchanged { answer.now.as_ref() } else { None };
        let mut target = None;
        if certain.is_none()
            || answer.foreign_keys.needs_target()
            || answer.table_history.changes_keys()
        {
            if self.pending.changes_any(&routed.uses) {
                return Err(Blocked::Ddl(routed.target.clone()).into());
            }
            target = self.schemas.target_table_def(&routed.target)?;
        }

        let certain = certain.map(|now| Table {
            indexes: answer.table_history.keys(now, target.as_deref()),
            ..now.clone()
        });
        let table_def = match certain.as_ref().or(target.as_deref()) {
            Some(table_def) => self.foreign_keys.with_foreign_keys(
                self.cursor,
                self.schemas,
                &routed,
                table_def,
                &answer,
                target.as_deref(),
            )?,
            // The table does not exist at this position.
            None => Arc::default(),
        };

        if certain.is_some() {
            self.schemas.table_defs.learn(table, table_def, self.cursor.number());
        } else {
            self.keep_looked_up(table, table_def);
        }

        Ok(())
    }

    /// Keeps a definition only for its foreign keys. Discards the answer, which is not valid for
    /// later rows, and the cached route, which would count as evidence that the table exists.
    fn keep_looked_up(&mut self, table: &TableName, table_def: Arc<Table>) {
        self.schemas.table_defs.forget(table);
        self.schemas.catalog.source_gone(table);
        self.foreign_keys.looked_up.insert(table.clone(), table_def);
    }

    /// The keys of all replicated tables, with their routes and filters.
    fn links(&mut self) -> Result<Vec<Link>, RunError> {
        let looked_up = self
            .foreign_keys
            .looked_up
            .iter()
            .filter(|(name, _)| self.schemas.table_defs.table(name).is_none());
        let tables =
            self.schemas.table_defs.tables().chain(looked_up.map(|(name, table)| (name, &**table)));
        let all: Vec<Link> = tables
            .filter(|(name, _)| !self.detached.is_candidate(name))
            .flat_map(|(name, table)| {
                Link::all(name, &self.config.ignored_columns.of(name).masked(table))
            })
            .collect();

        let mut links = Vec::new();
        for mut link in all {
            let Some(routed) = self.schemas.replicated(self.cursor, &link.child)? else { continue };
            link.parent = Spelling::new(self.config).of_table(&link.parent);

            if link.key.parent_columns.is_empty() {
                link.key.parent_columns =
                    self.primary_key(&link.parent).unwrap_or_else(|| link.key.columns.clone());
            }

            let keeps = |event| {
                matches!(
                    self.config.event_filter.evaluate_dml(&routed.source, event),
                    FilterDecision::Keep
                )
            };

            let deletes = keeps(EventName::Delete);
            let updates = keeps(EventName::Update);
            links.push(Link {
                comparisons: comparisons(self.config, &link),
                target: routed.target.clone(),
                shard: routed.extracted.clone(),
                deletes,
                updates,
                ..link
            });
        }

        Ok(links)
    }

    /// What `REFERENCES parent` without columns means in MySQL 9; 8.4 refuses it. In MariaDB it
    /// means columns of the same names. See `references_without_columns_means_the_primary_key` and
    /// `references_without_columns_means_the_same_names` in `tests/cases/servers/behaviour.txt`.
    fn primary_key(&self, table: &TableName) -> Option<Vec<String>> {
        if self.config.flavor != dm_model::Flavor::MySql {
            return None;
        }

        let key = self.schemas.table_defs.table(table)?.primary_key()?;
        let name =
            |on: &IndexOn| if let IndexOn::Column(name) = on { Some(name.clone()) } else { None };
        key.parts.iter().map(|part| name(&part.on)).collect()
    }

    /// Finds the links whose cascade could reach another shard's rows: the child shares its
    /// target table, and no extracted column (a source, schema or table name added by the route)
    /// distinguishes its rows.
    fn with_child_rows(&mut self, mut links: Vec<Link>) -> Result<Vec<Link>, Blocked> {
        let merges = &self.config.merges;

        // Collect each child's extracted columns, and ask whether other sources write to its
        // target.
        let mut marks = ShardMarks::default();
        let mut waits_for = None;

        for link in &links {
            marks.add(&link.child, &link.target, &link.shard);
            let object = TargetObject::Table(link.target.clone());
            if self.schemas.sharing.is_unknown(&merges.others, &object) {
                self.schemas.ask_sharing(&object);
                waits_for = Some(Blocked::OtherSources(object));
            }
        }

        if let Some(blocked) = waits_for {
            return Err(blocked);
        }

        // Find all tables of this source that are routed to the children's targets.
        let mut shards: BTreeMap<TableName, Vec<&TableName>> =
            links.iter().map(|link| (link.target.clone(), Vec::new())).collect();
        let unknown = self.schemas.table_defs.without_table_def().map(|(name, _)| name);
        for table in self
            .schemas
            .table_defs
            .tables()
            .map(|(name, _)| name)
            .chain(unknown)
            .take_while(|_| !links.is_empty())
        {
            if let Some(all) =
                self.schemas.target_name(table).and_then(|target| shards.get_mut(&target))
            {
                all.push(table);
            }
        }

        // For each foreign key of a target table: the parents in this source, by their targets.
        let mut parents: BTreeMap<_, BTreeMap<_, BTreeSet<_>>> = BTreeMap::new();
        let foreign_key = |link: &Link| (link.target.clone(), link.key.columns.clone());
        for link in &links {
            let by_target = parents.entry(foreign_key(link)).or_default();
            let target = self.schemas.target_name(&link.parent);
            by_target.entry(target).or_default().insert(link.parent.clone());
        }

        for link in &mut links {
            let others = OtherWriters {
                in_this_source: merges.was_merged_at_start(&link.target)
                    || shards[&link.target].iter().any(|table| **table != link.child),
                in_other_sources: self
                    .schemas
                    .sharing
                    .with_others(&merges.others, &TargetObject::Table(link.target.clone()))
                    .then_some(&merges.others),
            };
            if marks.distinguish(&self.config.router, &link.child, &link.target, others) {
                continue;
            }

            link.rows = match parents[&foreign_key(link)].iter().collect::<Vec<_>>()[..] {
                _ if self.detached.is_candidate(&link.parent) => ChildRows::OfAnyShard,
                [(Some(parent), shards)] if is_merged_alike(self.config, link, parent, shards) => {
                    ChildRows::OfParentShard
                }
                _ => ChildRows::OfAnyShard,
            };
        }

        // The next DDL has to ask again.
        self.schemas.sharing.forget();

        Ok(links)
    }
}

/// Whether the target table `parent` gets the parent rows of every source that writes the link's
/// children. `shards` are its tables in this source.
fn is_merged_alike(
    config: &Config,
    link: &Link,
    parent: &TableName,
    shards: &BTreeSet<TableName>,
) -> bool {
    let merges = &config.merges;
    let is_merged = shards.len() > 1
        || merges.was_merged_at_start(parent)
        || merges.others.reachability_of(parent) != Reachability::None;
    let others_follow = merges.others.rules().iter().all(|other| {
        other.router.reachability_of(parent, &other.allowed)
            >= other.router.reachability_of(&link.target, &other.allowed)
    });

    is_merged && others_follow && config.router.reference_role(&link.parent).is_none()
}

/// If a key column has another collation in the target, cascades must still compare as the source
/// does.
fn comparisons(config: &Config, link: &Link) -> Vec<Option<(String, String)>> {
    link.key
        .columns
        .iter()
        .map(|column| config.translator.comparison_of_key(&link.child, &link.table_def, column))
        .collect()
}
