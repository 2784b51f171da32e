//! Tracks the definitions of the source's tables by applying each piece. If the effect of a change
//! is not certain, the table becomes stale and has to be read from the source again; table
//! definitions are never guessed. Names keep their spelling, lookups follow the server's
//! `lower_case_table_names`. After a restart the tracker is filled from stored table definitions
//! with [`Tracker::put`].
//!
//! Replication needs these definitions to decode row events: the source shows only its current
//! ones, which may be ahead of the binlog position.

use std::collections::BTreeMap;

use dm_model::TableName;

use crate::piece::Piece;
use crate::syntax::alter::Change;
use crate::syntax::create_table::CreateTable;
use crate::syntax::index::Constraint;
use crate::syntax::statement::{Body, StatementKind, TableRole};
use crate::table::{AlterContext, SchemaDefaults, Table, Unknown};

#[cfg(test)]
mod recorded_tests;
#[cfg(test)]
mod tests;

/// What is known of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tracked<'a> {
    Known(&'a Table),
    /// The table exists, its definition must be read again.
    Stale,
    /// Never seen, or dropped.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct TrackedTable {
    name: TableName,
    /// `None`: stale.
    table: Option<Table>,
}

/// Source tables by name. `Clone` it to be able to return to a state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tracker {
    case_sensitive: bool,
    tables: BTreeMap<TableName, TrackedTable>,
    schemas: BTreeMap<String, SchemaDefaults>,
}

impl Tracker {
    /// `case_sensitive`: whether the source's `lower_case_table_names` is 0.
    pub fn new(case_sensitive: bool) -> Self {
        Self { case_sensitive, tables: BTreeMap::new(), schemas: BTreeMap::new() }
    }

    fn key(&self, name: &TableName) -> TableName {
        if self.case_sensitive {
            name.clone()
        } else {
            TableName::new(name.schema.to_lowercase(), name.table.to_lowercase())
        }
    }

    fn schema_key(&self, schema: &str) -> String {
        if self.case_sensitive { schema.to_owned() } else { schema.to_lowercase() }
    }

