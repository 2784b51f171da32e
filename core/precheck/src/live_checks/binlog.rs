//! Checks that the source logs every change of the task's tables, and under GTIDs that hold after a
//! failover.

mod old_sessions;

use std::{collections::BTreeSet, time::Duration};

use dm_config::SubtaskConfig;
use dm_model::{
    error::Coded,
    server::{Logging, galera::GaleraGtids},
};
use dm_mysql::{
    Connector, Purpose, binlog_gap::BinlogSettings, inspector::Inspector, source::unlogged,
};
use futures::FutureExt;
use tokio::time::timeout;

use super::{Findings, LiveCheck};
use crate::{gather::GatheredSource, verdict::Finding};

/// How long the precheck looks for row events. A cutover looks again, and for longer.
const SEARCH_LIMIT: Duration = Duration::from_secs(3);

pub(super) fn live_checks<'a>(
    subtask: &'a SubtaskConfig,
    source: &'a GatheredSource,
) -> Vec<LiveCheck<'a>> {
    let mut live_checks = vec![
        (
            "binlog_db",
            "binlog_do_db/binlog_ignore_db check",
            "check whether the source logs the replicated schemas",
            binlog_db(subtask, source).boxed(),
        ),
        (
            "log_replica_updates",
            "replica updates check",
            "check whether the source logs the changes that it replicates from other servers",
            replica_updates(subtask, source).boxed(),
        ),
        (
            "binlog_format",
            "session settings check",
            "check whether open sessions log statements or partial row images",
            old_sessions::find(subtask, source).boxed(),
        ),
    ];

    if let Some(warning) = source.facts.galera.and_then(GaleraGtids::warning) {
        let desc = "check whether the source's GTIDs hold on the other nodes of its cluster";
        let check = std::future::ready(Ok(vec![Finding::warn(warning.to_owned())]));
        live_checks.push(("server_id", "wsrep_gtid_mode check", desc, check.boxed()));
    }

    live_checks
}

async fn binlog_db(subtask: &SubtaskConfig, source: &GatheredSource) -> Findings {
    let mut conn = Connector::new(&subtask.from, Purpose::Check).connect().await?;
    let settings = BinlogSettings::read(&mut conn, &source.facts).await?;
    let _closed = conn.disconnect().await;

    let mut databases: BTreeSet<&str> =
        source.tables.iter().map(|table| table.name.schema.as_str()).collect();
    let gaps = databases.iter().filter_map(|database| settings.database_gap(database));
    let mut findings: Vec<_> = gaps.map(|gap| Finding::fail(gap.to_string())).collect();

    // A database that nobody has written to lately has no row event either, so this is a warning.
    databases.retain(|database| settings.filter.logging(database) == Logging::ProbablyLogged);
    if !databases.is_empty() {
        let mut server = Box::pin(Inspector::connect(&subtask.from)).await?;
        let search = timeout(SEARCH_LIMIT, Box::pin(unlogged::find(&mut server, &databases)));
        let unproven = search.await.unwrap_or_else(|_| {
            Ok(vec![unlogged::Unlogged::Unproven {
                setting: "binlog_do_db",
                list: settings.filter.do_db.clone(),
                databases: databases.iter().map(ToString::to_string).collect(),
            }])
        })?;

        findings.extend(unproven.iter().map(|problem| {
            let fix = problem.code().workaround;
            Finding::warn(format!("the source's {problem}. That would block a cutover. {fix}"))
        }));
    }

    findings.extend(settings.ddl_warning().map(Finding::warn));
    Ok(findings)
}

async fn replica_updates(subtask: &SubtaskConfig, source: &GatheredSource) -> Findings {
    let mut conn = Connector::new(&subtask.from, Purpose::Check).connect().await?;
    let gap = BinlogSettings::read(&mut conn, &source.facts)
        .await?
        .replica_gap(&mut conn, &source.facts)
        .await?;
    let _closed = conn.disconnect().await;
    Ok(gap.map(|gap| Finding::fail(gap.to_string())).into_iter().collect())
}
