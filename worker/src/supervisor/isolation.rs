//! Runs the units of a subtask on their own threads, so that nothing they compute delays
//! heartbeats, the supervisor or other subtasks.
//!
//! Units that panic or do not react to `kill` are abandoned. The subtask is then reported as
//! unsettled, so the leader or the next takeover fences whatever they have sent.
//!
//! `spawn_blocking` would protect only the calls that are known to be slow.

use std::time::Duration;

use dm_model::error::{Chain, Class, Code, Level, Report, Retry, Scope};
use dm_runtime::isolated;
use dm_subtask::{end::UnitEnd, status::StatusCell};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How long killed units have to return.
const KILL_LIMIT: Duration = Duration::from_millis(500);

const NO_THREADS: Code = Code::new(
    60811,
    Class::DmWorker,
    Scope::Internal,
    Level::High,
    "Raise the limits of dm-worker for threads and open files (`TasksMax` and `LimitNOFILE` \
     in systemd).",
);

const PANICKED: Code = Code::new(
    60812,
    Class::DmWorker,
    Scope::Internal,
    Level::High,
    "This is a bug: please report it with the `panic` line from the log of dm-worker. \
     `resume-task` tries again.",
);

/// Returns at most [`KILL_LIMIT`] after `kill` is cancelled.
pub(super) async fn run(
    units: impl Future<Output = UnitEnd> + Send + 'static,
    kill: CancellationToken,
    cell: StatusCell,
) -> UnitEnd {
    let overdue = async {
        kill.cancelled().await;
        sleep(KILL_LIMIT).await;
    };
    let end = tokio::select! {
        biased;
        ended = isolated::run("subtask", units) => match ended {
            Ok(end) => return end,
            Err(error @ isolated::Error::Start(_)) => {
                return failed(NO_THREADS, Retry::Backoff, &error);
            }
            Err(error @ isolated::Error::Panicked) => failed(PANICKED, Retry::Never, &error),
        },
        () = overdue => {
            warn!("the units do not react to being killed, abandoning them");
            UnitEnd::Drained
        }
    };

    cell.announce(|view| view.ownership.unsettled = true);
    end
}

fn failed(code: Code, retry: Retry, error: &isolated::Error) -> UnitEnd {
    UnitEnd::Failed(
        Report::new(code, retry, "cannot run the subtask")
            .with_cause(Chain(error).to_string())
            .into(),
    )
}

#[cfg(test)]
mod tests {
    use dm_model::{Epoch, SourceId, SubtaskId, TaskName};
    use dm_subtask::status::StatusRegistry;

    use super::*;

    #[tokio::test]
    async fn units_that_are_killed_in_a_computation_are_abandoned_as_unsettled() {
        let id = SubtaskId::new(TaskName::parse("t").unwrap(), SourceId::parse("s").unwrap());
        let cell = StatusRegistry::new().open(id, Epoch(1), 1);
        let kill = CancellationToken::new();

        let (_release, blocked) = std::sync::mpsc::channel::<()>();
        let operator = kill.clone();
        let units = async move {
            operator.cancel();
            let _released = blocked.recv_timeout(Duration::from_secs(60));
            UnitEnd::Finished
        };
        assert!(matches!(run(units, kill, cell.clone()).await, UnitEnd::Drained));
        assert!(cell.read().ownership.unsettled);
    }
}