    pub fn get(&self, name: &TableName) -> Tracked<'_> {
        match self.tables.get(&self.key(name)) {
            Some(TrackedTable { table: Some(table), .. }) => Tracked::Known(table),
            Some(TrackedTable { table: None, .. }) => Tracked::Stale,
            None => Tracked::Unknown,
        }
    }

    /// The table definition, if it is known.
    pub fn table(&self, name: &TableName) -> Option<&Table> {
        self.tables.get(&self.key(name)).and_then(|entry| entry.table.as_ref())
    }

    /// Stores a table definition that was read from the source or from the target's records. The
    /// table is no longer stale.
    pub fn put(&mut self, name: TableName, table: Table) {
        self.tables.insert(self.key(&name), TrackedTable { name, table: Some(table) });
    }

    /// Forgets a table; the next row event has to read it.
    pub fn remove(&mut self, name: &TableName) {
        self.tables.remove(&self.key(name));
    }

    /// Every table in order of its name, `None` for stale ones.
    pub fn iter(&self) -> impl Iterator<Item = (&TableName, Option<&Table>)> {
        self.tables.values().map(|entry| (&entry.name, entry.table.as_ref()))
    }

    /// The defaults for tables of the schema that name no charset. Without them, the charset of
    /// such tables is unknown.
    pub fn set_schema_defaults(&mut self, schema: &str, defaults: SchemaDefaults) {
        self.schemas.insert(self.schema_key(schema), defaults);
    }

    pub fn schema_defaults(&self, schema: &str) -> Option<&SchemaDefaults> {
        self.schemas.get(&self.schema_key(schema))
    }

    /// The databases for which [`schema_defaults`](Self::schema_defaults) has an entry.
    pub fn schemas(&self) -> impl Iterator<Item = &str> {
        self.schemas.keys().map(String::as_str)
    }

    /// Applies one piece. Returns the tables whose entry changed (created, dropped, changed,
    /// stale), so that their table definitions can be stored. Empty when nothing changed, and for
    /// tables that are not known. Applying a piece twice makes tables stale, but never wrong.
    pub fn apply(&mut self, piece: &Piece) -> Vec<TableName> {
        let mut changed = self.apply_to_named(piece);
        for child in self.apply_to_children(piece) {
            if !changed.contains(&child) {
                changed.push(child);
            }
        }

        changed
    }

    /// Updates the foreign keys of child tables when the parent table or its columns are renamed.
    fn apply_to_children(&mut self, piece: &Piece) -> Vec<TableName> {
        let new_name = piece.renamed_to();
        let renames = new_name.is_some() || piece.renamed_columns().next().is_some();
        let parent = match piece.target() {
            Some(name) if renames => self.key(&name),
            _ => return Vec::new(),
        };

        let mut tables = std::mem::take(&mut self.tables);
        let mut changed = Vec::new();
        for TrackedTable { name: child, table } in tables.values_mut() {
            let keys = table.iter_mut().flat_map(|table| &mut table.foreign_keys);
            for key in keys.filter(|key| self.key(&key.parent(child)) == parent) {
                let before = key.clone();
                for column in &mut key.parent_columns {
                    if let Some((_, new)) =
                        piece.renamed_columns().find(|(old, _)| old.eq_ignore_ascii_case(column))
                    {
                        *column = new.to_owned();
                    }
                }

                if let Some(new_name) = &new_name {
                    key.set_parent(child, new_name);
                }
                changed.extend((*key != before).then(|| child.clone()));
            }
        }

        self.tables = tables;
        changed
    }

    /// Applies the piece to the tables or the database that it names, but not to their child
    /// tables.
    fn apply_to_named(&mut self, piece: &Piece) -> Vec<TableName> {
        let statement = piece.statement();
        let names: Vec<TableName> = piece.tables().map(|(_, name)| name).collect();
        let first = names.first();
        let second = names.get(1);

        match (&statement.body, first) {
            (Body::Database(database), _) => {
                let Some(schema) = &database.name else { return Vec::new() };
                if statement.kind == StatementKind::DropDatabase {
                    return self.drop_schema(schema);
                }

                if database.charset.is_some() || database.collation.is_some() {
                    let charset = database.charset.clone();
                    let collation = database.collation.clone();
                    self.set_schema_defaults(schema, SchemaDefaults { charset, collation });
                }

                Vec::new()
            }
            (Body::CreateTable(create), Some(name)) => {
                if create.temporary {
                    return Vec::new();
                }
                // With LIKE, the second name is the table whose definition is copied.
                self.create(create, name, create.like.and(second), piece.is_modelled())
            }
            (Body::DropTable { .. }, Some(_))
                if statement.kind == StatementKind::DropTemporaryTable =>
            {
                Vec::new()
            }
            (Body::DropTable { .. }, Some(name)) => match self.tables.remove(&self.key(name)) {
                Some(_) => vec![name.clone()],
                None => Vec::new(),
            },
            (Body::RenameTable { .. }, Some(from)) => match second {
                Some(to) => self.rename(from, to),
                None => Vec::new(),
            },
            (Body::AlterTable(_), Some(name)) => {
                if !piece.is_modelled() {
                    // MariaDB's CONVERT PARTITION … TO TABLE creates the other table, and CONVERT
                    // TABLE removes it. See
                    // `tests/cases/differential/regressions/converted_partition.sql`.
                    for (_, partner) in
                        piece.tables().filter(|(role, _)| *role == TableRole::ExchangePartner)
                    {
                        self.remove(&partner);
                    }
                }
                self.alter(name, &names, piece)
            }
            (Body::CreateIndex { or_replace, def }, Some(name)) => {
                let replaced = Change::DropIndex { name: def.index.name.clone(), if_exists: true };
                let added = Change::AddConstraint(Constraint::Index(def.clone()));
                let changes = if *or_replace { vec![&replaced, &added] } else { vec![&added] };
                self.change(name, &changes, piece)
            }
            (Body::DropIndex { name: index, if_exists }, Some(name)) => self.change(
                name,
                &[&Change::DropIndex { name: index.clone(), if_exists: *if_exists }],
                piece,
            ),
            (Body::TruncateTable | Body::Head, Some(_)) | (_, None) => Vec::new(),
        }
    }

    fn drop_schema(&mut self, schema: &str) -> Vec<TableName> {
        let schema = self.schema_key(schema);
        self.schemas.remove(&schema);
        let keys: Vec<TableName> =
            self.tables.keys().filter(|key| key.schema == schema).cloned().collect();
        keys.iter().filter_map(|key| self.tables.remove(key)).map(|entry| entry.name).collect()
    }

    fn create(
        &mut self,
        create: &CreateTable,
        name: &TableName,
        like: Option<&TableName>,
        modelled: bool,
    ) -> Vec<TableName> {
        let key = self.key(name);

        // Splitting adds IF NOT EXISTS to every CREATE, so an existing table keeps its definition.
        if self.tables.contains_key(&key) {
            return Vec::new();
        }

        let table = if let Some(source) = like {
            self.table(source).cloned().map(|mut table| {
                // CREATE TABLE … LIKE does not copy foreign keys.
                table.foreign_keys.clear();
                table
            })
        } else if create.select || create.elements.is_empty() || !modelled {
            None
        } else {
            let mut create = create.clone();
            self.fill_defaults(&mut create, &name.schema);
            Table::of_create(&create, name).ok()
        };

        self.tables.insert(key, TrackedTable { name: name.clone(), table });
        vec![name.clone()]
    }

    /// A table that names neither charset nor collation gets those of its schema.
    fn fill_defaults(&self, create: &mut CreateTable, schema: &str) {
        use crate::syntax::create_table::TableOption as O;

        let named = create.options.iter().any(|o| matches!(o, O::Charset(_) | O::Collation(_)));
        if let Some(defaults) = self.schema_defaults(schema)
            && !named
        {
            create.options.extend(defaults.charset.clone().map(O::Charset));
            create.options.extend(defaults.collation.clone().map(O::Collation));
        }
    }

    fn rename(&mut self, from: &TableName, to: &TableName) -> Vec<TableName> {
        let old = self.tables.remove(&self.key(from));
        let replaced = self.tables.remove(&self.key(to));
        match old {
            Some(mut entry) => {
                if let Some(table) = &mut entry.table {
                    // Generated names change with the table: `t_ibfk_1` becomes `u_ibfk_1`.
                    table
                        .foreign_keys
                        .iter_mut()
                        .for_each(|key| key.follow_table(&from.table, &to.table));
                    // Parent tables stay in their databases when the child moves to another one.
                    table
                        .foreign_keys
                        .iter_mut()
                        .for_each(|key| key.set_parent(to, &key.parent(from)));
                }

                self.tables
                    .insert(self.key(to), TrackedTable { name: to.clone(), table: entry.table });
                vec![from.clone(), to.clone()]
            }
            // The renamed table is not tracked, so whatever was known under its new name is
            // forgotten.
            None => replaced.map(|_| to.clone()).into_iter().collect(),
        }
    }

    fn alter(&mut self, name: &TableName, names: &[TableName], piece: &Piece) -> Vec<TableName> {
        // `changes_of` omits the clauses that IF EXISTS or IF NOT EXISTS turned into no-ops.
        let changes = self
            .table(name)
            .map_or_else(|| piece.alter_changes().collect(), |table| piece.changes_of(table));
        let mut changed = self.change(name, &changes, piece);
        let new_name = changes.iter().rev().find_map(|change| match change {
            Change::RenameTable { to } => names.get(*to),
            _ => None,
        });

        if let Some(to) = new_name {
            changed.extend(self.rename(name, to));
        }

        changed.sort_unstable();
        changed.dedup();
        changed
    }

    /// Applies ALTER clauses to a known table, which becomes stale if their effect cannot be
    /// computed.
    fn change(&mut self, name: &TableName, changes: &[&Change], piece: &Piece) -> Vec<TableName> {
        let flavor = piece.statement().source.context.flavor;
        let key = self.key(name);
        let defaults = self.schemas.get(&self.schema_key(&name.schema));
        let Some(entry) = self.tables.get_mut(&key) else { return Vec::new() };
        let Some(table) = &entry.table else { return Vec::new() };

        match table.altered(changes, AlterContext { name, flavor, schema: defaults }) {
            Ok(after) if piece.is_modelled() => {
                if after == *table {
                    return Vec::new();
                }
                entry.table = Some(after);
            }
            Ok(_) | Err(Unknown) => entry.table = None,
        }

        vec![entry.name.clone()]
    }
}
