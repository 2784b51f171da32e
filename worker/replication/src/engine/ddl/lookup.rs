//! The lookup stage: fetches what a DDL depends on and the task has not seen yet. This covers the
//! table that it alters, renames or copies with LIKE, implicit indexes of foreign keys, the
//! database's default charset, and the storage engine of a table that gets foreign keys.
//!
//! All are needed as of the DDL's binlog position. They are derived from the source's current
//! definition and the DDL logged since. If that fails, the table gets an [`Uncertainty`], which
//! stops the run only if the target would execute a guess.
//!
//! A method returns `Blocked` while a lookup or an earlier DDL is outstanding; the event is then
//! handled again.
//!
//! `Uncertainty::Translation` stops the run at the DDL. `Uncertainty::Result` lets it execute, but
//! leaves the table's definition unknown, to be looked up at its next row. A table name with an
//! empty table part stands for a database's defaults.

mod ignored_drops;
mod lost_foreign_keys;
mod sharing;

use std::{collections::BTreeMap, sync::Arc};

use dm_ddl::{
    ForeignKeySupport, Piece, StatementKind, Treatment,
    create_table::{CreateTable, Element},
    statement::{Body, TableRole},
    table::Table,
    tracker::Tracker,
};
use dm_fence::{Existence, StreamId};
use dm_model::{Flavor, TableName};
use dm_schema::{
    ddl_findings::{DdlFindings, Uncertainty, UnnamedEngine},
    history::{
        keys::lead_apart,
        table_history::{inherits_charset, names_charset},
    },
    table_defs::FOREIGN_KEYS_CHANGED,
    without_extracted_columns,
};
use dm_translate::{Product, Translator};

use super::{
    existing::ExistenceLookup,
    parse::{DdlEvent, DdlObjects},
};
use crate::{
    engine::{
        Blocked, Config,
        state::{Cursor, DetachedTables, ForeignKeys, PendingWork, Schemas},
    },
    tables::catalog::Route,
};

/// The lookup stage. It leaves its results in [`Schemas`].
///
/// For example, a task without a full copy reads `ALTER TABLE t MODIFY c TEXT` before any row of
/// `t`. To translate it, the definition of `t` before the ALTER must be derived first.
pub(super) struct DdlLookup<'a> {
    pub(super) config: &'a Config,
    /// The reader's position. Its `number` counts source transactions; one `was_committed` if an
    /// earlier run applied it.
    pub(super) cursor: &'a Cursor,
    /// Whether this is the main stream or a catch-up stream, and which DDLs an earlier one began.
    pub(super) detached: &'a DetachedTables,
    /// Earlier DDLs that the target has not finished.
    pub(super) pending: &'a PendingWork,
    pub(super) foreign_keys: &'a ForeignKeys,
    pub(super) schemas: &'a mut Schemas,
}

