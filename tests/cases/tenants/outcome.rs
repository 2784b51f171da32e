//! What must come true without a command, once the shards agree and nobody writes.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_proto::pb::{DetachedState, SyncStatus, sub_task_status::Status};
use dm_tests::{Server, cluster::Dmctl, wait};
use mysql_async::prelude::Queryable;

use super::{
    fixture::never_paused,
    union::{ARCHIVE, Union},
};

/// Each poll starts dmctl or reads all tables.
const POLL: Duration = Duration::from_secs(1);

/// Waits until DM has nothing left to do, and the target is the union of the shards, with their
/// foreign keys. Rows alone can be equal by chance, as before DM has read a restore.
pub(super) async fn merged(dmctl: &Dmctl, union: &Union<'_>, limit: Duration) -> Result<()> {
    wait::until_every(POLL, "the union of the shards", limit, || async {
        let status = dmctl.status(union.name).await?;
        never_paused(&status)?;

        let subtasks = status.sources.iter().flat_map(|source| &source.sub_task_status);
        let synced = subtasks
            .filter(|subtask| matches!(&subtask.status, Some(Status::Sync(s)) if is_idle(s)));
        ensure!(synced.count() == union.shards.all_servers().count(), "a source is not synced");

        Box::pin(union.check()).await?;
        Box::pin(same_foreign_keys(union)).await.map(Some)
    })
    .await
}

/// If validation has found the user's row in the archive before its last shard left, that sweep
/// rightly waits for an operator, and the source does not count as synced.
fn is_idle(status: &SyncStatus) -> bool {
    let awaits_only_the_user = matches!(
        &status.detached_tables[..],
        [table] if table.table.contains(ARCHIVE) && table.state() == DetachedState::Suspended
    );
    status.synced || (awaits_only_the_user && status.syncer_binlog == status.master_binlog)
}

/// Waits until the item Data of the cutover's checklist does not block. `--recompare` does the
/// comparisons that a real cutover would do by itself.
pub(super) async fn accepted(dmctl: &Dmctl, task: &str, limit: Duration) -> Result<()> {
    let dry_run =
        ["cutover", task, "--dry-run", "--recompare", "--block=external", "--quiet-time=200ms"];
    wait::until_every(3 * POLL, "the checklist", limit, || async {
        let answer = dmctl.json(&dry_run).await?;
        let mut items = answer["checklist"]["items"].as_array().into_iter().flatten();
        let data = items.find(|item| item["name"] == "data").with_context(|| answer.to_string())?;
        ensure!(data["state"] != "blocks", "{data}");
        Ok(Some(()))
    })
    .await
}

async fn same_foreign_keys(union: &Union<'_>) -> Result<()> {
    let (server_idx, tenant) = *union.shards.present().await?.first().context("no shard")?;
    let database = union.shards.database(tenant);
    let expected = foreign_keys(union.shards.server(server_idx), &database).await?;
    let found = foreign_keys(union.target, union.name).await?;

    let missing: Vec<_> = expected.difference(&found).collect();
    let extra: Vec<_> = found.difference(&expected).collect();
    ensure!(found == expected, "the target lacks the foreign keys {missing:?}, and has {extra:?}");
    Ok(())
}

async fn foreign_keys(server: &Server, database: &str) -> Result<BTreeSet<String>> {
    let sql = format!(
        "SELECT CONCAT(table_name, '.', column_name, ' to ', referenced_table_name) \
         FROM information_schema.key_column_usage WHERE table_schema = '{database}' \
         AND referenced_table_name IS NOT NULL AND ordinal_position = 1"
    );

    let mut conn = server.connect().await?;
    let keys: Vec<String> = conn.query(sql).await?;
    conn.disconnect().await?;
    Ok(keys.into_iter().collect())
}
