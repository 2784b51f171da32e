//! The checklist's item Mirror. The verdict of a task's last mirror is stored in the Raft log, so
//! that a statement which the target has refused still blocks the cutover after a change of leader.

use dm_cutover::Migration;
use dm_cutover_machine::checklist::Item;
use dm_model::{TaskName, error::Chain};
use dm_runtime::clock;
use dm_state::{Command, command::PutMeta, verdicts::Currency};
use dm_statement_check::mirror::{Mirror, Verdict};
use tracing::warn;

use crate::leader_state::LeaderState;

/// Followed by the task's name. The value is the last [`Verdict`]. Only its refusals count for a
/// task that was stopped and created again.
const KEY_PREFIX: &str = "dm/mirror/";

/// The item Mirror, from this leader's last mirror or else a former leader's. `None` if the target
/// was never mirrored.
pub(super) fn checklist_item(leading: &LeaderState, migration: &Migration) -> Option<Item> {
    let stored = stored_verdict(leading, migration);
    let own = leading
        .mirrors
        .last(&migration.task)
        .map(|mirror| mirror.verdict(&migration.task, stored.as_ref()));
    own.or(stored).map(|verdict| verdict.into_item(clock::wall()))
}

fn stored_verdict(leading: &LeaderState, migration: &Migration) -> Option<Verdict> {
    let state = leading.cluster.local();
    let stored = state.meta(&key(&migration.task))?;
    let verdict = Verdict::decode(&stored.value, &migration.target.address())?;

    match Currency::of(&state, &migration.task, stored.revision) {
        Currency::Current | Currency::Outdated => Some(verdict),
        Currency::OfEarlierTask => verdict.into_refusals(),
    }
}

pub(crate) async fn store_verdict(leading: &LeaderState, migration: &Migration, mirror: &Mirror) {
    let stored = stored_verdict(leading, migration);
    let Some(verdict) = mirror.verdict_to_store(&migration.task, stored.as_ref()) else { return };
    let put =
        PutMeta { key: key(&migration.task), value: verdict.encode(&migration.target.address()) };
    if let Err(error) = leading.propose(Command::PutMeta(put)).await {
        warn!(task = %migration.task, error = %Chain(&error), "cannot store the mirror's verdict");
    }
}

fn key(task: &TaskName) -> String {
    format!("{KEY_PREFIX}{task}")
}