impl DdlLookup<'_> {
    /// Fails if the DDL names or drops a table that lacks deferred indexes. Their names and columns
    /// may change, and the target's definition is no evidence without them.
    pub(super) fn wait_for_indexes(&self, named: &DdlObjects) -> Result<(), Blocked> {
        let deferred = &self.schemas.deferred_indexes;
        if deferred.is_empty() || self.cursor.numbering.was_committed(self.cursor.number()) {
            return Ok(());
        }

        let dropped = named
            .schema
            .as_ref()
            .filter(|(kind, _)| *kind == StatementKind::DropDatabase)
            .map(|(_, it)| it);
        let known = self
            .schemas
            .table_defs
            .tables()
            .map(|(table, _)| table)
            .filter(|it| Some(&it.schema) == dropped);

        let tables = named.tables.iter().chain(&named.loose_parents).chain(known);
        let targets: Vec<TableName> =
            tables.filter_map(|table| self.schemas.target_name(table)).collect();
        let schema = dropped.and_then(|schema| self.config.router.route_schema(schema).ok());

        // Either server may ignore the letter case of names.
        let is_same = |one: &str, other: &str| one.to_lowercase() == other.to_lowercase();
        let is_named = |table: &&TableName| {
            schema.as_ref().is_some_and(|schema| is_same(schema, &table.schema))
                || targets.iter().any(|target| {
                    is_same(&target.table, &table.table) && is_same(&target.schema, &table.schema)
                })
        };

        deferred.iter().find(is_named).map_or(Ok(()), |table| Err(Blocked::Indexes(table.clone())))
    }

    /// Succeeds once it is known whether other sources write to the targets of the DDL.
    pub(super) fn wait_for_sharing(&mut self, event: &DdlEvent<'_>) -> Result<(), Blocked> {
        self.unknown_sharing(event).map_or(Ok(()), |object| Err(Blocked::OtherSources(object)))
    }

    /// Succeeds once everything else that the planner needs is known. Until then it requests what
    /// is missing.
    pub(super) fn complete(&mut self, event: &DdlEvent<'_>) -> Result<(), Blocked> {
        // In order: the source's definitions, and whether the merged target table of a new shard
        // exists already.
        let blocked =
            self.learn_before_ddl(event).or_else(|| self.unknown_target_of_new_shard(event));
        blocked.map_or(Ok(()), Err)
    }

    /// Returns what the event must wait for, and is called again after the wait. Parse and routing
    /// errors are reported later.
    fn learn_before_ddl(&mut self, event: &DdlEvent<'_>) -> Option<Blocked> {
        let transaction = self.cursor.number();

        // Run only once per DDL: a later stage may wait for another answer about the table, which
        // must not be discarded.
        if self.schemas.table_defs.found.complete_for == Some(transaction) {
            return None;
        }

        self.schemas.table_defs.found = DdlFindings::default();

        // Nothing is needed if an earlier run has stored the DDL's result, or if the statement of
        // an online schema change tool was rewritten, which does its own lookups.
        if self.schemas.table_defs.is_stored(transaction) || event.rewritten.is_some() {
            return None;
        }

        let statement = event.parsed.as_ref().ok().filter(|it| it.treatment() == Treatment::Ddl)?;

        // Except for RENAME TABLE and IF EXISTS, only the last piece is examined: its lookups cover
        // the earlier ones.
        let mut pieces = event.pieces().ok()?.to_vec();
        if let Err(blocked) = self.learn_missing_tables(&pieces) {
            return Some(blocked);
        }

        pieces.retain(|piece| {
            piece
                .target()
                .is_none_or(|table| !self.schemas.table_defs.found.missing_tables.contains(&table))
        });

        if statement.kind == StatementKind::RenameTable {
            let learned = self
                .learn_renamed_views(&pieces)
                .and_then(|()| self.learn_renamed_children(&pieces));
            if learned.is_ok() {
                self.schemas.table_defs.found.complete_for = Some(transaction);
                pieces
                    .iter()
                    .filter_map(Piece::target)
                    .for_each(|table| self.schemas.table_defs.forget_answer(&table));
            }

            return learned.err();
        }

        // Ignore the DROP TABLE piece of a table that is converted to a partition.
        pieces.retain(|piece| {
            statement.kind != StatementKind::AlterTable || piece.kind() != StatementKind::DropTable
        });

        let piece = pieces.pop()?;
        let table = piece.target().filter(|table| self.is_replicated(table))?;
        let like =
            piece.tables().find(|(role, _)| *role == TableRole::LikeSource).map(|(_, name)| name);
        let learned = match (&statement.body, &like) {
            // The target table already reflects this statement.
            _ if self.cursor.numbering.was_committed(transaction) => Ok(()),
            (Body::AlterTable(_) | Body::CreateIndex { .. } | Body::DropIndex { .. }, _) => self
                .learn_named_default(&table, &piece)
                .and_then(|()| self.learn_table(&table, &piece))
                .and_then(|()| self.learn_implicit_keys(&table, &piece)),
            (Body::CreateTable(create), Some(like)) => self
                .learn_table(like, &piece)
                .and_then(|()| self.check_is_new(&table, create, &piece)),
            (Body::CreateTable(create), None) => self
                .learn_schema(&table, create)
                .and_then(|()| self.check_is_new(&table, create, &piece)),
            _ => Ok(()),
        };

        let mut learned = learned.and_then(|()| self.learn_engine(&table, &piece));

        // MariaDB may ignore the DROP CONSTRAINT of a foreign key in an ALTER that copies the
        // table. See `tests/cases/differential/regressions/ignored_drop_constraint.sql`.
        if !self.cursor.numbering.was_committed(transaction) {
            learned = learned.and_then(|()| self.learn_ignored_drops(&table, &piece, event));
        }

        // An `ALTER TABLE … RENAME TO` that copies the table may lose foreign keys in the source.
        // With `binlog skip` or `replace` (`instead`), the operator vouches that it did not.
        if event.instead.is_none() && !self.cursor.numbering.was_committed(transaction) {
            learned = learned.and_then(|()| self.learn_lost_foreign_keys(&table, &piece));
        }

        if learned.is_ok() {
            self.schemas.table_defs.found.complete_for = Some(transaction);
            // The answers are about this position, and must not be used for later ones.
            for asked in [TableName::new(table.schema.as_str(), ""), table].iter().chain(&like) {
                self.schemas.table_defs.forget_answer(asked);
            }
        }

        learned.err()
    }

    fn is_replicated(&self, table: &TableName) -> bool {
        self.schemas.target_name(table).is_some()
    }

    /// Finds the tables of MariaDB's `ALTER TABLE IF EXISTS` or `RENAME TABLE IF EXISTS` that the
    /// task or the target lacks. The planner omits their pieces: they could change a table of the
    /// user, and MySQL and TiDB have no such syntax. See
    /// `tests/cases/differential/regressions/guarded_rename_into_mysql.sql`.
    fn learn_missing_tables(&mut self, pieces: &[Piece]) -> Result<(), Blocked> {
        let transaction = self.cursor.number();

        // The target may already reflect this statement.
        if self.cursor.numbering.was_committed(transaction) || self.detached.was_begun(transaction)
        {
            return Ok(());
        }

        let new_names: Vec<TableName> = pieces.iter().filter_map(Piece::renamed_to).collect();
        for table in
            pieces.iter().filter(|piece| piece.may_find_no_table()).filter_map(Piece::target)
        {
            let may_be_missing = !self.is_known_to_exist(&table) && !new_names.contains(&table);
            if may_be_missing
                && self.is_replicated(&table)
                && (self.is_not_the_tasks(&table) || self.table_in_target(&table)?.is_none())
            {
                self.schemas.table_defs.found.missing_tables.push(table);
            }
        }

        Ok(())
    }

    /// Derives the table's definition before the DDL, unless it is known. A failure is recorded as
    /// an [`Uncertainty`] only if the translation needs the definition.
    fn learn_table(&mut self, table: &TableName, piece: &Piece) -> Result<(), Blocked> {
        if self.schemas.table_defs.table(table).is_some() {
            return Ok(());
        }
        let Ok(Route::To(routed)) = self.schemas.route(table) else { return Ok(()) };

        // The target's definition is evidence only after earlier DDL on it has finished. Extracted
        // columns, which a route adds, are removed from it because the source lacks them.
        if self.pending.is_postponed(self.cursor, &routed) {
            return Err(Blocked::Ddl(routed.target.clone()));
        }

        let target = self
            .schemas
            .target_table_def(&routed.target)?
            .map(|it| without_extracted_columns(&it, &routed.extracted));

        let answer = self.schemas.answer_from(
            self.cursor,
            table,
            self.cursor.stream.transaction_location(),
        )?;

        // Likewise wait for a running DDL that renames a parent table or its columns: it changes
        // the target's keys.
        if let Some(blocked) = self.foreign_keys.renamed_parent(self.schemas, self.pending, table) {
            return Err(blocked);
        }

        let found = answer
            .columns_and_keys(table, target.as_ref(), self.config.history_settings())
            .and_then(|table_def| {
                let with_keys = table_def.map(|table_def| {
                    self.foreign_keys.with_foreign_keys(
                        self.cursor,
                        self.schemas,
                        &routed,
                        &table_def,
                        &answer,
                        target.as_ref(),
                    )
                });
                with_keys.transpose().map_err(|_| FOREIGN_KEYS_CHANGED.to_owned())
            });

        // If an earlier run has begun the ALTER, the target may show indexes that the ALTER itself
        // added. Then ask only whether row values, rather than indexes too, depend on the missing
        // definition.
        let is_begun = self.detached.was_begun(self.cursor.number());
        let needs = if is_begun {
            Translator::needs_table_def_for_rows
        } else {
            Translator::needs_table_def
        };

        match found {
            Ok(Some(table_def)) => self.keep_for_ddl(table.clone(), table_def),
            Err(why)
                if target.is_some_and(|target| needs(&self.config.translator, piece, &target)) =>
            {
                self.schemas
                    .table_defs
                    .found
                    .uncertainties
                    .insert(table.clone(), Uncertainty::Translation(why));
            }
            // The table did not exist, or the DDL can be translated without its definition.
            Ok(None) | Err(_) => {}
        }

        Ok(())
    }

    /// Infers from the source's later indexes whether the piece replaced an implicit index: one
    /// that the server created for `FOREIGN KEY (a)` and silently drops at `ADD KEY (a, b)` (MySQL
    /// manual, "FOREIGN KEY Constraints"). The result is not stored, but looked up again after a
    /// restart.
    fn learn_implicit_keys(&mut self, table: &TableName, piece: &Piece) -> Result<(), Blocked> {
        let Some(before) = self.schemas.table_defs.table(table) else { return Ok(()) };

        // Each variant is a guess about which indexes are implicit. The choice matters only if the
        // variants have different indexes after the piece (`lead_apart`).
        let variants = before.variants_before(piece);
        if variants.len() < 2 || !lead_apart(&variants, piece) {
            return Ok(());
        }

        // Whether the generated name of a new index, such as `a` or `a_2`, depends on the guess.
        let has_open_names = before.leaves_key_names_open(piece);
        let answer = self.schemas.answer_from(
            self.cursor,
            table,
            self.cursor.stream.transaction_location(),
        )?;

        match answer.table_history.likeliest(&variants) {
            Some(variant) => self.schemas.table_defs.learn_before_ddl(
                table.clone(),
                Arc::new(variant.clone()),
                None,
            ),
            None if has_open_names => {
                let why = "it adds a key without a name, and the source no longer shows whether \
                           that has replaced the key of a foreign key";
                self.schemas
                    .table_defs
                    .found
                    .uncertainties
                    .insert(table.clone(), Uncertainty::Translation(why.to_owned()));
            }
            None => {}
        }

        Ok(())
    }

    /// Finds the views of a RENAME TABLE that the source has since dropped or renamed again.
    fn learn_renamed_views(&mut self, pieces: &[Piece]) -> Result<(), Blocked> {
        if self.cursor.numbering.was_committed(self.cursor.number()) {
            return Ok(());
        }

        // Whether each name that an earlier piece has assigned is a view's.
        let mut new_names = BTreeMap::new();
        for (from, to) in pieces.iter().filter_map(|piece| piece.target().zip(piece.renamed_to())) {
            let is_view = match new_names.remove(&from) {
                Some(is_view) => is_view,
                None if self.is_known_to_exist(&from) || !self.is_replicated(&from) => false,
                None => {
                    let answer = self.schemas.answer_from(
                        self.cursor,
                        &from,
                        self.cursor.stream.transaction_location(),
                    )?;
                    // DROP VIEW IF EXISTS may name a table, so the target must agree.
                    self.schemas.views.is_view(&answer.trace)
                        && self.table_in_target(&from)?.is_none()
                }
            };

            new_names.insert(to.clone(), is_view);
            self.schemas.table_defs.found.renamed_views.extend(is_view.then_some((from, to)));
        }

        Ok(())
    }

    /// Looks up renamed child tables, because generated foreign key names (`t_ibfk_1`) change with
    /// the table name (MySQL manual, "RENAME TABLE Statement"). MySQL and MariaDB targets rename
    /// them correctly, unless a route changes the table name.
    fn learn_renamed_children(&mut self, pieces: &[Piece]) -> Result<(), Blocked> {
        let transaction = self.cursor.number();
        let is_routed = |(_, table): (_, TableName)| {
            self.schemas
                .target_of(&table)
                .is_ok_and(|target| target.is_some_and(|routed| routed.table != table.table))
        };

        let needs_names = self.config.translator.servers.target.product == Product::TiDb
            || pieces.iter().flat_map(Piece::tables).any(is_routed);
        if !needs_names || self.cursor.numbering.was_committed(transaction) {
            return Ok(());
        }

        let mut new_names = Vec::new();
        for (table, piece) in pieces.iter().filter_map(|piece| Some((piece.target()?, piece))) {
            let is_unknown =
                self.schemas.table_defs.table(&table).is_none() && !new_names.contains(&table);
            if is_unknown
                && self.is_replicated(&table)
                && self.has_foreign_keys_in_target(&table)?
            {
                self.learn_table(&table, piece)?;
            }

            new_names.extend(piece.renamed_to());
        }

        Ok(())
    }

    fn has_foreign_keys_in_target(&mut self, table: &TableName) -> Result<bool, Blocked> {
        Ok(self.table_in_target(table)?.is_some_and(|it| !it.foreign_keys.is_empty()))
    }

    /// The target table's definition, once all earlier DDL on it has finished.
    fn table_in_target(&mut self, table: &TableName) -> Result<Option<Arc<Table>>, Blocked> {
        let Ok(Some(target)) = self.schemas.target_of(table) else { return Ok(None) };
        if self.pending.changes_any(&self.schemas.catalog.uses(&target)) {
            return Err(Blocked::Ddl(target));
        }
        self.schemas.target_table_def(&target)
    }

    /// Determines the database's charset for an ALTER with `CHARACTER SET DEFAULT`. Only a stream
    /// for lagging tables needs it: the main stream may already have executed a later ALTER
    /// DATABASE in the target.
    fn learn_named_default(&mut self, table: &TableName, piece: &Piece) -> Result<(), Blocked> {
        let is_known = self.schemas.table_defs.schema_defaults(&table.schema).is_some();
        if self.detached.stream() == StreamId::MAIN || is_known || !piece.names_schema_charset() {
            return Ok(());
        }

        let schema = TableName::new(table.schema.as_str(), "");
        let answer = self.schemas.answer_from(self.cursor, &schema, self.cursor.after_event())?;
        match (&answer.now, &answer.change_of_schema) {
            (Some(defaults), None) => self.keep_for_ddl(schema, Arc::new(defaults.clone())),
            (Some(_), Some(change)) => {
                let why = format!(
                    "it uses the default charset of its schema, which was changed later ({change})"
                );
                self.schemas
                    .table_defs
                    .found
                    .uncertainties
                    .insert(table.clone(), Uncertainty::Translation(why));
            }
            // The database is dropped later, and the table with it, so its charset does not matter.
            (None, _) => {}
        }

        Ok(())
    }

    /// Determines the database's default charset at a CREATE TABLE. The current default applies
    /// unless it was changed later; in that case it may still be inferred from the new table.
    fn learn_schema(&mut self, table: &TableName, create: &CreateTable) -> Result<(), Blocked> {
        // Without the source's list of collations, charsets are not determined at all.
        let determines_charsets = !self.config.charsets.collations.is_empty();
        let is_known = self.schemas.table_defs.schema_defaults(&table.schema).is_some();
        let finds_table = create.if_not_exists && self.schemas.table_defs.table(table).is_some();
        if !determines_charsets || is_known || finds_table || names_charset(&create.options) {
            return Ok(());
        }

        let schema = TableName::new(table.schema.as_str(), "");
        let of_schema =
            self.schemas.answer_from(self.cursor, &schema, self.cursor.after_event())?;
        if let Some(defaults) = &of_schema.now
            && of_schema.change_of_schema.is_none()
        {
            self.keep_for_ddl(schema, Arc::new(defaults.clone()));
            return Ok(());
        }

        let table_history =
            &self.schemas.answer_from(self.cursor, table, self.cursor.after_event())?.table_history;

        // If no later DDL changed the table's default charset, it still shows the one inherited
        // from the database. With IF NOT EXISTS that is no evidence, because the table may be older
        // than this statement.
        if !create.if_not_exists
            && let Some(last) = table_history.with_same_default()
        {
            let charset = last.charset.clone();
            let collation = last.collation.clone();
            self.keep_for_ddl(schema, Arc::new(Table { charset, collation, ..Table::default() }));
            return Ok(());
        }

        // The unknown default matters only if a column inherits it, in this statement or in a later
        // ALTER.
        let inherits = |element: &Element| {
            matches!(
                element,
                Element::Column(def) if inherits_charset(&def.column)
            )
        };

        if create.elements.iter().any(inherits) || table_history.uses_default() {
            let change = of_schema.change_of_schema.as_deref().unwrap_or("the schema is gone");
            let why = format!(
                "it names no charset, and the default of its schema was changed later ({change})"
            );
            let uncertainty = if table_history.is_dropped {
                Uncertainty::Result
            } else {
                Uncertainty::Translation(why)
            };
            self.schemas.table_defs.found.uncertainties.insert(table.clone(), uncertainty);
        }

        Ok(())
    }

    /// Determines whether the source kept the foreign keys that the piece defines without naming an
    /// engine. InnoDB keeps them and MyISAM ignores them, but the binlog lacks the session's
    /// default engine. The table's current state decides or, failing that, the server's default.
    /// See `tests/cases/differential/regressions/default_engine.sql`.
    fn learn_engine(&mut self, table: &TableName, piece: &Piece) -> Result<(), Blocked> {
        let is_new = piece.kind() == StatementKind::CreateTable;
        let before = if is_new { None } else { self.schemas.table_defs.table(table) };
        let n_keys = piece.n_keys_without_engine(before);
        if n_keys == 0 {
            return Ok(());
        }

        let by_default = self.config.default_engine.as_deref().map(ForeignKeySupport::in_engine);
        let Some(by_default) = by_default else { return Ok(()) };

        // Use the same start positions as the other lookups, so an ALTER is the first statement of
        // its own answer.
        let (from, n_keys) = if is_new {
            (self.cursor.after_event(), n_keys)
        } else {
            (self.cursor.stream.transaction_location(), 0)
        };

        let table_history = &self.schemas.answer_from(self.cursor, table, from)?.table_history;
        let shown = table_history.foreign_keys(n_keys);
        self.schemas.table_defs.found.unnamed_engine = Some(UnnamedEngine {
            keys: shown.unwrap_or(by_default),
            is_guess: shown.is_none() && !table_history.is_dropped,
        });

        Ok(())
    }

    /// Checks whether CREATE TABLE IF NOT EXISTS created the table. Servers also log the statement
    /// if the table already existed, possibly with different columns.
    fn check_is_new(
        &mut self,
        table: &TableName,
        create: &CreateTable,
        piece: &Piece,
    ) -> Result<(), Blocked> {
        if !create.if_not_exists || self.schemas.table_defs.table(table).is_some() {
            return Ok(());
        }
        if self.may_exist_already(table)? {
            self.schemas.table_defs.found.uncertainties.insert(table.clone(), Uncertainty::Result);
            return Ok(());
        }

        let answer = self.schemas.answer_from(self.cursor, table, self.cursor.after_event())?;

        // MySQL also logs the statement if a view has the name; MariaDB does not. A later DROP VIEW
        // or DROP TABLE shows which it was; without one, the source's current state does. The test
        // for MySQL is `create_table_finds_a_view` in `tests/cases/sync/needless_stops.rs`.
        let is_view_now = answer.now.is_none() && self.schemas.views.contains(table);
        if self.config.flavor == Flavor::MySql && answer.is_removed_as_view.unwrap_or(is_view_now) {
            self.schemas.table_defs.found.has_found_view = true;
            return Ok(());
        }

        // Build in memory the table that the statement would create (`true`: case-sensitive names).
        // If the source's current table cannot have come from it, another table already existed.
        let mut tracker = Tracker::new(true);
        for (_, like) in piece.tables().filter(|(role, _)| *role == TableRole::LikeSource) {
            self.schemas
                .table_defs
                .table(&like)
                .into_iter()
                .for_each(|it| tracker.put(like.clone(), it.clone()));
        }

        let defaults =
            self.schemas.table_defs.schema_defaults(&table.schema).cloned().unwrap_or_default();
        tracker.set_schema_defaults(&table.schema, defaults);
        tracker.apply(piece);

        let Some(created) = tracker.table(table) else { return Ok(()) };

        if answer.table_history.contradicts(created) {
            self.schemas
                .table_defs
                .found
                .uncertainties
                .entry(table.clone())
                .or_insert(Uncertainty::Result);
        } else if answer.table_history.redefines_columns_of(created)
            && self.may_be_older_shard(table, created)?
        {
            let why = "the statement may have found a shard with the columns of the merged table, \
                       and a later one has redefined them";
            self.schemas
                .table_defs
                .found
                .uncertainties
                .insert(table.clone(), Uncertainty::Translation(why.to_owned()));
        }

        Ok(())
    }

    /// Whether the shard may have existed before its CREATE TABLE IF NOT EXISTS, with the merged
    /// target table's column order or types instead of those of `created`. Its rows would then be
    /// decoded wrongly.
    fn may_be_older_shard(&mut self, table: &TableName, created: &Table) -> Result<bool, Blocked> {
        let merges = &self.config.merges;

        // `is_listed`: the task has recorded all its tables, so only one marked `MayExist` may be
        // older than the statement.
        let may_exist = !merges.is_listed
            || self.schemas.table_defs.existence_without_def(table) == Some(Existence::MayExist);
        let target = self.schemas.target_name(table);
        if !may_exist || !target.is_some_and(|it| merges.may_be_merged(&it)) {
            return Ok(false);
        }
        let Some(merged) = self.table_in_target(table)? else { return Ok(false) };

        Ok(self
            .config
            .translator
            .table_def(table, created)
            .is_none_or(|own| !have_same_columns(&own, &merged)))
    }

    /// Whether a target table of this name can only be somebody else's.
    fn is_not_the_tasks(&self, table: &TableName) -> bool {
        self.config.merges.knows_all_tables() && !self.schemas.may_exist(table)
    }

    fn is_known_to_exist(&self, table: &TableName) -> bool {
        self.schemas.table_defs.table(table).is_some()
            || self.schemas.table_defs.existence_without_def(table) == Some(Existence::Exists)
    }

    /// Whether a table with an unknown definition may exist already. A merged target table is no
    /// evidence that a particular shard exists.
    fn may_exist_already(&mut self, table: &TableName) -> Result<bool, Blocked> {
        if self.is_known_to_exist(table) {
            return Ok(true);
        }
        let Ok(Some(target)) = self.schemas.target_of(table) else { return Ok(false) };

        // A DDL that is still running on the target table must be removing it: after any other, the
        // table would be known to exist.
        let is_running = self.pending.changes_any(&self.schemas.catalog.uses(&target));
        if is_running || self.config.merges.may_be_merged(&target) {
            return Ok(false);
        }

        Ok(self.table_in_target(table)?.is_some())
    }

    /// Records a definition from before the DDL. It is stored under the last earlier transaction
    /// that is not a running DDL, because under a DDL's number it would count as that DDL's result.
    fn keep_for_ddl(&mut self, name: TableName, table_def: Arc<Table>) {
        let earlier = self.pending.last_other_before(self.cursor.number());
        self.schemas.table_defs.learn_before_ddl(name, table_def, earlier);
    }

    fn existence_lookup(&self) -> ExistenceLookup<'_> {
        ExistenceLookup {
            config: self.config,
            cursor: self.cursor,
            detached: self.detached,
            schemas: self.schemas,
        }
    }
}

/// The columns that both tables have are in the same order, and have the same types.
fn have_same_columns(one: &Table, other: &Table) -> bool {
    let common = |of: &Table, with: &Table| -> Vec<_> {
        let columns = of.columns.iter().filter(|column| with.column(&column.name).is_some());
        columns
            .map(|column| (column.name.to_lowercase(), column.data_type.clone(), column.unsigned))
            .collect()
    };
    common(one, other) == common(other, one)
}
