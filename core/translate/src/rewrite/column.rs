//! Translates the definition of a column: its type, its charset, and its attributes except the default.

use std::ops::Range;

use super::capabilities::Feature;
use super::collation::{charset_of, describe};
use super::rewrite::{Rewrite, charset_clause};
use super::{editor::Editor, expression::mentions, refusal::Refusal};
use crate::column::ColumnDef;
use crate::table::{Column, DataType, Table, max_bytes_per_char, print};

/// The longest VARCHAR in utf8mb4.
const MAX_VARCHAR_CHARS: u32 = 16_383;
/// Of MySQL's `VECTOR` without a length.
const DEFAULT_DIMENSIONS: u32 = 2048;

impl Rewrite<'_> {
    /// `old`: the column that the definition replaces.
    pub(super) fn column(&mut self, def: &ColumnDef, old: Option<&Column>) -> Result<(), Refusal> {
        let column = self.after.and_then(|table| table.resolve(def).ok()).unwrap_or_else(|| def.column.clone());
        let data_type = self.type_in_target(self.after, &column);
        if data_type != column.data_type {
            let (from, to) = (print::data_type(&column.data_type), print::data_type(&data_type));
            self.warn(format!("the type {from} becomes {to}, which holds all its values"));
            self.editor.replace(def.type_run.clone(), to);
        }
        if column.data_type.has_charset() {
            let old = old.and_then(|old| self.column_collation(self.before, old));
            let said = (column.charset.as_deref(), column.collation.as_deref());
            let nearest = self.collation_to_write(said, old.as_deref())?;
            let of_key = self.key_collation(self.after, &column);
            if let (Some(binary), Some(own)) = (&of_key, self.column_collation(self.after, &column)) {
                // The policy may forbid a substitute.
                self.choose(&own, None)?;
                let has_members = matches!(column.data_type, DataType::Enum { .. } | DataType::Set { .. });
                let columns = if has_members { "with equal members" } else { "of unique and foreign keys" };
                self.warn(format!("in columns {columns}, {}", describe(&own, binary)));
            }
            if let Some(collation) = of_key.or(nearest) {
                self.write_collation(def, &collation);
            }
        } else if data_type.has_charset() {
            // Queries find a UUID or an address in upper and lower case, as in the source.
            self.write_collation(
                def,
                if data_type == DataType::LongText { "utf8mb4_bin" } else { "utf8mb4_general_ci" },
            );
        }
        def.attribute_runs.iter().try_for_each(|run| self.attribute(def, run.clone()))
    }

    /// The type that holds all values of the source's column in the target.
    pub(super) fn type_in_target(&self, table: Option<&Table>, column: &Column) -> DataType {
        let lacks = |feature| self.servers.target_lacks(feature);
        match &column.data_type {
            DataType::Uuid if lacks(Feature::Uuid) => DataType::Char { n_chars: 36 },
            DataType::Inet4 if lacks(Feature::Inet4) => DataType::VarChar { n_chars: 15 },
            DataType::Inet6 if lacks(Feature::Inet6) => DataType::VarChar { n_chars: 39 },
            DataType::Geometry { .. } if lacks(Feature::Geometry) => DataType::LongBlob,
            DataType::Vector { .. } if lacks(Feature::Vector) => DataType::MediumBlob,
            DataType::Vector { dimensions: None } if self.servers.is_to_mariadb() => {
                DataType::VarBinary { n_bytes: DEFAULT_DIMENSIONS * 4 }
            }
            // MariaDB's JSON is a text, and SHOW CREATE TABLE says so. The JSON type of others would rewrite it.
            DataType::Json if self.servers.leaves_mariadb() => DataType::LongText,
            own => {
                let Some(collation) = self.column_collation(table, column) else { return own.clone() };
                let charset = charset_of(&collation);
                // TiDB stores every charset as UTF-8.
                let is_converted = charset_of(&self.in_target(&collation, None)) != charset;
                let grows = (is_converted || self.servers.is_to_tidb())
                    && !["ascii", "binary", "utf8mb3", "utf8mb4", "utf32"].contains(&charset);
                match (own, own.max_text_bytes()) {
                    // The limit of a TEXT is in bytes, and one byte may become three.
                    (_, Some(n_bytes)) if grows => DataType::text_for(n_bytes * 3),
                    (DataType::VarChar { n_chars }, _) if is_converted && *n_chars > MAX_VARCHAR_CHARS => {
                        DataType::MediumText
                    }
                    _ => own.clone(),
                }
            }
        }
    }

    /// Whether a change of the column's type depends on bytes or rules that its substitute does not have. latin1 text that
    /// becomes a BLOB is an example: the target would keep the bytes of UTF-8.
    pub(super) fn converts_otherwise(&self, old: &Column, new: &Column) -> bool {
        let is_address = |table, column: &Column| {
            matches!(column.data_type, DataType::Uuid | DataType::Inet4 | DataType::Inet6)
                && self.type_in_target(table, column) != column.data_type
        };
        let has_other_bytes = |table, column: &Column| {
            let is_converted = |name: String| {
                !["ascii", "utf8mb3"].contains(&charset_of(&name))
                    && charset_of(&self.in_target(&name, None)) != charset_of(&name)
            };
            is_address(table, column) || self.column_collation(table, column).is_some_and(is_converted)
        };
        (is_bytes(new) && has_other_bytes(self.before, old))
            || (is_bytes(old) && has_other_bytes(self.after, new))
            || (is_address(self.after, new) && old.data_type != new.data_type)
    }

    /// The bytes that one character of the column counts in a key of the target.
    pub(super) fn char_bytes_in_target(&self, table: &Table, column: &Column) -> u32 {
        let collation = self.column_collation(Some(table), column).map(|name| self.in_target(&name, None));
        let known = collation.and_then(|name| max_bytes_per_char(charset_of(&name)));
        known.map_or(if self.type_in_target(Some(table), column).has_charset() { 4 } else { 1 }, u32::from)
    }

    fn write_collation(&mut self, def: &ColumnDef, collation: &str) {
        self.editor.write_collation(def, &self.type_in_target(self.after, &def.column), collation);
    }

    fn attribute(&mut self, def: &ColumnDef, run: Range<usize>) -> Result<(), Refusal> {
        let (servers, column) = (self.servers, &def.column);
        let word = self.editor.word(run.start);
        let is_left_out = match word.as_str() {
            "GENERATED" | "AS" | "DEFAULT" => {
                if self.editor.is(run.end - 1, &["PERSISTENT"]) && servers.leaves_mariadb() {
                    self.editor.replace(run.end - 1..run.end, "STORED");
                }
                self.warn_of_computed_values(column);
                return self.expression(run);
            }
            "CONSTRAINT" | "CHECK" => {
                // MariaDB gives the check of a column the name of the column.
                let check = self.editor.find(run.clone(), &["CHECK"]).filter(|_| servers.is_to_mariadb());
                self.editor.remove(run.start..check.unwrap_or(run.start));
                return self.check(run);
            }
            "AUTO_INCREMENT" if self.loses_auto_increment(self.after, column) => {
                self.warn("AUTO_INCREMENT is left out, because a generated column uses the column: after the cutover the application has to give the numbers");
                self.editor.replace(run, "NOT NULL");
                return Ok(());
            }
            "INVISIBLE" => {
                let needs_default = servers.is_to_mariadb() && !column.nullable && !column.auto_increment;
                servers.target_lacks(Feature::InvisibleColumn) || (needs_default && column.default.is_none())
            }
            "VISIBLE" => servers.target_lacks(Feature::InvisibleColumn) || servers.is_to_mariadb(),
            "NOT" if self.editor.is(run.start + 1, &["SECONDARY"]) => true,
            "NOT" | "NULL" => column.generated.is_some() && servers.is_to_mariadb(),
            "UNIQUE" => {
                let data_type = self.type_in_target(self.after, column);
                !servers.is_to_mariadb() && (data_type.is_blob() || data_type.max_text_bytes().is_some())
            }
            "SRID" => servers.target_lacks(Feature::Srid),
            "COMPRESSED" | "REF_SYSTEM_ID" => !servers.is_to_mariadb(),
            "COLUMN_FORMAT" | "STORAGE" | "ENGINE_ATTRIBUTE" | "SECONDARY_ENGINE_ATTRIBUTE" => true,
            _ => false,
        };
        if is_left_out {
            let name = if word == "NOT" { format!("NOT {}", self.editor.word(run.start + 1)) } else { word };
            self.warn(format!("the attribute {name} of column `{}` is left out", column.name));
            self.editor.remove(run);
        }
        Ok(())
    }

    /// The target computes a generated column itself, and `LENGTH(s)` or `s = 'a'` depend on the collation of `s`.
    fn warn_of_computed_values(&mut self, column: &Column) {
        let (Some(table), Some(generated)) = (self.after, &column.generated) else { return };
        let differs = |it: &&Column| mentions(&generated.expression, &it.name) && self.compares_otherwise(table, it);
        if let Some(used) = table.columns.iter().find(differs) {
            self.warn(format!(
                "the generated column `{}` may get other values, because `{}` has another collation in the target",
                column.name, used.name
            ));
        }
    }

    /// Only MariaDB computes columns from an AUTO_INCREMENT column.
    pub(super) fn loses_auto_increment(&self, table: Option<&Table>, column: &Column) -> bool {
        let mut generated = table.iter().flat_map(|table| &table.columns).filter_map(|it| it.generated.as_ref());
        self.servers.leaves_mariadb()
            && column.auto_increment
            && generated.any(|generated| mentions(&generated.expression, &column.name))
    }

    pub(super) fn find_attribute(&self, def: &ColumnDef, words: &[&str]) -> Option<Range<usize>> {
        def.attribute_runs.iter().rfind(|run| self.editor.is(run.start, words)).cloned()
    }

    /// The edited definition from its type on.
    pub(super) fn column_text(&self, def: &ColumnDef) -> String {
        self.editor.text(def.type_run.start..def.attribute_runs.last().unwrap_or(&def.type_run).end)
    }
}

impl Editor<'_> {
    /// Replaces all that the definition says of its charset. `data_type`: its type in the target.
    pub(super) fn write_collation(&mut self, def: &ColumnDef, data_type: &DataType, collation: &str) {
        for run in &def.attribute_runs {
            if self.is(run.start, &["CHARACTER", "CHAR", "CHARSET", "COLLATE", "BINARY", "ASCII", "UNICODE"]) {
                self.remove(run.clone());
            }
        }
        // These types take no CHARACTER SET.
        if self.is(def.type_run.start, &["NATIONAL", "NCHAR", "NVARCHAR"]) {
            self.replace(def.type_run.clone(), print::data_type(data_type));
        }
        self.append(def.type_run.end - 1, &charset_clause(collation));
    }
}

pub(super) fn is_bytes(column: &Column) -> bool {
    column.data_type.is_blob()
        || matches!(column.data_type, DataType::Binary { .. } | DataType::VarBinary { .. })
        || column.charset.as_deref() == Some("binary")
}
