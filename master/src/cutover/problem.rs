//! The failures of the leader's own part of a cutover.

use dm_model::error::{Class, Code, Coded, Level, Scope};

#[derive(Debug, thiserror::Error)]
pub(super) enum DriverProblem {
    #[error("cannot {action}: {reason}")]
    Task { action: &'static str, reason: String },
    #[error("the task or one of its sources was changed or stopped during the cutover")]
    Reconfigured,
    #[error("cannot end connection {holder} in {server}, which an earlier step of a cutover has opened")]
    Unfenced { server: String, holder: u64 },
    #[error("the views, stored programs and scripts have {n_bytes} bytes, and a cutover stores at most {max_bytes}")]
    TooLarge { n_bytes: usize, max_bytes: usize },
    #[error("the {command} command has failed ({reason})")]
    Command { command: &'static str, reason: String },
    #[error("{reason}; the cutover has continued without it")]
    Refused { reason: String },
    #[error("the task cannot replicate again, because the target {target} does not answer")]
    DeadTarget { target: String },
    #[error("task {task} merges {n_sources} sources, and dm-proxy moves sessions only from one server to another")]
    SeveralSources { task: String, n_sources: usize },
    #[error("task {task} has a source or target with several addresses, and dm-proxy does not follow a failover")]
    SeveralAddresses { task: String },
    #[error("dm-proxy {name} cannot prepare its sessions: {reason}")]
    ProxyUnprepared { name: String, reason: String },
    #[error("sessions that could not move were closed: {sessions}")]
    SessionsClosed { sessions: String },
}

impl Coded for DriverProblem {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Task { .. } => (60548, "Remove the cause; `dmctl query-status` may show more about it."),
            Self::Reconfigured => (61602, "Repeat the command."),
            Self::Unfenced { .. } => (60972, "KILL that connection."),
            Self::TooLarge { .. } => {
                (61603, "Create the views and routines in the target yourself, and repeat the command.")
            }
            Self::Command { .. } => (61604, "Correct the command, and try it with `dmctl cutover rehearse TASK`."),
            Self::DeadTarget { .. } => (61582, "Run `dmctl cutover TASK --fall-back`, which does not need the target."),
            Self::SeveralSources { .. } => {
                (61901, "Cut over without a proxy, and move the traffic with --switch-command.")
            }
            Self::SeveralAddresses { .. } => (
                61866,
                "Leave one address in each `host`, with `dmctl operate-source update` or `dmctl config task update`.",
            ),
            Self::ProxyUnprepared { .. } => {
                (61904, "Start it again. If it is gone for good, run `dmctl offline-member --proxy --name NAME`.")
            }
            Self::SessionsClosed { .. } => (61905, "Check that these clients have connected again."),
            Self::Refused { .. } => (
                61605,
                "If the application needs it, adapt its part of the objects or restore-source script, and run that.",
            ),
        };
        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}
