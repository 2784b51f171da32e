//! The item Proxies: whether every session of every dm-proxy can continue on the target. A proxy
//! rewrites no statement, and moves a client session as a whole.
//!
//! A session that would lose TLS can begin after the checklist. So the proxies report such
//! sessions again once they have paused all sessions, and `require_tls` fails the cutover unless
//! the finding was accepted for that user name. There is no flag that allows plaintext, because it
//! would do so for all accounts at once.

mod exposure;
mod problem;
mod unmigrated;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use dm_cutover_machine::{
    Options,
    checklist::{Finding, Item, Severity, Topic},
    options::BlockKind,
    plan::Account,
};
use dm_model::{TableName, command, human::short_list};
use dm_proto::proxy::{Census, ClientSession};

use self::{
    problem::{Obstacle, ProxyProblem},
    unmigrated::Unmigrated,
};
use crate::{
    Failure, Inventory, Migration, Result,
    checklist::{ObjectUpdate, settings::charsets},
};

/// `proxies` has the name of each attached proxy, and its census or why there is none. `own_locks`
/// are the accounts that DM has locked in the target and will unlock. The cutover applies `update`
/// before it tries the sessions again. `None`: the task has no proxy.
///
/// # Errors
/// The source does not answer.
pub async fn review_proxies(
    migration: &Migration,
    inventory: &Inventory,
    own_locks: &[Account],
    update: &ObjectUpdate,
    proxies: &[(String, std::result::Result<Census, String>)],
) -> Result<Option<Item>> {
    let Some(source) = migration.sources.first() else { return Ok(None) };
    if proxies.is_empty() {
        return Ok(None);
    }

    let mut findings: Vec<_> =
        refusals(migration, inventory).map(|it| Finding::new(Severity::Fatal, &it)).collect();
    let mut sessions = Vec::new();

    for (name, census) in proxies {
        match census {
            Ok(census) => sessions.extend(&census.sessions),
            Err(reason) => findings.push(
                Finding::new(
                    Severity::Fatal,
                    &ProxyProblem::Silent { name: name.clone(), reason: reason.clone() },
                )
                .with_command(command!("dmctl offline-member --proxy --name {}", name).to_string()),
            ),
        }
    }

    findings.extend(Box::pin(exposure::review(migration, source, proxies)).await?);
    findings
        .extend(Box::pin(charsets::review_proxied(migration, inventory, source, proxies)).await?);

    // A finding names only its first few sessions, so those that have been pinned longest come
    // first.
    sessions.sort_by_key(|it| Reverse(it.pinned_ms));
    let unmigrated = Unmigrated::read(source).await?;
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    let mut n_movable = 0;
    let mut n_awaiting_unlock = 0;
    let mut n_awaiting_object = 0;

    for session in &sessions {
        // The cutover itself removes these two obstacles: it creates the missing view or routine,
        // and it unlocks the account.
        let awaits_object = update.created().any(|name| is_refused_for(session, name));
        let awaits_unlock =
            session.login_locked && own_locks.iter().any(|it| it.user == session.user);
        let obstacles = [
            unmigrated.used_by(session).map(Obstacle::StaysBehind),
            if awaits_unlock { None } else { login(session) },
            if awaits_object { None } else { pin(session, &migration.options) },
        ];
        if obstacles.iter().all(Option::is_none) && !session.loses_tls {
            n_movable += 1;
            n_awaiting_unlock += usize::from(awaits_unlock);
            n_awaiting_object += usize::from(awaits_object);
        }

        obstacles.into_iter().flatten().for_each(|it| groups.entry(it).or_default().push(*session));
    }

    findings.extend(groups.into_iter().map(|(obstacle, sessions)| finding(obstacle, &sessions)));
    findings.extend(lost_tls(sessions.iter().copied()));

    let names = short_list(proxies.iter().map(|(name, _)| name));
    if sessions.is_empty() {
        if proxies.iter().any(|(_, census)| census.is_ok()) {
            findings.push(Finding::new(Severity::NotChecked, &ProxyProblem::Unused));
        }
        return Ok(Some(Item::new(
            Topic::Proxies,
            format!("dm-proxy {names}: no session was tried."),
            findings,
        )));
    }

    let mut summary =
        format!("dm-proxy {names}: {n_movable} of {} sessions can move.", sessions.len());
    if n_awaiting_unlock > 0 {
        summary += &format!(
            " For {n_awaiting_unlock}, only the password was tried: DM unlocks the account after \
             the commit point."
        );
    }

    if n_awaiting_object > 0 {
        summary += &format!(
            " For {n_awaiting_object}, the prepared statements are tried once the cutover has \
             created their views and routines."
        );
    }

    Ok(Some(Item::new(Topic::Proxies, summary, findings)))
}

