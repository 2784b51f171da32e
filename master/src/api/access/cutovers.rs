//! Gives the audit record of a cutover or rollback the outcome of that cutover, which goes on after
//! its request has been answered.
//!
//! Until then the record is `started`, and a link in the replicated key-value space connects it
//! with the cutover, so that any later leader can complete it. Without its link a record stays
//! `started`; it never becomes `done` by default.

use dm_access::audit::{Outcome, Record};
use dm_cutover_machine::{Cause, Cutover, Step};
use dm_model::error::Chain;
use dm_state::{
    Command, State,
    command::{DeleteMeta, PutAuditRecord, PutMeta},
};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::context::Context;

const LINKS: &str = "dm/audit/";

#[derive(Serialize, Deserialize)]
struct Link {
    cutover: u64,
    record: Record,
}

/// Leaves the outcome of `record` to the cutover with the ID `cutover`.
pub(crate) async fn link(context: &Context, record: Record, cutover: u64) {
    let Some(leading) = context.leading.borrow().clone() else { return };
    let key = key_of(&record);
    let value = serde_json::to_vec(&Link { cutover, record })
        .expect("invariant: a record consists of strings and numbers");

    if let Err(error) = leading.propose(Command::PutMeta(PutMeta { key, value })).await {
        warn!(error = %Chain(&error), "the audit log will not show how this cutover ends");
    }
}

/// The outcome of `record`, even if the leader has yet to store that its cutover has ended.
pub(super) fn present_outcome(state: &State, record: &Record) -> Outcome {
    if record.outcome != Outcome::Started {
        return record.outcome;
    }
    concluded(state, &key_of(record)).map_or(Outcome::Started, |record| record.outcome)
}

/// On the leader, stores the outcomes of the cutovers that have ended. Returns the records that it
/// has completed. The next call repeats whatever has failed.
pub(crate) async fn conclude(context: &Context) -> Vec<Record> {
    let Some(leading) = context.leading.borrow().clone() else { return Vec::new() };
    let state = leading.cluster.local();
    let keys = state.meta_keys().map(|(key, _)| key).filter(|key| key.starts_with(LINKS));
    let ended: Vec<Record> = keys.filter_map(|key| concluded(&state, key)).collect();

    let mut completed = Vec::new();
    for record in ended {
        let put = Command::PutAuditRecord(PutAuditRecord { record: record.clone() });
        let unlink = Command::DeleteMeta(DeleteMeta { key: key_of(&record) });
        if leading.propose(put).await.is_ok() && leading.propose(unlink).await.is_ok() {
            completed.push(record);
        }
    }

    completed
}

fn key_of(record: &Record) -> String {
    format!("{LINKS}{:x}", record.id)
}

/// The record of the link `key` with its outcome. `None` while the cutover runs.
fn concluded(state: &State, key: &str) -> Option<Record> {
    let Link { cutover, record } = serde_json::from_slice(&state.meta(key)?.value).ok()?;
    let outcome = match state.cutovers().find(|stored| stored.cutover.id.0 == cutover) {
        Some(stored) => outcome_of(&stored.cutover)?,
        None => Outcome::FORGOTTEN,
    };

    Some(Record { outcome, ..record })
}

/// `None` while it is open. A discard has no record of its own: it makes the committed cutover
/// unsettled again, and is done when that has settled.
fn outcome_of(cutover: &Cutover) -> Option<Outcome> {
    if cutover.commit_point.is_some() {
        return cutover.is_settled().then_some(Outcome::Done);
    }

    Some(match cutover.undo.as_ref()? {
        Cause::Rehearsed => Outcome::Done,
        Cause::NotReady | Cause::Failed(Step::Check) => Outcome::REFUSED,
        Cause::Failed(_)
        | Cause::TimedOut { .. }
        | Cause::Cancelled
        | Cause::ClientGone
        | Cause::LeaderChanged
        | Cause::Abandoned
        | Cause::FellBack => Outcome::UNDONE,
    })
}

#[cfg(test)]
mod tests {
    use dm_cutover_machine::{CommitPoint, Options};
    use dm_model::{Revision, TaskName, UnixMillis};

    use super::*;

    #[test]
    fn only_a_commit_or_a_whole_rehearsal_is_done() {
        let task = TaskName::parse("shop").unwrap();
        let begun = Cutover::begin(task, Revision(7), 1, Options::default(), UnixMillis(0));
        let committed = Some(CommitPoint::default());

        for (step, commit_point, undo, expected) in [
            (Some(Step::Drain), None, None, None),
            (None, None, Some(Cause::NotReady), Some(Outcome::REFUSED)),
            (Some(Step::Unblock), None, Some(Cause::Cancelled), Some(Outcome::UNDONE)),
            (None, None, Some(Cause::Failed(Step::Drain)), Some(Outcome::UNDONE)),
            (None, None, Some(Cause::Rehearsed), Some(Outcome::Done)),
            (Some(Step::Open), committed.clone(), None, None),
            (Some(Step::Watch), committed.clone(), None, Some(Outcome::Done)),
            (Some(Step::Unblock), committed.clone(), Some(Cause::Abandoned), None),
            (None, committed, Some(Cause::Abandoned), Some(Outcome::Done)),
        ] {
            let cutover = Cutover { step, commit_point, undo, ..begun.clone() };
            assert_eq!(outcome_of(&cutover), expected, "{cutover:?}");
        }
    }
}
