//! Decides to which of several former sources a table or stored object of the target returns in a
//! rollback. That source is its destination.
//!
//! All names are those of the target, in lower case if the target ignores case.

use std::{collections::BTreeSet, fmt};

use dm_model::TableName;

/// The kind of a base table.
pub const TABLE: &str = "table";

/// A table, view, sequence, routine or event. A trigger follows its table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    pub name: TableName,
    /// The SQL keyword in lower case.
    pub kind: String,
}

/// What one former source has of the migrated databases.
#[derive(Debug, Default)]
pub struct SourceContents {
    objects: BTreeSet<Object>,
    /// Those with one of the `objects`.
    used_databases: BTreeSet<String>,
    databases: BTreeSet<String>,
}

/// The result of [`destination`]. It has the indexes of former sources, in ascending order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// These have the object already.
    Held(Vec<usize>),
    /// No source has it, and this one gets it.
    New(usize),
    /// Each of these could get it.
    Undecided(Vec<usize>),
    /// It is no part of the migration.
    Outside,
}

/// Finds the destination of `object`. `covers` says whether the rules of a source would have
/// migrated a table of this name.
///
/// A new object follows its database. An empty database counts only if no source has anything in
/// it, because all servers of a fleet may have been given the same databases.
pub fn destination(
    object: &Object,
    sources: &[SourceContents],
    covers: impl Fn(usize) -> bool,
) -> Destination {
    let select = |has: &dyn Fn(&SourceContents) -> bool| -> Vec<usize> {
        (0..sources.len()).filter(|idx| has(&sources[*idx])).collect()
    };

    let holders = select(&|source| source.objects.contains(object));
    if !holders.is_empty() {
        return Destination::Held(holders);
    }

    let database = &object.name.schema;
    let mut candidates = select(&|source| source.used_databases.contains(database));
    if candidates.is_empty() {
        candidates = select(&|source| source.databases.contains(database));
    }

    if candidates.is_empty() {
        candidates = (0..sources.len()).filter(|idx| covers(*idx)).collect();
    } else if object.is_table() {
        candidates.retain(|idx| covers(*idx));
    }

    match candidates.as_slice() {
        [] => Destination::Outside,
        [only] => Destination::New(*only),
        [..] => Destination::Undecided(candidates),
    }
}

impl Object {
    /// `kind` is an SQL keyword in any case.
    pub fn new(kind: &str, name: TableName) -> Self {
        Self { name, kind: kind.to_lowercase() }
    }

    pub fn is_table(&self) -> bool {
        self.kind == TABLE
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)
    }
}

impl SourceContents {
    pub fn add_database(&mut self, database: String) {
        self.databases.insert(database);
    }

    pub fn add(&mut self, object: Object) {
        self.used_databases.insert(object.name.schema.clone());
        self.objects.insert(object);
    }
}

impl Destination {
    /// Whether the source with this index has the object after the rollback.
    pub fn includes(&self, source_idx: usize) -> bool {
        match self {
            Self::Held(holders) => holders.contains(&source_idx),
            Self::New(destination) => *destination == source_idx,
            Self::Undecided(_) | Self::Outside => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(kind: &str, name: &str) -> Object {
        let (schema, table) = name.split_once('.').unwrap();
        Object::new(kind, TableName::new(schema, table))
    }

    fn source_contents(tables: &[&str], empty_databases: &[&str]) -> SourceContents {
        let mut source_contents = SourceContents::default();
        tables.iter().for_each(|name| source_contents.add(object(TABLE, name)));
        empty_databases.iter().for_each(|name| source_contents.add_database((*name).to_owned()));
        source_contents
    }

    #[test]
    fn an_object_stays_with_its_holder_or_follows_its_database() {
        let sources = [
            source_contents(&["a.t", "shared.t"], &["b", "test"]),
            source_contents(&["b.t", "shared.u"], &["chosen", "test"]),
        ];

        for (kind, name, covering, expected) in [
            (TABLE, "shared.u", &[0, 1][..], Destination::Held(vec![1])),
            (TABLE, "a.new", &[0, 1], Destination::New(0)),
            (TABLE, "b.new", &[0, 1], Destination::New(1)),
            (TABLE, "chosen.new", &[0, 1], Destination::New(1)),
            (TABLE, "shared.new", &[0, 1], Destination::Undecided(vec![0, 1])),
            (TABLE, "shared.new", &[1], Destination::New(1)),
            (TABLE, "test.new", &[0, 1], Destination::Undecided(vec![0, 1])),
            (TABLE, "fresh.t", &[0, 1], Destination::Undecided(vec![0, 1])),
            (TABLE, "fresh.t", &[0], Destination::New(0)),
            (TABLE, "fresh.t", &[], Destination::Outside),
            (TABLE, "a.filtered", &[1], Destination::Outside),
            ("EVENT", "a.t", &[], Destination::New(0)),
            ("EVENT", "shared.t", &[], Destination::Undecided(vec![0, 1])),
        ] {
            let found = destination(&object(kind, name), &sources, |idx| covering.contains(&idx));
            assert_eq!(found, expected, "{kind} {name}, covered by {covering:?}");
        }
    }
}
