//! Stops at a DDL by which two source objects would share one target object, because their names
//! are [twins](NameRule) there.
//!
//! A source that distinguishes `t` and `T` may have both, but in TiDB `CREATE TABLE T` would find
//! `t`, and `DROP TABLE T` would drop it. Twins that exist one after the other are harmless.
//!
//! A table is *presumed* if it is known only from the source's catalog at the start of the run,
//! which may be later than the DDL. It counts if the target has its table.

use std::collections::BTreeSet;

use dm_ddl::{
    Piece, StatementKind,
    statement::{Body, TableRole},
};
use dm_model::{NameRule, TableName};
use dm_rules::Twins;
use dm_schema::changed_tables::{FreedNames, changed_tables};

use super::{
    existing::{ExistenceLookup, Presence},
    parse::DdlEvent,
};
use crate::engine::Error;

/// An error that a DDL causes.
pub(super) struct Clash {
    pub(super) error: Error,
    /// The error depends on a presumed table, and holds only if the target has this table.
    pub(super) if_target_has: Option<TableName>,
}

impl Clash {
    fn certain(error: impl Into<Error>) -> Self {
        Self { error: error.into(), if_target_has: None }
    }
}

/// The clashes of a statement, in the order of its pieces.
pub(super) fn clashes(lookup: &ExistenceLookup<'_>, event: &DdlEvent<'_>) -> Vec<Clash> {
    let ExistenceLookup { config, cursor, schemas, .. } = lookup;
    if config.target_names == NameRule::Exact
        || event.instead.is_some()
        || cursor.numbering.was_committed(cursor.number())
        || schemas.table_defs.found.has_found_view
    {
        return Vec::new();
    }

    let is_guarded_drop = event
        .parsed
        .as_ref()
        .is_ok_and(|statement| !matches!(statement.body, Body::DropTable { if_exists: false }));
    let mut names = Names { lookup, is_guarded_drop, freed: BTreeSet::new(), taken: Vec::new() };
    let mut clashes = Vec::new();

    for piece in event.ddl_pieces().iter().filter(|piece| has_effect(lookup, piece)) {
        match piece.database() {
            Some(schema) if piece.kind() == StatementKind::CreateDatabase => {
                clashes.extend(of_new_schema(lookup, schema));
            }
            Some(_) => {}
            None => clashes.extend(names.follow(piece)),
        }
    }

    clashes
}

/// False for the RENAME of a view, and for a piece with IF EXISTS that has found no table.
fn has_effect(lookup: &ExistenceLookup<'_>, piece: &Piece) -> bool {
    let table_defs = &lookup.schemas.table_defs;
    let Some(table) = piece.target() else { return true };

    let is_view = piece.renamed_to().is_some_and(|to| {
        (table_defs.table(&table).is_none() && lookup.schemas.views.has_renamed(&table, &to))
            || table_defs.found.renamed_views.contains(&(table.clone(), to))
    });
    let is_missing = piece.may_find_no_table() && table_defs.found.missing_tables.contains(&table);

    !is_view && !is_missing
}

fn of_new_schema(lookup: &ExistenceLookup<'_>, schema: &str) -> Option<Clash> {
    let ExistenceLookup { config, schemas, .. } = lookup;

    // CREATE DATABASE IF NOT EXISTS is also logged for a database that exists.
    let exists = schemas.table_defs.schemas().any(|known| known == schema)
        || schemas.catalog.tables_of(schema).any(|routed| schemas.may_exist(&routed.source));
    if exists || !config.block_allow.allows_schema(schema) {
        return None;
    }

    let clash = |twin: &str| Clash::certain(Twins::Databases(schema.to_owned(), twin.to_owned()));
    let mut tables = lookup.tables_in_twin_of(schema);
    tables.retain(|routed| routed.source.schema != schema);

    let with_table = tables.iter().find(|routed| schemas.may_exist(&routed.source));
    let known = with_table.map(|routed| routed.source.schema.as_str()).or_else(|| {
        schemas.table_defs.schemas().find(|other| lookup.are_twin_schemas(schema, other))
    });

    known.map(clash).or_else(|| {
        let presumed = tables.first()?;
        let if_target_has = Some(presumed.target.clone());
        Some(Clash { if_target_has, ..clash(&presumed.source.schema) })
    })
}

/// The source's tables between the pieces of one statement.
struct Names<'a> {
    lookup: &'a ExistenceLookup<'a>,
    /// The source logs the statement's DROP TABLE even if it has no such table.
    is_guarded_drop: bool,
    /// The names that earlier pieces have dropped or renamed.
    freed: BTreeSet<TableName>,
    /// The names that earlier pieces have introduced, each with its target.
    taken: Vec<(TableName, TableName)>,
}

