//! The item Proxies: whether every session of every dm-proxy can continue on the target. A proxy rewrites no statement, and
//! moves a session as a whole.

mod exposure;
mod problem;
mod remainder;

use std::{cmp::Reverse, collections::BTreeMap};

use dm_cutover_machine::{
    Options,
    checklist::{Finding, Item, Severity, Topic},
    options::BlockKind,
    plan::Account,
};
use dm_model::{human::short_list, shell_word};
use dm_proto::proxy::{Census, ClientSession};

use self::{
    problem::{Obstacle, ProxyProblem},
    remainder::Remainder,
};
use crate::{Inventory, Migration, Result};

/// `proxies` has the name of each attached proxy, and its census or why there is none. `own_locks` are the accounts that DM
/// has locked in the target and will unlock. `None`: the task has no proxy.
///
/// # Errors
/// The source does not answer.
pub async fn review_proxies(
    migration: &Migration,
    inventory: &Inventory,
    own_locks: &[Account],
    proxies: &[(String, std::result::Result<Census, String>)],
) -> Result<Option<Item>> {
    let Some(source) = migration.sources.first().filter(|_| !proxies.is_empty()) else { return Ok(None) };
    let mut findings: Vec<_> = refusals(migration, inventory).map(|it| Finding::new(Severity::Fatal, &it)).collect();
    let mut sessions = Vec::new();
    for (name, census) in proxies {
        match census {
            Ok(census) => sessions.extend(&census.sessions),
            Err(reason) => findings.push(
                Finding::new(Severity::Fatal, &ProxyProblem::Silent { name: name.clone(), reason: reason.clone() })
                    .with_command(format!("dmctl offline-member --proxy --name {}", shell_word(name))),
            ),
        }
    }
    findings.extend(Box::pin(exposure::review(migration, source, proxies)).await?);
    // Only the first few of a finding are named.
    sessions.sort_by_key(|it| Reverse(it.pinned_ms));
    let remainder = Remainder::read(source).await?;
    let (mut groups, mut n_movable, mut n_untried) = (BTreeMap::<_, Vec<_>>::new(), 0, 0);
    for session in &sessions {
        let awaits_unlock = session.login_locked && own_locks.iter().any(|it| it.user == session.user);
        let obstacles = [
            remainder.used_by(session).map(Obstacle::StaysBehind),
            login(session).filter(|_| !awaits_unlock),
            pin(session, &migration.options),
        ];
        if obstacles.iter().all(Option::is_none) {
            n_movable += 1;
            n_untried += usize::from(awaits_unlock);
        }
        obstacles.into_iter().flatten().for_each(|it| groups.entry(it).or_default().push(*session));
    }
    findings.extend(groups.into_iter().map(|(obstacle, sessions)| {
        let name =
            |it: &ClientSession| format!("{:.100} from {:.100} (connection {})", it.user, it.address, it.connection);
        // Connections come and go, so the operator accepts the obstacle for these accounts.
        let values: Vec<String> = sessions.iter().map(|it| format!("{} {obstacle}", it.user)).collect();
        let sessions = short_list(sessions.into_iter().map(name));
        Finding::new(obstacle.severity(), &ProxyProblem::Sessions { obstacle, sessions }).about(values)
    }));
    let names = short_list(proxies.iter().map(|(name, _)| name));
    if sessions.is_empty() {
        if proxies.iter().any(|(_, census)| census.is_ok()) {
            findings.push(Finding::new(Severity::NotChecked, &ProxyProblem::Unused));
        }
        return Ok(Some(Item::new(Topic::Proxies, format!("dm-proxy {names}: no session was tried."), findings)));
    }
    let mut summary = format!("dm-proxy {names}: {n_movable} of {} sessions can move.", sessions.len());
    if n_untried > 0 {
        summary +=
            &format!(" For {n_untried}, only the password was tried: DM unlocks the account after the commit point.");
    }
    Ok(Some(Item::new(Topic::Proxies, summary, findings)))
}

/// What rules proxies out, whatever their sessions do.
fn refusals(migration: &Migration, inventory: &Inventory) -> impl Iterator<Item = ProxyProblem> {
    let (merged, single): (Vec<_>, Vec<_>) = inventory.tables.values().partition(|it| it.shards.len() > 1);
    let routes = single.iter().flat_map(|table| table.shards.iter().map(|shard| (&shard.name, &table.name)));
    let renamed = routes.filter(|(from, to)| inventory.key(from) != inventory.key(to));
    let renamed = short_list(renamed.map(|(from, to)| format!("{from} to {to}")));
    let merged = short_list(merged.iter().map(|it| &it.name));
    [
        (migration.sources.len() > 1).then_some(ProxyProblem::SeveralSources),
        (!merged.is_empty()).then_some(ProxyProblem::Merged { tables: merged }),
        (!renamed.is_empty()).then_some(ProxyProblem::Renamed { tables: renamed }),
        (migration.options.block == Some(BlockKind::External)).then_some(ProxyProblem::Unblocked),
    ]
    .into_iter()
    .flatten()
}

fn login(session: &ClientSession) -> Option<Obstacle> {
    let reason = if session.login_locked { "the account is locked" } else { &session.login_error };
    (!reason.is_empty()).then(|| Obstacle::Login(reason.to_owned()))
}

/// The proxy has already waited for ordinary commands and transactions to end.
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
