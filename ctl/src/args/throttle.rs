//! The limits that `throttle` and `migrate` take. The comments are what `--help` prints.

use clap::Args;
use dm_config::task::throttle::KEYS;

#[derive(Debug, Args)]
#[command(next_help_heading = "Limits for each source (0 turns one off)")]
pub(crate) struct ThrottleFlags {
    /// Rows per second that the copy may read
    #[arg(long, value_name = "N")]
    copy_rows_per_second: Option<String>,
    /// Bytes per second that the copy may read, such as 20MiB
    #[arg(long, value_name = "SIZE")]
    copy_bytes_per_second: Option<String>,
    /// Row changes per second that replication may apply
    #[arg(long, value_name = "N")]
    replication_rows_per_second: Option<String>,
    /// Bytes of binlog per second that replication may read
    #[arg(long, value_name = "SIZE")]
    replication_bytes_per_second: Option<String>,
    /// Source rows per second that validation may read
    #[arg(long, value_name = "N")]
    validation_rows_per_second: Option<String>,
    /// Bytes per second that validation may read from the source
    #[arg(long, value_name = "SIZE")]
    validation_bytes_per_second: Option<String>,
    /// The copy backs off while the source's Threads_running is higher; 25 in a new task
    #[arg(long, value_name = "N")]
    max_threads_running: Option<String>,
    /// The copy backs off while a named replica of the target lags by more; 10s in a new task
    #[arg(long, value_name = "DURATION")]
    max_replica_lag: Option<String>,
}

impl ThrottleFlags {
    /// The given flags as keys and values of the task file.
    pub(crate) fn settings(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let values = [
            &self.copy_rows_per_second,
            &self.copy_bytes_per_second,
            &self.replication_rows_per_second,
            &self.replication_bytes_per_second,
            &self.validation_rows_per_second,
            &self.validation_bytes_per_second,
            &self.max_threads_running,
            &self.max_replica_lag,
        ];
        KEYS.into_iter().zip(values).filter_map(|(key, value)| Some((key, value.as_deref()?)))
    }
}
