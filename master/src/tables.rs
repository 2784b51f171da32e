//! Asks the servers of a subtask which tables it has. Nothing is changed, and every question has a
//! time limit.
//!
//! The `stored` tables are those whose definitions the subtask has saved in the target's meta
//! tables.

use std::{collections::BTreeSet, time::Duration};

use dm_config::SubtaskConfig;
use dm_model::{SourceId, TableName, error::Scope};
use dm_mysql::{Connector, Purpose, SelectedSchemas};
use dm_precheck::gather::meta_tables;
use dm_store::fence::{
    current_table_def, table_stream::detached_tables, task_fact::recall_real_tables,
};
use tokio::time::timeout;

use crate::error::Error;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// The tables that the source has now and that the subtask migrates, without those of online schema
/// change tools.
pub(crate) async fn replicated(subtask: &SubtaskConfig) -> Result<BTreeSet<TableName>, Error> {
    let block_allow = subtask.rules()?.block_allow;
    let list = async {
        let mut conn = Connector::new(&subtask.from, Purpose::Check).connect().await?;
        let selected =
            SelectedSchemas::matching(&mut conn, |name| block_allow.selects_schema(name)).await?;
        let entries = selected.table_names(&mut conn).await;
        let _closed = conn.disconnect().await;
        entries
    };

    let listed = timeout(LIMIT, Box::pin(list)).await;
    let entries = listed
        .map_err(|_| Error::SourceSilent {
            source_id: subtask.id.source.clone(),
            seconds: LIMIT.as_secs(),
        })?
        .map_err(|error| Error::of_database(Scope::Upstream, error))?;

    let names: Vec<TableName> =
        entries.into_iter().filter(|entry| entry.is_table()).map(|entry| entry.name).collect();
    let mut subtask = subtask.clone();
    subtask.real_tables = subtask.real_tables_among(&names, &block_allow);

    Ok(subtask.taken_in(names)?)
}

/// The tables that replication knows at its current position. Replication is behind the source,
/// which may have dropped or renamed some of them since.
pub(crate) async fn followed(subtask: &SubtaskConfig) -> Result<BTreeSet<TableName>, Error> {
    let mut recalled = subtask.clone();
    in_target(subtask, Box::pin(async { Ok(recall_real_tables(&mut recalled).await?) })).await?;

    let mut names = recalled.taken_in(stored(subtask).await?)?;
    names.extend(detached(subtask).await?);
    Ok(names)
}

/// The tables that the main stream does not replicate at present.
pub(crate) async fn detached(subtask: &SubtaskConfig) -> Result<BTreeSet<TableName>, Error> {
    let read = async {
        let target = meta_tables(subtask).await?;
        let mut conn = target.connector().connect().await?;
        let tables = detached_tables(&mut conn, &target).await;
        let _closed = conn.disconnect().await;
        Ok(tables?.into_iter().collect())
    };
    in_target(subtask, Box::pin(read)).await
}

/// Says in one line for each table what a changed task file means for its rows.
pub(crate) fn describe_change(
    source: &SourceId,
    added: &BTreeSet<TableName>,
    rerouted: &BTreeSet<TableName>,
) -> Vec<String> {
    let added =
        added.iter().map(|table| format!("{table} of {source} is copied and joins the task"));
    let rerouted = rerouted.iter().map(|table| {
        format!("{table} of {source} has another route; run `table copy` unless its rows are there")
    });

    added.chain(rerouted).collect()
}

async fn stored(subtask: &SubtaskConfig) -> Result<BTreeSet<TableName>, Error> {
    let read = async {
        Ok(current_table_def::list(&meta_tables(subtask).await?).await?.into_keys().collect())
    };
    in_target(subtask, Box::pin(read)).await
}

/// Runs `work`, which uses the subtask's target, within the time limit.
pub(crate) async fn in_target<T>(
    subtask: &SubtaskConfig,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let silent =
        |_| Error::TargetSilent { task: subtask.id.task.clone(), seconds: LIMIT.as_secs() };
    timeout(LIMIT, work).await.map_err(silent)?
}
