//! What replication needs to know from the source's catalog, because the binlog does not say it.
//!
//! The catalog describes the source as it is now, which may be later than the location that replication starts from.

use std::{collections::BTreeSet, time::Duration};

use dm_config::db::DbConfig;
use dm_model::{
    TableName,
    error::{Coded, Report, Retry},
};
use dm_mysql::{
    foreign_keys,
    schema::{self, TableEntry},
    time_zone::system_time_zone,
};
use dm_replication::{
    engine::{Merges, Views},
    merges::repeated_targets,
};
use dm_runtime::shared::Answers;
use dm_subtask::{
    end::{EarlyEnd, Failure},
    ownership::Ownership,
};

/// By configuration, and whether foreign keys are needed. The server opens every table for these lists, so subtasks that
/// start together share them.
static CATALOGS: Answers<(DbConfig, bool), Catalog> = Answers::new();

pub(crate) struct SourceTables {
    /// The tables that the task's block and allow lists let through.
    pub(crate) replicated: Vec<TableName>,
    /// Which target tables have several source tables.
    pub(super) merges: Merges,
    /// The target tables that the replicated tables are routed to.
    pub(super) targets: BTreeSet<TableName>,
    /// The tables that have foreign keys. They are listed only if replication applies cascades or merges shards.
    pub(crate) children: Vec<TableName>,
    /// Names of the time zone that the source calls `SYSTEM`.
    pub(super) source_zone: Vec<String>,
    /// Which names belong to views, and which to tables.
    pub(crate) views: Views,
}

/// The part of [`SourceTables`] that does not depend on the task's rules.
struct Catalog {
    entries: Vec<TableEntry>,
    views: Views,
    children: Vec<TableName>,
    source_zone: Vec<String>,
}

impl SourceTables {
    /// # Errors
    /// The source does not answer, or the task's routes cannot be applied to one of its tables.
    pub(crate) async fn read(ownership: &Ownership) -> Result<Self, EarlyEnd> {
        let Ownership { config, rules, context, .. } = ownership;
        let needs_foreign_keys = ownership.applies_cascades() || config.is_sharded();
        let key = (ownership.source.connector.config().clone(), needs_foreign_keys);
        let read = Box::pin(async {
            // Errors are returned only after the disconnect, so that the server does not count an aborted connection.
            let mut conn = ownership.source.check_connection().await?;
            let entries = schema::table_names(&mut conn).await;
            let source_zone = system_time_zone(&mut conn).await;
            let children = if needs_foreign_keys { foreign_keys::children(&mut conn).await } else { Ok(Vec::new()) };
            let _closed = conn.disconnect().await;
            let entries = entries?;
            let views = Views::new(entries.iter().map(|entry| (entry.name.clone(), entry.is_view())));
            Ok::<_, dm_mysql::Error>(Catalog { entries, views, children: children?, source_zone: source_zone? })
        });
        let catalog = CATALOGS.get(key, Duration::ZERO, read).await?;
        let Catalog { entries, views, children, source_zone } = &*catalog;
        let (mut replicated, mut targets) = (Vec::new(), Vec::new());
        for entry in entries {
            if entry.is_table() && rules.block_allow.allows_table(&entry.name) {
                let routed = rules.router.route_table(&entry.name, context.id.source.as_str());
                let routed = routed.map_err(|error| Failure::new(Report::of(&error as &dyn Coded, Retry::Never)))?;
                targets.push(routed.table);
                replicated.push(entry.name.clone());
            }
        }
        let merges = Merges {
            targets: repeated_targets(&targets),
            others: ownership.others.clone(),
            is_sharded: config.is_sharded(),
            ..Merges::default()
        };
        let targets = BTreeSet::from_iter(targets);
        let (children, source_zone, views) = (children.clone(), source_zone.clone(), views.clone());
        Ok(Self { replicated, merges, targets, children, source_zone, views })
    }
}
