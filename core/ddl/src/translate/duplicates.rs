//! MariaDB's ALTER IGNORE TABLE for other targets.
//!
//! With a new unique key, the source keeps the first row of each value and deletes the others. Its binlog does not have
//! these deletes. InnoDB reads the rows in the order of the primary key, so the target can delete the same ones.

use dm_model::TableName;
use dm_model::name::quote_identifier;

use super::refusal::{COPY_AGAIN, Refusal, Unsupported};
use super::rewrite::Rewrite;
use crate::table::{Column, Index, IndexOn, IndexPart, Table};

impl Rewrite<'_> {
    /// The DELETE that comes before the ALTER. Without one, the target refuses the new key if there are duplicates.
    ///
    /// # Errors
    /// The target would not notice the duplicates, because its key compares otherwise.
    pub(super) fn delete_duplicates(&mut self, target: &TableName) -> Result<Option<String>, Refusal> {
        self.warn("ALTER IGNORE runs as ALTER without strict mode");
        let (Some(before), Some(after)) = (self.before, self.after) else { return Ok(None) };
        let is_old = |key: &Index| before.indexes.contains(key) && columns(before, key) == columns(after, key);
        let new: Vec<&Index> = after.unique_keys().filter(|key| !is_old(key)).collect();
        let compares_otherwise = |column: &Column| {
            let collation = self.column_collation(self.after, column).filter(|name| !name.ends_with("_bin"));
            collation.is_some_and(|name| self.in_target(&name, None) != name)
        };
        if new
            .iter()
            .any(|key| self.shortened(after, key).is_some() || columns(after, key).into_iter().any(compares_otherwise))
        {
            let what = "tell which rows ALTER IGNORE has deleted: its key compares otherwise";
            let page = "character-set-and-collation/#character-sets-and-collations-supported-by-tidb";
            let reason = Unsupported::cannot(self.servers.target.product, what, page);
            let advice = format!(
                "{COPY_AGAIN} If the source has deleted no row, `binlog replace` the statement without IGNORE."
            );
            return Err(Refusal::Unsupported(Unsupported { advice, ..reason }));
        }
        let is_reordered = self.editor.find(self.editor.all(), &["ORDER"]).is_some();
        let ([key], Some(order), false) = (new.as_slice(), read_order(before), is_reordered) else { return Ok(None) };
        if !self.piece.keeps_columns() || columns(before, key) != columns(after, key) {
            return Ok(None);
        }
        let value = |(part, column): (&IndexPart, &Column)| match (quote_identifier(&column.name), part.prefix) {
            (name, Some(n_chars)) => format!("LEFT({name}, {n_chars})"),
            (name, None) => name,
        };
        let values: Vec<String> = key.parts.iter().zip(columns(before, key)).map(value).collect();
        let (id, not_null, group) =
            (quote_identifier(&order.name), values.join(" IS NOT NULL AND "), values.join(", "));
        Ok(Some(format!(
            "DELETE FROM {target} WHERE {not_null} IS NOT NULL AND {id} NOT IN \
             (SELECT kept FROM (SELECT MIN({id}) AS kept FROM {target} GROUP BY {group}) AS first_rows)"
        )))
    }
}

/// The integer column in whose order the source reads the table, if there is one.
fn read_order(table: &Table) -> Option<&Column> {
    use crate::table::DataType::{BigInt, Int, MediumInt, SmallInt, TinyInt};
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
