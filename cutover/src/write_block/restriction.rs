//! Imposes and lifts restrictions. Each function reads the server's state first and changes only
//! what differs, so it can be repeated, and can follow an attempt that was cut off anywhere.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::{
    options::BlockKind,
    plan::{Account, Restriction, WriteBlock},
};
use dm_cutover_rules::writers::Footprint;
use dm_model::{Flavor, TableName, human::short_list, quoting::literal};
use dm_mysql::{ServerFacts, inspector::Inspector};

use crate::{
    Result,
    write_block::{
        activity, kill,
        problem::BlockProblem,
        query::{parse_account, quote_account, rows, rows_if_allowed},
        server_info,
    },
};

/// The part of a server's state that restrictions change.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) is_read_only: bool,
    /// `None`: the server has no such variable.
    pub(crate) super_read_only: Option<bool>,
    /// Each with whether it is locked.
    pub(crate) accounts: Vec<(Account, bool)>,
    events: BTreeMap<TableName, EventState>,
}

#[derive(Debug)]
struct EventState {
    is_enabled: bool,
    charset: String,
    collation: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Impose,
    Lift,
}

/// Makes a server as it was before `restrictions`. Accounts and events that no longer exist are
/// skipped.
///
/// # Errors
/// The server refuses a change, or does not answer.
pub async fn lift(session: &mut Inspector, restrictions: &[Restriction]) -> Result<()> {
    if restrictions.is_empty() {
        return Ok(());
    }

    let mut state = State::read(session, restrictions, &[]).await?;

    // The variables first: `super_read_only` forbids the other changes, and an event would fail
    // under `read_only`.
    state.switch_variables(session, restrictions, Change::Lift).await?;

    // Switching `read_only` off also switches `super_read_only` off. `state` must reflect that,
    // because the calls below and the restart of the scheduler depend on it.
    let was_super_read_only = state.is_super_read_only();
    if restrictions
        .iter()
        .any(|it| matches!(it, Restriction::ReadOnly | Restriction::SuperReadOnly))
    {
        state.super_read_only = None;
    }

    state.switch_accounts(session, restrictions, Change::Lift).await?;
    state.switch_events(session, restrictions, Change::Lift).await?;

    if restrictions.contains(&Restriction::SuperReadOnly)
        || (was_super_read_only && !state.is_super_read_only())
    {
        restart_scheduler(session).await?;
    }

    Ok(())
}

/// Imposes `restrictions` again, but ends no session.
///
/// # Errors
/// The server refuses a change, or does not answer.
pub async fn reimpose(session: &mut Inspector, restrictions: &[Restriction]) -> Result<()> {
    let state = State::read(session, restrictions, &[]).await?;
    state.disable_events(session, restrictions).await?;
    state.switch_accounts(session, restrictions, Change::Impose).await?;
    state.switch_variables(session, restrictions, Change::Impose).await
}

/// Those of `accounts` that the server has and that are locked now. An operator may have unlocked
/// the others.
///
/// # Errors
/// DM may not read the server's accounts, or the server does not answer.
pub async fn still_locked(session: &mut Inspector, accounts: &[Account]) -> Result<Vec<Account>> {
    let state = State::read(session, &[], accounts).await?;
    let locked =
        state.accounts.into_iter().filter(|(it, is_locked)| *is_locked && accounts.contains(it));
    Ok(locked.map(|(account, _)| account).collect())
}

