//! The evidence that a write block holds: before the commit point, and for a while after it.
//!
//! In the outage, the master calls [`Watch::mark`] right after it has imposed the block, and
//! [`Watch::verify`] just before the commit point. The mark is the end of the binlog at the first
//! call. After the commit point, any leader can [resume](Watch::resume) the watch from there, and
//! poll for [late writes](Watch::late_writes).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_cutover_machine::{
    CommitPoint,
    checklist::{Finding, Severity},
    options::BlockKind,
    plan::WriteBlock,
};
use dm_cutover_rules::{
    writers::{Class, Login, ServerSession},
    writes::{Scan, Scope as _},
};
use dm_model::{Location, SourceId};
use dm_mysql::inspector::Inspector;
use futures::future::{join_all, try_join_all};
use tokio::time::{Instant, sleep};

use crate::{
    Failure, Migration, Result, Source,
    write_block::{
        activity::{self, POLL},
        binlog::Cursor,
        kill,
        problem::BlockProblem,
        restriction::{Change, State, describe},
        server_info::{ServerInfo, connect_all},
        write_log::{WriteLog, summary::Summary},
    },
};

/// A refused login is in the process list for a moment. A session that stays this long is real.
const LINGER: Duration = Duration::from_millis(100);

/// Watches the sources of a migration for writes. It reconnects after an error, or after a call was
/// dropped.
pub struct Watch(Vec<SourceWatch>);

/// The watch of one source.
struct SourceWatch {
    /// Taken out while it is in use.
    connection: Option<Inspector>,
    /// `None` before the mark, and after the source's late write was reported.
    write_log: Option<WriteLog>,
    /// `None` after the commit point.
    server_info: Option<ServerInfo>,
    /// The IDs of the connections that proxies hold.
    held: BTreeSet<u64>,
}

impl Watch {
    /// Opens the connections and reads the accounts, so that the outage does not pay for it.
    ///
    /// # Errors
    /// A server does not answer.
    pub async fn connect(migration: &Migration) -> Result<Self> {
        let mut servers = connect_all(migration).await?;
        let mut tables = Vec::new();
        for (idx, (source, server)) in migration.sources.iter().zip(&mut servers).enumerate() {
            let migrated = server
                .tables()
                .await?
                .into_iter()
                .filter(|it| it.is_table() && source.has_table(&it.name));
            tables.extend(migrated.map(|it| (idx, it.name)));
        }

        let tables: Vec<_> = tables.iter().map(|(idx, name)| (*idx, name)).collect();
        let server_infos = ServerInfo::read(migration, &mut servers, &tables).await?;
        let source_watch = |(server, server_info)| SourceWatch {
            connection: Some(server),
            write_log: None,
            server_info: Some(server_info),
            held: BTreeSet::new(),
        };

        Ok(Self(servers.into_iter().zip(server_infos).map(source_watch).collect()))
    }

    /// Lets the verification tolerate the connections that proxies have `held`, although they are
    /// sessions of the application. A change that one of them makes still fails it. This has an
    /// effect only if the migration has one source.
    pub fn spare(&mut self, held: BTreeSet<u64>) {
        if let [source_watch] = &mut self.0[..] {
            source_watch.held = held;
        }
    }

    /// Each source's server UUID and the end of its binlog. Later scans begin there. TiDB, which a
    /// rollback blocks, has no binlog and no entry.
    ///
    /// # Errors
    /// A source does not answer, or writes no binlog.
    pub async fn mark(
        &mut self,
        migration: &Migration,
    ) -> Result<BTreeMap<SourceId, (String, Location)>> {
        migration.say("the end of the sources' binlogs");
        let marks = self
            .0
            .iter_mut()
            .zip(&migration.sources)
            .map(|(source_watch, source)| source_watch.mark(migration, source));
        Ok(try_join_all(marks).await?.into_iter().flatten().collect())
    }

    /// Succeeds if `blocks` are in force, no session that passes them uses migrated tables, no
    /// transaction that may have changed such a table is open or prepared, and none has committed
    /// since [`mark`](Self::mark).
    ///
    /// # Errors
    /// The first evidence to the contrary, or a source does not answer.
    pub async fn verify(&mut self, migration: &Migration, blocks: &[WriteBlock]) -> Result<()> {
        migration.say("the verification of the write block");
        let source_watches = self.0.iter_mut().zip(&migration.sources);
        let block = |source: &Source| blocks.iter().find(|block| block.source == *source.id());
        try_join_all(
            source_watches.map(|(source_watch, source)| {
                source_watch.verify(migration, source, block(source))
            }),
        )
        .await
        .map(drop)
    }

