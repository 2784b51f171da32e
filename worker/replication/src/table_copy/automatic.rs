//! Decides whether DM may copy a table in place of a DDL that the target cannot execute, and
//! whether it drops or only empties the target table (table-copy.md, "Automatic copies").
//!
//! No operator has agreed to such a copy. So it is refused if the target table may have rows,
//! columns or indexes that a new copy would not bring back.
//!
//! `AutoCopy` is the stored record of such a copy; the comments call it the copy's mark, which is
//! unrelated to a shard's mark. `there` is the target's definition, `now` the source's current one,
//! and `due.stored` the one that was last replicated. An *obstacle* is a reason against the copy,
//! worded for the error message.

use std::mem::discriminant;

use dm_ddl::table::{Column, DataType, ForeignKey, Table};
use dm_model::TableName;
use dm_row::literal::Dialect;
use dm_rules::table_ids::IdMode;
use dm_translate::{Collations, shard_column::ShardKeys};

use super::{
    CopyConditions, DueTable, Error, TargetKind, attributes::TidbAttributes, refill::Change,
    widened,
};
use crate::{
    config::Config,
    table_stream::{AutoCopy, TargetRows},
};

/// The prefix of the temporary columns and indexes in the steps of a translated ALTER.
const TEMPORARY: &str = "_dm_";

/// What the target says about others who use a table.
#[derive(Debug, Clone, Default)]
pub struct TargetUse {
    /// The application writes to the target.
    pub is_cut_over: bool,
    /// The table had rows before the full copy, has kept rows that a DDL removed from the source,
    /// or validation has found extra rows.
    pub has_own_rows: bool,
    /// Another task that may write to the table.
    pub other_task: Option<String>,
    /// Its SHOW CREATE TABLE.
    pub create_sql: String,
}

impl AutoCopy {
    /// Why the task file rules out an automatic copy of the table.
    pub fn obstacle_in_task(config: &Config, table: &TableName) -> Option<&'static str> {
        if !config.allows_auto_copy {
            return Some("the task has `auto-table-copy: false` or `extra-rows: ignore`");
        }
        // A copy has the effect of all changes up to its snapshot, including those that a filter
        // would omit or refuse.
        (config.filters_rows_of(table) || config.event_filter.applies_to(table))
            .then_some("a filter applies to it")
    }

    /// Checks that the table's rows may be replaced. Returns the mark for this attempt, which says
    /// whether the target table is created again or only emptied.
    ///
    /// # Errors
    /// [`Error::NoAutoCopy`] or [`Error::NoAutoRefill`], with the first reason against the copy.
    pub fn check(
        &self,
        config: &Config,
        due: &DueTable,
        found: CopyConditions<'_>,
        used: &TargetUse,
    ) -> Result<Self, Error> {
        let table = due.row.table.clone();
        let target = due.target.table.clone();
        if let Some(why) = Self::obstacle_in_rows(config, due, found, used) {
            return Err(Error::NoAutoCopy { table, target, why });
        }

        // An earlier attempt has passed these checks, and may have created the table from any later
        // definition.
        let is_begun = self.recreates && due.row.reason.rows == TargetRows::Partial;
        if found.kind != TargetKind::Own || is_begun {
            return Ok(self.clone());
        }

        // A `Major` change needs a new target table, so an obstacle is an error. After a `Minor`
        // one, the table is created again if nothing prevents that, and otherwise only emptied.
        let change = if self.recreates { Change::Major } else { Change::of(config, due, found) };
        match (change, self.obstacle_in_definition(config, due, found, used)) {
            (Change::None, _) | (Change::Minor, Some(_)) => Ok(self.clone()),
            (Change::Minor | Change::Major, None) => Ok(Self { recreates: true, ..self.clone() }),
            (Change::Major, Some(why)) if self.recreates || found.source.is_none() => {
                Err(Error::NoAutoCopy { table, target, why })
            }
            (Change::Major, Some(why)) => Err(Error::NoAutoRefill { table, target, why }),
        }
    }

    /// Why the table's rows in the target must stay.
    fn obstacle_in_rows(
        config: &Config,
        due: &DueTable,
        found: CopyConditions<'_>,
        used: &TargetUse,
    ) -> Option<String> {
        if let Some(why) = Self::obstacle_in_task(config, &due.row.table) {
            Some(why.to_owned())
        } else if used.is_cut_over {
            Some("the task was cut over".to_owned())
        } else if found.kind != TargetKind::Own {
            // The copy of a shard drops nothing: its lock gives the table the new definition.
            (!config.merges.can_converge).then(|| "other tables share it".to_owned())
        } else if due.row.reason.rows == TargetRows::Partial || found.is_target_empty {
            // An earlier attempt has passed these checks, or no row can be lost.
            None
        } else if let Some(task) = &used.other_task {
            Some(format!("task {task} may write to it too"))
        } else {
            used.has_own_rows.then(|| "it may have rows that the source lacks".to_owned())
        }
    }

    /// What the target table would lose if it were created again.
    fn obstacle_in_definition(
        &self,
        config: &Config,
        due: &DueTable,
        found: CopyConditions<'_>,
        used: &TargetUse,
    ) -> Option<String> {
        let attributes = TidbAttributes::of(
            &used.create_sql,
            config.translator.table_ids.chosen(&due.row.table),
        );

        if attributes == TidbAttributes::SetByUser {
            // DM itself may have set the attributes of `table-ids: scattered` when the table had
            // another name. The message then names the missing entry.
            let lacks_only_a_rule =
                TidbAttributes::of(&used.create_sql, Some(IdMode::Scattered)) != attributes;
            let TableName { schema, table } = &due.row.table;

            Some(if lacks_only_a_rule {
                format!(
                    "it is scattered, but the task's `table-ids` lacks the entry \
                     `{schema}.{table}=scattered`"
                )
            } else {
                "it has attributes that only TiDB knows".to_owned()
            })
        } else {
            found.target.and_then(|there| self.own_part(config, due, found.source, there))
        }
    }

    /// The tables that must be copied too, because their foreign keys in the target would not fit
    /// the new table: the source has renamed it, or changed a referenced column.
    pub fn stale_children(
        config: &Config,
        due: &DueTable,
        found: CopyConditions<'_>,
    ) -> Vec<TableName> {
        let Some(there) = found.target else { return Vec::new() };
        let now = found.source.map(|it| in_target(config, &due.row.table, it)).unwrap_or_default();
        let shape = |table: &Table, name: &str| {
            let (_, column) = table.column(name)?;
            Some((
                discriminant(&column.data_type),
                column.unsigned,
                config.translator.servers.target.collation_of(table, name),
            ))
        };

        let stale = due.children.iter().filter(|(_, columns)| {
            columns.iter().any(|column| shape(there, column) != shape(&now, column))
        });

        stale.map(|(child, _)| child.clone()).collect()
    }

    /// Describes a part of the target's definition that no known definition of the source explains.
    fn own_part(
        &self,
        config: &Config,
        due: &DueTable,
        now: Option<&Table>,
        there: &Table,
    ) -> Option<String> {
        let versions = due.stored.as_deref().into_iter().chain(&self.altered).chain(now);
        let versions: Vec<Table> =
            versions.map(|it| in_target(config, &due.row.table, it)).collect();

        let mut skipped = due.stored.iter().flat_map(|it| &it.columns).filter(|it| it.left_out);
        if let Some(column) = skipped.find(|it| there.column(&it.name).is_none()) {
            return Some(format!("an operator has skipped its column `{}`", column.name));
        }

        // Without a stored definition, the source's former table may have had the wider column.
        let widened = due.stored.as_ref().and_then(|_| widened::column(&versions, there));
        unexplained_part(config, &versions, there).or(widened)
    }
}

