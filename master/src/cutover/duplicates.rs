//! Reports the rows that the full copy has replaced or ignored. It reads the chunk checkpoints in the target, because the
//! status names only some tables, and none once a finished task has lost its worker.

use dm_config::SubtaskConfig;
use dm_fence::ChunkRow;
use dm_precheck::gather::{LIMIT, meta_tables};
use dm_store::fence::chunk;
use tokio::time::timeout;

use super::job::CutoverJob;
use crate::error::Error;

/// One warning for each source table with such rows.
pub(super) async fn warnings(job: &CutoverJob) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    for source in &job.sources {
        let silent = |_| Error::TargetSilent { task: source.config.id.task.clone(), seconds: LIMIT.as_secs() };
        let chunks = timeout(LIMIT, chunks(&source.config)).await.map_err(silent)??;
        warnings.extend(ChunkRow::duplicates(&chunks).into_iter().map(|(table, n_rows)| {
            format!("source {}: rows replaced or ignored by the full copy of {table}: {n_rows}", source.id())
        }));
    }
    Ok(warnings)
}

async fn chunks(subtask: &SubtaskConfig) -> dm_mysql::Result<Vec<ChunkRow>> {
    let target = meta_tables(subtask).await?;
    let mut conn = target.connector().connect().await?;
    let chunks = chunk::load(&mut conn, &target).await;
    let _closed = conn.disconnect().await;
    chunks
}
