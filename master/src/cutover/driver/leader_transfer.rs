//! Hands the leadership over when a cutover has blocked writes, and its leader is cut off from a
//! server that another master reaches (see `dm_state::master_routes`). The next leader undoes or
//! finishes the cutover, as after a crash.

use std::time::Duration;

use dm_config::db::DbConfig;
use dm_cutover_machine::{
    Cutover, Event, Needed, Stage,
    checklist::{Finding, Severity},
};
use dm_model::error::Chain;
use dm_runtime::clock;
use dm_state::master_health::HANDOVER_INTERVAL;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::{
    cutover::{problem::DriverProblem, run::Run},
    leader::routes::{AlternateLeader, Prober},
};

/// The pause between two examinations.
const PERIOD: Duration = Duration::from_secs(1);
/// How long the transfer of the leadership waits for the log entry that explains it to the
/// operator.
const RECORD_LIMIT: Duration = Duration::from_secs(1);

/// Checks every second whether the current step waits for a server that only another master
/// reaches.
///
/// It runs beside the steps, because a step whose packets are dropped by the network does not fail
/// for minutes.
pub(super) async fn watch(run: &Run<'_>) -> ! {
    let prober = Prober::new(run.context);

    loop {
        sleep(PERIOD).await;
        let Some(before) = run.record() else { continue };
        let Some(servers) = awaited_servers(run, &before.cutover) else { continue };
        let Some(alternate_leader) = prober.alternate_leader(&servers).await else { continue };

        // The cutover may have advanced or expired during the logins.
        let Some(after) = run.record() else { continue };
        if awaited_servers(run, &after.cutover) != Some(servers) {
            continue;
        }

        run.leading.routes.note_stuck(&after.cutover);
        if may_hand_over(run) {
            hand_over(run, alternate_leader).await;
        }
    }
}

/// A finding that names a master which reaches the `unreached` servers, if there is one. It is for
/// a step that has failed before the outage, where the leadership is not transferred automatically.
pub(super) async fn advice(run: &Run<'_>, unreached: &[DbConfig]) -> Option<Finding> {
    let alternate_leader = Prober::new(run.context).alternate_leader(unreached).await?;
    let error = alternate_leader.to_error(run.context, "writes were not blocked".to_owned());

    Some(Finding { fix: error.report().workaround, ..Finding::new(Severity::Fatal, &error) })
}

fn awaited_servers(run: &Run<'_>, cutover: &Cutover) -> Option<Vec<DbConfig>> {
    let sources = run.migration.sources.iter().map(|source| source.config.from.clone());
    let targets = run.migration.targets().into_iter().map(|(_, server)| server.clone());

    Some(match cutover.awaited_servers(run.leading.token.term, clock::wall())? {
        Needed::Sources => sources.collect(),
        Needed::Target => targets.collect(),
        Needed::Both => sources.chain(targets).collect(),
    })
}

/// Whether the leadership may be transferred now.
///
/// A transfer would undo other cutovers that are progressing, so they may end first. The exception
/// is one that has not begun its outage while this cutover's application cannot write, because the
/// preparation may take hours. Transfers are also at least [`HANDOVER_INTERVAL`] apart.
fn may_hand_over(run: &Run<'_>) -> bool {
    let cluster = &run.leading.cluster;
    let is_in_outage = run.record().is_some_and(|record| {
        record.cutover.outage_ended_at.is_none() || record.cutover.is_discarded()
    });
    let has_precedence = |other: &Cutover| {
        run.leading.advances(other) && !(is_in_outage && other.stage() == Stage::Preparing)
    };

    cluster.node().since_handover().is_none_or(|since| since >= HANDOVER_INTERVAL)
        && !cluster.local().cutovers().any(|record| has_precedence(&record.cutover))
}

async fn hand_over(run: &Run<'_>, AlternateLeader { address, master, node, .. }: AlternateLeader) {
    warn!(task = %run.migration.task, address, master, "the cutover lacks a route, handing over");

    let leader = run.context.name.to_string();
    let reason = DriverProblem::LeaderReplaced { leader, address, master };
    let found = Event::Found(vec![Finding::new(Severity::Warning, &reason)]);
    let _unrecorded = timeout(RECORD_LIMIT, run.propose(found)).await;

    // The transfer runs in a task of its own, because this driver is dropped as soon as the
    // leadership ends, which is before the transfer has completed.
    let raft = run.leading.cluster.node().clone();
    let transfer = run.context.tasks.spawn("cutover handover", async move {
        if let Err(error) = raft.hand_over(node).await {
            warn!(error = %Chain(&error), "leadership was not handed over");
        }
    });
    let _ended = transfer.await;
}
