//! Chooses the method by which one table is copied while its task runs (internals/table-copy.md).
//!
//! A copy into a merged table must never change another shard's rows; if that cannot be guaranteed,
//! it is refused. A shard is *marked* if extracted columns identify its rows. DM itself starts a
//! copy to repair a table in which a check has found differing AUTO_INCREMENT values.
//!
//! The methods differ in how they treat the table's old rows. Those of a table with its own target,
//! or of a marked shard, can be deleted with one condition. Those of an unmarked shard can only be
//! found by key, so the binlog must first bring their keys up to the snapshot. In this file, `now`
//! is the source's current definition, and `there` the target's.

mod attributes;
mod automatic;
mod empty;
mod error;
mod fit;
pub(crate) mod keys;
mod merged;
mod refill;
#[cfg(test)]
mod tests;
mod twins;
mod widened;

use std::{collections::BTreeSet, sync::Arc};

use dm_ddl::table::Table;
use dm_fence::departure::{Cause, Departure, State};
use dm_model::{
    TableName,
    quoting::{push_quoted, quote_identifier},
};
use dm_row::mapping::{Mapping, Spec};
use dm_rules::{
    EventName,
    event_filter::FilterDecision,
    reachability::Reachability,
    route::RouteTarget,
    shard_marks::{OtherWriters, ShardMarks},
};
use dm_translate::Feature;

pub use self::{
    attributes::TidbAttributes,
    automatic::{TargetUse, obstacle_to_drop},
    empty::EmptyTarget,
    error::Error,
    fit::Fit,
    keys::give_up_binlog,
    merged::MergedTarget,
    refill::Absence,
    twins::TargetClaim,
    widened::former_origin,
};
use crate::{
    config::Config,
    name_case::Spelling,
    table_stream::{TableState, TableStream, TargetRows},
    tables::{
        catalog::{is_merged_by_route, is_replicated},
        fk_group::connects,
    },
};

const NO_SHARED_KEY: &str = "the two tables share no unique key without NULL";
const FOREIGN_KEYS_ACT: &str = "foreign keys act on its rows";

/// Tables that are copied from one snapshot: one table and its foreign-key group.
#[derive(Debug)]
pub struct CopyOrder {
    pub tables: Vec<DueTable>,
    /// The rest of the group, if `tables` are new to the task. These tables keep their rows, and
    /// resume in one stream with `tables`.
    pub complete: Vec<TableName>,
    /// Other tables that wait for an automatic copy. They skip their DDL, so only the source shows
    /// whether they have got a foreign key to one of `tables`.
    pub waiting: Vec<TableName>,
    /// The tables that the source is known to have, and the former ones whose rows may still be in
    /// the target.
    pub known: BTreeSet<TableName>,
    /// The tables that a skipped DDL has created. If their targets have rows, those are the user's.
    pub new_names: Vec<TableName>,
    pub n_failures: u32,
    /// How often the target has refused rows. Each time, a DELETE removes fewer at once.
    pub n_refusals: u32,
}

/// A table whose copy is about to start, for example after `dmctl table copy`.
#[derive(Debug, Clone)]
pub struct DueTable {
    /// Its entry in the meta table `dm_table_stream`, with its state and progress.
    pub row: TableStream,
    pub target: RouteTarget,
    /// Its newest stored table definition.
    pub stored: Option<Arc<Table>>,
    /// The definition with which the shard-DDL lock counts it.
    pub joined: Option<Table>,
    /// The target is known to have rows of other tables, which may be dropped by now.
    pub is_merged: bool,
    /// The tables whose foreign keys refer to it, each with the referenced columns.
    pub children: Vec<(TableName, Vec<String>)>,
}

/// Whose rows a target table has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetKind {
    /// Only this source table feeds the target.
    Own,
    /// A merged table in which extracted columns identify the shard's rows.
    Marked,
    /// A merged table in which only their keys identify the shard's rows.
    Unmarked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Deletes the table's rows and inserts the snapshot's.
    Refill,
    /// Only inserts, because the merged table has no row of the shard.
    Insert,
    /// Replays key changes from the binlog up to the snapshot, then overwrites the rows with the
    /// snapshot's values.
    Overwrite,
    /// Inserts the snapshot's rows in place of those with the same keys, and deletes no others.
    /// The shard has missed changes, so its rows in the merged table cannot be identified.
    Upsert,
    /// The table is gone from the source, and its target stays. A shard departs, as at a DROP.
    Leave,
    /// As `Overwrite`, for a table with a target of its own. A row also replaces those that have
    /// one of its other unique keys.
    Repair,
    /// The source has dropped or renamed a table that was to be repaired. The table resumes without
    /// a copy.
    Resume,
}