    /// A watch from the commit point on. It connects at its first scan.
    ///
    /// # Errors
    /// None so far.
    pub async fn resume(migration: &Migration, point: &CommitPoint) -> Result<Self> {
        let scan = if migration.options.rollback.is_some() {
            Scan::after_rollback()
        } else {
            Scan::after_commit()
        };

        let cursor = |source: &Source| {
            let (server_uuid, location) = point.sources.get(source.id())?.clone();
            Some(Cursor::for_first_write(server_uuid, location, scan.clone()))
        };
        let source_watch = |source| SourceWatch {
            connection: None,
            write_log: cursor(source).map(WriteLog::Binlog),
            server_info: None,
            held: BTreeSet::new(),
        };

        Ok(Self(migration.sources.iter().map(source_watch).collect()))
    }

    /// What the mark has seen in TiDB, for which a commit point has no position. Empty for another
    /// source.
    pub fn marked_summary(&self) -> String {
        match self.0.first().and_then(|source_watch| source_watch.write_log.as_ref()) {
            Some(WriteLog::Summary(summary)) => summary.encode(),
            Some(WriteLog::Binlog(_)) | None => String::new(),
        }
    }

    /// Lets a [resumed](Self::resume) watch continue from a
    /// [`marked_summary`](Self::marked_summary). A source with a binlog keeps its cursor: the
    /// summary that a cutover to TiDB has stored is about the target.
    #[must_use]
    pub fn with_summary(mut self, marked: &str) -> Self {
        if let ([source_watch], Some(summary)) = (&mut self.0[..], Summary::after_commit(marked)) {
            source_watch.write_log.get_or_insert(WriteLog::Summary(summary));
        }
        self
    }

    /// The first write to each former source that is not the reverse task's, once. A binlog that
    /// cannot be followed any more is reported once, too.
    ///
    /// # Errors
    /// A source does not answer, and the others have nothing to report. The next call continues
    /// where this one began.
    pub async fn late_writes(&mut self, migration: &Migration) -> Result<Vec<Finding>> {
        let polls = self
            .0
            .iter_mut()
            .zip(&migration.sources)
            .map(|(source_watch, source)| source_watch.late_write(source));
        let polls = join_all(polls).await;
        let mut findings = Vec::new();
        let mut failure = None;

        for (source_watch, poll) in self.0.iter_mut().zip(polls) {
            match poll {
                Ok(None) => {}
                Ok(Some(finding)) => {
                    // The watch of a source ends with its first late write, or when its binlog
                    // cannot be followed. After a gap in TiDB's summary it continues, because later
                    // scans can still find writes.
                    let has_gap = source_watch.write_log.as_ref().and_then(WriteLog::gap).is_some();
                    if finding.severity == Severity::Fatal || !has_gap {
                        (source_watch.write_log, source_watch.connection) = (None, None);
                    }
                    findings.push(finding);
                }
                Err(error) => failure = Some(error),
            }
        }

        match failure {
            Some(error) if findings.is_empty() => Err(error),
            Some(_) | None => Ok(findings),
        }
    }
}

impl SourceWatch {
    async fn mark(
        &mut self,
        migration: &Migration,
        source: &Source,
    ) -> Result<Option<(SourceId, (String, Location))>> {
        let mut server = self.take_connection(source).await?;
        let write_log = WriteLog::from_now(source, &mut server).await?;
        let end = match &write_log {
            WriteLog::Binlog(cursor) => Some((cursor.server_uuid.clone(), cursor.location.clone())),
            WriteLog::Summary(_) => None,
        };

        // TiDB's summary counts a statement when it ends, and would not show its later COMMIT as a
        // write to the table. So transactions that are open at the mark must end first.
        if let (None, Some(server_info)) = (&end, &self.server_info) {
            await_writers(migration, source, &mut server, server_info).await?;
        }

        self.write_log = Some(write_log);
        self.connection = Some(server);
        Ok(end.map(|end| (source.id().clone(), end)))
    }

    async fn verify(
        &mut self,
        migration: &Migration,
        source: &Source,
        block: Option<&WriteBlock>,
    ) -> Result<()> {
        let side = source.side();
        let mut server = self.take_connection(source).await?;
        let (Some(write_log), Some(server_info), Some(block)) =
            (&self.write_log, &self.server_info, block)
        else {
            return Err(BlockProblem::Lifted {
                side,
                restriction: "it was never imposed".to_owned(),
            }
            .into());
        };

        let state = State::read(&mut server, &block.restrictions, &block.writers).await?;
        if let Some(lifted) = block.restrictions.iter().find(|it| state.needs(Change::Impose, it)) {
            return Err(BlockProblem::Lifted { side, restriction: describe(lifted) }.into());
        }

        // In this order, a transaction that commits meanwhile is seen either open or in the binlog.
        let sessions = await_writers(migration, source, &mut server, server_info).await?;

        if block.kind != BlockKind::External {
            let is_unblocked = |session: &ServerSession| {
                !self.held.contains(&session.id) && passes(server_info, block, &state, session)
            };
            require_no_unblocked_session(source, &mut server, sessions, is_unblocked).await?;
        } else if let Some(lag) = server.replica_lag().await? {
            return Err(BlockProblem::Lagging { side, lag }.into());
        }

        // The write log stays at the mark, so that a repeated call fails again.
        if let Some(what) = write_log.clone().find_write(source, &mut server).await?? {
            return Err(BlockProblem::Written { side, what }.into());
        }

        self.connection = Some(server);

        Ok(())
    }

