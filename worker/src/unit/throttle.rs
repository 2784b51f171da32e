//! Keeps the subtask's limiters in line with the `throttle` section of its task file, which may
//! change during a run.

use dm_config::{SubtaskConfig, TaskConfig, task::TaskMode};
use dm_insight::throttle::Gauge;
use dm_subtask::{assignment::Assignment, status::StatusCell};
use tokio::sync::watch;
use tracing::{info, warn};

/// The limits are in effect from the first poll.
pub(super) async fn follow(
    mut desired: watch::Receiver<Assignment>,
    config: &SubtaskConfig,
    cell: &StatusCell,
) -> ! {
    // These modes load a dump, so no source is measured.
    let source = (!matches!(config.mode, TaskMode::Load | TaskMode::LoadAndSync))
        .then_some(config.copy_from());
    let mut settings = Default::default();

    loop {
        let file = desired.borrow_and_update().task_yaml.clone();
        match TaskConfig::parse(&file) {
            Ok((task, _)) => settings = task.throttle,
            Err(error) => {
                warn!(%error, "cannot read the new task file; the throttle settings are unchanged")
            }
        }

        let changed = async { desired.wait_for(|it| it.task_yaml != file).await.is_ok() };
        let publish = |gauges: Vec<Gauge>| {
            // A gauge is a limit with its measurement. While one slows the copy down, discard the
            // copy's timings, so that `explain` does not blame the source for these waits.
            if gauges.iter().any(|gauge| gauge.limiting_for.is_some()) {
                cell.copy_activity().restart_window();
            }
            cell.update(|view| view.throttle = gauges);
        };
        tokio::select! {
            biased;
            never = cell.throttle().enforce(&settings, source, &config.target, publish) => {
                match never {}
            }
            true = changed => info!("throttle settings changed"),
        }
    }
}
