//! `dm-demo`: see `dm_demo`. Exits with 0 only if sources and target are equal at the end.

use std::{io::IsTerminal, process::ExitCode, time::Instant};

use anyhow::{Context, Result, bail};
use clap::{Parser, ValueEnum};
use dm_demo::{environment::Environment, progress::Console, report::Report};
use dm_tests::{Version, server::tidb};
use tokio::signal::unix::{SignalKind, signal};

/// Merges two sharded MariaDB sources into one target with a cluster of three masters and two workers, while writers
/// write and faults happen, and compares every row at the end.
#[derive(Debug, Parser)]
#[command(name = "dm-demo")]
struct Flags {
    /// leave everything running at the end and print commands to play with
    #[arg(long)]
    keep: bool,
    /// let Prometheus watch, and fail if a query of the dashboards or alerts in deploy/ has no data
    #[arg(long)]
    prometheus: bool,
    /// rows of each of the eight shards before the task starts
    #[arg(long, default_value_t = 130_000)]
    rows: u64,
    /// transactions per second of each of the two writers, at most
    #[arg(long, default_value_t = 40)]
    tx_rate: u32,
    /// seed of the writers
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// the target; for tidb, TIDB_SERVER names a tidb-server program or TIDB_ADDR an empty, running TiDB
    #[arg(long, value_enum, default_value_t = Target::Mariadb)]
    target: Target,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Target {
    Mariadb,
    Tidb,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("dm-demo: cannot start: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = match runtime.block_on(demo(&flags)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("dm-demo: {error:#}");
            ExitCode::FAILURE
        }
    };
    // A comparison that was interrupted may still read; its servers are gone.
    runtime.shutdown_background();
    code
}

async fn demo(flags: &Flags) -> Result<bool> {
    let is_external = matches!((flags.target, tidb::origin()), (Target::Tidb, Some(tidb::Origin::Address(_))));
    if flags.keep && is_external {
        bail!("--keep needs TIDB_SERVER: the workers reach TIDB_ADDR through this process");
    }
    let begun = Instant::now();
    let console = Console::default();
    let (phase, target) = match flags.target {
        Target::Mariadb => (console.phase("starting three MariaDB servers"), Version::MARIADB_10_11),
        Target::Tidb => (console.phase("starting two MariaDB servers and TiDB"), Version::TIDB),
    };
    let mut env = Environment::start(target).await?;
    phase.done(&env.folder().display().to_string());
    let options = dm_demo::Options {
        n_shard_rows: flags.rows,
        tx_per_second: flags.tx_rate,
        seed: flags.seed,
        is_monitored: flags.prometheus,
    };
    let outcome = tokio::select! {
        outcome = dm_demo::run(&mut env, &options, &console) => outcome,
        name = interrupted() => match name {
            // Dropping the place ends everything.
            Ok(name) => bail!("ended by {name}"),
            Err(error) => Err(error),
        },
    };
    match outcome {
        Ok(report) => finish(env, &report, flags.keep, begun),
        Err(error) => {
            let folder = env.keep_folder()?;
            Err(error.context(format!("the demo failed; logs and configs are in {}", folder.display())))
        }
    }
}

fn finish(env: Environment, report: &Report, keep: bool, begun: Instant) -> Result<bool> {
    println!("{report}");
    println!("\n{:.1} s in all", begun.elapsed().as_secs_f64());
    let equal = report.is_success();
    if keep {
        println!("\n{}", env.keep()?);
    } else if !equal {
        println!("\nsources and target differ; logs and configs are in {}", env.keep_folder()?.display());
    }
    if std::io::stdout().is_terminal() {
        println!("{}", if equal { "✔ nothing lost, nothing doubled" } else { "✘ sources and target differ" });
    }
    Ok(equal)
}

async fn interrupted() -> Result<&'static str> {
    let mut terminate = signal(SignalKind::terminate()).context("listen for signals")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listen for signals")?;
    Ok(tokio::select! {
        _ = terminate.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    })
}
