//! Why writes to a source cannot be blocked, or were not; each with its code and fix.

use dm_cutover_machine::checklist::{Finding, Severity};
use dm_model::{
    Provider, TaskName,
    error::{Class, Code, Coded, Level, Scope},
    server::check::Violation,
};
use dm_mysql::{replica_status::ReplicaLag, source::unlogged::Unlogged};

use crate::Side;

#[derive(Debug, thiserror::Error)]
pub(crate) enum BlockProblem {
    #[error("somebody still writes to {side}: {what}")]
    Written { side: Side, what: String },
    #[error("the former primary {side} was written to after the commit point: {what}")]
    WrittenLate { side: Side, what: String },
    #[error(
        "the statement summary of {side} may not show a write that passes the block, because \
         {reason}"
    )]
    Unseen { side: Side, reason: String },
    #[error("{side} has uncommitted changes of connection {connection}")]
    Uncommitted { side: Side, connection: u64 },
    #[error("{side} has a prepared XA transaction")]
    Prepared { side: Side },
    #[error("DM cannot verify that the writes to {side} have stopped, because {violation}")]
    Setting { side: Side, violation: Violation },
    #[error(
        "{side} is another server than before, or its binlog was reset, purged or switched off"
    )]
    OtherBinlog { side: Side },
    #[error("in {side}, {problem}")]
    Unlogged { side: Side, problem: Unlogged },
    #[error(
        "the block of {side} does not reach {member}, where {accounts} could write after a failover"
    )]
    OpenMember { side: Side, member: String, accounts: String },
    #[error("{side} is a replica and may lack changes: {lag}")]
    Lagging { side: Side, lag: ReplicaLag },
    #[error("{side} receives writes from another server, which a block on it does not stop")]
    Replica { side: Side },
    #[error("the block `{kind}` in {side} would also stop {others}")]
    StopsOthers { side: Side, kind: &'static str, others: String },
    #[error("sessions that use migrated tables of {side} are not stopped by the block: {sessions}")]
    UnblockedSessions { side: Side, sessions: String },
    #[error("sessions of {side} bypass dm-proxy, and the block will end them: {sessions}")]
    Bypassing { side: Side, sessions: String },
    #[error(
        "the write block has killed sessions of {side} that no dm-proxy had paused: {sessions}"
    )]
    Bypassed { side: Side, sessions: String },
    #[error(
        "the dm-proxy at {addresses} forwards to {side}, but is not attached to this task, \
         so its clients would stay there"
    )]
    ForeignProxies { side: Side, addresses: String },
    #[error(
        "the application uses DM's own account {account} in {side}, and the block cannot stop it"
    )]
    SharedAccount { side: Side, account: String },
    #[error(
        "the block would stop nobody in {side}: only DM and administrators can write ({accounts})"
    )]
    StopsNobody { side: Side, accounts: String },
    #[error(
        "the block does not stop these administrators of {side}, and the application may use them: \
         {accounts}"
    )]
    Administrators { side: Side, accounts: String },
    #[error(
        "{side} is being written to ({what}) while no account that the block stops is connected, \
         so the application may use {accounts}"
    )]
    Unexplained { side: Side, what: String, accounts: String },
    #[error("no source has an account that DM may lock for {names}")]
    UnknownAccounts { names: String },
    #[error("events outside the migration may write to migrated tables of {side}: {events}")]
    ForeignEvents { side: Side, events: String },
    #[error("events of {side} use dynamic SQL or procedures that DM cannot read: {events}")]
    OpaqueEvents { side: Side, events: String },
    #[error("DM's user in {side} may not read {what}")]
    Hidden { side: Side, what: &'static str },
    #[error("the replicas of {side} will get the block's ALTER USER and ALTER EVENT statements")]
    Logged { side: Side },
    #[error(
        "accounts that `--accounts` omits can still write to migrated tables of {side}: {accounts}"
    )]
    Omitted { side: Side, accounts: String },
    #[error("somebody has lifted a part of the block in {side}: {restriction}")]
    Lifted { side: Side, restriction: String },
    #[error("{side} is also the target, so `read_only` would stop the migration")]
    IsTarget { side: Side },
    #[error("TiDB ignores `read_only`, so the block `server` would stop nobody")]
    IgnoresReadOnly,
    #[error("the reverse task needs `super_read_only` off, and only that stops {accounts}")]
    Readmitted { accounts: String },
    #[error("{side} is too old for ACCOUNT LOCK, which the block needs to stop {accounts}")]
    NoLocks { side: Side, accounts: String },
    #[error(
        "only `read_only` stops {accounts} in {side}, and a restart of that server switches it off"
    )]
    Transient { side: Side, accounts: String },
    #[error(
        "opening {side} would unlock {accounts}, which the cutover of task {task} needs locked"
    )]
    SharedLock { side: Side, accounts: String, task: TaskName },
    #[error(
        "these readers of {side} will get no more changes of the migrated tables, and will serve \
         old rows: {readers}"
    )]
    Readers { side: Side, readers: String },
    #[error("DM's user in {side} may not list the clients that read its binlog")]
    HiddenReaders { side: Side },
    #[error(
        "these tidb-servers answer again, and the application's old sessions on them have \
         ended: {servers}"
    )]
    Returned { servers: String },
    #[error(
        "these tidb-servers answer again, and may still have sessions of the application, because \
         {reason}: {servers}"
    )]
    Uncleared { servers: String, reason: &'static str },
    #[error("cannot {action}")]
    Refused {
        action: &'static str,
        #[source]
        source: Box<dm_mysql::Error>,
    },
    #[error("DM's user in {server} lacks {privileges} to {purpose}")]
    Unprivileged { server: String, privileges: String, purpose: String },
    #[error(
        "DM's user in {server} lacks {privileges}, and {provider} restricts administrative \
         privileges"
    )]
    Restricted { server: String, privileges: String, provider: Provider },
}

