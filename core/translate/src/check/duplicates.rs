//! MariaDB's ALTER IGNORE TABLE for other targets.
//!
//! With a new unique key, the source keeps the first row of each value and deletes the others. Its binlog does not have
//! these deletes. InnoDB reads the rows in the order of the primary key, so the target can delete the same ones.

use dm_model::TableName;
use dm_model::name::quote_identifier;

use super::doubt::{Doubt, StopsIf, utf8_hex};
use super::refusal::{ROW_REFUSED, Unsupported};
use super::{copy_again, rewrite::Rewrite};
use crate::alter::Change;
use crate::table::{Column, DataType, Index, IndexOn, IndexPart, Table};

/// They compare the printable characters of ASCII as `utf8mb4_general_ci` does: only case and trailing spaces do not count.
const PLAIN_FOR_ASCII: [&str; 8] = [
    "cp1251_general_ci",
    "latin1_general_ci",
    "latin1_swedish_ci",
    "latin2_general_ci",
    "utf8mb3_uca1400_ai_ci",
    "utf8mb3_unicode_520_ci",
    "utf8mb4_uca1400_ai_ci",
    "utf8mb4_unicode_520_ci",
];

impl<'a> Rewrite<'a> {
    /// Whether the target executes an ALTER IGNORE as it is.
    pub(super) fn keeps_ignore(&self) -> bool {
        self.piece.is_alter_ignore() && self.servers.is_to_mariadb() && self.any_key_collation().is_none()
    }

    /// The DELETE that comes before the ALTER. Without one, the target refuses the new key if there are duplicates. Where
    /// it would not notice them, because its key compares otherwise, there is a doubt.
    pub(super) fn delete_duplicates(&mut self, target: &TableName) -> Option<String> {
        self.warn("ALTER IGNORE runs as ALTER without strict mode");
        let (after, new) = (self.after?, self.new_unique_keys());
        let delete = self.delete(target, &new);
        let mut found = Vec::new();
        for key in new {
            found.extend(self.shortened(after, key).map(|_| StopsIf::HasRows));
            for column in columns(after, key) {
                let is_printable = format!("{} REGEXP '^([2-6].|7[^F])*$'", utf8_hex(&quote_identifier(&column.name)));
                found.extend(self.lacking_collation(column).map(|own| match delete {
                    Some(_) if PLAIN_FOR_ASCII.contains(&own.as_str()) => {
                        StopsIf::RowMatches(format!("NOT ({is_printable})"))
                    }
                    Some(_) | None => StopsIf::HasRows,
                }));
            }
        }
        let what = "tell which rows ALTER IGNORE has deleted: its key compares otherwise";
        let page = "character-set-and-collation/#character-sets-and-collations-supported-by-tidb";
        let reason = Unsupported::cannot(self.servers.target.product, what, page);
        self.doubts.extend(found.into_iter().reduce(StopsIf::or).map(|stops_if| Doubt { reason, stops_if }));
        delete
    }

    /// What it means if the target refuses a step of an ALTER IGNORE whose rows it has not deleted.
    pub(super) fn refused_by_ignore(&self) -> Option<Unsupported> {
        let may_delete = !self.new_unique_keys().is_empty()
            || self.piece.alter_changes().any(|it| matches!(it, Change::Partition(_)));
        let what = "make this change and delete the rows that ALTER IGNORE has deleted";
        let reason = Unsupported::cannot(self.servers.target.product, what, "mysql-compatibility/#ddl-operations");
        (self.piece.is_alter_ignore() && !self.keeps_ignore() && may_delete).then(|| Unsupported {
            advice: copy_again::advice(self.piece),
            own_errors: &ROW_REFUSED,
            ..reason
        })
    }

    /// Also those whose columns change.
    pub(super) fn new_unique_keys(&self) -> Vec<&'a Index> {
        let (Some(before), Some(after)) = (self.before, self.after) else { return Vec::new() };
        let collations =
            |table, key| columns(table, key).into_iter().map(move |it| self.column_collation(Some(table), it));
        let is_old = |key: &'a Index| {
            before.indexes.contains(key)
                && columns(before, key) == columns(after, key)
                && collations(before, key).eq(collations(after, key))
        };
        after.unique_keys().filter(|key| !is_old(key)).collect()
    }

    fn lacking_collation(&self, column: &Column) -> Option<String> {
        // The keys of these types are numbers.
        let has_members = matches!(column.data_type, DataType::Enum { .. } | DataType::Set { .. });
        self.column_collation(self.after, column)
            .filter(|own| !has_members && !own.ends_with("_bin") && self.in_target(own, None) != *own)
    }

    fn delete(&self, target: &TableName, new_keys: &[&Index]) -> Option<String> {
        let (before, after) = (self.before?, self.after?);
        let is_reordered = self.editor.find(self.editor.all(), &["ORDER"]).is_some();
        let ([key], Some(order), false) = (new_keys, read_order(before), is_reordered) else { return None };
        if !self.piece.keeps_columns() || columns(before, key) != columns(after, key) {
            return None;
        }
        let value = |(part, column): (&IndexPart, &Column)| {
            let name = quote_identifier(&column.name);
            let text = part.prefix.map_or_else(|| name.clone(), |n_chars| format!("LEFT({name}, {n_chars})"));
            match self.lacking_collation(column) {
                Some(_) => format!("CONVERT({text} USING utf8mb4) COLLATE utf8mb4_general_ci"),
                None => text,
            }
        };
        let values: Vec<String> = key.parts.iter().zip(columns(before, key)).map(value).collect();
        let (id, not_null, group) =
            (quote_identifier(&order.name), values.join(" IS NOT NULL AND "), values.join(", "));
        Some(format!(
            "DELETE FROM {target} WHERE {not_null} IS NOT NULL AND {id} NOT IN \
             (SELECT kept FROM (SELECT MIN({id}) AS kept FROM {target} GROUP BY {group}) AS first_rows)"
        ))
    }
}

/// The integer column in whose order the source reads the table, if there is one.
fn read_order(table: &Table) -> Option<&Column> {
    use DataType::{BigInt, Int, MediumInt, SmallInt, TinyInt};
    let key = table.primary_key().filter(|key| matches!(key.parts.as_slice(), [part] if !part.descending))?;
    let is_innodb = table.engine.as_deref().is_none_or(|engine| engine.eq_ignore_ascii_case("InnoDB"));
    let is_ordered = is_innodb && table.partitioning().is_empty();
    columns(table, key)
        .pop()
        .filter(|it| is_ordered && matches!(it.data_type, TinyInt | SmallInt | MediumInt | Int | BigInt))
}

fn columns<'a>(table: &'a Table, key: &Index) -> Vec<&'a Column> {
    let column = |part: &IndexPart| match &part.on {
        IndexOn::Column(name) => table.column(name).map(|(_, column)| column),
        IndexOn::Expression(_) => None,
    };
    key.parts.iter().filter_map(column).collect()
}
