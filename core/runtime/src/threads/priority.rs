//! Raises the scheduling priority of a thread, so that hundreds of runnable threads do not starve
//! it (ADR 91).

use rustix::process::setpriority_process;
use tracing::debug;

/// Such a thread weighs as much as 28 others in Linux's scheduler.
const NICE: i32 = -15;

/// Raises the calling thread's priority if the process is allowed to. Threads that it starts later
/// inherit the priority.
pub fn raise() {
    // Only Linux has a nice value for each thread.
    if cfg!(target_os = "linux")
        && let Err(error) = setpriority_process(None, NICE)
    {
        debug!(%error, "the thread keeps its priority");
    }
}
