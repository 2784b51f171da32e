//! Turns a target table into the source table that it was made from.
//!
//! The target shows which columns there were, and in which order. Its types, charsets and keys may be substitutes, so they
//! are taken from the source wherever no later statement has touched them.

use dm_binlog::table_map::ColumnType;
use dm_ddl::{
    alter::Change,
    create_table::Element,
    index::Constraint,
    statement::Body,
    table::{Column, DataType, Index, IndexKind, IndexOn, Table, max_bytes_per_char},
    translate::standard_name,
};

use super::lineage::{ColumnFate, Lineage};

/// What a charset becomes that the target lacks.
const SUBSTITUTE: &str = "utf8mb4_bin";

impl Lineage {
    /// The error names a charset that nothing tells.
    pub(super) fn in_source_terms(
        &self,
        target: &Table,
        map: Option<&dm_binlog::MappedTable>,
    ) -> Result<Table, String> {
        let mut table = target.clone();
        // For each charset that the source still shows: whether the target has the same.
        let mut comparisons = Vec::new();
        if let Some(last) = self.with_same_default() {
            comparisons.push(is_same(last.default_charset(), target.default_charset()));
            (table.charset, table.collation) = (last.charset.clone(), last.collation.clone());
        }
        let mut unproven = None;
        for (idx, column) in target.columns.iter().enumerate() {
            if let Some(kept) = self.kept(column) {
                let both = kept.charset.as_deref().zip(target.column_charset(idx));
                comparisons.extend(both.map(|(own, there)| is_same(Some(own), Some(there))));
                table.columns[idx] = Column { default: column.default.clone(), nullable: column.nullable, ..kept };
                continue;
            }
            let inherits = is_same(target.column_charset(idx), target.default_charset())
                && target.column_collation(idx) == target.collation.as_deref();
            if inherits {
                (table.columns[idx].charset, table.columns[idx].collation) = (None, None);
            }
            let Some(charset) = table.column_charset(idx) else { continue };
            match map.and_then(|map| has_width(column, charset, *map.columns.get(idx)?)) {
                Some(true) => comparisons.push(is_same(Some(charset), target.column_charset(idx))),
                Some(false) => return Err(unknown(&format!("column `{}`", column.name))),
                None if inherits && self.with_same_default().is_some() => {}
                None if self.fate(column) == ColumnFate::Dropped || charset != "utf8mb4" => {}
                // Rows have the numbers of members, not their texts.
                None if super::has_members(column) => {}
                // This column alone may have had a charset that the target lacks.
                None if !inherits && target.column_collation(idx) == Some(SUBSTITUTE) && !self.is_dropped => {
                    return Err(unknown(&format!("column `{}`", column.name)));
                }
                None => unproven = Some(format!("column `{}`", column.name)),
            }
        }
        if self.with_same_default().is_none() && self.uses_default() {
            unproven = Some("the table".to_owned());
        }
        let may_be_substitute = target.collation.as_deref() == Some(SUBSTITUTE);
        let is_doubtful = comparisons.contains(&false) || (comparisons.is_empty() && may_be_substitute);
        match unproven {
            Some(what) if is_doubtful && !self.is_dropped => Err(unknown(&what)),
            Some(_) | None => Ok(table),
        }
    }

    /// True when the source's table of today cannot have come from `then`.
    pub(crate) fn contradicts(&self, then: &Table) -> bool {
        let differs = |(idx, column): (usize, &Column)| {
            // MariaDB shows JSON as LONGTEXT.
            self.kept(column).filter(|_| column.data_type != DataType::Json).is_some_and(|kept| {
                (&kept.data_type, kept.unsigned) != (&column.data_type, column.unsigned)
                    || !is_same(kept.charset.as_deref(), then.column_charset(idx))
            })
        };
        self.leads_elsewhere(then)
            || then.columns.iter().enumerate().any(differs)
            || self.with_same_default().is_some_and(|last| !is_same(last.default_charset(), then.default_charset()))
    }

    /// The table without the columns that only the target has.
    pub(super) fn without_extra_columns(&self, target: &Table) -> Table {
        let mut table = target.clone();
        table.columns.retain(|column| match (self.fate(column), &self.last) {
            (ColumnFate::Kept(name), Some(last)) => last.column(&name).is_some(),
            (ColumnFate::Kept(_), None) | (ColumnFate::Redefined | ColumnFate::Dropped, _) => true,
        });
        table
    }

