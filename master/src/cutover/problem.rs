//! The failures of the leader's own part of a cutover.
//!
//! Failures in the databases have their own types in `dm-cutover`.

use dm_model::error::{Class, Code, Coded, Level, Scope};

#[derive(Debug, thiserror::Error)]
pub(super) enum DriverProblem {
    #[error(
        "DM cannot end the application's sessions on these tidb-servers: {servers}. If one is only \
         frozen or cut off, it can acknowledge writes that the former source will not have"
    )]
    AbsentServers { servers: String },
    #[error("these tidb-servers do not answer, and the plan has not named them: {servers}")]
    UnplannedAbsence { servers: String },
    #[error("cannot {action}: {reason}")]
    Task { action: &'static str, reason: String },
    #[error("the task or one of its sources was changed or stopped during the cutover")]
    Reconfigured,
    #[error("the leader {leader} could not reach {address}, so it asked {master} to take over")]
    LeaderReplaced { leader: String, address: String, master: String },
    #[error(
        "cannot end connection {holder} in {server}, which an earlier step of a cutover has opened"
    )]
    Unfenced { server: String, holder: u64 },
    #[error(
        "the views, stored programs and scripts have {n_bytes} bytes, and a cutover stores at \
         most {max_bytes}"
    )]
    TooLarge { n_bytes: usize, max_bytes: usize },
    #[error("the {command} command has failed ({reason})")]
    Command { command: &'static str, reason: String },
    #[error("{reason}; the cutover has continued without it")]
    Refused { reason: String },
    #[error("the target {target} does not answer, and only the method discard works without it")]
    DeadTarget { target: String },
    #[error(
        "the application of task {task} is not on its target, so there is nothing to roll back"
    )]
    NotCutOver { task: String },
    #[error("task {task} has no reverse replication")]
    NotReversed { task: String },
    #[error(
        "task {task} is the reverse replication of task {forward}; `{}` moves the application \
         back",
        dm_model::command!("dmctl rollback {}", forward)
    )]
    IsReverse { task: String, forward: String },
    #[error("the rollback would discard writes, and the request does not confirm that")]
    Unconfirmed,
    #[error("the rollback would overwrite rows of the former source, and is not confirmed")]
    PlanUnconfirmed,
    #[error(
        "a rollback has repaired only a part of the former source, which is therefore inconsistent"
    )]
    PartlyRepaired,
    #[error("the comparison of all rows took {took}, and writes may pause for only {limit}")]
    TooSlow { took: String, limit: String },
    #[error(
        "task {task} has {n_sources} sources, and dm-proxy moves sessions only from one \
         server to another"
    )]
    SeveralSources { task: String, n_sources: usize },
    #[error(
        "task {task} has a source or target with several addresses, and dm-proxy does not \
         follow a failover"
    )]
    SeveralAddresses { task: String },
    #[error(
        "the source {server} of task {task} is a replica, and dm-proxy would send the \
         application's writes to it"
    )]
    ProxyToReplica { task: String, server: String },
    #[error("dm-proxy {name} cannot prepare its sessions: {reason}")]
    ProxyUnprepared { name: String, reason: String },
    #[error("sessions that could not move were closed: {sessions}")]
    SessionsClosed { sessions: String },
    #[error(
        "{n_holds} attempts to pause all sessions have failed; the last one waited for {waited_for}"
    )]
    HoldsFailed { n_holds: u32, waited_for: String },
    #[error(
        "the proxies have not paused any session, because statements are still running after \
         {waited}: {sessions}"
    )]
    LongStatements { waited: String, sessions: String },
    #[error(
        "this proxy stays on {own}: the masters assume that the primary is {assumed}, but may \
         lack a cutover, and {own} cannot confirm their view"
    )]
    ProxyAhead { own: String, assumed: String },
    #[error(
        "this proxy stays on {own}, to which a cutover has moved it: the masters do not know that \
         server, and may lack a change of the task's target"
    )]
    ProxyElsewhere { own: String },
    #[error("the masters would direct proxy {name} to {address}, which the task no longer uses")]
    RouteOutdated { name: String, address: String },
    #[error("no server of task {task} reports a cutover or rollback that the masters lack")]
    NotOutdated { task: String },
    #[error("the rollback is not recorded in {server}: {reason}")]
    Unrecorded { server: String, reason: String },
    #[error("{server} has all its rows, but could not be opened with the other former sources")]
    StillClosed { server: String },
}

