//! Determines which rows of a target table come from one source table. Only those may be deleted
//! when its copy begins again, and replication executes cascades only into tables whose rows it can
//! identify.
//!
//! In a merged table, extracted columns identify a shard's rows. Their values are the shard's mark,
//! and give a condition such as `TRUE AND c_table = '01'`. A shard without a unique mark has no
//! condition.

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::{Existence, departure::provenance::Fact};
use dm_model::{
    TableName,
    quoting::{literal, quote_identifier},
};
use dm_rules::{
    other_sources::SourceRules,
    reachability::Reachability,
    shard_marks::{OtherWriters, ShardMarks},
};
use dm_store::fence::{copy_incident::Incident, departure::provenance, table_def, task_fact};
use dm_subtask::{end::EarlyEnd, ownership::Ownership};
use mysql_async::Conn;

use crate::{Round, RoundKind, error::Error, planned_table::RoutedTable, target};

/// The condition for a target table that has a single source table.
pub(crate) const ALL_ROWS: &str = "TRUE";

/// Which shards count as writers of a target table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shards {
    Current,
    /// Also dropped ones whose rows remain, and those that another source may create at any time.
    Any,
}

/// The SQL condition that selects exactly the table's rows in its target, for each table that has
/// one. `tables` are all tables of this source. A source that has not started is assumed to have
/// every table that its rules allow.
pub(crate) async fn conditions(
    ownership: &Ownership,
    mut tables: Vec<TableName>,
    shards: Shards,
    to: &mut Conn,
) -> Result<BTreeMap<TableName, String>, Error> {
    let Ownership { target, others, rules, config, takeover, .. } = ownership;

    // The tables of other sources are known from two records: `stored` has those with a stored
    // definition, and `unseen` those that had none at their source's last start. A table leaves
    // `unseen` only when it is in `stored`, so reading them in this order misses none.
    let unseen = task_fact::unseen_tables(to, target).await?;
    let stored = table_def::tables_of_task(to, target).await?;
    let stored_of = |source: &str| {
        let all = stored.get(source).into_iter().flat_map(|record| &record.tables);
        all.filter(|(_, existence)| **existence != Existence::Gone)
            .map(|(table, _)| table.clone())
            .collect::<Vec<_>>()
    };

    let fold = |name: &TableName| dm_model::NameRule::of(&takeover.facts).fold_table(name);

    // The target tables that other sources feed, and the rules of the sources whose tables are not
    // known yet.
    let mut elsewhere = BTreeSet::new();
    let mut not_started = Vec::new();

    for SourceRules { source, router, allowed, .. } in others.rules() {
        let source = source.as_str();
        if !unseen.contains_key(source) && stored.get(source).is_none_or(|it| !it.is_copied) {
            not_started.push((router, allowed));
        }
        for table in stored_of(source).iter().chain(unseen.get(source).into_iter().flatten()) {
            if !allowed.is_reference_copy(table) {
                elsewhere.extend(router.route_table(table, source).ok().map(|it| fold(&it.table)));
            }
        }
    }

    if shards == Shards::Any {
        tables.extend(stored_of(config.id.source.as_str()));
        tables.retain(|table| !rules.block_allow.is_reference_copy(table));
    }

    let mut marks = ShardMarks::default();
    let mut routes = BTreeMap::new();
    for table in tables {
        let Ok(route) = rules.router.route_table(&table, config.id.source.as_str()) else {
            continue;
        };
        marks.add(&table, &route.table, &route.extracted);
        routes.insert(table, route);
    }

    routes.retain(|table, route| {
        let target = &route.table;
        let is_shared = others.name_table(target)
            || elsewhere.contains(&fold(target))
            || not_started.iter().any(|(router, allowed)| {
                router.reachability_of(target, allowed) != Reachability::None
            })
            || (shards == Shards::Any
                && config.is_sharded()
                && others.reachability_of(target) == Reachability::Route);
        let writers = OtherWriters {
            in_this_source: others.has_excluded(target),
            in_other_sources: is_shared.then_some(others),
        };

        marks.distinguish(&rules.router, table, target, writers)
    });

    let and = |sql, (column, value): &(String, String)| {
        format!("{sql} AND {} = {}", quote_identifier(column), literal(value))
    };

    Ok(routes
        .into_iter()
        .map(|(table, route)| (table, route.extracted.iter().fold(ALL_ROWS.to_owned(), and)))
        .collect())
}

