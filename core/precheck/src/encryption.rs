//! Refuses a new task whose rows would cross a network in plain text without the user's consent.
//!
//! It precedes the other checks, and `ignore-checking-items` does not skip it: the consent is
//! `ssl-mode: DISABLED`. A source with a checkpoint needs none, nor does a target that has one.

use dm_config::SubtaskConfig;
use dm_model::error::Coded;
use dm_mysql::connector::encryption::{Unencrypted, find_unencrypted};
use futures::future::{BoxFuture, join_all};

use crate::{Check, Finding, FindingCode, gather};

/// A failed check, if a server of these subtasks needs consent.
pub fn check(subtasks: &[SubtaskConfig]) -> BoxFuture<'_, Option<Check>> {
    Box::pin(failures(subtasks))
}

async fn failures(subtasks: &[SubtaskConfig]) -> Option<Check> {
    let mut found: Vec<_> = join_all(subtasks.iter().map(of_source)).await.concat();
    found.extend(of_target(subtasks).await);
    found.dedup();

    let finding = |server: Unencrypted| {
        Finding::fail(server.to_string())
            .with_code(FindingCode::Error(server.code().number))
            .with_instruction(server.code().workaround)
    };
    let findings: Vec<Finding> = found.into_iter().map(finding).collect();
    let desc = "check whether the servers on other hosts offer TLS";

    (!findings.is_empty()).then(|| Check::new("tls check", desc, findings, "", String::new()))
}

async fn of_source(subtask: &SubtaskConfig) -> Vec<Unencrypted> {
    let mut found = Vec::new();
    if subtask.mode.has_source() {
        for server in [&subtask.from].into_iter().chain(subtask.read_replica.as_deref()) {
            found.extend(find_unencrypted(server).await);
        }
    }

    if !found.is_empty() && has_run(subtask).await {
        found.clear();
    }
    found
}

async fn of_target(subtasks: &[SubtaskConfig]) -> Option<Unencrypted> {
    let first = subtasks.first().filter(|first| first.mode.has_target())?;
    let found = find_unencrypted(&first.target).await?;
    for subtask in subtasks {
        if has_run(subtask).await {
            return None;
        }
    }

    Some(found)
}

/// A checkpoint that cannot be read is no consent.
async fn has_run(subtask: &SubtaskConfig) -> bool {
    subtask.mode.has_target() && Box::pin(gather::has_run(subtask)).await.unwrap_or(false)
}