impl Method {
    /// The name in log lines.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Refill => "refill",
            Self::Insert => "insert",
            Self::Overwrite => "overwrite",
            Self::Upsert => "upsert",
            Self::Leave => "leave",
            Self::Repair => "repair",
            Self::Resume => "resume",
        }
    }

    /// Whether the binlog has to bring the table's keys up to the snapshot.
    pub fn replays(self) -> bool {
        matches!(self, Self::Overwrite | Self::Repair)
    }
}

/// What the servers say about a table before its copy.
#[derive(Debug, Clone, Copy)]
pub struct CopyConditions<'a> {
    pub kind: TargetKind,
    /// The current definitions; `None` if that server has no such table.
    pub source: Option<&'a Table>,
    pub target: Option<&'a Table>,
    pub is_target_empty: bool,
    /// Foreign keys connect it with other tables.
    pub has_fk_group: bool,
}

impl DueTable {
    /// `known`: the tables of this source. `others_have`: another source has a table with the
    /// target's name.
    pub fn target_kind(
        &self,
        config: &Config,
        known: &BTreeSet<TableName>,
        others_have: bool,
    ) -> TargetKind {
        let table = &self.row.table;
        let target = &self.target.table;

        // Whether another source's rules lead to this target: never, by an unrouted table of that
        // name, or by a route.
        let in_other_sources = match config.merges.others.reachability_of(target) {
            Reachability::None => false,
            // A table is added to all sources at once, and the others may not have stored it yet.
            Reachability::SameName => others_have || self.row.reason.rows == TargetRows::None,
            Reachability::Route => true,
        };

        let mut marks = ShardMarks::default();
        let mut in_this_source = self.is_merged || is_merged_by_route(config, target);

        // The origin replaces whatever the copies of a reference table have written earlier.
        let shards = known.iter().filter(|shard| !config.block_allow.is_reference_copy(shard));
        for shard in shards.chain([table]) {
            let routed = config.router.route_table(shard, config.source.as_str());
            let Some(routed) = routed.ok().filter(|routed| routed.table == *target) else {
                continue;
            };
            marks.add(shard, target, &routed.extracted);
            in_this_source |= shard != table;
        }

        let others = OtherWriters {
            in_this_source,
            in_other_sources: in_other_sources.then_some(&config.merges.others),
        };

        if !in_this_source && !in_other_sources {
            TargetKind::Own
        } else if marks.distinguish(&config.router, table, target, others) {
            TargetKind::Marked
        } else {
            TargetKind::Unmarked
        }
    }

    /// Chooses the method from what the target holds of this table: exactly the rows replicated so
    /// far (`Replicated`), the right keys with any values (`Keys`, `Replaying`), nothing (`None`),
    /// the rows of an interrupted copy (`Partial`), or rows that have missed changes (`Unknown`).
    pub fn method(&self, config: &Config, found: CopyConditions<'_>) -> Result<Method, Error> {
        use TargetRows as Rows;

        if self.row.is_to_repair() {
            return self.method_of_repair(config, found);
        }

        // The table is new to the task, so no operator has agreed to delete rows that its target
        // already has.
        let is_added = matches!(self.row.reason.state, TableState::Copy { is_added: true, .. });
        let is_reference = config.router.reference_rule(&self.target.table).is_some();
        match (found.kind, self.row.reason.rows, found.source) {
            // The source has dropped the origin of a reference table, whose rows the other shards
            // may still need. Once they are known not to, the origin has no stored definition any
            // more, and this arm no longer matches.
            (_, _, None) if is_reference && (is_added || self.stored.is_some()) => {
                Ok(Method::Leave)
            }
            (TargetKind::Own, Rows::None | Rows::Unknown, _)
                if is_added && !found.is_target_empty =>
            {
                Err(Error::NotEmpty {
                    table: self.row.table.clone(),
                    target: self.target.table.clone(),
                })
            }
            // A candidate owns no row of the target. Rows that have its mark were kept from a
            // departed shard, and must not be deleted.
            _ if self.row.is_candidate() => Ok(Method::Insert),
            // The source no longer has the shard, so it departs. If its copy has begun (next arm),
            // it does so only if the task deletes the rows of departed shards.
            (
                TargetKind::Marked | TargetKind::Unmarked,
                Rows::Replicated | Rows::Unknown | Rows::Outdated,
                None,
            ) => Ok(Method::Leave),
            (
                TargetKind::Marked | TargetKind::Unmarked,
                Rows::Keys | Rows::Replaying | Rows::Partial,
                None,
            ) if config.merges.deletes_departed && self.keeps(config, EventName::DropTable) => {
                Ok(Method::Leave)
            }
            // The source has dropped the table, but the task omits or filters DROP TABLE, so the
            // target keeps it.
            (TargetKind::Own, _, None)
                if config.merges.omits_removals || !self.keeps(config, EventName::DropTable) =>
            {
                Ok(Method::Leave)
            }
            (TargetKind::Own | TargetKind::Marked, ..) => Ok(Method::Refill),
            (TargetKind::Unmarked, Rows::None, _) => Ok(Method::Insert),
            (TargetKind::Unmarked, Rows::Outdated, Some(now)) => {
                if !self.shares_key(config, now, found) {
                    Err(self.refusal(NO_SHARED_KEY))
                } else if config.parent_keys && found.has_fk_group {
                    Err(self.refusal(FOREIGN_KEYS_ACT))
                } else {
                    Ok(Method::Upsert)
                }
            }
            (TargetKind::Unmarked, Rows::Unknown, _) if is_added => Err(Error::Returned {
                table: self.row.table.clone(),
                target: self.target.table.clone(),
            }),
            (TargetKind::Unmarked, Rows::Partial | Rows::Unknown, _) => {
                Err(self.refusal("some of its changes were never applied"))
            }
            (TargetKind::Unmarked, Rows::Keys | Rows::Replaying, None) => {
                Err(self.refusal("it was dropped during its copy"))
            }
            (TargetKind::Unmarked, Rows::Replicated | Rows::Keys | Rows::Replaying, Some(now)) => {
                self.obstacle(config, now, found)
                    .map_or(Ok(Method::Overwrite), |why| Err(self.refusal(why)))
            }
        }
    }

