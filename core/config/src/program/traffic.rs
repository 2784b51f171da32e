//! The sections `[cutover.TASK]` of a master's configuration. Their commands may contain passwords,
//! and are never printed.

use std::{fmt, time::Duration};

use serde::Deserialize;

use crate::{Error, duration::GoDuration};

/// The default of `command-timeout`, also as a flag of dmctl.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The shell commands with which the leader moves the traffic of one task.
#[derive(Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct TrafficConfig {
    /// Holds the application's traffic before writes are blocked. If it fails, the cutover is
    /// undone. Default: none.
    pub pause_command: Option<String>,
    /// Points the traffic to the target after the commit point. It is retried, and never undone.
    /// Default: none.
    pub switch_command: Option<String>,
    /// Releases the traffic after the switch, and after an undo. Default: none.
    pub resume_command: Option<String>,
    /// A command that runs longer is killed, and has failed. Default: 10 seconds.
    pub command_timeout: Option<GoDuration>,
}

impl TrafficConfig {
    pub(super) fn check(&self) -> Result<(), Error> {
        if self.pause_command.is_some() && self.resume_command.is_none() {
            return Err(Error::Missing { key: "cutover.TASK.resume-command" });
        }
        match self.command_timeout.filter(|timeout| timeout.0.is_zero()) {
            None => Ok(()),
            Some(zero) => Err(Error::Value {
                key: "cutover.TASK.command-timeout",
                text: zero.to_string(),
                expected: "a positive duration",
            }),
        }
    }
}

impl fmt::Debug for TrafficConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("******")
    }
}
