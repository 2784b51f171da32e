//! Kills (SIGKILL) or freezes (SIGSTOP) processes. The effect is proven if the process does not
//! exist any more, or was frozen during the whole fault.

use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::wait;
use nix::sys::signal::Signal;

use crate::{environment::Environment, history::Effect, nodes::state_of};

#[derive(Debug)]
pub(super) struct Killed {
    /// The names of the processes, and the process ids that they had.
    gone: Vec<(String, u32)>,
}

pub(super) fn kill(env: &Environment, names: Vec<String>) -> Result<Killed> {
    let mut gone = Vec::new();
    for name in names {
        let pid = env.nodes().kill(&name).with_context(|| format!("kill {name}"))?;
        gone.push((name, pid));
    }
    Ok(Killed { gone })
}

pub(super) fn start(env: &Environment, killed: Killed) -> Result<Effect> {
    let stayed: Vec<&str> = killed
        .gone
        .iter()
        .filter(|(_, pid)| state_of(*pid).is_some())
        .map(|(name, _)| name.as_str())
        .collect();

    let mut words = Vec::new();
    for (name, pid) in &killed.gone {
        let mut nodes = env.nodes();
        nodes.start_node(name).with_context(|| format!("start {name} again"))?;
        words.push(format!("{name} pid {pid} gone, then {}", nodes.process(name)?.pid()));
    }

    Ok(if stayed.is_empty() {
        Effect::Proven(words.join("; "))
    } else {
        Effect::NotSeen(format!("{} still run", stayed.join(", ")))
    })
}

#[derive(Debug)]
pub(super) struct Paused {
    stopped: Vec<(String, u32)>,
    is_stopped: bool,
}

pub(super) async fn pause(env: &Environment, names: Vec<String>) -> Result<Paused> {
    let mut stopped = Vec::new();
    for name in names {
        let pid =
            env.nodes().signal(&name, Signal::SIGSTOP).with_context(|| format!("stop {name}"))?;
        stopped.push((name, pid));
    }

    let pids: Vec<u32> = stopped.iter().map(|(_, pid)| *pid).collect();
    let seen = wait::until("stopped processes", Duration::from_secs(2), || async {
        Ok(all_stopped(&pids).then_some(()))
    });
    let is_stopped = seen.await.is_ok();

    Ok(Paused { stopped, is_stopped })
}

fn all_stopped(pids: &[u32]) -> bool {
    pids.iter().all(|pid| state_of(*pid) == Some('T'))
}

pub(super) fn go_on(env: &Environment, paused: Paused) -> Result<Effect> {
    let pids: Vec<u32> = paused.stopped.iter().map(|(_, pid)| *pid).collect();
    let was_stopped = paused.is_stopped && all_stopped(&pids);

    for (name, _) in &paused.stopped {
        env.nodes().signal(name, Signal::SIGCONT).with_context(|| format!("let {name} go on"))?;
    }

    let names: Vec<String> =
        paused.stopped.iter().map(|(name, pid)| format!("{name} pid {pid}")).collect();
    let names = names.join(", ");

    Ok(if was_stopped {
        Effect::Proven(format!("{names} in state T from begin to end"))
    } else {
        Effect::NotSeen(format!("{names} not in state T"))
    })
}