impl Round<'_> {
    /// Whether the table's copy can begin again without deleting a row that this task has not
    /// written for it.
    pub(super) async fn owns_rows(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        to: &mut Conn,
    ) -> Result<bool, Error> {
        let known = self.known.get(name);
        let n_written = self.chunk_map().n_written(name);
        let condition = routed.own_rows.as_deref().unwrap_or(ALL_ROWS);
        let is_marked = condition != ALL_ROWS;

        // A table that begins again without any written row has a restart marker (exactly-once.md
        // rule 13). Unless a cascade has left it, the table may be a renamed one.
        let is_cascade = self.incidents.contains_key(&(name.clone(), Incident::CascadeRestart));
        let may_be_renamed = n_written == 0 && !is_cascade;

        // If no condition finds all of the table's rows, the target table must be empty. That also
        // applies after a possible RENAME, which may have left rows with the mark of the old name,
        // or brought the older rows of another target table.
        if routed.own_rows.is_none() || (is_marked && may_be_renamed && !self.dropped.is_empty()) {
            return Ok(!target::has_more_than(to, &routed.target.table, ALL_ROWS, 0).await?);
        }

        // The former target of a renamed table may have had rows before the copy.
        let has_prefilled = self.prefilled.iter().any(|it| !self.chunk_map().is_done(it));
        let had_rows = (may_be_renamed && has_prefilled) || known.is_some_and(|it| !it.found_empty);

        // `n_written` counts all rows that the task has written only if replication has inserted
        // none: before replication starts, or for a table that needs one view. A table with bounded
        // chunks may have had rounds before it came to need one view.
        let is_one_scan = self
            .chunk_map()
            .chunks(name)
            .all(|row| row.lower_key.is_none() && row.upper_key.is_none());
        let is_counted = self.kind == RoundKind::First
            || (n_written > 0
                && is_one_scan
                && known.is_some_and(|it| self.needs_one_view(name, &it.table_def)));

        // The rows may be deleted if the condition finds no more than `n_ours`, the number that is
        // known to come from this task. Without a count, a target that was empty is assumed to have
        // no rows of others.
        let n_ours = match (is_counted, had_rows) {
            (false, false) => return Ok(true),
            (true, _) if is_marked || !had_rows => n_written,
            _ => 0,
        };

        Ok(!target::has_more_than(to, &routed.target.table, condition, n_ours).await?)
    }

    /// Stores which partially copied tables have received rows from outside the task. Once
    /// replication has begun, a count no longer shows that.
    pub(super) async fn note_other_writers(&mut self) -> Result<(), EarlyEnd> {
        let ownership = self.ownership;
        let chunk_map = self.chunk_map().clone();
        let mut to = self.target_conn().await?;
        let own = conditions(ownership, Vec::new(), Shards::Any, &mut to).await?;

        for mut row in table_def::load(&mut to, &ownership.target).await? {
            let name = &row.table;
            if chunk_map.is_partially_copied(name)
                && !chunk_map.is_done(name)
                && let Some(condition) = own.get(name)
                && let Some(copied) = row.copied.as_mut().filter(|it| it.target_was_empty)
                && let Ok(route) =
                    ownership.rules.router.route_table(name, ownership.config.id.source.as_str())
                && target::has_more_than(
                    &mut to,
                    &route.table,
                    condition,
                    chunk_map.n_written(name),
                )
                .await?
            {
                copied.target_was_empty = false;
                let shard = provenance::own_shard(&ownership.target, name);
                let mut statements = provenance::put(
                    &ownership.target,
                    &[(route.table, Some(shard), Fact::OtherWriter)],
                );
                statements.push(table_def::put(&ownership.target, &row));
                self.write(&statements).await?;
            }
        }

        let _closed = to.disconnect().await;

        Ok(())
    }
}
