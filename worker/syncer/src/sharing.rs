//! Determines whether other sources of the task also write to a target table or database. The
//! engine asks before a DDL, because a `DROP TABLE`, for example, would remove their rows too. The
//! answer comes from the target's meta tables. If it depends on a source that has not started, the
//! lookup waits rather than guesses.

use std::{collections::BTreeMap, time::Duration};

use dm_model::{
    ExponentialBackoff,
    error::{Class, Code, Level, Report, Retry, Scope},
};
use dm_mysql::Purpose;
use dm_replication::tables::sharing::{OtherTargets, SourceTables, TargetObject};
use dm_rules::OtherSources;
use dm_store::fence::{FenceTarget, table_def, task_fact};
use mysql_async::Conn;

/// The maximum number of attempts after transient errors.
const TRIES: u32 = 5;
/// The maximum number of attempts while another source has not started: about ten seconds, enough
/// for sources that were started together.
const TRIES_FOR_SOURCE: u32 = 13;
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(1));

const NOT_STARTED: Code = Code::new(
    60037,
    Class::SyncUnit,
    Scope::Internal,
    Level::Medium,
    "Start the task on that source, too. This subtask then continues automatically.",
);

/// The current target tables of the other sources.
pub(super) async fn other_targets<'a>(
    conn: &mut Conn,
    target: &FenceTarget,
    others: &'a OtherSources,
) -> dm_mysql::Result<OtherTargets<'a>> {
    // A source lists its tables in two places: `unseen` has those without a stored definition at
    // its last start, `stored` those with one. Reading in this order misses none: a table leaves
    // `unseen` only when it is in `stored`.
    let unseen = task_fact::unseen_tables(conn, target).await?;
    let stored = table_def::tables_of_task(conn, target).await?;
    let is_copied = stored.values().any(|it| it.is_copied);

    let mut tables: BTreeMap<String, SourceTables> = unseen
        .into_iter()
        .map(|(source, unseen)| (source, SourceTables { unseen, ..SourceTables::default() }))
        .collect();
    for (source, stored) in stored {
        // Without a full copy or an `unseen` list, `stored` may be incomplete, so the source counts
        // as not started.
        if stored.is_copied || tables.contains_key(&source) {
            tables.entry(source).or_default().stored = stored.tables;
        }
    }

    let names = dm_model::NameRule::of(&dm_mysql::facts(conn).await?);
    Ok(OtherTargets::new(others, &tables, is_copied, names))
}

/// Returns for each object whether another source shares it.
pub(super) async fn read(
    target: &FenceTarget,
    others: &OtherSources,
    objects: &[TargetObject],
) -> Result<Vec<bool>, Report> {
    let mut tries = 0;
    let mut backoff = BACKOFF;
    loop {
        tries += 1;

        // The outer error is a failed query. The inner one names a source that must start before
        // the answer is known.
        match ask(target, others)
            .await
            .map(|found| objects.iter().map(|object| found.share(object)).collect())
        {
            Ok(Ok(all)) => return Ok(all),
            Ok(Err(source)) if tries >= TRIES_FOR_SOURCE => {
                let message = format!(
                    "source {source} has not begun, and its tables may have the same targets \
                     as those here"
                );
                return Err(Report::new(NOT_STARTED, Retry::Backoff, message));
            }
            Ok(Err(_)) => {}
            Err(error) if tries < TRIES && error.retry() == Retry::Backoff => {}
            Err(error) => return Err(Report::of(&error, error.retry())),
        }

        tokio::time::sleep(backoff.after_failure()).await;
    }
}

async fn ask<'a>(
    target: &FenceTarget,
    others: &'a OtherSources,
) -> dm_mysql::Result<OtherTargets<'a>> {
    let mut conn = target.connector().for_purpose(Purpose::Check).connect().await?;
    let answer = other_targets(&mut conn, target, others).await;
    // if the disconnect fails, the server closes the connection
    let _ = conn.disconnect().await;
    answer
}
