//! From the parts of a definition to a [`Table`]: keys given with columns, names the server would choose, types that
//! depend on the charset.

use crate::column::ColumnDef;
use crate::create_table::{CreateTable, Element, TableOption};
use crate::index::Constraint;
use crate::table::charset::{max_bytes_per_char, of_collation};
use dm_model::TableName;

use crate::table::{Checks, Column, DataType, ForeignKey, Index, IndexKind, IndexOn, IndexPart, Table};

/// A clause whose effect on the structure is not known: the structure must be read from the server again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unknown;

impl Table {
    /// The table that a CREATE TABLE without LIKE or query describes. [`Unknown`] where a type depends on a charset that the text
    /// does not tell.
    pub(crate) fn of_create(create: &CreateTable, name: &TableName) -> Result<Self, Unknown> {
        let checks = create.elements.iter().map(Checks::of_element).max().unwrap_or_default();
        let mut table = Self { tail: create.tail.clone(), checks, ..Self::default() };
        for option in &create.options {
            table.set_option(option);
        }
        for element in &create.elements {
            if let Element::Column(def) = element {
                let column = table.resolve(def)?;
                table.columns.push(column);
            }
        }
        for element in &create.elements {
            match element {
                Element::Column(def) => table.push_column_keys(def, name),
                Element::Constraint(Constraint::Index(def)) => table.push_index(def.index.clone()),
                Element::Constraint(Constraint::ForeignKey(key)) => table.push_foreign_key(key.clone(), name),
                Element::Constraint(Constraint::Check { .. } | Constraint::Other) => {}
            }
        }
        table.primary_key_is_not_null();
        Ok(table)
    }

    pub(crate) fn set_option(&mut self, option: &TableOption) {
        match option {
            TableOption::Charset(charset) => {
                // A new charset sets its default collation, unless a matching collation was given before.
                if self.collation.as_deref().is_some_and(|c| of_collation(c) != Some(charset.as_str())) {
                    self.collation = None;
                }
                self.charset = Some(charset.clone());
            }
            TableOption::Collation(collation) => {
                if let Some(charset) = of_collation(collation) {
                    self.charset = Some(charset.to_owned());
                }
                self.collation = Some(collation.clone());
            }
            TableOption::Engine(engine) => self.engine = Some(engine.clone()),
            TableOption::Comment(comment) => self.comment = Some(comment.clone()).filter(|c| !c.is_empty()),
            TableOption::AutoIncrement | TableOption::Other(_) => {}
        }
    }

    /// The keys that stand in a column's definition.
    pub(crate) fn push_column_keys(&mut self, def: &ColumnDef, table: &TableName) {
        let part = || vec![IndexPart { on: IndexOn::Column(def.column.name.clone()), prefix: None, descending: false }];
        if def.primary {
            let name = "PRIMARY".to_owned();
            self.push_index(Index { name, kind: IndexKind::Primary, parts: part(), invisible: false });
        }
        if def.unique {
            self.push_index(Index { name: String::new(), kind: IndexKind::Unique, parts: part(), invisible: false });
        }
        if let Some(key) = &def.references {
            self.push_foreign_key(key.clone(), table);
        }
    }

    /// The column with everything that depends on the table's charset.
    pub(crate) fn resolve(&self, def: &ColumnDef) -> Result<Column, Unknown> {
        let mut column = def.column.clone();
        if !column.data_type.has_charset() && def.text_length.is_none() {
            return Ok(column);
        }
        let own = column.charset.as_deref().or_else(|| column.collation.as_deref().and_then(of_collation));
        let charset = own.or(self.charset.as_deref()).map(str::to_owned);
        if def.binary_collation && column.collation.is_none() {
            column.collation = Some(format!("{}_bin", charset.as_deref().ok_or(Unknown)?));
        }
        if let Some(n) = def.text_length {
            column.data_type = match charset.as_deref().and_then(max_bytes_per_char) {
                Some(width) => DataType::text_for(u64::from(n) * u64::from(width)),
                None if n == 0 => DataType::Text,
                None => return Err(Unknown),
            };
        }
        if charset.as_deref() == Some("binary") {
            column.data_type = column.data_type.as_binary();
            column.charset = None;
            column.collation = None;
        }
        Ok(column)
    }

    /// Adds an index, and names it as the server would if it has no name.
    pub(crate) fn push_index(&mut self, mut index: Index) {
        if index.name.is_empty() {
            index.name = self.free_index_name(&index);
        }
        for part in &mut index.parts {
            // A prefix as long as the column is the whole column; a number has none.
            if let IndexOn::Column(name) = &part.on
                && let Some((_, column)) = self.column(name)
            {
                let data_type = &column.data_type;
                let is_shorter = |n: &u32| data_type.declared_length().is_none_or(|max| *n < max);
                part.prefix = part.prefix.filter(|n| data_type.takes_prefix() && is_shorter(n));
            }
        }
        self.indexes.push(index);
    }

    /// Adds a foreign key, and names it as the server would if it has no name.
    pub(crate) fn push_foreign_key(&mut self, mut key: ForeignKey, table: &TableName) {
        if key.parent_schema.as_deref() == Some(table.schema.as_str()) {
            key.parent_schema = None;
        }
        if key.name.is_none() {
            key.name = Some(self.free_foreign_key_name(&table.table));
        }
        self.foreign_keys.push(key);
    }

    /// InnoDB continues after the highest number in the table.
    fn free_foreign_key_name(&self, table: &str) -> String {
        let start = format!("{table}_ibfk_");
        let number = |key: &ForeignKey| key.name.as_deref()?.strip_prefix(&start)?.parse::<u32>().ok();
        let last = self.foreign_keys.iter().filter_map(number).max().unwrap_or(0);
        format!("{start}{}", last.saturating_add(1))
    }

    /// Foreign keys that the server named after the table follow its new name.
    pub(crate) fn rename_foreign_keys(&mut self, from: &str, to: &str) {
        let start = format!("{from}_ibfk_");
        for name in self.foreign_keys.iter_mut().filter_map(|key| key.name.as_mut()) {
            if let Some(number) = name.strip_prefix(&start) {
                *name = format!("{to}_ibfk_{number}");
            }
        }
    }

    pub(crate) fn primary_key_is_not_null(&mut self) {
        let Some(key) = self.primary_key().cloned() else { return };
        for column in &mut self.columns {
            let is_own =
                |part: &IndexPart| matches!(&part.on, IndexOn::Column(name) if name.eq_ignore_ascii_case(&column.name));
            column.nullable &= !key.parts.iter().any(is_own);
        }
    }

    pub(crate) fn free_index_name(&self, index: &Index) -> String {
        let base = match index.parts.first().map(|p| &p.on) {
            Some(IndexOn::Column(name)) => name.clone(),
            Some(IndexOn::Expression(_)) | None => "functional_index".to_owned(),
        };
        let taken = |name: &str| name.eq_ignore_ascii_case("PRIMARY") || self.index(name).is_some();
        if !taken(&base) {
            return base;
        }
        (2u32..).map(|n| format!("{base}_{n}")).find(|name| !taken(name)).unwrap_or(base)
    }
}
