//! Stops the writes to one source: events first, then accounts, then `read_only`, and last the
//! sessions that remain. The parent module explains that order.
//!
//! Most waits here have no time limit, because the master's driver drops the step at
//! `--max-downtime`. A wait has a limit of its own only where its failure can name the cause more
//! precisely.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_cutover_machine::{
    checklist::{Finding, Severity},
    options::BlockKind,
    plan::{Restriction, WriteBlock},
};
use dm_cutover_rules::writers::{ServerSession, Transaction};
use dm_model::human::short_list;
use dm_mysql::inspector::Inspector;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    Blockers, Migration, Result, Source,
    write_block::{
        activity::{self, POLL, QUIET_POLL},
        kill,
        problem::BlockProblem,
        restriction::{Change, State, locked_accounts},
        write_log::WriteLog,
    },
};

/// How long open transactions may go on before their sessions are killed.
const GRACE: Duration = Duration::from_millis(30);
/// How long a login that began before the lock is waited for. A port scanner never completes it.
const LOGIN_LIMIT: Duration = Duration::from_millis(100);

/// The killed sessions by ID.
type Killed = BTreeMap<u64, ServerSession>;

struct BlockAttempt<'a> {
    migration: &'a Migration,
    source: &'a Source,
    block: &'a WriteBlock,
    held: Option<&'a BTreeSet<u64>>,
    /// The server's state before the block.
    state: State,
}

/// Returns when no transaction of the application can commit any more. Under an external block,
/// that is when the binlog has had no write for the quiet time. Only `session` changes the server's
/// state.
///
/// `held`: the IDs of the connections that the task's proxies hold, if it has proxies. The result
/// then names the sessions that were ended.
///
/// # Errors
/// The server refuses a change or does not answer; a prepared XA transaction remains; or, under an
/// external block, the writes go on, or the source is a replica that lags.
pub async fn impose(
    migration: &Migration,
    source: &Source,
    session: &mut Inspector,
    block: &WriteBlock,
    held: Option<&BTreeSet<u64>>,
) -> Result<Option<Finding>> {
    let state = State::read(session, &block.restrictions, &block.writers).await?;
    let this = BlockAttempt { migration, source, block, held, state };
    this.stop_events(session).await?;
    migration.say(format!("the account locks in {}", source.side()));
    this.state.switch_accounts(session, &block.restrictions, Change::Impose).await?;

    let grace_end = Instant::now() + GRACE;
    let mut killed = Killed::new();
    if block.kind == BlockKind::Server {
        let wait = format!("`read_only` in {}, which running statements hold up", source.side());
        migration.say_held_up(wait, Blockers::Sources);

        tokio::select! {
            biased;
            outcome = this.state.switch_variables(session, &block.restrictions, Change::Impose) => {
                outcome?
            }
            Err(failure) = this.kill_obstructing_sessions(grace_end, &mut killed) => {
                return Err(failure);
            }
        }
    }

    killed.extend(this.end_sessions(session, grace_end).await?);
    if block.kind == BlockKind::External {
        this.await_quiet(session).await?;
    }

    let prepared = activity::transactions(source, session)
        .await?
        .into_iter()
        .filter(activity::is_detached)
        .collect();
    if let Some(problem) = activity::await_end(migration, source, session, prepared).await? {
        return Err(problem.into());
    }

    let bypassed =
        BlockProblem::Bypassed { side: source.side(), sessions: short_list(killed.values()) };

    Ok((held.is_some() && !killed.is_empty()).then(|| bypassed.to_finding(Severity::Warning)))
}

