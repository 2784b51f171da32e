//! What a cutover asks of the validators, through their settings in the target.

use dm_model::error::Chain;
use dm_store::validation::{Setting, ValidationStore};
use dm_validation::record::Urgency;
use tokio::time::sleep;

use crate::{Migration, Result};

/// Keeps the validators in mode `full` without their load limit (`budget`), until some seconds
/// after the future is dropped.
pub async fn keep_urgent(migration: &Migration, urgency: Urgency) -> ! {
    loop {
        for source in &migration.sources {
            let renewal = async {
                ValidationStore::connect(&source.config).await?.set(Setting::Urgency(urgency)).await
            };
            if let Err(error) = Box::pin(renewal).await {
                tracing::warn!(error = %Chain(&error), "cannot lift the validation budget");
            }
        }

        sleep(Urgency::RENEWAL).await;
    }
}

/// Discards the results of all tables, so that every row is compared again.
///
/// # Errors
/// The target does not answer.
pub async fn request_pass(migration: &Migration) -> Result<()> {
    for source in &migration.sources {
        Box::pin(ValidationStore::connect(&source.config)).await?.request_pass().await?;
    }
    Ok(())
}

/// As [`request_pass`], but only for the sources with a shard that was loaded without the binlog.
/// That load may have continued after the shard was copied and compared.
///
/// # Errors
/// The target does not answer.
pub async fn recompare_unlogged(migration: &Migration) -> Result<()> {
    for source in migration.sources.iter().filter(|source| source.config.is_sharded()) {
        let mut store = Box::pin(ValidationStore::connect(&source.config)).await?;
        if store.has_unlogged_shard().await? {
            store.request_pass().await?;
        }
    }
    Ok(())
}
