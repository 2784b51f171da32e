//! Builds the SQL of a [`CascadeStep`], which replays a foreign key action on one child table:
//! `DELETE FROM child WHERE parent_id IN (1, 2)`. Columns are compared with constants, so that
//! every server can use the foreign key's index.
//!
//! The worker runs these statements because most sources do not log cascades. In a step, `link` is
//! the foreign key, `parents` are its values in the rows to change, and `reads` are the columns
//! that the next level of the cascade references.

use dm_ddl::table::{DataType, of_collation};
use dm_model::quoting::{push_quoted, quote_identifier};

use super::{CascadeAction, CascadeStep};
use crate::agreement::{Agreement, between};

impl CascadeStep {
    /// The query for [`reads`](Self::reads). With FOR UPDATE it sees the same rows as the following
    /// DELETE or UPDATE. For an unmarked child, the last column is the hash of the row's key.
    pub fn read_sql(&self) -> Option<Vec<u8>> {
        if self.reads.is_empty() && !self.link.is_unmarked() {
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
        let hash = self.link.is_unmarked().then(|| self.link.row_hash());
        let columns = self.reads.iter().map(selected).chain(hash).collect::<Vec<_>>().join(", ");
        let head = format!("SELECT {columns} FROM {}", self.link.target);

        Some([head.as_bytes(), &self.condition(), b" FOR UPDATE"].concat())
    }

    /// The DELETE or UPDATE.
    pub fn write_sql(&self) -> Vec<u8> {
        let target = &self.link.target;
        let CascadeAction::Set(values) = &self.action else {
            return [format!("DELETE FROM {target}").into_bytes(), self.condition()].concat();
        };

        let mut set: Vec<_> = values
            .iter()
            .map(|(name, new)| equal(name, new.as_deref().unwrap_or(b"NULL")))
            .collect();

        // Assign ON UPDATE CURRENT_TIMESTAMP columns to themselves, because the source's cascade
        // did not change them.
        for column in
            self.link.table_def.columns.iter().filter(|it| it.on_update.is_some() && !it.left_out)
        {
            if !values.iter().any(|(name, _)| name.eq_ignore_ascii_case(&column.name)) {
                set.push(equal(&column.name, quote_identifier(&column.name).as_bytes()));
            }
        }

        [format!("UPDATE {target} SET ").into_bytes(), set.join(&b", "[..]), self.condition()]
            .concat()
    }

    /// The DELETE or UPDATE of only those rows whose hashes are these literals.
    pub fn write_sql_of(&self, hashes: &[String]) -> Vec<u8> {
        let only = format!(" AND {} IN ({})", self.link.row_hash(), hashes.join(","));
        [self.write_sql(), only.into_bytes()].concat()
    }

    /// A statement to run first, if the target's collation may merge keys. It fails with error 1242
    /// if a child row matches there, but may belong to another parent in the source. A binary
    /// column has no such rows.
    pub fn check_sql(&self) -> Option<Vec<u8>> {
        let certain = self.certain_match()?;
        let head = format!(
            "SET @dm_doubtful_child = (SELECT 1 UNION ALL SELECT 1 FROM (SELECT 1 FROM {}",
            self.link.target
        );

        Some(
            [
                head.as_bytes(),
                &self.matching(&self.parents),
                b" AND NOT ",
                &certain,
                b" LIMIT 1) AS doubtful)",
            ]
            .concat(),
        )
    }

    /// The WHERE clause that matches the child rows.
    fn condition(&self) -> Vec<u8> {
        let collated = |key: &Vec<Vec<u8>>| {
            key.iter().enumerate().map(|(at, value)| self.collated(at, value)).collect()
        };
        let keys: Vec<Vec<Vec<u8>>> = self.parents.iter().map(collated).collect();
        Vec::from_iter(std::iter::once(self.matching(&keys)).chain(self.certain_match()))
            .join(&b" AND "[..])
    }

    /// A value of the key column `at` with the collation nearest to the source's, because the
    /// column may be binary.
    fn collated(&self, at: usize, value: &[u8]) -> Vec<u8> {
        let Some(Some((_, collation))) = self.link.comparisons.get(at) else {
            return value.to_vec();
        };
        let charset = of_collation(collation).unwrap_or("utf8mb4");
        let tail = format!(" USING {charset}) COLLATE {collation}").replace("utf8mb3", "utf8");
        [b"CONVERT(", value, tail.as_bytes()].concat()
    }

    /// The condition that a row references one of the parents in the source, too. `None` if every
    /// match does.
    fn certain_match(&self) -> Option<Vec<u8>> {
        let of_column = |it: &Option<(String, String)>| {
            it.as_ref().and_then(|(own, there)| Agreement::of(own, there))
        };
        let agreements: Vec<_> = self.link.comparisons.iter().map(of_column).collect();
        agreements.iter().flatten().next()?;

        let of_parent = |key: &Vec<Vec<u8>>| {
            let mut parts = Vec::new();
            for (at, ((name, value), agreement)) in
                self.link.key.columns.iter().zip(key).zip(&agreements).enumerate()
            {
                let agrees = agreement
                    .map(|it| it.condition(&quote_identifier(name), value))
                    .unwrap_or_default();
                parts.push(
                    [between(&quote_identifier(name), &self.collated(at, value)), agrees].concat(),
                );
            }

            parts.join(&b" AND "[..])
        };

        Some(
            [
                &b"("[..],
                &Vec::from_iter(self.parents.iter().map(of_parent)).join(&b" OR "[..]),
                b")",
            ]
            .concat(),
        )
    }

    /// The WHERE clause for the child rows that have one of `keys`.
    fn matching(&self, keys: &[Vec<Vec<u8>>]) -> Vec<u8> {
        let is_plain = self.link.comparisons.iter().all(Option::is_none);
        let compare = |name: &str, value: &[u8]| {
            if is_plain { equal(name, value) } else { between(&quote_identifier(name), value) }
        };
        let (head, parents) = match self.link.key.columns.as_slice() {
            [column] if is_plain => (
                format!(" WHERE {} IN (", quote_identifier(column)),
                keys.concat().join(&b", "[..]),
            ),
            columns => {
                let all_equal = |values: &Vec<Vec<u8>>| {
                    let each: Vec<_> = columns
                        .iter()
                        .zip(values)
                        .map(|(name, value)| compare(name, value))
                        .collect();
                    each.join(&b" AND "[..])
                };

                (
                    " WHERE (".to_owned(),
                    keys.iter().map(all_equal).collect::<Vec<_>>().join(&b" OR "[..]),
                )
            }
        };

        let mut sql = [head.as_bytes(), &parents, b")"].concat();

        // If several source tables feed the target table, these columns identify the rows of this
        // one.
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
