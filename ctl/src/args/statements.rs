//! The arguments of `check-statements`. The comments are what `--help` prints.

use std::{path::PathBuf, time::Duration};

use clap::Args;

use super::cutover::positive_duration;

#[derive(Debug, Args)]
pub(crate) struct StatementsArgs {
    /// Task name, or the path of its task file
    pub(crate) task: String,
    /// A general or slow log of the source, which later checks use, too [default: dm-proxy, or performance_schema]
    #[arg(long, value_name = "FILE")]
    pub(crate) log: Option<PathBuf>,
    /// Discard the log of an earlier check
    #[arg(long, conflicts_with = "log")]
    pub(crate) forget_log: bool,
    /// Report the remaining statements as not checked after this time [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    pub(crate) time_limit: Option<Duration>,
}