/// Lets DM's own user write to the former source, while the application stays blocked. The
/// connections that proxies have `held` stay open: in a rollback, a locked account cannot open a
/// standby connection.
///
/// # Errors
/// Only `super_read_only` stops the application; or the server refuses a change, or does not
/// answer.
pub async fn admit_reverse(
    session: &mut Inspector,
    block: &WriteBlock,
    held: &BTreeSet<u64>,
) -> Result<()> {
    let mut state = State::read(session, &block.restrictions, &block.writers).await?;
    let mut unlocked = block.writers.clone();
    unlocked.retain(|writer| locked_accounts(&block.restrictions).all(|locked| locked != writer));

    // `super_read_only` is switched off below. That must not admit an account of the application
    // that is not locked and has the privileges to write under `read_only`.
    if state.is_super_read_only() && block.kind == BlockKind::Server && !unlocked.is_empty() {
        let logins =
            server_info::logins(session, &Footprint::default(), &[]).await?.unwrap_or_default();
        let passing =
            logins.iter().filter(|it| it.passes_read_only && !it.is_locked).map(|it| &it.account);
        let accounts = short_list(passing.filter(|account| unlocked.contains(account)));
        if !accounts.is_empty() {
            return Err(BlockProblem::Readmitted { accounts }.into());
        }
    }

    if state.is_super_read_only() || block.restrictions.contains(&Restriction::SuperReadOnly) {
        state.switch_variables(session, &[Restriction::SuperReadOnly], Change::Lift).await?;
        state.super_read_only = Some(false);
        restart_scheduler(session).await?;
    }

    // If `super_read_only` was on before the block, these changes were not possible until now.
    state.disable_events(session, &block.restrictions).await?;
    state.switch_accounts(session, &block.restrictions, Change::Impose).await?;

    let locked: Vec<&Account> = locked_accounts(&block.restrictions).collect();
    if !locked.is_empty() {
        let mut sessions = activity::process_list(session).await?;
        sessions.retain(|session| {
            session.is_client()
                && !held.contains(&session.id)
                && state.accounts_of(session).any(|(account, _)| locked.contains(&account))
        });
        kill::connections(session, sessions).await?;
    }

    Ok(())
}

/// The restriction as a phrase for operators.
pub fn describe(restriction: &Restriction) -> String {
    match restriction {
        Restriction::LockedAccount(account) => format!("account {account} locked"),
        Restriction::ReadOnly => "read_only on".to_owned(),
        Restriction::SuperReadOnly => "super_read_only on".to_owned(),
        Restriction::DisabledEvent { name, .. } => format!("event {name} disabled"),
    }
}

impl State {
    /// Reads accounts and events only if `restrictions` or `writers` has any.
    pub(crate) async fn read(
        server: &mut Inspector,
        restrictions: &[Restriction],
        writers: &[Account],
    ) -> Result<Self> {
        let variables = server.read_only_variables().await?;
        let is_on = |name| {
            variables.iter().find(|(variable, _)| *variable == name).map(|(_, is_on)| *is_on)
        };
        let mut state = Self {
            is_read_only: is_on("read_only") == Some(true),
            super_read_only: is_on("super_read_only"),
            ..Self::default()
        };

        if locked_accounts(restrictions).chain(writers).next().is_some() {
            state.accounts = locks(server).await?.ok_or_else(|| BlockProblem::Unprivileged {
                server: format!("{}:{}", server.facts().hostname, server.facts().port),
                privileges: "SELECT ON `mysql`.*".to_owned(),
                purpose: "find locked accounts".to_owned(),
            })?;
        }

        if restrictions.iter().any(|it| matches!(it, Restriction::DisabledEvent { .. })) {
            let sql = "SELECT event_schema, event_name, status, character_set_client, \
                       collation_connection FROM information_schema.events";
            for [schema, name, status, charset, collation] in rows(server, sql).await? {
                let event = EventState { is_enabled: status == "ENABLED", charset, collation };
                state.events.insert(TableName::new(schema, name), event);
            }
        }

        Ok(state)
    }

    pub(crate) fn is_super_read_only(&self) -> bool {
        self.super_read_only == Some(true)
    }

    /// Whether a statement is needed to impose or lift `restriction`. False if the account, event
    /// or variable does not exist.
    pub(crate) fn needs(&self, change: Change, restriction: &Restriction) -> bool {
        let is_in_force = match restriction {
            Restriction::ReadOnly => Some(self.is_read_only),
            Restriction::SuperReadOnly => self.super_read_only,
            // `super_read_only` stops all accounts and events already, and would refuse the ALTER
            // USER or ALTER EVENT.
            Restriction::LockedAccount(_) | Restriction::DisabledEvent { .. }
                if change == Change::Impose && self.is_super_read_only() =>
            {
                None
            }
            // The status ENABLED does not prove that the event is scheduled: see `disable_events`.
            Restriction::DisabledEvent { name, .. }
                if change == Change::Lift && !self.is_super_read_only() =>
            {
                self.events.get(name).map(|_| true)
            }
            Restriction::LockedAccount(account) => {
                self.accounts.iter().find(|it| it.0 == *account).map(|it| it.1)
            }
            Restriction::DisabledEvent { name, .. } => {
                self.events.get(name).map(|it| !it.is_enabled)
            }
        };

        is_in_force == Some(change == Change::Lift)
    }

