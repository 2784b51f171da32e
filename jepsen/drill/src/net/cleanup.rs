//! Removes what runs have created: its own things at the end of a run, and those of runs that were
//! killed.
//!
//! All names contain the process id of their run. A run is dead if no process with this id is one
//! of our programs. A process is only ended if it is in the namespace of a dead run, or if a dead
//! run has recorded its id and its command line still contains the recorded folder.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::TAG;

/// The prefix of the runs' folders in the folder for temporary files.
pub const FOLDER_PREFIX: &str = "dm-jepsen-";
/// A file in a run's folder. It contains the process ids of servers, each with the folder on its
/// command line.
pub const LEFTOVERS: &str = "leftovers";

/// Removes what dead runs have left, and returns a text for each thing.
pub fn sweep() -> Vec<String> {
    let mut swept = Vec::new();
    for pid in dead_runs() {
        let tag = format!("{TAG}{pid}");
        remove(&tag);
        swept.push(format!("network {tag} of a dead run"));
    }

    swept.extend(sweep_folders());
    swept
}

/// Ends every process in a run's namespaces, and removes the namespaces and the bridge.
pub(super) fn remove(tag: &str) {
    for namespace in namespaces()
        .into_iter()
        .filter(|name| name.strip_prefix(tag).is_some_and(|rest| rest.starts_with('-')))
    {
        // Errors are ignored, because some of it may not exist any more.
        quietly(&format!(
            "for p in $(ip netns pids {namespace}); do kill -9 $p; done; ip netns del {namespace}"
        ));
    }
    quietly(&format!("ip link del {tag}r"));
}

fn quietly(script: &str) {
    let _gone_already =
        super::command(&format!("{{ {script}; }} 2>/dev/null")).stdout(Stdio::null()).status();
}

fn namespaces() -> Vec<String> {
    let entries = fs::read_dir("/run/netns").into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

fn dead_runs() -> BTreeSet<u32> {
    let pids = namespaces().into_iter().filter_map(|name| run_of(&name));
    pids.filter(|pid| !is_run(*pid)).collect()
}

/// The process id in the name of a namespace.
fn run_of(namespace: &str) -> Option<u32> {
    namespace.strip_prefix(TAG)?.split_once('-')?.0.parse().ok()
}

/// Whether this process is a program that makes runs: `dm-jepsen`, or a test of it.
fn is_run(pid: u32) -> bool {
    let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
    let name =
        program.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    ["dm-jepsen", "dm_jepsen", "smoke"].iter().any(|ours| name.starts_with(ours))
}

fn sweep_folders() -> Vec<String> {
    let mut swept = Vec::new();
    for entry in fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let pid = name
            .strip_prefix(FOLDER_PREFIX)
            .and_then(|rest| rest.split('-').next()?.parse::<u32>().ok());
        let Some(pid) = pid.filter(|pid| !is_run(*pid)) else { continue };

        let text = fs::read_to_string(entry.path().join(LEFTOVERS)).unwrap_or_default();
        for (server, folder) in leftovers(&text) {
            end(server, &folder);
            let _gone_already = fs::remove_dir_all(&folder);
        }

        if fs::remove_dir_all(entry.path()).is_ok() {
            swept.push(format!("folder {name} of dead run {pid}"));
        }
    }

    swept
}

/// Parses lines that contain a process id and a folder.
fn leftovers(text: &str) -> Vec<(i32, PathBuf)> {
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.filter_map(|(pid, folder)| Some((pid.parse().ok()?, PathBuf::from(folder)))).collect()
}

fn end(pid: i32, folder: &Path) {
    let command_line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    if pid > 1 && String::from_utf8_lossy(&command_line).contains(&folder.display().to_string()) {
        let _ended_already = kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_runs_have_a_pid() {
        assert_eq!(run_of("dmj12-master1"), Some(12));
        assert_eq!(run_of("dmj12"), None);
        assert_eq!(run_of("docker-12"), None);
        assert_eq!(run_of("dmjx-hub"), None);
    }

    #[test]
    fn lines_that_are_no_leftovers_are_passed_over() {
        assert_eq!(leftovers("12 /tmp/a\nwhat\nx /tmp/b\n"), [(12, PathBuf::from("/tmp/a"))]);
    }
}
