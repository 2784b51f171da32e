//! Which columns of a target table and of its source tables are compared, and which of them
//! identify a row.
//!
//! Columns are matched by name, as in replication.
//!
//! The validator builds a plan from the current table definitions, and reads each table (side)
//! through the plan's `Reader`.

#[cfg(test)]
pub(crate) mod tests;
mod traversals;
mod virtual_columns;

use dm_ddl::table::{Column, DataType, IndexOn};
use dm_model::quoting::quote_identifier;

pub use self::traversals::{Server, Traversal};
use crate::{
    ComparisonSide, literal,
    normal_form::{NormalForm, needs_ordinal},
    reader::{Field, Reader},
    record::{Cell, RowKey},
    row::{Key, pack, unpack},
};

/// Lookups in a table without a key have conditions on at most this many columns.
const MAX_SEARCHED: usize = 8;

/// Which rows of the target table a plan is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All; it has one source table.
    Table,
    /// Those of one shard of a merged table.
    Shard,
    /// What takes all shards to decide: extra rows, or all rows if the table has no unique key.
    AllShards,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TablePlan {
    pub scope: Scope,
    pub sources: Vec<Reader>,
    pub target: Reader,
    /// If not, all values of a row are its key.
    pub has_unique_key: bool,
    /// Whether rows that only the target has are no difference.
    pub ignores_extra_rows: bool,
    /// Columns that are neither migrated nor compared: virtual ones, those in `ignore-columns`, and
    /// those that only the target has.
    pub ignored_columns: Vec<String>,
    /// The columns that are virtual on all sides, and [compared](Self::with_virtual_columns).
    pub virtual_columns: Vec<String>,
    /// Migrated columns that the target or another shard lacks.
    pub unmatched_columns: Vec<String>,
}

impl TablePlan {
    /// `None` if the tables have no column in common.
    pub fn new(scope: Scope, sources: &[ComparisonSide], target: &ComparisonSide) -> Option<Self> {
        let sides = || [target].into_iter().chain(sources);
        let Columns { compared, ignored, mut unmatched } = Columns::of(sources, target);
        if compared.is_empty() {
            return None;
        }

        let has_type = |name: &str, is_it: fn(&DataType) -> bool| {
            sides().any(|side| side.column(name).is_some_and(|column| is_it(&column.data_type)))
        };
        let source_keys = unique_keys(sources.first()?, &compared);
        let unique_key = choose_key(scope, &source_keys, unique_keys(target, &compared));

        // Without a unique key, the whole row is the key. Generated columns are left out of it,
        // because row images may lack them.
        let is_logged = |name: &&str| sources.iter().all(|side| side.stores(name));
        let key = unique_key
            .clone()
            .unwrap_or_else(|| compared.iter().copied().filter(is_logged).collect());

        // Choose the columns for a lookup's WHERE: those of a unique key that `=` can compare, or
        // else a few short ones.
        let indexed = unique_key.as_ref().or(source_keys.first());
        let searched: Vec<&str> = match indexed {
            Some(names) => names
                .iter()
                .copied()
                .filter(|name| !has_type(name, |data_type| literal::of(data_type, b"0").is_none()))
                .collect(),
            None => key
                .iter()
                .copied()
                .filter(|name| !has_type(name, |data_type| !traversals::has_ranges(data_type)))
                .take(MAX_SEARCHED)
                .collect(),
        };

        let mut names = key.clone();

        // Each shard's own plan compares the values, so the search for extra rows needs only the
        // key.
        if scope == Scope::AllShards && unique_key.is_some() {
            unmatched.clear();
        } else {
            names.extend(compared.iter().filter(|name| !key.contains(name)));
        }

        let reader = |side: &ComparisonSide| {
            let with_role = |name: &&str| {
                Some(Field {
                    is_key: key.contains(name),
                    is_searched: searched.contains(name) && key.contains(name),
                    ..field(name, side, sources, target)?
                })
            };
            let fields = names.iter().map(with_role).collect::<Option<_>>()?;

            Some(Reader {
                side: side.clone(),
                fields,
                n_key_fields: key.len(),
                has_index: indexed.is_some(),
            })
        };

        Some(Self {
            scope,
            sources: sources.iter().map(reader).collect::<Option<_>>()?,
            target: reader(target)?,
            has_unique_key: unique_key.is_some(),
            // The rows of the other shards would all look extra.
            ignores_extra_rows: scope == Scope::Shard,
            ignored_columns: ignored,
            virtual_columns: Vec::new(),
            unmatched_columns: unmatched,
        })
    }

    /// Whether this plan must compare a key that the given sides have. With a unique key,
    /// `AllShards` leaves the keys that a source has to that shard's own plan.
    pub fn covers(&self, [in_source, in_target]: [bool; 2]) -> bool {
        if in_source {
            !(self.scope == Scope::AllShards && self.has_unique_key)
        } else {
            in_target && !self.ignores_extra_rows
        }
    }

    pub fn key_columns(&self) -> impl Iterator<Item = &String> {
        self.target.fields[..self.target.n_key_fields].iter().map(|field| &field.name)
    }

