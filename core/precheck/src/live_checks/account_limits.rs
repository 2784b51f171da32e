//! Checks that DM's accounts may open enough connections, also for a reverse task, so that the user
//! has to ask an administrator only once.

use dm_config::{SubtaskConfig, db::DbConfig, subtask::connections::Demand};
use dm_model::error::Coded;
use dm_mysql::{connection_limit::Shortage, inspector::Inspector};
use futures::FutureExt;

use super::{Findings, LiveCheck};
use crate::verdict::{CheckState, Finding, FindingCode};

/// One live check for each server, with the text that names it.
pub(super) fn live_checks(subtasks: &[SubtaskConfig]) -> Vec<(LiveCheck<'_>, String)> {
    let mut live_checks = Vec::new();
    for subtask in subtasks.iter().filter(|subtask| subtask.mode.has_source()) {
        let mut demand = Demand::of_source(subtask);
        // Only a task with one source can be reversed.
        if subtasks.len() == 1 && subtask.mode.has_sync() {
            demand = demand.followed_by(Demand::of_reverse_writer(subtask));
        }
        live_checks.push(live_check("source", &subtask.from, demand));
    }

    if let Some(first) = subtasks.first().filter(|subtask| subtask.mode.has_target()) {
        live_checks.push(live_check("target", &first.target, Demand::of_target(subtasks)));
    }

    live_checks
}

fn live_check<'a>(role: &str, server: &'a DbConfig, demand: Demand) -> (LiveCheck<'a>, String) {
    let desc = "check whether the account may open enough connections";
    let check = find(server, demand).boxed();
    (("conn_number", "account limit check", desc, check), format!("{role} {}", server.address()))
}

async fn find(server: &DbConfig, demand: Demand) -> Findings {
    let mut server = Inspector::connect(server).await?;
    let Some(shortage) = Shortage::find(&mut server, demand).await? else { return Ok(Vec::new()) };

    let code = shortage.code();
    let severity = if shortage.is_severe() { CheckState::Fail } else { CheckState::Warn };
    let instruction = format!("{} On the server, run: {}", code.workaround, shortage.statement());
    let finding = Finding::new(severity, shortage.to_string());

    Ok(vec![finding.with_code(FindingCode::Error(code.number)).with_instruction(instruction)])
}