    async fn late_write(&mut self, source: &Source) -> Result<Option<Finding>> {
        // The caller may drop the scan of all sources before it has a finding, so the write log
        // advances only if there is no write.
        let Some(mut write_log) = self.write_log.clone() else { return Ok(None) };
        let had_gap = write_log.gap().is_some();
        let side = source.side();

        let mut server = self.take_connection(source).await?;
        if server.facts().is_tidb {
            source.tidb.probe_servers().await?;
        }

        let finding = match write_log.find_write(source, &mut server).await? {
            Ok(None) => {
                let gap = self.write_log.insert(write_log).gap();
                let new_gap = if had_gap { None } else { gap.map(str::to_owned) };
                new_gap.map(|reason| {
                    BlockProblem::Unseen { side, reason }.to_finding(Severity::NotChecked)
                })
            }
            Ok(Some(what)) => {
                Some(BlockProblem::WrittenLate { side, what }.to_finding(Severity::Fatal))
            }
            Err(problem) => Some(problem.to_finding(Severity::NotChecked)),
        };

        self.connection = Some(server);
        Ok(finding)
    }

    async fn take_connection(&mut self, source: &Source) -> Result<Inspector> {
        match self.connection.take() {
            Some(server) => Ok(server),
            None => Ok(source.connect().await?),
        }
    }
}

/// Waits until the transactions have ended that may have changed a migrated table. Returns the
/// sessions from before the wait.
async fn await_writers(
    migration: &Migration,
    source: &Source,
    server: &mut Inspector,
    server_info: &ServerInfo,
) -> Result<Vec<ServerSession>> {
    let mut open = activity::transactions(source, server).await?;
    let sessions = activity::sessions(source, server).await?;
    open.retain(|transaction| {
        // A killed session can only roll back, unless its transaction is prepared. If the session
        // is not listed, its account is unknown, so its changes count.
        match sessions.iter().find(|session| Some(session.id) == transaction.session) {
            Some(session) if session.is_ending() => transaction.is_prepared,
            Some(session) => transaction.has_changes && may_write(server_info, session),
            None => {
                transaction.is_prepared
                    || (transaction.has_changes && transaction.session.is_some())
            }
        }
    });

    if let Some(problem) = activity::await_end(migration, source, server, open).await? {
        return Err(problem.into());
    }

    Ok(sessions)
}

/// Whether `session` may be writing to a migrated table of the source, which is assumed if its
/// account is unknown. If the source is also the target, DM's own sessions do not count, because
/// they write to the target's tables.
fn may_write(server_info: &ServerInfo, session: &ServerSession) -> bool {
    let logins = session.candidates(server_info.logins(), |it| &it.account);
    logins.is_empty()
        || logins.iter().any(|it| it.writes && !(server_info.is_target && it.class == Class::Own))
}

/// Whether `session` passes the block: it could write to a migrated table, and either uses one or
/// should have been killed.
///
/// Sessions of DM's user never count, because those of an application that shares the user cannot
/// be distinguished from DM's own. Only its transactions and the binlog reveal such an application.
fn passes(
    server_info: &ServerInfo,
    block: &WriteBlock,
    state: &State,
    session: &ServerSession,
) -> bool {
    let is_stopped =
        |it: &Login| state.is_super_read_only() || (state.is_read_only && !it.passes_read_only);
    let is_suspect =
        |it: &Login| block.writers.contains(&it.account) || session.uses(&server_info.footprint);

    // The privileges of a dropped account are unknown, so only `super_read_only` certainly stops
    // it.
    if session.has_dropped_account(server_info.logins(), &server_info.footprint) {
        return !state.is_super_read_only();
    }

    session.is_client()
        && session
            .writers(server_info.logins())
            .into_iter()
            .any(|it| it.class != Class::Own && !is_stopped(it) && is_suspect(it))
}

async fn require_no_unblocked_session(
    source: &Source,
    server: &mut Inspector,
    mut sessions: Vec<ServerSession>,
    is_unblocked: impl Fn(&ServerSession) -> bool,
) -> Result<()> {
    let start = Instant::now();
    sessions.retain(is_unblocked);

    while !sessions.is_empty() {
        if start.elapsed() >= LINGER {
            return Err(Failure(vec![kill::unblocked_sessions(
                source,
                server.facts(),
                &sessions.iter().collect::<Vec<_>>(),
            )]));
        }

        sleep(POLL).await;
        let now = activity::sessions(source, server).await?;
        sessions.retain(|session| now.iter().any(|now| now.id == session.id && now.is_client()));
    }

    Ok(())
}
