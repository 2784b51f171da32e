//! Samples the relay log of the first source: its files before they are purged, and whether its
//! subtask reads them.

use std::fs;

use anyhow::{Context, Result};
use dm_proto::{pb::SyncStatus, progress::BinlogType};

use super::Samples;
use crate::{data, environment::Environment};

pub(super) async fn sample(env: &Environment, samples: &Samples) -> Result<()> {
    let Some(relay_dir) = &env.relay_dir else { return Ok(()) };
    let source = data::source_id(1);
    let binlog_dir = env.source(1)?.lock().await.dir().join("data");
    let subdirs = fs::read_dir(relay_dir.join(&source))?.flatten();
    for file in subdirs.flat_map(|subdir| fs::read_dir(subdir.path())).flatten().flatten() {
        let name = file.file_name().to_string_lossy().into_owned();
        // The copy is read first, because both files may be growing.
        if let (Ok(copy), Ok(original)) = (fs::read(file.path()), fs::read(binlog_dir.join(&name)))
        {
            samples.with(|seen| seen.relay.compare(&name, &copy, &original));
        }
    }

    let status = env.status().await?;
    let subtask = status.subtask_on(&source).context("find the source")?;
    samples.with(|seen| match subtask.sync().and_then(SyncStatus::binlog_type) {
        Some(BinlogType::Local) => seen.relay.n_local += 1,
        Some(BinlogType::Remote) => seen.relay.n_remote += 1,
        None => {}
    });

    Ok(())
}
