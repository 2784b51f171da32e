//! Treats a table as a set of elements: its columns and indexes. The shard-DDL lock decides about
//! each element separately, so the two clauses of `ADD a INT, DROP b` can reach the target at
//! different times.
//!
//! An `ElementKey` names an element, and a `Definition` is what one table has under that name,
//! which may be nothing.

use std::collections::BTreeSet;
use std::fmt;

use dm_ddl::SqlMode;
use dm_ddl::table::{
    Column, ForeignKey, Index, IndexKind, IndexOn, IndexPart, Table, plain_words, print,
};
use dm_model::quoting::quote_identifier;
use serde::{Deserialize, Serialize};

use crate::column;
use crate::operator::shortened;

/// The name of a column or an index, in lower case.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ElementKey {
    Column(String),
    Index(String),
}

/// What one table has for an [`ElementKey`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Definition {
    Absent,
    Column(Box<Column>),
    Index(Index),
}

impl ElementKey {
    pub(crate) fn column(name: &str) -> Self {
        Self::Column(name.to_ascii_lowercase())
    }

    pub(crate) fn index(name: &str) -> Self {
        Self::Index(name.to_ascii_lowercase())
    }

    /// The elements of both tables, each once: columns in their order, then indexes.
    pub(crate) fn all(one: &Table, other: &Table) -> Vec<Self> {
        let columns = one.columns.iter().chain(&other.columns).map(|it| Self::column(&it.name));
        let indexes = one.indexes.iter().chain(&other.indexes).map(|it| Self::index(&it.name));
        let mut seen = BTreeSet::new();
        columns.chain(indexes).filter(|it| seen.insert(it.clone())).collect()
    }

    /// The element's definition in `table`, with a column's inherited charset and collation made
    /// explicit.
    pub(crate) fn of(&self, table: &Table) -> Definition {
        let found = match self {
            Self::Column(name) => table
                .column(name)
                .map(|(at, _)| Definition::Column(Box::new(table.written_out(at)))),
            Self::Index(name) => table.index(name).cloned().map(Definition::Index),
        };
        found.unwrap_or(Definition::Absent)
    }

    /// Adds, replaces or removes the element. A new column gets the position that it has in
    /// `model`.
    pub(crate) fn set(&self, table: &mut Table, definition: Definition, model: &Table) {
        match (self, definition) {
            (Self::Column(name), Definition::Column(column)) => match table.column(name) {
                Some((at, _)) => table.columns[at] = *column,
                None => {
                    let earlier =
                        model.columns.iter().take_while(|it| !it.name.eq_ignore_ascii_case(name));
                    let at =
                        earlier.filter_map(|it| table.column(&it.name)).map(|(at, _)| at + 1).max();
                    table.columns.insert(at.unwrap_or(0), *column);
                }
            },
            (Self::Column(name), _) => {
                table.columns.retain(|it| !it.name.eq_ignore_ascii_case(name))
            }
            (Self::Index(name), definition) => {
                table.indexes.retain(|it| !it.name.eq_ignore_ascii_case(name));
                if let Definition::Index(index) = definition {
                    table.indexes.push(index);
                }
            }
        }
    }

    /// The definition that accepts the rows of both: a column is kept if either has it, an index
    /// only if both do. `None` if they conflict.
    pub(crate) fn join(&self, one: &Definition, other: &Definition) -> Option<Definition> {
        match (one, other) {
            (Definition::Column(one), Definition::Column(other)) => {
                column::join(one, other).map(|it| Definition::Column(Box::new(it)))
            }
            (column @ Definition::Column(_), _) | (_, column @ Definition::Column(_)) => {
                Some(column.clone())
            }
            (Definition::Index(index), Definition::Index(other)) if is_same_key(index, other) => {
                Some(one.clone())
            }
            // Differing indexes are left out, but differing primary keys are a conflict.
            _ => (one == other || *self != Self::index("PRIMARY")).then_some(Definition::Absent),
        }
    }