    /// Chooses the method of a repair. No operator requested it, so it must not delete other
    /// tables' rows or values that only the target has.
    fn method_of_repair(
        &self,
        config: &Config,
        found: CopyConditions<'_>,
    ) -> Result<Method, Error> {
        let Some(now) = found.source else {
            let can_resume = self.row.reason.rows == TargetRows::Replicated;
            return if can_resume {
                Ok(Method::Resume)
            } else {
                Err(self.refusal("the source has dropped or renamed it"))
            };
        };

        let written = self.to_store(&config.ignored_columns.of(&self.row.table).table(now));
        let is_written = |name: &str| {
            written.column(name).is_some_and(|(_, column)| !column.left_out)
                || self
                    .target
                    .extracted
                    .iter()
                    .any(|(extracted, _)| extracted.eq_ignore_ascii_case(name))
        };

        // The columns of the unique key by which rows are matched.
        let key = now.identity().unwrap_or_default();
        let obstacle = if found.kind != TargetKind::Own {
            Some("other tables share its target")
        } else if found
            .target
            .iter()
            .flat_map(|it| &it.columns)
            .any(|it| it.generated.is_none() && !is_written(&it.name))
        {
            Some("the target's table has columns of its own")
        } else if key.len() > 1 && key.iter().any(|at| now.columns[*at].auto_increment) {
            Some("its key has more columns than the number")
        } else {
            self.obstacle(config, now, found)
        };

        obstacle.map_or(Ok(Method::Repair), |why| Err(self.refusal(why)))
    }

