//! Stops replication from a source that applies changes without logging them.
//!
//! The precheck is not enough: a source can become a replica, or restart with other settings, while
//! the task exists. A source that does not answer is asked again; replication reports that failure
//! itself.
//!
//! Such a gap arises on a replica without `log_replica_updates`, or from a filter such as
//! `binlog-ignore-db`. The same question also notices that a load balancer has begun to send new
//! connections to another Galera node, while the binlog stream is still open on the former one.

use std::{pin::pin, sync::Arc, time::Duration};

use dm_config::db::DbConfig;
use dm_model::{
    error::{Report, Retry},
    server::Logging,
};
use dm_mysql::{
    Connector, Purpose, ServerFacts,
    binlog_gap::{BinlogGap, BinlogSettings},
    connector::background,
    facts, schema,
};
use dm_runtime::shared::Answers;
use dm_subtask::{
    config::ResolvedSubtask,
    end::{EarlyEnd, Stop, UnitEnd},
};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

const PERIOD: Duration = Duration::from_secs(5);
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// How old another subtask's answer may be. It is below [`PERIOD`], so that no answer is used
/// twice.
const MAX_AGE: Duration = Duration::from_secs(4);

/// The answers that the subtasks of a source share. The key is the source's configuration, and
/// whether `log_replica_updates` is checked.
static SETTINGS: Answers<(DbConfig, bool), Answer> = Answers::new();

#[derive(Debug)]
struct Answer {
    facts: ServerFacts,
    settings: BinlogSettings,
    replica_gap: Option<BinlogGap>,
}

/// Runs `replicate`. If a gap appears, drains it and fails with the gap. No answer is used that is
/// older than `begun`, the time at which this target ownership began. `source` is its connector.
pub(super) async fn guard<F: Future<Output = Result<UnitEnd, EarlyEnd>>>(
    subtask: &ResolvedSubtask,
    source: &Connector,
    begun: Instant,
    stop: &Stop,
    replicate: impl FnOnce(Stop) -> F,
) -> Result<UnitEnd, EarlyEnd> {
    let drain = stop.drain.child_token();
    let mut replication = pin!(replicate(Stop { drain: drain.clone(), kill: stop.kill.clone() }));
    let report = tokio::select! {
        biased;
        ended = &mut replication => return ended,
        report = background::run(first_problem(subtask, source, begun)) => report,
    };

    drain.cancel();
    match replication.await {
        fenced @ (Ok(UnitEnd::Fenced) | Err(EarlyEnd::End(UnitEnd::Fenced))) => fenced,
        Ok(_) | Err(_) => Err(report.into()),
    }
}

async fn first_problem(subtask: &ResolvedSubtask, source: &Connector, begun: Instant) -> Report {
    // An operator may have corrected the source just before resuming the task.
    let mut max_age = begun.elapsed().min(MAX_AGE);
    loop {
        match timeout(ANSWER_LIMIT, find_problem(subtask, source, max_age)).await {
            Ok(Ok(Some(report))) => return report,
            Ok(Ok(None)) | Err(_) => {}
            Ok(Err(error)) => debug!(%error, "cannot read the source's binlog settings"),
        }
        sleep(PERIOD).await;
        max_age = MAX_AGE;
    }
}

/// Whether the source is known to log every change of the subtask's tables.
pub(super) async fn logs_everything(subtask: &ResolvedSubtask) -> bool {
    let Ok(answer) = ask(subtask, Duration::ZERO).await else { return false };
    let is_doubtful = |database: &str| answer.settings.filter.logging(database) != Logging::Logged;

    answer.replica_gap.is_none()
        && matches!(find_database(subtask, &answer.settings, is_doubtful).await, Ok(None))
}

async fn find_problem(
    subtask: &ResolvedSubtask,
    source: &Connector,
    max_age: Duration,
) -> dm_mysql::Result<Option<Report>> {
    let answer = ask(subtask, max_age).await?;
    let Answer { facts, settings, replica_gap } = &*answer;
    if let Err(other_node) = source.admit(facts) {
        return Ok(Some(Report::of(&other_node, Retry::Never)));
    }

    let has_gap = |database: &str| settings.database_gap(database).is_some();
    let database = find_database(subtask, settings, has_gap).await?;
    let gap = replica_gap.clone().or_else(|| settings.database_gap(&database?));

    Ok(gap.map(|gap| Report::of(&gap, Retry::Never)))
}

async fn ask(subtask: &ResolvedSubtask, max_age: Duration) -> dm_mysql::Result<Arc<Answer>> {
    let checks_replica = checks(subtask, "log_replica_updates");
    let read = Box::pin(async {
        let mut conn = Connector::new(&subtask.config.from, Purpose::Check).connect().await?;
        let facts = facts(&mut conn).await?;
        let settings = BinlogSettings::read(&mut conn, &facts).await?;
        let replica_gap =
            if checks_replica { settings.replica_gap(&mut conn, &facts).await? } else { None };
        let _closed = conn.disconnect().await;
        Ok::<_, dm_mysql::Error>(Answer { facts, settings, replica_gap })
    });

    SETTINGS.get((subtask.config.from.clone(), checks_replica), max_age, read).await
}

/// The first database that `is_wanted`, and of which the task replicates a table. `None` if the
/// source has no filter.
async fn find_database(
    subtask: &ResolvedSubtask,
    settings: &BinlogSettings,
    is_wanted: impl Fn(&str) -> bool,
) -> dm_mysql::Result<Option<String>> {
    if !checks(subtask, "binlog_db") || settings.filter.in_effect().is_none() {
        return Ok(None);
    }

    let mut conn = Connector::new(&subtask.config.from, Purpose::Check).connect().await?;
    let allowed = &subtask.rules.block_allow;
    let mut found = None;
    for database in schema::schemas(&mut conn).await? {
        if !is_wanted(&database) || !allowed.allows_schema(&database) {
            continue;
        }

        let tables = schema::tables(&mut conn, Some(&database)).await?;
        if tables.iter().any(|entry| entry.is_table() && allowed.allows_table(&entry.name)) {
            found = Some(database);
            break;
        }
    }

    let _closed = conn.disconnect().await;
    Ok(found)
}

/// `ignore-checking-items: [all]` only skips the precheck. To accept lost changes, the task must
/// name the item itself.
fn checks(subtask: &ResolvedSubtask, item: &str) -> bool {
    subtask.config.ignore_checking_items.iter().all(|ignored| ignored != item)
}
