//! Counts the commands that this master has accepted and not yet answered, so that a shutdown can
//! wait for them.
//!
//! A leader that shuts down first finishes the commands that it executes, because a change of the
//! leader would interrupt them. Commands that arrive meanwhile wait, and are then forwarded to the
//! next leader.

use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

#[derive(Debug, Default)]
pub(crate) struct InFlight {
    /// Includes the commands that wait for a leader, and those that were forwarded.
    accepted: TaskTracker,
    executing: TaskTracker,
}

impl InFlight {
    /// Counts a command as unanswered until the token is dropped.
    pub(crate) fn accept(&self) -> TaskTrackerToken {
        self.accepted.token()
    }

    /// Counts a command as executing until the token is dropped. `None` if it must be left to the
    /// next leader.
    pub(crate) fn execute(&self) -> Option<TaskTrackerToken> {
        // The token is taken first, so that `finish_executing` cannot return between the check and
        // the count.
        let token = self.executing.token();
        (!self.executing.is_closed()).then_some(token)
    }

    /// Lets no further command execute, and waits for those that do.
    pub(crate) async fn finish_executing(&self) {
        self.executing.close();
        self.executing.wait().await;
    }

    /// Waits until every command is answered.
    pub(crate) async fn finish_answering(&self) {
        self.accepted.close();
        self.accepted.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_shutdown_waits_for_a_command_and_lets_no_other_begin() {
        let commands = InFlight::default();
        let running = commands.execute().unwrap();
        assert_eq!(commands.finish_executing().now_or_never(), None);
        assert!(commands.execute().is_none());
        drop(running);
        assert_eq!(commands.finish_executing().now_or_never(), Some(()));
    }
}
