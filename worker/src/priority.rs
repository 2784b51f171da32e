//! Raises the scheduling priority of a thread, so that hundreds of runnable subtasks do not starve it (ADR 91).

use std::{fs, process::Command};

use tracing::debug;

const NICE: &str = "-15";

/// Raises the calling thread's priority if the process is allowed to. Threads that it starts later inherit the priority.
///
/// It runs `renice`, because neither the standard library nor `nix` has a safe wrapper of `setpriority`.
pub(crate) fn raise() {
    // Only Linux has this link, and a nice value for each thread.
    let Ok(link) = fs::read_link("/proc/thread-self") else { return };
    let Some(thread_id) = link.file_name() else { return };
    let output = Command::new("renice").args([NICE, "-p"]).arg(thread_id).output();
    if !output.as_ref().is_ok_and(|output| output.status.success()) {
        debug!(?output, "the thread keeps its priority");
    }
}