impl BlockProblem {
    pub(crate) fn to_finding(&self, severity: Severity) -> Finding {
        Finding::new(severity, self)
    }

    pub(crate) fn refused(action: &'static str) -> impl FnOnce(dm_mysql::Error) -> Self {
        move |source| Self::Refused { action, source: Box::new(source) }
    }
}

impl Coded for BlockProblem {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Written { .. } => (
                60540,
                "Stop that client or event, or name its account in `--accounts`. \
                 Then repeat the cutover.",
            ),
            Self::WrittenLate { .. } => (
                60970,
                "Connect that client to the current primary. Read the former primary's binlog \
                 from the reported position (TiDB: look the digest up in \
                 `cluster_statements_summary_history`), \
                 and copy the missing changes to the current primary. \
                 A `validation repair` would delete or overwrite these rows instead.",
            ),
            Self::Unseen { .. } => (
                62605,
                "Make sure that no administrator's job writes there. DM needs PROCESS, \
                 `tidb_enable_stmt_summary` with a history, and room for all digests in \
                 `tidb_stmt_summary_max_stmt_count`.",
            ),
            Self::Uncommitted { .. } => {
                (60541, "Commit the transaction or roll it back, or KILL its connection.")
            }
            Self::Prepared { .. } => {
                (60541, "Find it with XA RECOVER, and run XA COMMIT or XA ROLLBACK.")
            }
            Self::Setting { violation, .. } => return violation.code(),
            Self::Unlogged { problem, .. } => return problem.code(),
            Self::OpenMember { .. } => (
                63743,
                "Accept this finding, and lock the accounts on that server as soon as the \
                 application has moved. If it ever moves back, unlock them there yourself.",
            ),
            Self::OtherBinlog { .. } => (60547, "Check `from` in the source file."),
            Self::Lagging { lag: ReplicaLag::Hidden, .. } => {
                (60822, "GRANT SLAVE MONITOR ON *.* to the source's user.")
            }
            Self::Lagging {
                lag: ReplicaLag::Stopped { .. } | ReplicaLag::Behind { .. }, ..
            } => (
                60822,
                "Start the source's replication and let it catch up. If the source was promoted, \
                 run RESET REPLICA ALL there.",
            ),
            Self::Replica { .. } => (
                61500,
                "Point the source at the primary, or stop the application yourself and add \
                 `--block external`. If the source was promoted, run RESET REPLICA ALL there.",
            ),
            Self::StopsOthers { .. } => (
                61501,
                "Add `--stop-others` to consent, or choose another `--block` or other \
                 `--accounts`.",
            ),
            Self::UnblockedSessions { .. } => (
                61502,
                "If they are the application's, name all its accounts in `--accounts`, and DM \
                 locks them. Otherwise, or if their account was dropped, end these sessions.",
            ),
            Self::Bypassing { .. } => {
                (61928, "Point these clients at a proxy, so that they move without an error.")
            }
            Self::Bypassed { .. } => (61929, "Point these clients at a proxy."),
            Self::ForeignProxies { .. } => (
                61995,
                "Stop that proxy with SIGINT, and start it with this task and these masters. \
                 If its clients use only other databases, accept this finding.",
            ),
            Self::SharedAccount { .. } => (
                61503,
                "Give DM an account of its own, or stop the application yourself and add \
                 `--block external`. On MySQL, `--block server --no-reverse` also works.",
            ),
            Self::StopsNobody { .. } => (
                61504,
                "Name the application's account in `--accounts`. If DM uses it, too, \
                 stop the application yourself and add `--block external`.",
            ),
            Self::Administrators { .. } => (
                61515,
                "Name all accounts of the application in `--accounts`. DM locks these, \
                 and no other administrator.",
            ),
            Self::Unexplained { .. } => (
                61516,
                "Name all accounts of the application in `--accounts`, and DM locks them. \
                 If it uses DM's account, stop it yourself and add `--block external`.",
            ),
            Self::UnknownAccounts { .. } => {
                (61505, "Give `--accounts` as `user` or `user@host`, as in `mysql.user`.")
            }
            Self::ForeignEvents { .. } => (
                61506,
                "Disable these events, or add `--stop-others`, and DM disables them. \
                 They do not move to the target.",
            ),
            Self::OpaqueEvents { .. } => (
                61507,
                "Disable these events, or check that they write to no migrated table and accept \
                 this finding.",
            ),
            Self::Hidden { .. } => (
                61508,
                "Grant the privileges, or make sure yourself that nothing else writes, \
                 add `--block external`, and accept this finding.",
            ),
            Self::Logged { .. } => {
                (61509, "Grant the privilege, so that DM runs them with `sql_log_bin` off.")
            }
            Self::Omitted { .. } => {
                (61510, "Add them to `--accounts`, or make sure that no client uses them.")
            }
            Self::Lifted { .. } => {
                (61511, "Pause the tool that manages the server, and repeat the cutover.")
            }
            Self::IgnoresReadOnly => (62420, "Use `--block accounts`."),
            Self::IsTarget { .. } => (61512, "Use `--block accounts` or `--block external`."),
            Self::Readmitted { .. } => (
                61513,
                "Make sure that the application no longer connects to the former source, run \
                 SET GLOBAL super_read_only = OFF there, and repeat the command.",
            ),
            Self::NoLocks { .. } => (
                61514,
                "Use `--block server` if these accounts lack SUPER. \
                 Otherwise stop the application yourself and add `--block external`.",
            ),
            Self::Transient { .. } => (
                62600,
                "Name the application's accounts in `--accounts`, and DM locks them. \
                 If DM cannot lock them, accept this finding, and add `super_read_only` (MariaDB: \
                 `read_only`) to the server's configuration file right after the cutover.",
            ),
            Self::SharedLock { .. } => (
                62601,
                "In that server, revoke the accounts' privileges to write to the tables of the \
                 other task. Then repeat the rollback.",
            ),
            Self::Readers { .. } => (
                62602,
                "They will report no error and no lag. Point them, and the clients that read from \
                 them, to the target when the application moves. Then accept this finding.",
            ),
            Self::HiddenReaders { .. } => {
                (62603, "Grant the privilege, or look for `Binlog Dump` in SHOW PROCESSLIST.")
            }
            Self::Returned { .. } => {
                (63482, "No action is needed. DM reports any write as a separate finding.")
            }
            Self::Uncleared { .. } => (63483, "Restart these tidb-servers."),
            Self::Refused { .. } => {
                (60961, "Remove the cause that the server reports, and repeat the command.")
            }
            Self::Unprivileged { .. } => (
                60967,
                "Grant these privileges. `--block external` needs none to stop the application, \
                 because you stop it yourself.",
            ),
            Self::Restricted { .. } => (
                61380,
                "Use `--block accounts`, or stop the application yourself and add \
                 `--block external`.",
            ),
        };

        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}