    /// The keys at the place: today's without the added ones. Only the target can show those that are gone.
    pub(super) fn keys(&self, then: &Table, target: Option<&Table>) -> Vec<Index> {
        let mut keys = self.last.as_deref().unwrap_or(then).indexes.clone();
        let of_target = |name: &str| target?.index(name).cloned();
        for piece in self.pieces.iter().rev().filter(|_| self.last.is_some()) {
            let mut dropped = Vec::new();
            match &piece.statement().body {
                Body::CreateIndex { def, .. } => remove(&mut keys, &def.index),
                Body::DropIndex { name, .. } => dropped.extend(of_target(name)),
                _ => {}
            }
            for change in piece.alter_changes() {
                match change {
                    Change::DropIndex { name, .. } | Change::DropConstraint { name } => dropped.extend(of_target(name)),
                    Change::DropPrimaryKey => dropped.extend(of_target("PRIMARY")),
                    other => undo_key(&mut keys, other),
                }
            }
            for part in keys.iter_mut().flat_map(|key| &mut key.parts) {
                if let IndexOn::Column(name) = &mut part.on
                    && let Some((old, _)) = piece.renamed_columns().find(|(_, new)| new.eq_ignore_ascii_case(name))
                {
                    *name = old.to_owned();
                }
            }
            keys.extend(dropped);
        }
        let is_dropped = |name| then.column(name).is_some_and(|(_, column)| self.fate(column) == ColumnFate::Dropped);
        for key in target.iter().flat_map(|it| &it.indexes).filter(|key| columns(key).any(is_dropped)) {
            keys.retain(|other| !other.name.eq_ignore_ascii_case(&key.name));
            keys.push(key.clone());
        }
        keys.retain(|key| columns(key).all(|name| then.column(name).is_some()));
        keys
    }

    /// The source's definition of a column that has kept it, with its charset written out.
    fn kept(&self, column: &Column) -> Option<Column> {
        let (ColumnFate::Kept(name), Some(last)) = (self.fate(column), &self.last) else { return None };
        let (idx, today) = last.column(&name)?;
        let [charset, collation] =
            [last.column_charset(idx), last.column_collation(idx)].map(|it| it.map(str::to_owned));
        Some(Column { name: column.name.clone(), charset, collation, ..today.clone() })
    }
}

fn undo_key(keys: &mut Vec<Index>, change: &Change) {
    match change {
        Change::AddConstraint(Constraint::Index(def)) => remove(keys, &def.index),
        Change::AddList { elements, .. } => {
            for listed in elements {
                if let Element::Constraint(Constraint::Index(def)) = &listed.element {
                    remove(keys, &def.index);
                }
            }
        }
        Change::RenameIndex { from, to } => {
            keys.iter_mut().filter(|key| key.name.eq_ignore_ascii_case(to)).for_each(|key| key.name.clone_from(from));
        }
        _ => {}
    }
}

/// A key without a name is the last one on its columns that the server has named after the first of them.
fn remove(keys: &mut Vec<Index>, added: &Index) {
    let names = |key: &Index| columns(key).map(str::to_lowercase).collect::<Vec<_>>();
    let is_it = |key: &Index| match added.kind {
        IndexKind::Primary => key.kind == IndexKind::Primary,
        _ if added.name.is_empty() => {
            let is_named_by_server =
                names(added).first().is_none_or(|first| key.name.to_lowercase().starts_with(first));
            key.kind == added.kind && names(key) == names(added) && is_named_by_server
        }
        _ => key.name.eq_ignore_ascii_case(&added.name),
    };
    if let Some(at) = keys.iter().rposition(is_it) {
        keys.remove(at);
    }
}

fn columns(key: &Index) -> impl Iterator<Item = &str> {
    key.parts.iter().filter_map(|part| if let IndexOn::Column(name) = &part.on { Some(name.as_str()) } else { None })
}

/// Whether the length in bytes that the binlog has for a column is that of the charset. `None`: it does not tell.
fn has_width(column: &Column, charset: &str, logged: ColumnType) -> Option<bool> {
    let (ColumnType::Varchar { max_bytes, .. } | ColumnType::String { max_bytes, .. }) = logged else { return None };
    let (DataType::Char { n_chars } | DataType::VarChar { n_chars }) = column.data_type else { return None };
    let width = (1..=4_u8).find(|width| n_chars > 0 && n_chars * u32::from(*width) == u32::from(max_bytes))?;
    Some(width == max_bytes_per_char(charset)?)
}

fn is_same(a: Option<&str>, b: Option<&str>) -> bool {
    a.map(standard_name) == b.map(standard_name)
}

fn unknown(what: &str) -> String {
    format!("the source does not show any more which charset {what} had, and the target's may be another one")
}