impl Coded for DriverProblem {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::AbsentServers { .. } => (
                63480,
                "To rule that out, kill these servers, or restart the application. When one \
                 answers again, DM ends the application's sessions on it, and reports any write in \
                 `cutover status`.",
            ),
            Self::UnplannedAbsence { .. } => {
                (63481, "Repeat the rollback. Its plan names them, with the risk.")
            }
            Self::Task { .. } => {
                (60548, "Remove the cause; `dmctl query-status` may show more about it.")
            }
            Self::ProxyAhead { .. } => (
                63021,
                "When that server answers, run `dmctl cutover status TASK`. If it is not the \
                 primary, restart the proxy with an empty `--data-dir`.",
            ),
            Self::ProxyElsewhere { .. } => (
                63140,
                "Run `dmctl config task update FILE` with that server as the target, and then \
                 `dmctl cutover status TASK`. If it is not the primary, restart the proxy with an \
                 empty `--data-dir`.",
            ),
            Self::RouteOutdated { .. } => (
                63141,
                "Stop that proxy unless it forwards to the primary. \
                 Run `dmctl offline-member --proxy --name NAME`, and repeat the command.",
            ),
            Self::NotOutdated { .. } => {
                (63022, "Make sure that both sides answer, and run `dmctl cutover status TASK`.")
            }
            Self::Unrecorded { .. } => {
                (63023, "Run `dmctl backup --output FILE`, and do not restore an older backup.")
            }
            Self::StillClosed { .. } => (
                62681,
                "Bring that server back. DM opens it as soon as it answers, and then reports the \
                 rollback as complete. After ten minutes, also run `dmctl cutover continue TASK`.",
            ),
            Self::Reconfigured => (61602, "Repeat the command."),
            Self::LeaderReplaced { .. } => {
                (60342, "Restore that master's route. If the cutover was undone, repeat it.")
            }
            Self::Unfenced { .. } => (60972, "KILL that connection."),
            Self::TooLarge { .. } => (
                61603,
                "Create the views and routines in the target yourself, and repeat the command.",
            ),
            Self::Command { .. } => {
                (61604, "Correct the command, and try it with `dmctl cutover rehearse TASK`.")
            }
            Self::DeadTarget { .. } => (
                61582,
                "Run `dmctl rollback TASK` without `--method`. It first says what would be lost.",
            ),
            Self::NotCutOver { .. } => {
                (62421, "`dmctl cutover status TASK` shows which server is the primary.")
            }
            Self::NotReversed { .. } => (62422, "Run `dmctl rollback TASK` without `--method`."),
            Self::IsReverse { .. } => (62423, "Run the command that the message names."),
            Self::Unconfirmed => (
                62424,
                "`dmctl rollback TASK --dry-run` says what would be lost, \
                 and `--method discard --yes` accepts that.",
            ),
            Self::PlanUnconfirmed => (
                62427,
                "`dmctl rollback TASK --dry-run` shows the plan, and `--method compare --yes` \
                 accepts it.",
            ),
            Self::TooSlow { .. } => (62426, "Allow a longer pause with `--max-downtime`."),
            Self::PartlyRepaired => (
                62425,
                "If the target answers, run `dmctl rollback TASK`, which completes the repair. \
                 Otherwise add `--accept-partial-repair`.",
            ),
            Self::SeveralSources { .. } => {
                (61901, "Cut over without a proxy, and move the traffic with --switch-command.")
            }
            Self::SeveralAddresses { .. } => (
                61866,
                "Leave one address in each `host`, with `dmctl operate-source update` or \
                 `dmctl config task update`.",
            ),
            Self::ProxyToReplica { .. } => (
                61970,
                "Migrate from the primary; `--read-replica` keeps the copy on the replica. \
                 If the source was promoted, run RESET REPLICA ALL there.",
            ),
            Self::ProxyUnprepared { .. } => (
                61904,
                "Start it again. If it will never run again, \
                 run `dmctl offline-member --proxy --name NAME`.",
            ),
            Self::SessionsClosed { .. } => {
                (61905, "Check that these clients have connected again.")
            }
            Self::HoldsFailed { .. } => (
                61951,
                "Repeat the command when these sessions have finished. \
                 Or allow a longer pause with `--max-hold`, or add `--close-sessions`.",
            ),
            Self::LongStatements { .. } => {
                (61952, "Repeat the command when they have finished, or add `--close-sessions`.")
            }
            Self::Refused { .. } => (
                61605,
                "If the application needs it, adapt its part of the objects or restore-source \
                 script, and run that.",
            ),
        };

        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}
