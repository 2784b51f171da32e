//! Makes the disks of masters slow, hanging, failing or full. The effect is proven if a system call
//! of each of them has met the fault.

use std::time::Duration;

use anyhow::Result;
use dm_tests::cluster::faults::Disk;

use crate::{environment::Environment, history::Effect, plan::DiskFault};

#[derive(Debug)]
pub(super) struct Broken {
    names: Vec<String>,
    fault: DiskFault,
}

pub(super) fn install(env: &Environment, names: Vec<String>, fault: DiskFault) -> Result<Broken> {
    let faults = env.nodes().faults()?;
    let disk = match fault {
        DiskFault::Slow { sync_ms } => Disk::Slow(Duration::from_millis(sync_ms)),
        DiskFault::Hanging => Disk::Hanging,
        DiskFault::Failing => Disk::Failing,
        DiskFault::Full => Disk::Full,
    };

    for name in &names {
        faults.set_disk(name, disk)?;
    }
    Ok(Broken { names, fault })
}

pub(super) fn heal(env: &Environment, broken: Broken) -> Result<Effect> {
    let Broken { names, fault } = broken;
    let faults = env.nodes().faults()?;
    let effect = match names.iter().find(|name| !faults.is_disk_hit(name)) {
        Some(name) => Effect::NotSeen(format!("{name} has not used its disk")),
        None => Effect::Proven(format!("system calls of {} met the fault", names.join(", "))),
    };

    for name in &names {
        faults.set_disk(name, Disk::Healthy)?;

        if fault.stops_master() {
            // It may still be exiting.
            env.nodes().kill(name)?;
            env.nodes().start_node(name)?;
        }
    }

    Ok(effect)
}