    /// Whether `wide` accepts every row that `narrow` accepts.
    pub(crate) fn covers(&self, wide: &Definition, narrow: &Definition) -> bool {
        self.join(wide, narrow).is_some_and(|joined| joined.is_same(wide))
    }
}

impl Definition {
    pub(crate) fn is_absent(&self) -> bool {
        matches!(self, Self::Absent)
    }

    pub(crate) fn is_plain_index(&self) -> bool {
        self.as_plain_index().is_some()
    }

    /// The index, unless it is a primary or unique key. Such a *plain* index rejects no row.
    pub(crate) fn as_plain_index(&self) -> Option<&Index> {
        let Self::Index(index) = self else { return None };
        Some(index).filter(|it| !matches!(it.kind, IndexKind::Primary | IndexKind::Unique))
    }

    pub(crate) fn as_column(&self) -> Option<&Column> {
        if let Self::Column(column) = self { Some(column) } else { None }
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Column(one), Self::Column(other)) => column::is_same(one, other),
            (Self::Index(one), Self::Index(other)) => {
                is_same_key(one, other) && one.invisible == other.invisible
            }
            _ => self == other,
        }
    }

    /// Whether both are columns, and sort differently.
    pub(crate) fn differs_in_collation(&self, other: &Self) -> bool {
        self.as_column().zip(other.as_column()).is_some_and(|(one, other)| {
            column::collation_suffix(one) != column::collation_suffix(other)
        })
    }

    pub(crate) fn has_same_attributes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Column(one), Self::Column(other)) => column::has_same_attributes(one, other),
            _ => self.is_same(other),
        }
    }

    pub(crate) fn to_sql(&self) -> String {
        match self {
            Self::Absent => String::new(),
            Self::Column(column) => print::column(column),
            Self::Index(index) => print::index(index),
        }
    }
}

/// Whether two indexes have the same kind and the same key parts. Names are not compared, nor DESC,
/// which older servers ignore.
pub(crate) fn is_same_key(one: &Index, other: &Index) -> bool {
    let plain = |part: &IndexPart| match &part.on {
        IndexOn::Column(name) => (vec![name.to_ascii_lowercase()], part.prefix),
        IndexOn::Expression(text) => (plain_words(text, SqlMode::default()), None),
    };
    one.kind == other.kind
        && (one.parts == other.parts
            || one.parts.iter().map(plain).eq(other.parts.iter().map(plain)))
}

/// Whether `definition` is an index that one of the foreign keys needs, because no index of `table`
/// serves it. Servers refuse to drop such an index.
pub(crate) fn is_needed_by_foreign_key(
    definition: &Definition,
    table: &Table,
    foreign_keys: &[ForeignKey],
) -> bool {
    let Some(index) = definition.as_plain_index() else { return false };
    foreign_keys.iter().any(|key| {
        key.is_served_by(index)
            && !table.indexes.iter().any(|candidate| key.is_served_by(candidate))
    })
}

/// The table with other names for some columns, given as the old and the new name.
pub(crate) fn renamed(table: &Table, renames: &[(String, String)]) -> Table {
    let mut table = table.clone();
    let in_indexes =
        table.indexes.iter_mut().flat_map(|index| &mut index.parts).filter_map(|part| {
            match &mut part.on {
                IndexOn::Column(name) => Some(name),
                IndexOn::Expression(_) => None,
            }
        });
    for name in table.columns.iter_mut().map(|column| &mut column.name).chain(in_indexes) {
        if let Some((_, new)) = renames.iter().find(|(old, _)| old.eq_ignore_ascii_case(name)) {
            name.clone_from(new);
        }
    }

    table
}

impl fmt::Display for ElementKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Column(name) => write!(f, "column {}", quote_identifier(name)),
            Self::Index(name) if name == "primary" => f.write_str("the primary key"),
            Self::Index(name) => write!(f, "index {}", quote_identifier(name)),
        }
    }
}

impl fmt::Display for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_absent() {
            f.write_str("missing")
        } else {
            write!(f, "\"{}\"", shortened(&self.to_sql()))
        }
    }
}
