//! `make bench-dm`: the same migration from MySQL into TiDB, by our programs and by the original
//! DM.
//!
//! The contenders take turns, each on new servers. Only a failed migration or different rows are an
//! error.

mod migration;

use std::{collections::BTreeMap, io::Write};

use anyhow::{Context, Result, ensure};
use clap::Args;
use dm_tests::{cluster, process, server::tidb};

use self::migration::{Migration, Size};
use crate::ratios::{machine::Machine, measurements::Series};

/// The original's options for faster replication, which are off by default.
const TUNING: &str = "compact: true, multiple-rows: true";

/// The size of the benchmark.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// repetitions of each contender
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    repetitions: u64,
    #[command(flatten)]
    size: Size,
}

/// Prints each measurement as it is taken, and then the medians.
///
/// # Errors
/// The original DM or TiDB is missing, or a contender fails or leaves rows that differ from the
/// source's.
pub async fn run(options: &Options, out: &mut dyn Write) -> Result<()> {
    options.size.validate()?;
    let original = cluster::real_dm()?;
    ensure!(
        tidb::origin().is_some(),
        "set TIDB_SERVER to a tidb-server program, or TIDB_ADDR to an empty TiDB"
    );

    let ours = process::binary("dmctl")?.parent().context("find our programs")?.to_owned();
    writeln!(out, "machine\n{}", Machine::measure()?)?;
    if cfg!(debug_assertions) {
        writeln!(out, "Our programs are unoptimised: do not quote these results.")?;
    }

    let mut contenders =
        [("ours", &ours, ""), ("original", &original, ""), ("original, tuned", &original, TUNING)];
    let mut results = BTreeMap::<_, Series>::new();

    for repetition in 1..=options.repetitions {
        for (name, programs, tuning) in contenders {
            writeln!(out, "repetition {repetition}, {name} ({})", Machine::measure()?.brief())?;
            let mut record = |what: &'static str, value: f64| {
                results.entry((what, name)).or_default().push(value);
                writeln!(out, "  {what}: {value:.1}")
            };
            let mut migration = Migration::prepare(programs, tuning, options.size).await?;
            record("full copy, rows/s", migration.copy().await?)?;
            record("replication, row changes/s", migration.catch_up().await?)?;
            record("worker's CPU time, s", migration.worker_cpu_seconds())?;
            record("worker's peak memory, MB", migration.worker_peak_mb())?;

            // The tuning does not affect failover, which is slow to measure.
            if tuning.is_empty() {
                record("worker failover, s", migration.fail_over().await?)?;
            }
        }

        contenders.rotate_left(1);
    }

    writeln!(out, "\n{:<28} {:<16} median (min–max)", "what", "contender")?;
    for ((what, name), series) in results {
        writeln!(out, "{what:<28} {name:<16} {}", series.text(1))?;
    }

    Ok(())
}