impl Names<'_> {
    fn follow(&mut self, piece: &Piece) -> Vec<Clash> {
        let schemas = self.lookup.schemas;
        let is_creation = piece.kind() == StatementKind::CreateTable;
        let new_name = if is_creation { piece.target() } else { piece.renamed_to() };
        let mut clashes: Vec<Clash> = self.of_like(piece).into_iter().collect();

        for table in changed_tables(piece) {
            let Some(target) = schemas.target_name(&table) else { continue };
            let is_defined =
                schemas.table_defs.table(&table).is_some() && !self.freed.contains(&table);

            if new_name.as_ref() == Some(&table) && !is_defined {
                let former = piece.target();
                clashes.extend(self.with_any_twin(&table, &target, former.as_ref()));
                self.freed.remove(&table);
                self.taken.push((table, target));
            } else if is_defined || piece.kind() != StatementKind::DropTable {
                let twin = self.defined_twin(&target);
                clashes.extend(twin.map(|twin| Clash::certain(Twins::Tables(table, twin))));
            } else if self.is_guarded_drop
                && self.is_presumed(&table)
                && self.defined_twin(&target).is_none()
            {
                // Nothing shows which of the twins the target's table is. With a defined twin, the
                // planner omits the DROP.
                clashes.extend(self.with_any_twin(&table, &target, None));
            }
        }

        if let FreedNames::Table(table) = FreedNames::by(piece) {
            self.taken.retain(|(taken, _)| *taken != table);
            self.freed.insert(table);
        }

        clashes
    }

    /// `CREATE TABLE u LIKE T` with an excluded `T`, for which the target would read `t`.
    fn of_like(&self, piece: &Piece) -> Option<Clash> {
        let schemas = self.lookup.schemas;
        let (_, table) = piece.tables().find(|(role, _)| *role == TableRole::LikeSource)?;
        if schemas.target_name(&piece.target()?).is_none() || schemas.target_name(&table).is_some()
        {
            return None;
        }

        let twin = schemas.catalog.twins_of(&table).next()?.source.clone();
        Some(Clash::certain(Error::LikeTwin { table, twin }))
    }

    fn defined_twin(&self, target: &TableName) -> Option<TableName> {
        self.lookup.schemas.defined_twin(target).filter(|twin| !self.freed.contains(twin))
    }

    /// `former`: the name that the table gives up for this one.
    fn with_any_twin(
        &self,
        table: &TableName,
        target: &TableName,
        former: Option<&TableName>,
    ) -> Vec<Clash> {
        let ExistenceLookup { config, schemas, .. } = self.lookup;
        let mut twins = self.lookup.twins_of(target);
        twins.retain(|(twin, _)| !self.freed.contains(twin));

        let of_statement = self
            .taken
            .iter()
            .filter(|(_, other)| other != target && config.target_names.same_table(other, target));
        let of_statement = of_statement.map(|(twin, _)| (twin.clone(), None));

        // The target's table proves nothing if this statement frees its name.
        let is_vacated = self
            .freed
            .iter()
            .chain(former)
            .any(|name| name != table && self.shares_target(name, target))
            || self.freed.contains(table);

        let before = twins.into_iter().filter_map(|(twin, presence)| {
            let is_unseen = config.merges.unseen.contains(&twin);
            let may_exist = !is_vacated && self.is_presumed(&twin);
            match presence {
                Presence::Exists if is_unseen && !schemas.may_exist(&twin) => {
                    may_exist.then(|| (twin, Some(target.clone())))
                }
                Presence::MayExist => {
                    (is_unseen && !is_vacated).then(|| (twin, Some(target.clone())))
                }
                Presence::Exists | Presence::Behind | Presence::Stuck | Presence::Later => {
                    Some((twin, None))
                }
            }
        });

        of_statement
            .chain(before)
            .filter(|(twin, _)| Some(twin) != former)
            .map(|(twin, if_target_has)| Clash {
                error: Twins::Tables(table.clone(), twin).into(),
                if_target_has,
            })
            .collect()
    }

    fn shares_target(&self, table: &TableName, target: &TableName) -> bool {
        let names = self.lookup.config.target_names;
        self.lookup.schemas.target_name(table).is_some_and(|own| names.same_table(&own, target))
    }

    /// A table is created only later if a complete list lacks it, or if its DROP has been read.
    fn is_presumed(&self, table: &TableName) -> bool {
        let ExistenceLookup { config, schemas, .. } = self.lookup;
        !config.merges.knows_all_tables()
            && config.merges.unseen.contains(table)
            && !schemas.table_defs.has_had(table)
    }
}
