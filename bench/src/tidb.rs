//! `make bench TARGET=tidb`: our copy and replication into TiDB, beside plain clients that write
//! the same rows.
//!
//! Contenders take turns on one server, each into empty tables. The measurements are printed with
//! verdicts; only different rows are an error.

mod copy;
mod index;
pub mod original;
mod replication;
mod workload;

use std::io::Write;

use anyhow::Result;
use clap::{Args, ValueEnum};
use dm_tests::{Pair, ServerKind, Version};

use crate::ratios::{machine::Machine, measurements::Verdicts};

/// What can be measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// The full copy.
    Copy,
    /// Catching up on transactions of one row.
    Replication,
    /// The lag while TiDB adds an index.
    Index,
}

/// What can be chosen.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// only these parts
    #[arg(long, value_enum, value_delimiter = ',', default_value = "copy,replication,index")]
    only: Vec<Part>,
    /// repetitions of each contender
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
    repetitions: u64,
    /// rows of the copy
    #[arg(long, default_value_t = 400_000, value_parser = clap::value_parser!(u64).range(100..))]
    copy_rows: u64,
    /// transactions of each workload of replication
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u64).range(100..))]
    transactions: u64,
    /// rows of the table that gets an index
    #[arg(long, default_value_t = 2_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    index_rows: u64,
    /// `worker-count` of replication, and connections of its plain clients
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=64))]
    worker_count: u64,
}

/// Runs what was chosen and prints as it goes; the table of goals comes last.
///
/// # Errors
/// There is no TiDB, or a contender fails or leaves other rows than the source has.
pub async fn run(options: &Options, out: &mut dyn Write) -> Result<()> {
    let mut pair = Pair::start(ServerKind::MariaDb, Version::TIDB, true).await?;
    pair.syncer = format!("worker-count: {}", options.worker_count);
    writeln!(
        out,
        "machine\n{}  target {}",
        Machine::measure()?,
        pair.target.text("SELECT VERSION()").await?
    )?;

    if cfg!(debug_assertions) {
        writeln!(out, "  built with debug assertions: figures of our side are too low")?;
    }

    // Creates the meta tables, so that no repetition pays for them.
    pair.begin().await?.drain().await?;
    let mut verdicts = Verdicts::default();
    for part in &options.only {
        match part {
            Part::Copy => {
                copy::run(&mut pair, (options.repetitions, options.copy_rows), out, &mut verdicts)
                    .await?
            }
            Part::Replication => {
                let size = replication::Size {
                    n_repetitions: options.repetitions,
                    n_transactions: options.transactions,
                    n_connections: options.worker_count,
                };
                replication::run(&mut pair, size, out, &mut verdicts).await?;
            }
            Part::Index => index::run(&mut pair, options.index_rows, out, &mut verdicts).await?,
        }
    }

    Ok(writeln!(out, "\n{verdicts}")?)
}