    /// The accounts that `session` may have.
    pub(crate) fn accounts_of(
        &self,
        session: &dm_cutover_rules::writers::ServerSession,
    ) -> impl Iterator<Item = &(Account, bool)> {
        session.candidates(&self.accounts, |(account, _)| account).into_iter()
    }

    pub(crate) async fn switch_variables(
        &self,
        session: &mut Inspector,
        restrictions: &[Restriction],
        change: Change,
    ) -> Result<()> {
        let value = if change == Change::Impose { "ON" } else { "OFF" };
        for (variable, name) in
            [(Restriction::ReadOnly, "read_only"), (Restriction::SuperReadOnly, "super_read_only")]
        {
            if restrictions.contains(&variable) && self.needs(change, &variable) {
                let sql = format!("SET GLOBAL {name} = {value}");
                session.change(&sql).await.map_err(BlockProblem::refused("change `read_only`"))?;
            }
        }

        Ok(())
    }

    pub(crate) async fn switch_accounts(
        &self,
        session: &mut Inspector,
        restrictions: &[Restriction],
        change: Change,
    ) -> Result<()> {
        let needed = restrictions.iter().filter(|it| self.needs(change, it));
        let accounts: Vec<String> = locked_accounts(needed).map(quote_account).collect();
        if accounts.is_empty() {
            return Ok(());
        }

        let verb = if change == Change::Impose { "LOCK" } else { "UNLOCK" };
        let sql = format!("ALTER USER IF EXISTS {} ACCOUNT {verb}", accounts.join(", "));

        Ok(change_without_binlog(session, &[sql])
            .await
            .map_err(BlockProblem::refused("change the lock of an account"))?)
    }

    /// The scheduler takes a due event from its queue, and then stores the status that it had there
    /// (`Event_queue::get_top_for_execution_if_time` in MySQL and MariaDB). An event that is
    /// disabled in between shows as ENABLED, but is never scheduled again. So the status is read
    /// again when the scheduler is idle. The test is
    /// `an_event_that_is_due_during_the_block_runs_again` in `tests/cases/cutover_block/events.rs`.
    pub(crate) async fn disable_events(
        &self,
        session: &mut Inspector,
        restrictions: &[Restriction],
    ) -> Result<()> {
        let is_event = |it: &&Restriction| matches!(it, Restriction::DisabledEvent { .. });
        let events: Vec<_> = restrictions.iter().filter(is_event).cloned().collect();
        if !events.iter().any(|it| self.needs(Change::Impose, it)) {
            return Ok(());
        }

        self.switch_events(session, &events, Change::Impose).await?;
        activity::await_idle_scheduler(session).await?;

        Self::read(session, &events, &[])
            .await?
            .switch_events(session, &events, Change::Impose)
            .await
    }

    async fn switch_events(
        &self,
        session: &mut Inspector,
        restrictions: &[Restriction],
        change: Change,
    ) -> Result<()> {
        let verb = if change == Change::Impose { "DISABLE" } else { "ENABLE" };
        let mut statements = Vec::new();
        for restriction in restrictions.iter().filter(|it| self.needs(change, it)) {
            if let Restriction::DisabledEvent { name, definer, .. } = restriction
                && let Some(event) = self.events.get(name)
            {
                let sql = format!(
                    "ALTER DEFINER = {} EVENT {name} {verb}",
                    quote_account(&parse_account(definer))
                );

                // ALTER EVENT stores the session's charset and collation in the event, so the
                // session takes those that the event has. A statement with non-ASCII characters
                // must be sent as utf8mb4, because only ASCII reads the same in all charsets.
                // `events_are_stopped_and_run_again` in `tests/cases/cutover_block/events.rs`
                // checks that an event keeps its charset and collation.
                let charset = literal(if sql.is_ascii() { &event.charset } else { "utf8mb4" });
                let collation = literal(&event.collation);
                statements.push(format!(
                    "SET character_set_client = {charset}, collation_connection = {collation}"
                ));
                statements.push(sql);
            }
        }

        if statements.is_empty() {
            return Ok(());
        }

        let outcome = change_without_binlog(session, &statements).await;
        let restored = session.execute("SET NAMES utf8mb4").await;
        // The session's charset is restored even if a statement has failed.
        Ok(outcome.and(restored).map_err(BlockProblem::refused("change the status of an event"))?)
    }
}

