//! What the full copy does differently for large tables: deferred secondary indexes, and many
//! writers, also without a key.

mod indexes;
mod keyless;
mod writers;

use anyhow::Result;
use dm_tests::{pair::Pair, server::Version};

/// A task that copies and replicates `app`, which `statements` fill. `instance` has further keys of
/// its instance.
async fn start(
    source: impl Into<Version>,
    target: impl Into<Version>,
    instance: &str,
    statements: &[&str],
) -> Result<Pair> {
    let mut pair = Pair::start(source, target, true).await?;
    pair.on_source(&[&["CREATE DATABASE app COLLATE utf8mb4_bin", "USE app"], statements].concat())
        .await?;
    (pair.mode, pair.instance) = ("all", instance.to_owned());
    Ok(pair)
}
