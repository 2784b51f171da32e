//! Builds the SQL of a [`CascadeStep`], which replays a foreign key action on one child table:
//! `DELETE FROM child WHERE parent_id IN (1, 2)`. Columns are compared with constants, so that
//! every server can use the foreign key's index. `tests/cases/batching/statistics.rs` counts the
//! rows that each server examines.
//!
//! The worker runs these statements because most sources do not log cascades. In a step, `link` is
//! the foreign key, `parents` are its values in the rows to change, and `reads` are the columns
//! that the next level of the cascade references.
//!
//! `link.comparisons` has the source's and the target's collation for each key column that they may
//! compare differently; an `Agreement` then says for which strings a match in the target is also
//! one in the source.

use std::collections::BTreeSet;

use dm_ddl::{
    index_hint,
    table::{DataType, Index, of_collation},
};
use dm_model::quoting::{push_quoted, quote_identifier};

use super::{CascadeAction, CascadeStep, order};
use crate::{
    agreement::{Agreement, between},
    literal::Dialect,
};

/// Bounds the children of several parents in one statement. Only a single parent's have a cursor.
pub(super) const MAX_READ_ROWS: usize = 50_000;

impl CascadeStep {
    /// The query for [`reads`](Self::reads). With FOR UPDATE it sees the same rows as the following
    /// DELETE or UPDATE. Further columns are the row's new values if the parents have different
    /// ones, the cursor column, and for an unmarked child the hash of the row's key.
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
        let hash = self.link.is_unmarked().then(|| self.link.row_hash().into_bytes());
        let keys = self.reads.iter().map(|name| selected(name).into_bytes());
        let new_values = (0..).map_while(|at| self.new_value(at));
        let cursor = self.cursor_column().map(String::into_bytes);
        let columns: Vec<_> = keys.chain(new_values).chain(cursor).chain(hash).collect();
        let columns = columns.join(&b", "[..]);

        let head = format!("SELECT {}", self.hint()).into_bytes();
        let from = format!(" FROM {}", self.link.target).into_bytes();
        let limit = self.read_limit().map(|n_rows| format!(" LIMIT {n_rows}")).unwrap_or_default();
        let tail = if self.is_ordered { self.order_by() } else { limit };
        let tail = format!("{}{tail} FOR UPDATE", self.non_covering_term());

