//! The time from the promotion of a source's replica until its first row is in the target. Each
//! sample has its own servers and cluster.

use std::time::Instant;

use anyhow::Result;
use dm_tests::{ServerKind, cluster::replica_set::ReplicaSet};

use super::{
    disk::Disk,
    samples::{Limit, Samples, Table},
};

/// A sample takes several seconds to set up.
const MAX_SAMPLES: usize = 5;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Stop,
    Demote,
}

/// The promotion follows the fault at once, so the time includes detecting the fault.
///
/// # Errors
/// The row does not arrive.
pub async fn run(n: usize, disk: &Disk, table: &mut Table) -> Result<()> {
    for (fault, name) in
        [(Fault::Kill, "SIGKILL"), (Fault::Stop, "SIGSTOP"), (Fault::Demote, "read-only")]
    {
        let what = format!("source's primary {name}: from the promotion to the first row");
        let mut samples = Samples::new(what, " ms", Limit::max(5000.0)).wanting(n.min(MAX_SAMPLES));
        while samples.wants_more() {
            let mut set =
                Box::pin(ReplicaSet::start(ServerKind::MariaDb, ServerKind::MariaDb.into(), ""))
                    .await?;
            set.migrate(&[set.target.port()]).await?;

            // Stopping a replica can wait for a frozen primary, which would hide the time of the
            // detection.
            set.new.execute(&["STOP REPLICA"]).await?;
            match fault {
                Fault::Kill => set.old.kill(),
                Fault::Stop => set.old.freeze()?,
                Fault::Demote => set.old.execute(&["SET GLOBAL read_only = ON"]).await?,
            }

            set.promote().await?;
            let promoted = Instant::now();
            set.flows(&set.new, 2).await?;
            samples.push_ms(promoted.elapsed(), disk.p99(promoted));
        }

        table.add(samples);
    }

    Ok(())
}