    /// Why replaying the binlog would not produce exactly the snapshot's keys; `None` if it would.
    fn obstacle(
        &self,
        config: &Config,
        now: &Table,
        found: CopyConditions<'_>,
    ) -> Option<&'static str> {
        let has_cascades =
            now.has_cascades() || self.stored.as_deref().is_some_and(Table::has_cascades);
        if !self.shares_key(config, now, found) {
            Some(NO_SHARED_KEY)
        } else if self.stored.as_ref().is_some_and(|before| !keys::are_kept(before, now)) {
            Some("a column of its key was changed")
        } else if config.filters_rows_of(&self.row.table) {
            Some("a filter leaves out some of its rows")
        } else if has_cascades || (config.parent_keys && found.has_fk_group) {
            Some(FOREIGN_KEYS_ACT)
        } else {
            None
        }
    }

    fn shares_key(&self, config: &Config, now: &Table, found: CopyConditions<'_>) -> bool {
        found.target.is_some_and(|there| Mapping::of_keys(&self.spec(config, now, there)).is_ok())
    }

    /// Whether the task has replicated a table of this name before. A RENAME that gives the name to
    /// another table leaves no stored definition.
    pub fn was_replicated(&self) -> bool {
        self.stored.is_some()
            || matches!(self.row.reason.rows, TargetRows::Unknown | TargetRows::Partial)
    }

    /// Whether this is an automatic copy that begins by dropping the target table.
    pub fn recreates_target(&self, kind: TargetKind, method: Method) -> bool {
        kind == TargetKind::Own
            && method != Method::Leave
            && self.row.reason.auto_copy.as_ref().is_some_and(|mark| mark.recreates)
    }

    /// The departure that [`Method::Leave`] stores. `None` if a filter keeps the table's rows.
    pub fn departure(&self, config: &Config, kind: TargetKind) -> Option<Departure> {
        let mark = match kind {
            TargetKind::Own => return None,
            TargetKind::Marked => self.target.extracted.clone(),
            TargetKind::Unmarked => Vec::new(),
        };

        // The binlog is skipped, so any of these statements may have removed the table.
        let events = [EventName::DropTable, EventName::DropDatabase, EventName::RenameTable];
        events.into_iter().all(|event| self.keeps(config, event)).then(|| Departure {
            shard: self.row.table.clone(),
            target: self.target.table.clone(),
            cause: Cause::Drop,
            mark,
            state: State::initial(config.merges.deletes_departed),
        })
    }

    pub fn refusal(&self, why: impl Into<String>) -> Error {
        let table = self.row.table.clone();
        let why = why.into();
        if self.row.is_to_repair() {
            Error::NoRepair { table, why }
        } else {
            Error::RowsUnknown { table, target: self.target.table.clone(), why }
        }
    }

    /// Whether the task's event filter replicates this kind of statement for the table.
    fn keeps(&self, config: &Config, event: EventName) -> bool {
        let table = &self.row.table;
        config.event_filter.evaluate(&table.schema, &table.table, Some(event), None)
            == FilterDecision::Keep
    }

    /// The definition to store after the copy: `now`, keeping the `left_out` marks of the stored
    /// one. They mark columns that the target may lack, because their ADD COLUMN was skipped or
    /// replaced.
    pub fn to_store(&self, now: &Table) -> Table {
        let mut table_def = now.clone();
        for column in &mut table_def.columns {
            column.left_out = self
                .stored
                .as_ref()
                .and_then(|it| it.column(&column.name))
                .is_some_and(|(_, it)| it.left_out);
        }

        table_def
    }

    /// The input for mapping the copied rows to the target's columns.
    pub fn spec<'a>(
        &'a self,
        config: &'a Config,
        source_table_def: &'a Table,
        target_table_def: &'a Table,
    ) -> Spec<'a> {
        Spec {
            source: &self.row.table,
            source_table_def,
            target: &self.target.table,
            target_table_def,
            extracted: &self.target.extracted,
            ignored_columns: &config.ignored_columns,
            dialect: config.dialect,
            parent_keys: false,
            logs_generated: true,
            rewrites_json_doubles: false,
            ends_in_2038: config.translator.servers.target_lacks(Feature::LateTimestamp),
        }
    }
}

/// The condition that finds the rows with these extracted columns.
pub fn mark_condition(mark: &[(String, String)]) -> String {
    let condition = |(column, value): &(String, String)| {
        let mut literal = Vec::new();
        push_quoted(&mut literal, value);
        format!("{} = {}", quote_identifier(column), String::from_utf8_lossy(&literal))
    };
    mark.iter().map(condition).collect::<Vec<_>>().join(" AND ")
}

/// The tables that have to be copied together with a child.
pub fn parents(
    config: &Config,
    child: &TableName,
    table_def: &Table,
    kind: TargetKind,
) -> Vec<TableName> {
    // An unmarked shard is copied alone, and then compared with its source.
    let is_connected = config.parent_keys || kind != TargetKind::Unmarked;
    let keys =
        table_def.foreign_keys.iter().filter(|key| is_connected && connects(config, child, key));
    keys.map(|key| Spelling::new(config).of_table(&key.parent(child)))
        .filter(|it| is_replicated(config, it))
        .collect()
}

/// The state of a table whose AUTO_INCREMENT values may be wrong, until an operator decides.
pub fn unrepaired(table: &TableName, why: impl Into<String>) -> TableState {
    TableState::Refused(Box::new(Error::NoRepair { table: table.clone(), why: why.into() }.into()))
}

/// The state of a table after [`Method::Repair`] has written `n_copied` rows. A repair deletes no
/// row that the source lacks, so the user has to decide if the row counts differ.
pub fn state_after_repair(table: &TableName, n_copied: u64, n_in_target: u64) -> TableState {
    if n_in_target == n_copied {
        return TableState::Ready;
    }
    unrepaired(
        table,
        format!(
            "after all {n_copied} rows of the source were copied, the target has {n_in_target}"
        ),
    )
}
