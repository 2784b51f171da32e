//! Narrows the statements of a step that changes one parent's children in many parts. Otherwise
//! each part would examine all children, including the delete-marked ones.
//!
//! The *cursor column* follows the foreign key's columns in its index. A cursor only saves work:
//! the walk changes the same rows without it.
//!
//! A step has many parts if it deletes one row at a time to keep InnoDB's order, or if the child is
//! an unmarked table, whose rows are named by hashes of their keys. With an index `(order_id, id)`,
//! the cursor adds `AND id >= 7` in the first case, and `AND id IN (7, 8)` in the second. The *row
//! key* is the child's first unique key without NULL.

use std::collections::BTreeSet;

use dm_ddl::table::{DataType, Index};
use dm_model::quoting::quote_identifier;

use super::{Link, Literal, order};

/// A condition on the cursor column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Cursor {
    /// The rows before this value are deleted.
    From(Vec<u8>),
    /// The values of the rows whose hashes the statement lists.
    Among(BTreeSet<Vec<u8>>),
}

impl Cursor {
    /// For the repetition of a step that takes one row, and has read `row`. Its last value is that
    /// of the cursor column.
    pub(super) fn after(row: &[Literal]) -> Option<Self> {
        exact(row.last()?).map(Self::From)
    }

    /// For the write of these rows of an unmarked child. Each ends with the value of the cursor
    /// column and the hash.
    pub(super) fn among(rows: &[Vec<Literal>]) -> Option<Self> {
        let values = rows.iter().map(|row| exact(row.iter().nth_back(1)?));
        values.collect::<Option<_>>().map(Self::Among)
    }

    /// What the cursor appends to a WHERE clause.
    pub(super) fn condition(&self, link: &Link) -> Option<Vec<u8>> {
        let comparison = match self {
            Self::From(value) => [b" >= ", &value[..]].concat(),
            Self::Among(values) => {
                let values: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
                [b" IN (", &values.join(&b',')[..], b")"].concat()
            }
        };

        Some([b" AND ", column(link)?.as_bytes(), &comparison].concat())
    }

    /// The row key's index, if the cursor lists its values. Within the foreign key's index, TiDB
    /// may seek only for an integer primary key. See
    /// `tidb_seeks_only_an_integer_key_in_a_secondary_index` in
    /// `tests/cases/servers/behaviour.txt`.
    pub(super) fn index<'a>(&self, link: &'a Link) -> Option<&'a Index> {
        let Self::Among(_) = self else { return None };
        let key = link.row_key()?;
        let [name] = key.as_slice() else { return None };
        if !quote_identifier(name).eq_ignore_ascii_case(&column(link)?) {
            return None;
        }

        let mut indexes = link.table_def.unique_keys();
        indexes.find(|index| !index.invisible && order::begins_with(index, &key))
    }
}

/// The quoted cursor column of the child table, if it has one.
pub(super) fn column(link: &Link) -> Option<String> {
    use DataType::{BigInt, Binary, Char, Int, MediumInt, SmallInt, TinyInt, VarBinary, VarChar};

    let is_named = |term: &str, name: &str| quote_identifier(name).eq_ignore_ascii_case(term);
    let mut terms = order::of_children(link).into_iter();
    let term = terms.find(|term| !link.key.columns.iter().any(|name| is_named(term, name)))?;
    let column = link.table_def.columns.iter().find(|column| is_named(&term, &column.name))?;

    let kind = &column.data_type;
    let is_integer = matches!(kind, TinyInt | SmallInt | MediumInt | Int | BigInt);
    let is_string = matches!(kind, Char { .. } | VarChar { .. } | Binary { .. } | VarBinary { .. });
    let is_in_target = !column.left_out && !column.is_generated_invisible_key();

    // The cascade itself may set a nullable column to NULL.
    ((is_integer || is_string) && is_in_target && !column.nullable).then_some(term)
}

/// The literal, if it certainly equals the stored value. Other characters may not survive the
/// conversion to the connection's charset and back.
fn exact(value: &Literal) -> Option<Vec<u8>> {
    let is_exact = |byte: &u8| byte.is_ascii_alphanumeric() || b"' -_.:/".contains(byte);
    value.clone().filter(|value| value.iter().all(is_exact))
}
