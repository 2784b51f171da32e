//! The state machine of a cutover, which moves an application from a task's sources to its target.
//!
//! A [`Cutover`] is a record of the replicated state, and changes only by [`Event`]s in the Raft
//! log. The leader asks [`Cutover::next`] what to do, executes that [`Step`] on the servers, and
//! proposes the result. One event is the commit point: before it, every failure is undone; after
//! it, the cutover only goes forward. ADR 77 has the reasons.
//!
//! ```
//! use dm_cutover_machine::{Cause, Cutover, Event, Next, Options, Step, View};
//! use dm_model::{Revision, TaskName, UnixMillis};
//!
//! let cutover = Cutover::begin(
//!     TaskName::parse("shop").unwrap(),
//!     Revision(7),
//!     1,
//!     Options::default(),
//!     UnixMillis(0),
//! );
//! let view = View { term: 1, now: UnixMillis(5), downtime_ms: 0, is_client_gone: false };
//! assert_eq!(cutover.next(view), Next::Run(Step::Check));
//! // The next leader knows nothing of what its predecessor has seen, so it undoes the cutover.
//! assert_eq!(
//!     cutover.next(View { term: 2, ..view }),
//!     Next::Propose(Event::Undo(Cause::LeaderChanged))
//! );
//! ```
//!
//! A *rollback* moves the application back after the commit point; see [`rollback`].

mod cause;
pub mod checklist;
mod cutover;
mod decide;
mod event;
mod holds;
mod late_writes;
pub mod options;
pub mod plan;
mod progress;
pub mod rollback;
mod step;
#[cfg(test)]
mod tests;

pub use self::{
    cause::Cause,
    cutover::{CommitPoint, Cutover, Holds, Stage},
    decide::{GRACE_MS, Next, View},
    event::{Discard, Event, EventRefusal, Secret},
    late_writes::LateWrites,
    options::Options,
    progress::Needed,
    step::Step,
};
