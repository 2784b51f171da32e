//! Runs the user's commands that pause, switch and resume an application's traffic during a
//! cutover.
//!
//! A command comes from dmctl's flags or from the master's own configuration, and must never come
//! from a request or a response.
//!
//! ```
//! use dm_traffic::{Commands, DEFAULT_TIMEOUT, Endpoints, TrafficCommand};
//!
//! # tokio::runtime::Runtime::new().unwrap().block_on(async {
//! let switch = (TrafficCommand::Switch, "test $DM_TARGET_PORT = 4000".to_owned());
//! let commands = Commands { commands: [switch].into(), timeout: DEFAULT_TIMEOUT };
//! let endpoints =
//!     Endpoints { task: "shop".into(), source: "db1:3306".into(), target: "tidb:4000".into() };
//! assert!(commands.run(TrafficCommand::Switch, &endpoints).await.is_ok());
//! # });
//! ```

mod shell;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fmt, io, process::ExitStatus, time::Duration};

pub use dm_config::program::traffic::DEFAULT_TIMEOUT;
use dm_config::{duration::GoDuration, program::traffic::TrafficConfig};
pub use dm_cutover_machine::options::TrafficCommand;
use dm_model::error::{Class, Code, Coded, Level, Scope};

use self::shell::Shell;

/// The commands of one task.
#[derive(Clone, PartialEq, Eq)]
pub struct Commands {
    /// The shell text of each command that exists. It may contain passwords.
    pub commands: BTreeMap<TrafficCommand, String>,
    /// The limit of one run of one command.
    pub timeout: Duration,
}

/// What a command finds in its environment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoints {
    /// `DM_TASK`.
    pub task: String,
    /// `host:port` of the first source, for `DM_SOURCE_HOST` and `DM_SOURCE_PORT`.
    pub source: String,
    /// `host:port`, for `DM_TARGET_HOST` and `DM_TARGET_PORT`.
    pub target: String,
}

/// Why a command did not succeed. `output` is the end of what it has printed, on one line.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the {} command is not configured here", command.as_str())]
    Missing { command: TrafficCommand },
    #[error("cannot run the {} command", command.as_str())]
    Spawn {
        command: TrafficCommand,
        #[source]
        source: io::Error,
    },
    #[error("the {} command failed ({status}){}", command.as_str(), suffix(output))]
    Failed { command: TrafficCommand, status: ExitStatus, output: String },
    #[error(
        "the {} command was killed after {}{}",
        command.as_str(),
        GoDuration(*timeout),
        suffix(output)
    )]
    TimedOut { command: TrafficCommand, timeout: Duration, output: String },
}

impl Error {
    /// What happened, without the output, which may contain secrets.
    pub fn outcome(&self) -> String {
        match self {
            Self::Missing { .. } => "not configured".to_owned(),
            Self::Spawn { source, .. } => source.to_string(),
            Self::Failed { status, .. } => status.to_string(),
            Self::TimedOut { timeout, .. } => format!("killed after {}", GoDuration(*timeout)),
        }
    }
}

impl Commands {
    /// Runs `command` once with `sh -c`, in a process group of its own and without standard input.
    /// It has succeeded when the shell exits with 0; a process that it leaves in the background
    /// keeps running.
    ///
    /// Cancel-safe: dropping the future kills the process group.
    ///
    /// # Errors
    /// The command does not exist, fails, or exceeds the timeout. It may have had a part of its
    /// effect.
    pub async fn run(&self, command: TrafficCommand, endpoints: &Endpoints) -> Result<(), Error> {
        let text = self.commands.get(&command).ok_or(Error::Missing { command })?;
        let spawn_error = |source| Error::Spawn { command, source };
        let mut shell = Shell::spawn(text, endpoints.variables()).map_err(spawn_error)?;
        let Ok(status) = tokio::time::timeout(self.timeout, shell.wait()).await else {
            return Err(Error::TimedOut { command, timeout: self.timeout, output: shell.output() });
        };

        let status = status.map_err(spawn_error)?;
        if status.success() {
            Ok(())
        } else {
            Err(Error::Failed { command, status, output: shell.output() })
        }
    }
}

impl From<TrafficConfig> for Commands {
    fn from(config: TrafficConfig) -> Self {
        let texts = [config.pause_command, config.switch_command, config.resume_command];
        Self {
            commands: TrafficCommand::ALL
                .into_iter()
                .zip(texts)
                .filter_map(|(it, text)| Some((it, text?)))
                .collect(),
            timeout: config.command_timeout.map_or(DEFAULT_TIMEOUT, Duration::from),
        }
    }
}

/// Without the texts.
impl fmt::Debug for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Commands({:?}, {:?})", self.commands.keys(), self.timeout)
    }
}

impl Endpoints {
    /// For a cutover that is taken back after its commit point, whose traffic moves to its source.
    #[must_use]
    pub fn swapped(self) -> Self {
        Self { task: self.task, source: self.target, target: self.source }
    }

    /// The names and values of the environment variables. An IPv6 host has no brackets.
    pub fn variables(&self) -> [(&'static str, &str); 5] {
        fn split(address: &str) -> (&str, &str) {
            let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
            (host.trim_matches(['[', ']']), port)
        }

        let source = split(&self.source);
        let target = split(&self.target);

        [
            ("DM_TASK", &self.task),
            ("DM_SOURCE_HOST", source.0),
            ("DM_SOURCE_PORT", source.1),
            ("DM_TARGET_HOST", target.0),
            ("DM_TARGET_PORT", target.1),
        ]
    }
}

impl Coded for Error {
    fn code(&self) -> Code {
        let code = |number, workaround| {
            Code::new(number, Class::Functional, Scope::NotSet, Level::High, workaround)
        };

        match self {
            Self::Missing { .. } => code(
                61590,
                "Give all masters the same section `[cutover.TASK]`. Run the command by hand, \
                 and report it with `dmctl cutover done TASK NAME`.",
            ),
            Self::Spawn { .. } | Self::Failed { .. } => code(
                61591,
                "Correct the command, and try it with `dmctl cutover rehearse TASK`. \
                 If it is still outstanding, run it by hand, and report it with \
                 `dmctl cutover done TASK NAME`.",
            ),
            Self::TimedOut { .. } => {
                code(61592, "Make the command faster, or raise `command-timeout`.")
            }
        }
    }
}

fn suffix(output: &str) -> String {
    if output.is_empty() { String::new() } else { format!(": {output}") }
}
