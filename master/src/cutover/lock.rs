//! Lets one cutover of a task run at a time, on whichever master. Otherwise the undo of one could make a source writable
//! after the other has succeeded. It is a user-level lock in the first source, so it ends with its master.

use std::{convert::Infallible, time::Duration};

use dm_cutover::rollback_plan::reverse_source_id;
use dm_mysql::inspector::Inspector;
use tokio::time::sleep;

use super::{
    job::CutoverJob,
    obstacle::{Failure, Obstacle},
};

/// Enough for an interrupted cutover to undo its changes.
const WAIT: Duration = Duration::from_secs(5);
/// The server frees the lock of a master whose host has vanished after this timeout.
const LEASE: &str = "SET wait_timeout = 60";
const RENEWAL: Duration = Duration::from_secs(5);
/// How Galera refuses `GET_LOCK`: in MariaDB, and in Percona's strict mode.
const NOT_SUPPORTED: u16 = 1235;
const PROHIBITED: u16 = 1105;

/// Released when it is dropped. A dry run holds nothing.
pub(super) struct Lock(Option<Inspector>);

impl Lock {
    pub(super) async fn take(job: &CutoverJob) -> Result<Self, Failure> {
        let Some(source) = job.sources.first().filter(|_| !job.request.dry_run) else { return Ok(Self(None)) };
        let mut session = source.connect().await?;
        match session.user_lock(&format!("dm-{}", reverse_source_id(&job.request.task)), WAIT).await {
            Ok(true) => Ok(Self(Some(session))),
            Ok(false) => Err(Obstacle::Concurrent.into()),
            Err(error) if matches!(error.number(), Some(NOT_SUPPORTED | PROHIBITED)) => Ok(Self(None)),
            Err(error) => Err(error.into()),
        }
    }

    /// Interrupts the cutover if the lock is lost.
    pub(super) async fn hold(self, job: &CutoverJob) -> Infallible {
        if let Some(mut session) = self.0 {
            while session.execute(LEASE).await.is_ok() {
                sleep(RENEWAL).await;
            }
            job.lock_lost.cancel();
        }
        std::future::pending().await
    }
}