impl BlockAttempt<'_> {
    /// Disables the events of the block, and waits for those that are running.
    ///
    /// A running event is not killed, because nothing would repeat its work. No account is locked
    /// yet, so the application still writes during this wait.
    async fn stop_events(&self, session: &mut Inspector) -> Result<()> {
        let side = self.source.side();
        let restrictions = &self.block.restrictions;
        let definers = restrictions.iter().filter_map(|restriction| match restriction {
            Restriction::DisabledEvent { definer, .. } => Some(definer),
            Restriction::LockedAccount(_) | Restriction::ReadOnly | Restriction::SuperReadOnly => {
                None
            }
        });

        let definers: BTreeSet<&String> = definers.collect();
        if definers.is_empty() {
            return Ok(());
        }

        self.migration.say(format!("ALTER EVENT in {side}"));
        self.state.disable_events(session, restrictions).await?;

        let mut running = activity::sessions(self.source, session).await?;
        loop {
            running.retain(|session| definers.iter().any(|definer| session.runs_event_of(definer)));
            let Some(first) = running.first() else { return Ok(()) };
            self.migration.say(format!("the running event in {first} in {side}"));
            sleep(POLL).await;
            let now = activity::sessions(self.source, session).await?.into_iter();
            running =
                now.filter(|now| running.iter().any(|earlier| earlier.id == now.id)).collect();
        }
    }

    /// Kills the sessions that keep `SET GLOBAL read_only` waiting. It runs beside that statement
    /// on a second connection, until the caller drops it.
    ///
    /// The SET waits for running statements. If one of them waits for a row lock, and the holder of
    /// that lock needs another statement or a COMMIT, which waits for the SET, none of the three
    /// advances. So this kills every client that waits for a row lock. It also kills the
    /// application's sessions, which may hold table locks.
    async fn kill_obstructing_sessions(
        &self,
        grace_end: Instant,
        killed: &mut Killed,
    ) -> Result<!> {
        sleep(POLL).await;
        let mut server = self.source.connect().await?;
        sleep_until(grace_end).await;

        loop {
            let transactions = activity::transactions(self.source, &mut server).await?;
            let mut sessions = activity::sessions(self.source, &mut server).await?;
            sessions.retain(|session| {
                let transaction = transaction_of(session, &transactions);
                session.is_client()
                    && (self.must_end(session, transaction)
                        || transaction.is_some_and(|transaction| transaction.waits_for_lock))
            });

            killed.extend(sessions.iter().map(|it| (it.id, it.clone())));
            kill::connections(&mut server, sessions).await?;
            sleep(POLL).await;
        }
    }

    /// Kills the application's sessions, and waits until they have ended. An idle session is killed
    /// at once, and any other at `grace_end`.
    ///
    /// Only the sessions of the first process list are followed. One that connects later cannot
    /// write, because its account is locked, or `read_only` applies to it.
    async fn end_sessions(&self, server: &mut Inspector, grace_end: Instant) -> Result<Killed> {
        if self.block.writers.is_empty() {
            return Ok(Killed::new());
        }

        let start = Instant::now();
        let mut killed = Killed::new();
        let mut sessions = activity::sessions(self.source, server).await?;
        let mut is_first_poll = true;

        loop {
            let transactions = activity::transactions(self.source, server).await?;
            let mut to_kill = Vec::new();
            let mut remaining = Vec::new();

            for session in &sessions {
                let transaction = transaction_of(session, &transactions);
                if killed.contains_key(&session.id) {
                    remaining.push(session);
                } else if session.is_client() && self.must_end(session, transaction) {
                    let is_idle = session.command == "Sleep" && transaction.is_none();
                    to_kill
                        .extend((is_idle || Instant::now() >= grace_end).then(|| session.clone()));
                    remaining.push(session);
                } else if session.command == "Connect" && start.elapsed() < LOGIN_LIMIT {
                    // This login may have passed the check of its account before the lock.
                    remaining.extend(
                        (session.is_logging_in() || self.must_end(session, None))
                            .then_some(session),
                    );
                } else if activity::may_show_definer(session) {
                    // The process list may show a definer instead of the session's user, so it may
                    // be the application's, and is looked at again. If it stays unidentified, the
                    // verification before the commit point finds it.
                    let is_writing =
                        transaction.is_some_and(|it| it.has_changes) && Instant::now() < grace_end;
                    remaining.extend((is_first_poll || is_writing).then_some(session));
                }
            }

            is_first_poll = false;
            let Some(first) = remaining.first() else { return Ok(killed) };

            self.migration.say(format!("the end of {first} in {}", self.source.side()));
            killed.extend(to_kill.iter().map(|session| (session.id, session.clone())));
            kill::in_source(self.source, server, to_kill).await?;

            let remaining: BTreeSet<u64> = remaining.iter().map(|it| it.id).collect();
            sleep(POLL).await;
            sessions = activity::sessions(self.source, server).await?;
            sessions.retain(|it| remaining.contains(&it.id) && !it.is_ending());
        }
    }

    /// Whether `session` is the application's, and no proxy holds it.
    ///
    /// If the application shares DM's user and that account is not locked, only a session with
    /// uncommitted changes counts, because DM must not kill its own.
    fn must_end(&self, session: &ServerSession, transaction: Option<&Transaction>) -> bool {
        if self.held.is_some_and(|held| held.contains(&session.id)) {
            return false;
        }

        let is_shared = self.migration.sources.iter().any(|it| it.config.from.user == session.user);
        self.state.accounts_of(session).any(|(account, _)| {
            self.block.writers.contains(account)
                && (!is_shared
                    || transaction.is_some_and(|transaction| transaction.has_changes)
                    || locked_accounts(&self.block.restrictions).any(|locked| locked == account))
        })
    }

    /// For `--block external`: waits until the source has had no write for the quiet time.
    ///
    /// The application may need a moment to stop after the pause command, so a write within the
    /// first quiet time only restarts the wait. A later write is a failure. With a quiet time of 5
    /// s, a write after 2 s lets the wait end after 7 s, and a write after 6 s fails it.
    async fn await_quiet(&self, server: &mut Inspector) -> Result<()> {
        let side = self.source.side();
        let quiet_ms = self.migration.options.quiet_ms;
        let quiet = Duration::from_millis(quiet_ms);
        let start = Instant::now();

        let mut write_log = WriteLog::from_now(self.source, server).await?;
        let mut since = start;
        self.migration
            .say(format!("{} without a write to {side}", dm_model::human::duration(quiet)));

        loop {
            sleep(quiet.saturating_sub(since.elapsed()).min(QUIET_POLL)).await;
            let is_over = since.elapsed() >= quiet;

            // The lag is checked before the last scan, so that the scan includes everything that a
            // replica has applied until then.
            if is_over && let Some(lag) = server.replica_lag().await? {
                return Err(BlockProblem::Lagging { side, lag }.into());
            }

            match write_log.find_write(self.source, server).await?? {
                Some(what) if start.elapsed() >= quiet => {
                    return Err(BlockProblem::Written { side, what }.into());
                }
                Some(_) => since = Instant::now(),
                None if is_over => return Ok(()),
                None => {}
            }
        }
    }
}

fn transaction_of<'a>(
    session: &ServerSession,
    transactions: &'a [Transaction],
) -> Option<&'a Transaction> {
    transactions.iter().find(|it| it.session == Some(session.id))
}