pub(crate) fn locked_accounts<'a>(
    restrictions: impl IntoIterator<Item = &'a Restriction>,
) -> impl Iterator<Item = &'a Account> {
    restrictions.into_iter().filter_map(|restriction| {
        if let Restriction::LockedAccount(account) = restriction { Some(account) } else { None }
    })
}

/// Every account, with whether it is locked. It takes one query, because it runs during the outage.
/// `None`: the user may not read them.
async fn locks(server: &mut Inspector) -> dm_mysql::Result<Option<Vec<(Account, bool)>>> {
    let sql = match server.facts().flavor {
        Flavor::MySql | Flavor::MariaDb if !has_account_locks(server.facts()) => {
            "SELECT user, host, 'N' FROM mysql.user"
        }
        Flavor::MySql => "SELECT user, host, account_locked FROM mysql.user",
        // A role has no host.
        Flavor::MariaDb => {
            "SELECT user, host, JSON_EXTRACT(priv, '$.account_locked') FROM mysql.global_priv \
             WHERE host <> '' OR JSON_EXTRACT(priv, '$.is_role') IS NULL"
        }
    };

    let account = |[user, host, locked]: [String; 3]| {
        (Account { user, host }, locked == "Y" || locked == "true")
    };

    Ok(rows_if_allowed(server, sql).await?.map(|found| found.into_iter().map(account).collect()))
}

/// Whether the server has `ALTER USER IF EXISTS … ACCOUNT LOCK`.
pub(crate) fn has_account_locks(facts: &ServerFacts) -> bool {
    match facts.flavor {
        Flavor::MySql => facts.version_number >= (5, 7, 8),
        Flavor::MariaDb => facts.version_number >= (10, 4, 2),
    }
}

/// Runs `statements` with `sql_log_bin` off, so that the source's replicas do not get them. If DM's
/// user may not set that variable, they are logged, and the assessment has warned of it.
async fn change_without_binlog(
    session: &mut Inspector,
    statements: &[String],
) -> dm_mysql::Result<()> {
    let sql = "SET @dm_log_bin = @@sql_log_bin, sql_log_bin = 0";
    let is_unlogged = session.try_execute(sql, "switch the session's binlog off").await?.is_none();
    let mut outcome = Ok(());
    for sql in statements {
        outcome = session.change(sql).await;
        if outcome.is_err() {
            break;
        }
    }

    if is_unlogged {
        outcome.and(session.execute("SET sql_log_bin = @dm_log_bin").await)
    } else {
        outcome
    }
}

/// Restarts the event scheduler after `super_read_only` was switched off.
///
/// Under `super_read_only`, MySQL 8's scheduler thread exits when an event is due, while
/// `event_scheduler` stays ON. The server starts another when `super_read_only` is switched off,
/// but not before 8.0.26, and not if the old thread is still exiting. Setting `event_scheduler` to
/// OFF waits for that thread. OFF and ON are one statement, so that a lost connection cannot leave
/// the scheduler off. The test is `events_are_stopped_and_run_again` in
/// `tests/cases/cutover_block/events.rs`.
async fn restart_scheduler(session: &mut Inspector) -> Result<()> {
    if session.is_on("event_scheduler").await? {
        let sql = "SET GLOBAL event_scheduler = OFF, GLOBAL event_scheduler = ON";
        session.change(sql).await.map_err(BlockProblem::refused("restart the event scheduler"))?;
    }
    Ok(())
}
