//! Builds the SQL of a [`CascadeStep`], which replays a foreign key action on one child table:
//! `DELETE FROM child WHERE parent_id IN (1, 2)`. Columns are compared with constants, so that every server can use the
//! foreign key's index.
//!
//! The worker runs these statements because most sources do not log cascades. In a step, `link` is the foreign key,
//! `parents` are its values in the rows to change, and `reads` are the columns that the next level of the cascade
//! references.

use dm_ddl::table::{DataType, of_collation};
use dm_model::name::quote_identifier;

use super::{CascadeAction, CascadeStep};
use crate::literal::text::push_quoted;

impl CascadeStep {
    /// The query for [`reads`](Self::reads). With FOR UPDATE it sees the same rows as the following DELETE or UPDATE.
    pub fn read_sql(&self) -> Option<Vec<u8>> {
        if self.reads.is_empty() {
            return None;
        }
        let selected = |name: &String| {
            let quoted = quote_identifier(name);
            // Selected directly, a FLOAT or BIT value would not compare equal to the stored one.
            match self.link.table_def.column(name).map(|(_, column)| &column.data_type) {
                Some(DataType::Float) => format!("{quoted} + 0e0"),
                Some(DataType::Bit { .. }) => format!("{quoted} + 0"),
                Some(_) | None => quoted,
            }
        };
        let columns = self.reads.iter().map(selected).collect::<Vec<_>>().join(", ");
        let head = format!("SELECT {columns} FROM {}", self.link.target);
        Some([head.as_bytes(), &self.condition(), b" FOR UPDATE"].concat())
    }

    /// The DELETE or UPDATE.
    pub fn write_sql(&self) -> Vec<u8> {
        let target = &self.link.target;
        let CascadeAction::Set(values) = &self.action else {
            return [format!("DELETE FROM {target}").into_bytes(), self.condition()].concat();
        };
        let mut set: Vec<_> = values.iter().map(|(name, new)| equal(name, new.as_deref().unwrap_or(b"NULL"))).collect();
        // Assign ON UPDATE CURRENT_TIMESTAMP columns to themselves, because the source's cascade did not change them.
        for column in self.link.table_def.columns.iter().filter(|it| it.on_update.is_some() && !it.left_out) {
            if !values.iter().any(|(name, _)| name.eq_ignore_ascii_case(&column.name)) {
                set.push(equal(&column.name, quote_identifier(&column.name).as_bytes()));
            }
        }
        [format!("UPDATE {target} SET ").into_bytes(), set.join(&b", "[..]), self.condition()].concat()
    }

    /// The WHERE clause that matches the child rows. `comparisons` overrides the collation of a key column where the
    /// target's is stricter than the source's.
    fn condition(&self) -> Vec<u8> {
        let collated = |(at, value): (usize, &Vec<u8>)| match self.link.comparisons.get(at) {
            Some(Some(collation)) => {
                let charset = of_collation(collation).unwrap_or("utf8mb4");
                let tail = format!(" USING {charset}) COLLATE {collation}").replace("utf8mb3", "utf8");
                [&b"CONVERT("[..], value, tail.as_bytes()].concat()
            }
            Some(None) | None => value.clone(),
        };
        let keys: Vec<Vec<Vec<u8>>> =
            self.parents.iter().map(|key| key.iter().enumerate().map(collated).collect()).collect();
        let (head, parents) = match self.link.key.columns.as_slice() {
            [column] => (format!(" WHERE {} IN (", quote_identifier(column)), keys.concat().join(&b", "[..])),
            columns => {
                let all_equal = |values: &Vec<Vec<u8>>| {
                    let each: Vec<_> = columns.iter().zip(values).map(|(name, value)| equal(name, value)).collect();
                    each.join(&b" AND "[..])
                };
                (" WHERE (".to_owned(), keys.iter().map(all_equal).collect::<Vec<_>>().join(&b" OR "[..]))
            }
        };
        let mut sql = [head.as_bytes(), &parents, b")"].concat();
        // If several source tables feed the target table, these columns identify the rows of this one.
        for (column, value) in &self.link.shard {
            sql.extend_from_slice(format!(" AND {} = ", quote_identifier(column)).as_bytes());
            push_quoted(&mut sql, value);
        }
        sql
    }
}

fn equal(column: &str, value: &[u8]) -> Vec<u8> {
    [quote_identifier(column).as_bytes(), b" = ", value].concat()
}
