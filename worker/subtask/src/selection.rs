//! Connects an ownership with the target's record of what the task's sources have migrated
//! (ADR 142).
//!
//! That record is the selection: a source's copy rules, address and excluded shards. It stays when
//! the source leaves the task, because its rows stay in the merged tables.

use dm_config::subtask::copy_rules::CopyRules;
use dm_model::{
    SourceId, TableName,
    error::{Report, Retry},
};
use dm_store::fence::selection::{Retention, Selection, excluded_shards, removed_sources};
use mysql_async::Conn;

use crate::{end::EarlyEnd, ownership::Ownership};

/// The selection that describes the subtask's present configuration.
pub fn current(ownership: &Ownership) -> Selection {
    let Ownership { config, others, .. } = ownership;
    let removed = others.rules().iter().filter(|rules| rules.is_removed());
    let excluded = others.excluded.iter().filter(|shard| shard.source == config.id.source);

    Selection {
        rules: CopyRules::of(config),
        address: config.from.address(),
        is_shard: config.is_sharded() || !others.rules().is_empty(),
        removed: removed.map(|rules| rules.source.clone()).collect(),
        excluded: excluded.cloned().collect(),
        retention: Some(Retention::of(config)),
    }
}

/// Adds the sources and shards that have left the task to [`Ownership::others`]. Their target
/// tables then stay merged, so no DDL, cascade, copy or repair takes their rows for this source's.
///
/// # Errors
/// The meta tables cannot be read.
pub async fn recall_removed_sources(
    conn: &mut Conn,
    ownership: &mut Ownership,
) -> Result<(), EarlyEnd> {
    let Ownership { config, others, target, rules: own, .. } = ownership;
    let present: Vec<_> = others.rules().iter().map(|rules| rules.source.clone()).collect();

    let removed = removed_sources(conn, target, &present).await?;

    for source in removed {
        let rules = source.rules.of_other_source(&source.id, &config.reference_tables);
        let rules = rules.map_err(|error| Report::of(&error, Retry::Never))?;
        others.add_removed(rules, &source.targets);
    }

    let is_excluded = |source: &SourceId, table: &TableName| {
        let mut of_source = others.rules().iter().filter(|rules| rules.source == *source);
        if *source == config.id.source {
            !own.block_allow.allows_table(table)
        } else {
            !of_source.any(|rules| rules.allowed.allows_table(table))
        }
    };
    others.excluded = excluded_shards(conn, target, &config.reference_tables, is_excluded).await?;

    Ok(())
}
