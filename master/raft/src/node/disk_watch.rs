//! Keeps the evidence about this master's own disk current: its free space, and the duration of a
//! synced write while Raft makes none. Either may hang, so nothing else waits for them.

use std::{io, sync::Arc, time::Duration};

use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::{disk::Disk, error::Error, log_store::LogStore};

/// Pause between two measurements of the free space.
const SPACE_PERIOD: Duration = Duration::from_secs(1);
/// Pause between two checks whether the log is idle.
const IDLE_PERIOD: Duration = Duration::from_millis(250);

/// Runs until `stop`. A failed write is reported to `broken`, which ends the master.
pub(super) async fn run(
    disk: Arc<Disk>,
    log: LogStore,
    broken: watch::Sender<Option<Arc<Error>>>,
    stop: CancellationToken,
) {
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        never = measure_space(disk) => match never {},
        error = probe_writes(&log) => {
            broken.send_replace(Some(Arc::new(Error::Write(error))));
        }
    }
}

async fn measure_space(disk: Arc<Disk>) -> ! {
    loop {
        sleep(SPACE_PERIOD).await;

        let disk = Arc::clone(&disk);
        if let Err(error) = tokio::task::spawn_blocking(move || disk.measure()).await {
            tracing::warn!(%error, "cannot measure free disk space");
        }
    }
}

async fn probe_writes(log: &LogStore) -> io::Error {
    loop {
        sleep(IDLE_PERIOD).await;
        if let Err(error) = log.probe_if_idle().await {
            return error;
        }
    }
}
