//! Connects an ownership with the target's record of what the task's sources have migrated
//! (ADR 142).

use dm_config::subtask::copy_rules::CopyRules;
use dm_model::error::{Report, Retry};
use dm_mysql::Purpose;
use dm_store::fence::selection::{Selection, removed_sources};

use crate::{end::EarlyEnd, ownership::Ownership};

/// The selection that describes the subtask's present configuration.
pub fn current(ownership: &Ownership) -> Selection {
    let Ownership { config, others, .. } = ownership;
    let removed = others.rules().iter().filter(|rules| rules.is_removed());

    Selection {
        rules: CopyRules::of(config),
        address: config.from.address(),
        is_shard: config.is_sharded() || !others.rules().is_empty(),
        removed: removed.map(|rules| rules.source.clone()).collect(),
    }
}

/// Adds the sources that have left the task to [`Ownership::others`]. Their target tables then stay
/// merged, so no DDL, cascade, copy or repair takes their rows for those of this source.
///
/// # Errors
/// The meta tables cannot be read.
pub async fn recall_removed_sources(ownership: &mut Ownership) -> Result<(), EarlyEnd> {
    let Ownership { config, others, target, .. } = ownership;
    let present = Vec::from_iter(others.rules().iter().map(|rules| rules.source.clone()));

    let mut conn = target.connector().for_purpose(Purpose::Check).connect().await?;
    let removed = removed_sources(&mut conn, target, &present).await;
    let _closed = conn.disconnect().await;

    for source in removed? {
        let rules = source.rules.of_other_source(&source.id, &config.reference_tables);
        let rules = rules.map_err(|error| Report::of(&error, Retry::Never))?;
        others.add_removed(rules, &source.targets);
    }

    Ok(())
}
