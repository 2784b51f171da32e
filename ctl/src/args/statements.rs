//! The arguments of `check-statements` and `mirror`. The comments are what `--help` prints.

use std::{path::PathBuf, time::Duration};

use clap::Args;

use super::cutover::positive_duration;

#[derive(Debug, Args)]
pub(crate) struct StatementsArgs {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// A general or slow log of the source, which later checks use, too [default: dm-proxy, or
    /// performance_schema]
    #[arg(long, value_name = "FILE")]
    pub(crate) log: Option<PathBuf>,
    /// Discard the log of an earlier check
    #[arg(long, conflicts_with = "log")]
    pub(crate) forget_log: bool,
    /// Report the remaining statements as not checked after this time [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    pub(crate) time_limit: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct MirrorArgs {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// How long to mirror, at most a week; Ctrl-C ends it earlier, with a report [default: 10m]
    #[arg(long = "for", value_name = "DURATION", value_parser = positive_duration)]
    pub(crate) duration: Option<Duration>,
    /// The share of the statements to try, from 1 to 100 [default: 100]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100))]
    pub(crate) percent: Option<u64>,
    /// Stop the task's mirror if it is still running, and print its report
    #[arg(long, conflicts_with_all = ["duration", "percent"])]
    pub(crate) stop: bool,
}
