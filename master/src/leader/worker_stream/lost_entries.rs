//! Recognizes from a worker's hello that the masters have lost committed entries, as after all data
//! directories were reverted to a snapshot. Pure.
//!
//! Unlike a restore, that keeps the incarnation. The masters would issue epochs and revisions for
//! the second time, and the worker would ignore them as outdated.
//!
//! The hello lists what the worker holds: the revision of its last assignments, and its subtasks
//! with their epochs. Revisions are Raft log indexes, and an epoch is an incarnation with such an
//! index, so none may be newer than what the leader has applied.

use dm_model::{Epoch, SessionId, SourceId, SubtaskId, TaskName};
use dm_proto::session::{HeldSubtask, Hello};
use dm_state::{State, record::Subtask};

/// Whether the worker has an assignment of this incarnation that `state` lacks. The state of a
/// deposed leader may lack it too, but that leader cannot commit anything.
pub(super) fn are_shown_by(hello: &Hello, state: &State) -> bool {
    // Revisions are comparable only within one incarnation. A worker without subtasks has no epoch
    // that would show its incarnation, but a known session does, because no session outlives its
    // incarnation.
    let session = state.session(SessionId(hello.session_id));
    if session.is_some_and(|known| known.instance_uuid == hello.instance_uuid)
        && hello.held_revision > state.applied().0
    {
        return true;
    }

    hello.held_subtasks.iter().any(|held| {
        let epoch = Epoch(held.epoch);
        if epoch.incarnation() != state.incarnation() {
            return false;
        }
        if hello.held_revision > state.applied().0 {
            return true;
        }

        // The log may have grown past the lost indexes again. The loss then shows only in a subtask
        // whose stored epoch or desired revision is older than the worker's.
        let Some(subtask) = stored(state, held) else { return false };
        let created = Epoch::new(state.incarnation(), subtask.created);

        epoch > subtask.last_epoch.max(created)
            || held.desired_revision > subtask.desired_revision.0
    })
}

fn stored<'a>(state: &'a State, held: &HeldSubtask) -> Option<&'a Subtask> {
    let task = TaskName::parse(held.task.as_str()).ok()?;
    let source = SourceId::parse(held.source.as_str()).ok()?;
    state.subtask(&SubtaskId::new(task, source))
}