    /// Packs a stored key. `None` if the table has another key now.
    pub fn pack_key(&self, key: &RowKey) -> Option<Key> {
        let mut packed = Key::new();
        key.0.iter().for_each(|cell| pack(cell.value.as_deref(), &mut packed));
        self.key_columns().eq(key.0.iter().map(|cell| &cell.column)).then_some(packed)
    }

    /// Unpacks a key or a row.
    pub fn cells(&self, packed: &[u8]) -> Vec<Cell> {
        let values = self.target.fields.iter().zip(unpack(packed));
        values
            .map(|(field, value)| Cell {
                column: field.name.clone(),
                value: value.map(<[u8]>::to_vec),
            })
            .collect()
    }

    /// Whether a foreign key cascade can change this column.
    pub(crate) fn cascades_to(&self, name: &str) -> bool {
        self.sources.iter().any(|Reader { side, .. }| {
            let mut columns = side.table_def.foreign_keys.iter().flat_map(|key| &key.columns);
            columns.any(|column| column.eq_ignore_ascii_case(name)) || !side.stores(name)
        })
    }
}

/// Whether a lookup may read more rows than it has keys, because no unique index covers it.
pub fn may_scan(reader: &Reader) -> bool {
    // MariaDB's unique index of a TEXT or BLOB column is a hash, which no query uses. See
    // `long_unique_index_is_not_searched` in `tests/cases/servers/behaviour.txt`.
    let is_searched = |on: &IndexOn| match on {
        IndexOn::Column(name) => reader.fields.iter().any(|field| {
            field.is_searched
                && field.name.eq_ignore_ascii_case(name)
                && traversals::has_ranges(reader.data_type(field))
        }),
        IndexOn::Expression(_) => false,
    };

    let mut indexes = reader.side.table_def.unique_keys();
    !indexes.any(|index| !index.invisible && index.parts.iter().all(|part| is_searched(&part.on)))
        || !reader.has_index
}

/// How `side` reads the column `name`, as a value outside the key.
fn field(
    name: &str,
    side: &ComparisonSide,
    sources: &[ComparisonSide],
    target: &ComparisonSide,
) -> Option<Field> {
    let types = || {
        let sides = [target].into_iter().chain(sources);
        sides.map(|side| side.column(name).map(|column| &column.data_type))
    };

    let target_type = target.column(name)?.data_type.clone();
    let (expression, form) =
        if needs_ordinal(&target_type) && types().all(|other| other == Some(&target_type)) {
            (format!("{} + 0", quote_identifier(name)), NormalForm::Ordinal)
        } else {
            side.field(name, &target_type)?
        };

    // MariaDB's JSON is text. It is compared by value as soon as one side has a real JSON column.
    // See the MariaDB manual, "JSON Data Type".
    let is_json = types().any(|data_type| data_type == Some(&DataType::Json));

    Some(Field {
        column_idx: side.table_def.column(name).map(|(at, _)| at),
        target_type,
        name: name.to_owned(),
        expression,
        form: if is_json { NormalForm::Json } else { form },
        is_key: false,
        is_searched: false,
    })
}

/// The columns of all sides by their role. Compared ones have the target's spelling and order.
#[derive(Default)]
struct Columns<'a> {
    compared: Vec<&'a str>,
    ignored: Vec<String>,
    unmatched: Vec<String>,
}

impl<'a> Columns<'a> {
    fn of(sources: &'a [ComparisonSide], target: &'a ComparisonSide) -> Self {
        let sides = || [target].into_iter().chain(sources);

        let mut columns = Self::default();
        let mut seen = std::collections::BTreeSet::new();
        for name in sides()
            .flat_map(ComparisonSide::column_names)
            .filter(|name| seen.insert(name.to_ascii_lowercase()))
        {
            let is_migrated = |side: &ComparisonSide| {
                side.stores(name)
                    && !side.column(name).is_some_and(Column::is_generated_invisible_key)
            };

            if sides().all(|side| side.has(name)) && !sides().all(|side| side.is_virtual(name)) {
                columns.compared.push(name);
            } else if sources.iter().any(is_migrated) {
                columns.unmatched.push(name.to_owned());
            } else {
                columns.ignored.push(name.to_owned());
            }
        }

        columns
    }
}

/// The unique keys whose columns are all compared and NOT NULL.
fn unique_keys<'a>(side: &ComparisonSide, compared: &[&'a str]) -> Vec<Vec<&'a str>> {
    let usable = |on: &IndexOn| match on {
        IndexOn::Column(name) if !side.column(name)?.nullable => {
            compared.iter().copied().find(|candidate| candidate.eq_ignore_ascii_case(name))
        }
        IndexOn::Column(_) | IndexOn::Expression(_) => None,
    };
    side.table_def
        .unique_keys()
        .filter_map(|index| index.parts.iter().map(|part| usable(&part.on)).collect())
        .collect()
}

/// Prefers a key for which both sides have an index. A shard's own key need not be unique in the
/// merged table.
fn choose_key<'a>(
    scope: Scope,
    of_source: &[Vec<&'a str>],
    of_target: Vec<Vec<&'a str>>,
) -> Option<Vec<&'a str>> {
    let is_common =
        |key: &&Vec<&str>| of_source.iter().any(|own| own.iter().all(|name| key.contains(name)));
    let of_source = if scope == Scope::Table { of_source.first() } else { None };
    of_target.iter().find(is_common).or(of_source).or(of_target.first()).cloned()
}