/// Why the merged table `there` must stay after its last shard has left. `table_defs` are the last
/// definitions of its shards, one of which is `shard`. Any row counts in `used.has_own_rows`.
pub fn obstacle_to_drop(
    config: &Config,
    shard: &TableName,
    table_defs: &[Table],
    there: &Table,
    used: &TargetUse,
) -> Option<String> {
    let attributes =
        TidbAttributes::of(&used.create_sql, config.translator.table_ids.chosen(shard));
    let versions: Vec<Table> = table_defs.iter().map(|it| in_target(config, shard, it)).collect();
    let is_explained = |key: &ForeignKey| {
        versions
            .iter()
            .flat_map(|version| &version.foreign_keys)
            .any(|known_key| known_key.columns == key.columns)
    };

    if let Some(why) = AutoCopy::obstacle_in_task(config, shard) {
        Some(why.to_owned())
    } else if used.is_cut_over {
        Some("the task was cut over".to_owned())
    } else if used.has_own_rows {
        Some("it has rows".to_owned())
    } else if let Some(task) = &used.other_task {
        Some(format!("task {task} may write to it too"))
    } else if attributes == TidbAttributes::SetByUser {
        Some("it has attributes that only TiDB knows".to_owned())
    } else if !there.foreign_keys.iter().all(is_explained) {
        Some("one of its foreign keys is missing in the source".to_owned())
    } else {
        unexplained_part(config, &versions, there)
    }
}

/// Describes a part of `there` that none of `versions` has. All are in the target's terms.
pub(super) fn unexplained_part(
    config: &Config,
    versions: &[Table],
    there: &Table,
) -> Option<String> {
    let has_column = |column: &Column| {
        let mut known = versions.iter().filter_map(|version| version.column(&column.name));
        known.any(|(_, known_column)| {
            is_like(&known_column.data_type, &column.data_type, config.dialect)
        })
    };
    if let Some(column) =
        there.columns.iter().find(|it| !it.name.starts_with(TEMPORARY) && !has_column(it))
    {
        return Some(format!(
            "its column `{}` is missing in the source, or has another type",
            column.name
        ));
    }

    let has_index = |name: &str| {
        name.starts_with(TEMPORARY) || versions.iter().any(|version| version.index(name).is_some())
    };
    if let Some(index) = there.indexes.iter().find(|it| !has_index(&it.name)) {
        return Some(format!("its index `{}` is missing in the source", index.name));
    }

    let is_partitioned = |table: &Table| !table.partitioning().is_empty();
    (is_partitioned(there) && !versions.iter().any(is_partitioned))
        .then(|| "only the target has partitions".to_owned())
}

/// The definition that replication would give the target for the definition `source` of `table`:
/// without ignored columns, with the shard column, and translated.
pub(super) fn in_target(config: &Config, table: &TableName, source: &Table) -> Table {
    let source = config.ignored_columns.of(table).table(source);
    let source = ShardKeys::of_source(&config.router, table).table(&source);
    config.translator.table_def(table, &source).unwrap_or_else(|| source.into_owned())
}

/// Whether replication may have given the type `there` to a column. Text types grow with each
/// change of the charset, and MariaDB shows JSON as LONGTEXT. See the MySQL manual, "ALTER TABLE
/// Statement", and the MariaDB manual, "JSON Data Type".
fn is_like(translated: &DataType, there: &DataType, dialect: Dialect) -> bool {
    let is_text =
        |it: &DataType| it.has_charset() || (dialect == Dialect::MariaDb && *it == DataType::Json);
    discriminant(translated) == discriminant(there) || (is_text(translated) && is_text(there))
}