        Some([head, columns, from, self.condition(), tail.into_bytes()].concat())
    }

    /// A read that returns this many rows is incomplete, and is repeated with fewer parents.
    pub(super) fn read_limit(&self) -> Option<usize> {
        (self.parents.len() > 1).then_some(MAX_READ_ROWS)
    }

    /// The DELETE or UPDATE.
    pub fn write_sql(&self) -> Vec<u8> {
        let target = &self.link.target;
        let hint = self.hint();
        let CascadeAction::Set(values) = &self.action else {
            let head = format!("DELETE {hint}FROM {target}");
            let tail = if self.takes_one_row() { self.order_by() } else { String::new() };
            return [head.into_bytes(), self.condition(), tail.into_bytes()].concat();
        };

        // The selector is the key column by which each CASE recognizes the row's parent. MySQL
        // assigns from left to right (MySQL manual, "UPDATE Statement"), so that column is assigned
        // last.
        let selector = if self.new_values.is_empty() { None } else { self.selector() };
        let mut ordered: Vec<_> = values.iter().enumerate().collect();
        ordered.sort_by_key(|(_, (name, _))| {
            selector.is_some_and(|at| self.link.key.columns[at] == *name)
        });

        let mut set: Vec<_> = ordered
            .into_iter()
            .map(|(at, (name, new))| {
                equal(name, self.new_value(at).as_deref().or(new.as_deref()).unwrap_or(b"NULL"))
            })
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

        [format!("UPDATE {hint}{target} SET ").into_bytes(), set.join(&b", "[..]), self.condition()]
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
        // A doubtful child gives the scalar subquery a second row, which is error 1242.
        let certain = self.certain_match(&self.parents)?;
        let head = format!(
            "SET @dm_doubtful_child = (SELECT 1 UNION ALL SELECT 1 FROM (SELECT {}1 FROM {}",
            self.hint(),
            self.link.target
        );

        Some(
            [
                head.as_bytes(),
                b" WHERE ",
                &self.matching(&self.parents),
                b" AND NOT ",
                &certain,
                self.non_covering_term().as_bytes(),
                b" LIMIT 1) AS doubtful)",
            ]
            .concat(),
        )
    }

    /// Even without a unique key, the read and the DELETE take rows with the same `reads`.
    fn order_by(&self) -> String {
        let mut terms = order::of_children(&self.link);
        if self.link.row_key().is_none() {
            terms.extend(self.reads.iter().map(|name| quote_identifier(name)));
        }

        let limit = if self.takes_one_row() { " LIMIT 1" } else { "" };
        format!(" ORDER BY {}{limit}", terms.join(", "))
    }

    /// The foreign key's index in the source. The target may lack it.
    fn index(&self) -> Option<&Index> {
        order::indexes(&self.link.table_def)
            .into_iter()
            .find(|index| !index.invisible && order::begins_with(index, &self.link.key.columns))
    }

    fn hint(&self) -> String {
        let of_cursor = self.cursor.as_ref().and_then(|cursor| cursor.index(&self.link));

        match (self.dialect, of_cursor.or_else(|| self.index())) {
            (Dialect::MySql, Some(index)) => index_hint::in_mysql(&self.link.target, index),
            (Dialect::TiDb, Some(index)) => index_hint::in_tidb(&self.link.target, index),
            (Dialect::MariaDb, _) | (_, None) => String::new(),
        }
    }

    /// Completes the hint of a SELECT. MySQL finds the children of one parent without it.
    fn non_covering_term(&self) -> String {
        match self.index() {
            Some(index) if self.dialect == Dialect::MySql && self.parents.len() > 1 => {
                index_hint::non_covering_term(&self.link.table_def, index, |_| true)
            }
            Some(_) | None => String::new(),
        }
    }

    /// The expression for the action's assignment `at`, if it depends on the parent.
    fn new_value(&self, at: usize) -> Option<Vec<u8>> {
        self.new_values.first()?.get(at)?;
        let selector = self.selector();
        let branches = self.parents.iter().zip(&self.new_values).flat_map(|(parent, values)| {
            let condition = match selector {
                Some(column) => equal(&self.link.key.columns[column], &parent[column]),
                None => self.references(std::slice::from_ref(parent)),
            };
            [b" WHEN ", &condition[..], b" THEN ", &values[at]].concat()
        });

        Some([b"CASE", &branches.into_iter().collect::<Vec<_>>()[..], b" END"].concat())
    }

    /// The WHERE clause that matches the child rows.
    fn condition(&self) -> Vec<u8> {
        let cursor = self.cursor.as_ref().and_then(|cursor| cursor.condition(&self.link));
        [b" WHERE ", &self.references(&self.parents)[..], &cursor.unwrap_or_default()].concat()
    }

    /// The condition that a row references one of `parents`.
    fn references(&self, parents: &[Vec<Vec<u8>>]) -> Vec<u8> {
        let collated = |key: &Vec<Vec<u8>>| {
            key.iter().enumerate().map(|(at, value)| self.collated(at, value)).collect()
        };
        let keys: Vec<Vec<Vec<u8>>> = parents.iter().map(collated).collect();
        std::iter::once(self.matching(&keys))
            .chain(self.certain_match(parents))
            .collect::<Vec<_>>()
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
    fn certain_match(&self, parents: &[Vec<Vec<u8>>]) -> Option<Vec<u8>> {
        let of_column = |collations: &Option<(String, String)>| {
            collations.as_ref().and_then(|(own, there)| Agreement::of(own, there))
        };
        let agreements: Vec<_> = self.link.comparisons.iter().map(of_column).collect();
        // Every match is certain if no column has an agreement to check.
        agreements.iter().flatten().next()?;

        let of_parent = |key: &Vec<Vec<u8>>| {
            let mut parts = Vec::new();
            for (at, ((name, value), agreement)) in
                self.link.key.columns.iter().zip(key).zip(&agreements).enumerate()
            {
                let agrees = agreement
                    .map(|agreement| agreement.condition(&quote_identifier(name), value))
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
                &parents.iter().map(of_parent).collect::<Vec<_>>().join(&b" OR "[..]),
                b")",
            ]
            .concat(),
        )
    }

    /// If the server prefers a scan, it tests each row against all alternatives of an OR. This
    /// binary search rejects most rows first. IF hides it from the range optimizer.
    fn prefilter(&self, keys: &[Vec<Vec<u8>>]) -> Option<Vec<u8>> {
        let columns = &self.link.key.columns;
        if columns.len() < 2 || keys.len() < 2 || self.dialect == Dialect::TiDb {
            return None;
        }

        let distinct =
            |at: usize| keys.iter().map(|key| key[at].as_slice()).collect::<BTreeSet<_>>();
        let by_column = columns.iter().zip((0..).map(distinct));
        let (name, values) = by_column.max_by_key(|(_, values)| values.len())?;

        let head = format!("IF({} IN (", quote_identifier(name));
        Some(
            [
                head.as_bytes(),
                &values.into_iter().collect::<Vec<_>>().join(&b','),
                b"), 1, 0) AND ",
            ]
            .concat(),
        )
    }

    /// The condition for the child rows that have one of `keys`.
    fn matching(&self, keys: &[Vec<Vec<u8>>]) -> Vec<u8> {
        let is_plain = self.link.comparisons.iter().all(Option::is_none);
        let compare = |name: &str, value: &[u8]| {
            if is_plain { equal(name, value) } else { between(&quote_identifier(name), value) }
        };
        let (head, parents) = match self.link.key.columns.as_slice() {
            [column] if is_plain => {
                (format!("{} IN (", quote_identifier(column)), keys.concat().join(&b", "[..]))
            }
            // TiDB plans this form faster than OR, for which the others always use the index.
            columns if is_plain && keys.len() > 1 && self.dialect == Dialect::TiDb => {
                let names: Vec<_> = columns.iter().map(|name| quote_identifier(name)).collect();
                let rows = keys.iter().map(|key| [b"(", &key.join(&b',')[..], b")"].concat());
                (
                    format!("({}) IN (", names.join(",")),
                    rows.into_iter().collect::<Vec<_>>().join(&b','),
                )
            }
            columns => {
                let all_equal = |values: &Vec<Vec<u8>>| {
                    let each: Vec<_> = columns
                        .iter()
                        .zip(values)
                        .map(|(name, value)| compare(name, value))
                        .collect();
                    each.join(&b" AND "[..])
                };

                ("(".to_owned(), keys.iter().map(all_equal).collect::<Vec<_>>().join(&b" OR "[..]))
            }
        };

        let prefilter = if is_plain { self.prefilter(keys) } else { None };
        let prefilter = prefilter.unwrap_or_default();
        let mut sql = [&prefilter, head.as_bytes(), &parents, b")"].concat();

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
