//! The keys and foreign keys that one statement adds, with the names and the implicit keys that a server gives them.
//!
//! A server adds an implicit key for each new foreign key. Then it drops each implicit key, old or new, for which another
//! key begins with the same columns. Only then does it name the new keys, in the order of the text.

use dm_model::TableName;

use crate::syntax::column::ColumnDef;
use crate::table::{ForeignKey, Index, IndexKind, IndexOn, Table, Unknown};

/// What a server does to the keys of a table although the statement does not say it.
#[derive(Debug, Clone, Default)]
pub struct KeyChanges {
    /// The old implicit keys that it drops.
    pub replaced: Vec<Index>,
    /// The new foreign keys, in the order of the text.
    pub added: Vec<AddedForeignKey>,
}

/// A new foreign key, with the name and the index that the server has chosen for it.
#[derive(Debug, Clone)]
pub struct AddedForeignKey {
    pub name: String,
    pub columns: Vec<String>,
    /// `None` if another key serves it.
    pub implicit_key: Option<Index>,
}

/// Adds the keys of one statement to a table. They have their names only after [`finish`](Self::finish).
pub(super) struct NewKeys<'a> {
    pub(super) table: &'a mut Table,
    table_name: &'a TableName,
    n_old: usize,
    /// Of the last foreign key that the server has named.
    last_number: u32,
    /// Each new foreign key, and the position of its implicit key.
    foreign_keys: Vec<(AddedForeignKey, usize)>,
}

impl<'a> NewKeys<'a> {
    /// `before`: the foreign keys before the statement. Their numbers are not used again, also if it drops them.
    pub(super) fn new(table: &'a mut Table, table_name: &'a TableName, before: &[ForeignKey]) -> Self {
        let number = |key: &ForeignKey| key.name_suffix(&table_name.table)?.parse::<u32>().ok();
        let last_number = before.iter().filter_map(number).max().unwrap_or(0);
        Self { n_old: table.indexes.len(), table, table_name, last_number, foreign_keys: Vec::new() }
    }

    /// The keys that stand in a column's definition.
    pub(super) fn add_of_column(&mut self, def: &ColumnDef) {
        def.keys().for_each(|key| self.add_index(key));
        if let Some(key) = &def.references {
            self.add_foreign_key(key.clone());
        }
    }

    pub(super) fn add_index(&mut self, mut index: Index) {
        for part in &mut index.parts {
            // A prefix as long as the column is the whole column; a number has none.
            if let IndexOn::Column(name) = &part.on
                && let Some((_, column)) = self.table.column(name)
            {
                let data_type = &column.data_type;
                let is_shorter = |n: &u32| data_type.declared_length().is_none_or(|max| *n < max);
                part.prefix = part.prefix.filter(|n| data_type.takes_prefix() && is_shorter(n));
            }
        }
        self.table.indexes.push(index);
    }

    pub(super) fn add_foreign_key(&mut self, mut key: ForeignKey) {
        if key.parent_schema.as_deref() == Some(self.table_name.schema.as_str()) {
            key.parent_schema = None;
        }
        key.if_not_exists = false;
        let index = Index {
            name: key.name.clone().or(key.index_name.take()).unwrap_or_default(),
            implicit: true,
            ..Index::on_columns(IndexKind::Key, &key.columns)
        };
        let name = key.name.get_or_insert_with(|| {
            self.last_number = self.last_number.saturating_add(1);
            ForeignKey::generated_name(&self.table_name.table, &self.last_number.to_string())
        });
        let added = AddedForeignKey { name: name.clone(), columns: key.columns.clone(), implicit_key: None };
        self.foreign_keys.push((added, self.table.indexes.len()));
        self.table.indexes.push(index);
        self.table.foreign_keys.push(key);
    }

    /// Only names the keys. No key is added for a foreign key, and none is dropped.
    pub(super) fn finish_as_shown(self) {
        let is_shown = |at: &usize| self.foreign_keys.iter().all(|(_, position)| position != at);
        for (_, mut index) in
            std::mem::take(&mut self.table.indexes).into_iter().enumerate().filter(|(at, _)| is_shown(at))
        {
            index.name = self.table.name_for(&index);
            self.table.indexes.push(index);
        }
    }

    /// [`Unknown`] if two keys have one name.
    pub(super) fn finish(mut self) -> Result<KeyChanges, Unknown> {
        let all = std::mem::take(&mut self.table.indexes);
        let mut replaced = Vec::new();
        for (at, index) in all.iter().enumerate() {
            if is_dropped(&all, at, self.n_old) {
                replaced.extend((at < self.n_old).then(|| index.clone()));
                continue;
            }
            let name = self.table.name_for(index);
            if self.table.index(&name).is_some() {
                return Err(Unknown);
            }
            let index = Index { name, ..index.clone() };
            if let Some((added, _)) = self.foreign_keys.iter_mut().find(|(_, position)| *position == at) {
                added.implicit_key = Some(index.clone());
            }
            self.table.indexes.push(index);
        }
        Ok(KeyChanges { replaced, added: self.foreign_keys.into_iter().map(|(added, _)| added).collect() })
    }
}

impl ColumnDef {
    /// The primary and the unique key that stand in the definition.
    pub fn keys(&self) -> impl Iterator<Item = Index> {
        let key = |kind| Index::on_columns(kind, std::slice::from_ref(&self.column.name));
        let primary = self.primary.then(|| Index { name: "PRIMARY".to_owned(), ..key(IndexKind::Primary) });
        primary.into_iter().chain(self.unique.then(|| key(IndexKind::Unique)))
    }
}

/// Whether the server drops one of all keys by itself. The first `n_old` keys are older than the statement.
fn is_dropped(all: &[Index], at: usize, n_old: usize) -> bool {
    let key = &all[at];
    // Of two equal implicit keys the later one stays.
    let replaces = |(idx, other): (usize, &Index)| {
        // MySQL adds a key for a foreign key beside an earlier FULLTEXT key.
        let counts = idx > at || (idx < at && other.kind != IndexKind::Fulltext);
        counts && other.begins_with(key) && (!other.implicit || other.parts.len() > key.parts.len() || idx > at)
    };
    // If the server has given the name of an old key to a new one, the old one was implicit.
    let takes_name =
        |idx: usize| all[idx].name.eq_ignore_ascii_case(&key.name) && all[idx] != *key && !is_dropped(all, idx, n_old);
    let was_implicit = || at < n_old && key.kind == IndexKind::Key && (n_old..all.len()).any(takes_name);
    (key.implicit || was_implicit()) && all.iter().enumerate().any(replaces)
}

impl Table {
    /// The name that a new key gets.
    pub fn name_for(&self, index: &Index) -> String {
        if index.name.is_empty() { self.free_index_name(index) } else { index.name.clone() }
    }

    /// The name that a server gives to a key without one.
    pub fn free_index_name(&self, index: &Index) -> String {
        let base = match index.parts.first().map(|p| &p.on) {
            Some(IndexOn::Column(name)) => self.column(name).map_or(name, |(_, column)| &column.name).clone(),
            Some(IndexOn::Expression(_)) | None => "functional_index".to_owned(),
        };
        let taken = |name: &str| name.eq_ignore_ascii_case("PRIMARY") || self.index(name).is_some();
        if !taken(&base) {
            return base;
        }
        (2u32..).map(|n| format!("{base}_{n}")).find(|name| !taken(name)).unwrap_or(base)
    }
}
