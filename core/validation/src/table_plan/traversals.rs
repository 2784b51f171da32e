//! How a table is cut into chunks. The choice affects only the cost: every list of traversals finds
//! all suspects.
//!
//! The validator compares source and target one chunk at a time. Reading the same range on both
//! sides is cheapest, but needs the same sort order. Otherwise the keys of one side are looked up
//! in the other, which cannot find rows that only the other has.

use std::mem::discriminant;

use dm_ddl::table::{DataType, Index, IndexKind, IndexOn};

use super::{Scope, TablePlan};
use crate::{normal_form::is_integer, reader::Reader};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Server {
    Source,
    Target,
}

/// One walk through a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Traversal {
    /// The side whose rows give the bounds of the chunks.
    pub driver: Server,
    /// The fields by which the table is cut, as indexes into `Reader::fields`. Without any, the
    /// table is one chunk.
    pub order: Vec<usize>,
    /// Whether the other side is read by the driver's keys, and not by the same range.
    pub looks_up: bool,
}

impl TablePlan {
    /// The traversals for the plan's scope. `Table` is a target table with one source table. If it
    /// has several, `Shard` covers the rows of one of them and `AllShards` the extra rows; without
    /// a unique key, `AllShards` covers all rows.
    pub fn traversals(&self) -> Vec<Traversal> {
        let first_order = |reader| self.orders(reader).next().unwrap_or_default();
        let of_source = first_order(&self.sources[0]);
        let of_target = first_order(&self.target);
        let ranges = |driver, order| Traversal { driver, order, looks_up: false };
        let lookups = |driver, order| Traversal { driver, order, looks_up: true };
        let has_same_index =
            self.orders(&self.target).any(|order| order.first() == of_source.first());

        match self.scope {
            Scope::Shard if self.has_unique_key => vec![lookups(Server::Source, of_source)],
            Scope::Shard => Vec::new(),
            Scope::AllShards if self.has_unique_key && self.ignores_extra_rows => Vec::new(),
            Scope::AllShards if self.sorts_alike(&of_target) => {
                vec![ranges(Server::Target, of_target)]
            }
            Scope::AllShards if self.has_unique_key => vec![lookups(Server::Target, of_target)],
            Scope::Table if has_same_index && self.sorts_alike(&of_source) => {
                vec![ranges(Server::Source, of_source)]
            }
            Scope::Table
                if self.has_unique_key && !of_source.is_empty() && !of_target.is_empty() =>
            {
                vec![lookups(Server::Source, of_source), lookups(Server::Target, of_target)]
            }
            // Neither ranges nor lookups are usable, so each side is read as one chunk.
            Scope::Table | Scope::AllShards => vec![ranges(Server::Source, Vec::new())],
        }
    }

    pub fn readers(&self, server: Server) -> &[Reader] {
        match server {
            Server::Source => &self.sources,
            Server::Target => std::slice::from_ref(&self.target),
        }
    }

    /// For each index, the leading key fields by which all sides can be cut.
    fn orders<'a>(&'a self, reader: &'a Reader) -> impl Iterator<Item = Vec<usize>> {
        let table = &reader.side.table_def;
        let is_tree = |index: &&Index| {
            !index.invisible && !matches!(index.kind, IndexKind::Fulltext | IndexKind::Spatial)
        };

        let order = move |index: &Index| -> Vec<usize> {
            let fields = index.parts.iter().map_while(|part| match &part.on {
                IndexOn::Column(name)
                    if part.prefix.is_none() && part.descending == index.parts[0].descending =>
                {
                    reader.fields[..reader.n_key_fields]
                        .iter()
                        .position(|field| field.name.eq_ignore_ascii_case(name))
                }
                IndexOn::Column(_) | IndexOn::Expression(_) => None,
            });
            fields.take_while(|at| self.can_cut_by(*at)).collect()
        };

        table
            .unique_keys()
            .chain(&table.indexes)
            .filter(is_tree)
            .map(order)
            .filter(|order| !order.is_empty())
    }

    fn can_cut_by(&self, field_idx: usize) -> bool {
        self.sources.iter().chain([&self.target]).all(|reader| {
            let field = &reader.fields[field_idx];

            // MariaDB's ranges of a CHAR column miss rows if its collation is NO PAD. See
            // `char_nopad_ranges_miss_rows` in `tests/cases/servers/behaviour.txt`.
            let collation =
                field.column_idx.and_then(|at| reader.side.table_def.column_collation(at));
            let has_gaps = matches!(reader.data_type(field), DataType::Char { .. })
                && collation.is_some_and(|collation| collation.contains("nopad"));

            !has_gaps
                && has_ranges(reader.data_type(field))
                && reader.side.column(&field.name).is_none_or(|column| !column.nullable)
        })
    }

    /// Whether a range holds nearly the same rows on all sides.
    fn sorts_alike(&self, order: &[usize]) -> bool {
        let sorting = |reader: &Reader, at: usize| {
            let table = &reader.side.table_def;
            let column_idx = reader.fields[at].column_idx?;
            let data_type = &table.columns[column_idx].data_type;
            let ignores_case = table
                .column_collation(column_idx)
                .map_or(!reader.side.is_tidb, |collation| collation.ends_with("_ci"));
            let class = if is_integer(data_type) { &DataType::Int } else { data_type };
            Some((discriminant(class), data_type.has_charset() && ignores_case))
        };

        let is_alike = |at: &usize| {
            self.sources
                .iter()
                .filter_map(|source| sorting(source, *at))
                .all(|order| Some(order) == sorting(&self.target, *at))
        };

        order.iter().all(is_alike)
    }
}

/// Whether values are short, and compare as they sort. An ENUM sorts by number but compares by
/// text.
pub(super) fn has_ranges(data_type: &DataType) -> bool {
    is_integer(data_type)
        || data_type.declared_length().is_some()
        || matches!(
            data_type,
            DataType::Decimal { .. }
                | DataType::Date
                | DataType::DateTime { .. }
                | DataType::Timestamp { .. }
                | DataType::Uuid
        )
}