/// Checks `sessions`, which may have begun after the checklist.
///
/// # Errors
/// One would lose TLS, and no operator has accepted that for its user name.
pub fn require_tls(options: &Options, sessions: &[ClientSession]) -> Result<()> {
    let mut findings = lost_tls(sessions.iter());
    findings.retain(|finding| !finding.is_among(&options.accepted));
    Failure::unless_empty(findings)
}

/// One finding for each user name, so that its id does not depend on who else is connected.
fn lost_tls<'a>(sessions: impl Iterator<Item = &'a ClientSession>) -> Vec<Finding> {
    let mut by_user = BTreeMap::<_, Vec<_>>::new();
    for session in sessions.filter(|session| session.loses_tls) {
        by_user.entry(&session.user).or_default().push(session);
    }
    by_user.values().map(|sessions| finding(Obstacle::Plaintext, sessions)).collect()
}

fn finding(obstacle: Obstacle, sessions: &[&ClientSession]) -> Finding {
    let name = |ClientSession { user, address, connection, .. }: &ClientSession| {
        format!("{user:.100} from {address:.100} (connection {connection})")
    };

    // Connections come and go, so the operator accepts the obstacle for these accounts.
    let values: Vec<_> =
        sessions.iter().map(|session| format!("{} {obstacle}", session.user)).collect();
    let sessions = short_list(sessions.iter().copied().map(name));
    Finding::new(obstacle.severity(), &ProxyProblem::Sessions { obstacle, sessions }).about(values)
}

/// What rules proxies out, whatever their sessions do.
fn refusals(migration: &Migration, inventory: &Inventory) -> impl Iterator<Item = ProxyProblem> {
    let (merged, single): (Vec<_>, Vec<_>) =
        inventory.tables.values().partition(|it| it.shards.len() > 1);
    let routes =
        single.iter().flat_map(|table| table.shards.iter().map(|shard| (&shard.name, &table.name)));
    let renamed = routes.filter(|(from, to)| inventory.key(from) != inventory.key(to));
    let renamed = short_list(renamed.map(|(from, to)| format!("{from} to {to}")));
    let copied = inventory.copies.iter().map(|(target, _)| target);
    let merged =
        short_list(merged.iter().map(|it| &it.name).chain(copied).collect::<BTreeSet<_>>());

    [
        (migration.sources.len() > 1).then_some(ProxyProblem::SeveralSources),
        (!merged.is_empty()).then_some(ProxyProblem::Merged { tables: merged }),
        (!renamed.is_empty()).then_some(ProxyProblem::Renamed { tables: renamed }),
        (migration.options.block == Some(BlockKind::External)).then_some(ProxyProblem::Unblocked),
    ]
    .into_iter()
    .flatten()
}

/// Why the proxy could not log in to the target for this session.
fn login(session: &ClientSession) -> Option<Obstacle> {
    let reason = if session.login_locked { "the account is locked" } else { &session.login_error };
    (!reason.is_empty()).then(|| Obstacle::Login(reason.to_owned()))
}

/// Whether the target has refused a prepared statement because it lacks `object`. In every
/// language, the messages of errors 1146 and 1305 have the qualified name as a word of its own.
fn is_refused_for(session: &ClientSession, object: &TableName) -> bool {
    let message = [": error 1146: ", ": error 1305: "]
        .into_iter()
        .find_map(|code| session.pin.split_once(code));
    message.is_some_and(|(_, message)| {
        let name = format!(" {}.{} ", object.schema, object.table).to_lowercase();
        format!(" {message} ").replace('\'', " ").to_lowercase().contains(&name)
    })
}

/// The obstacle if the session is pinned. The proxy has already waited for ordinary commands and
/// transactions to end before it has reported that.
fn pin(session: &ClientSession, options: &Options) -> Option<Obstacle> {
    let reason = session.pin.clone();
    if reason.is_empty() {
        None
    } else if options.proxies.closes_pinned {
        Some(Obstacle::Closed(reason))
    } else if session.idle_transaction {
        Some(Obstacle::IdleTransaction)
    } else if session.pin_transient {
        Some(Obstacle::Busy(reason))
    } else {
        Some(Obstacle::Pinned(reason))
    }
}
