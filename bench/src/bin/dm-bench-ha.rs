//! `dm-bench-ha`: how long replication is interrupted when a master or a worker is lost, compared
//! with etcd. See `dm_bench::ha`.

use std::{path::PathBuf, process::ExitCode};

use clap::Parser;
use dm_bench::ha::{self, Options, Part, netns};

/// Measures failover of three masters and three workers on this machine, and etcd beside it. Root
/// only: it makes a network namespace for itself.
#[derive(Debug, Parser)]
#[command(name = "dm-bench-ha")]
struct Flags {
    /// how often each fault is done
    #[arg(long, default_value_t = 20)]
    samples: usize,
    /// only these parts
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    /// how long all masters are down
    #[arg(long, default_value_t = 60)]
    down_seconds: u64,
    /// how many tasks the fleet has
    #[arg(long, default_value_t = 1000)]
    tasks: usize,
    /// copy the logs of the fleet's masters and workers into this folder
    #[arg(long, value_name = "FOLDER")]
    keep_logs: Option<PathBuf>,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    let options = Options {
        parts: if flags.only.is_empty() { Part::ALL.to_vec() } else { flags.only },
        n_samples: flags.samples,
        down_seconds: flags.down_seconds,
        n_tasks: flags.tasks,
        keep_logs: flags.keep_logs,
    };

    let ended = netns::enter().and_then(|()| {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        runtime.block_on(ha::run(&options, &mut std::io::stdout()))
    });

    match ended {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => {
            eprintln!("dm-bench-ha: not every gate is met");
            ExitCode::from(2)
        }
        Err(error) => {
            eprintln!("dm-bench-ha: {error:#}");
            ExitCode::FAILURE
        }
    }
}
