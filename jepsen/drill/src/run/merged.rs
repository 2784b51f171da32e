//! Checker 10: at the end each merged table has the columns of its shards, no lock is left, and no
//! table is detached.

use std::time::Duration;

use anyhow::{Result, ensure};
use dm_tests::{shard_state, wait};
use mysql_async::{Opts, prelude::Queryable};

use crate::{
    check::Finding,
    data::{Shard, TASKS},
    environment::{self, Environment},
};

const NAME: &str = "10 shards: definitions, no lock, no table detached";
/// The rows are equal already, so tables only have to return.
const LIMIT: Duration = Duration::from_secs(30);
const PACE: Duration = Duration::from_millis(200);

pub(super) async fn check(env: &Environment) -> Finding {
    let mut violations = Vec::new();
    for (task, mode) in TASKS {
        let ended = wait::until_every(PACE, "the end of all DDL", LIMIT, || async {
            look(env, task, mode).await.map(Some)
        });
        violations.extend(ended.await.err().map(|error| format!("{mode}: {error:#}")));
    }

    let looked_at = format!(
        "{} merged tables and their shards: name, type, NULL and default of each column",
        TASKS.len()
    );

    Finding::new(NAME, TASKS.len(), looked_at, violations)
}

async fn look(env: &Environment, task: &str, mode: &str) -> Result<()> {
    shard_state::ensure_nothing_waits(
        &env.dmctl(),
        &mut environment::connect(env.target_opts()).await?,
        task,
    )
    .await?;

    let target = columns(env.target_opts(), mode, "items").await?;
    for shard in Shard::all(mode) {
        let own = columns(env.source_opts(shard.k)?, &shard.schema, &shard.table).await?;
        ensure!(
            !own.is_empty() && own == target,
            "{} has {own:?}, the target {target:?}",
            shard.name()
        );
    }

    Ok(())
}

/// All columns are signed integers. `column_type` would add a display width, which TiDB omits. Only
/// MariaDB shows the default NULL as a string.
async fn columns(opts: Opts, schema: &str, table: &str) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT CONCAT_WS(' ', column_name, data_type, is_nullable, \
         NULLIF(column_default, 'NULL'), column_key) FROM information_schema.columns \
         WHERE table_schema = '{schema}' AND table_name = '{table}' ORDER BY ordinal_position"
    );
    Ok(environment::connect(opts).await?.query(sql).await?)
}
