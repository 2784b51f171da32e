//! The checklist's item Writers: plans the write block of each source, and what must be lifted in
//! the target. It changes nothing.

mod administrators;
mod events;
mod logging;
mod members;
mod option;

use std::collections::BTreeSet;

use dm_cutover_machine::{
    checklist::{Finding, Item, Severity, Topic},
    options::BlockKind,
    plan::{Restriction, WriteBlock},
};
use dm_cutover_rules::writers::{Class, Footprint, ServerSession, Situation};
use dm_model::{human::short_list, server::check::Requirement};
use dm_mysql::{inspector::Inspector, replica_status::ReplicaLag};
use tokio::time::sleep;

use self::{
    administrators::UnlockedAdministrators, events::Events, members::Group, option::BlockOption,
};
use crate::{
    Inventory, Migration, Result, Source,
    write_block::{
        activity,
        problem::BlockProblem,
        restriction::{Change, State, has_account_locks, locked_accounts},
        server_info::{self, ServerInfo, connect_all},
        user::User,
        write_log::summary,
    },
};

/// The result of [`assess`].
#[derive(Debug)]
pub struct Assessment {
    /// [`Topic::Writers`].
    pub item: Item,
    /// One for each source. They must not be imposed if `item` has a fatal finding.
    pub blocks: Vec<WriteBlock>,
    /// The IDs of the sessions that the blocks would end.
    to_kill: BTreeSet<u64>,
}

impl Assessment {
    /// A warning about the sessions that the block would end, and that do not come through a proxy.
    ///
    /// `proxied` has the connection IDs of the proxies' sessions, and must have been listed after
    /// the assessment. The process list is read again here. A session that is in both process lists
    /// existed while the proxies listed theirs, so if it is not in `proxied`, it bypasses them.
    ///
    /// # Errors
    /// The source does not answer.
    pub async fn bypassers(
        &self,
        migration: &Migration,
        proxied: &BTreeSet<u64>,
    ) -> Result<Option<Finding>> {
        let [source] = &migration.sources[..] else { return Ok(None) };
        let mut sessions = activity::sessions(source, &mut source.connect().await?).await?;
        sessions.retain(|it| self.to_kill.contains(&it.id) && !proxied.contains(&it.id));
        let problem =
            BlockProblem::Bypassing { side: source.side(), sessions: short_list(&sessions) };
        Ok((!sessions.is_empty()).then(|| problem.to_finding(Severity::Warning)))
    }
}

/// What the plan for one server depends on.
struct ServerContext<'a> {
    migration: &'a Migration,
    source: &'a Source,
    server_info: &'a ServerInfo,
    situation: Situation<'a>,
    user: User,
    state: State,
    events: Events,
    has_other_primary: bool,
}

/// Finds out who writes to each source, and plans the block that the options ask for, or else the
/// best one. `starts_reverse`: a reverse task will write to the source, so `super_read_only` does
/// not last.
///
/// # Errors
/// A server does not answer. Everything else is a finding.
pub async fn assess(
    migration: &Migration,
    inventory: &Inventory,
    starts_reverse: bool,
) -> Result<Assessment> {
    let shards = inventory.source_tables().into_iter();
    let tables: Vec<_> = shards.map(|(_, shard)| (shard.source_idx, &shard.name)).collect();
    let mut servers = connect_all(migration).await?;
    let server_infos = ServerInfo::read(migration, &mut servers, &tables).await?;

    let mut blocks = Vec::<WriteBlock>::new();
    let mut summaries = Vec::new();
    let mut findings = Vec::new();
    let mut administrators = Vec::new();
    let mut to_kill = BTreeSet::new();

    for ((source, server), server_info) in
        migration.sources.iter().zip(&mut servers).zip(&server_infos)
    {
        let own = tables.iter().filter(|(idx, _)| *idx == blocks.len());
        let databases = own.map(|(_, table)| table.schema.as_str()).collect();
        findings.extend(Box::pin(logging::findings(migration, source, server, &databases)).await?);

        // If several sources are the same server, the block of the first has all restrictions, and
        // the others get an empty one.
        if let Some(first) = server_info.source_idxs.first().and_then(|idx| blocks.get(*idx)) {
            let source = source.id().clone();
            let kind = first.kind;
            blocks.push(WriteBlock { source, kind, restrictions: Vec::new(), writers: Vec::new() });
            continue;
        }

        let sessions = sessions(source, server, server_info).await?;
        let state = State::read(server, &[], &[]).await?;
        let user = User::read(server, source.address(), server_info.grants.clone()).await?;
        let situation = Situation {
            footprint: &server_info.footprint,
            logins: server_info.logins(),
            sessions: &sessions,
            others: &server_info.others,
            named: &migration.options.accounts,
            keeps_super_read_only: state.super_read_only.is_some() && !starts_reverse,
            has_account_locks: has_account_locks(server.facts()),
        };

        let events = Events::plan(migration, source, server, server_info, &user).await?;
        let group = Group::read(server).await?;
        let has_other_primary = group.as_ref().is_some_and(Group::has_other_primary)
            || activity::has_other_primary(server).await?;
        let context = ServerContext {
            migration,
            source,
            server_info,
            situation,
            user,
            state,
            events,
            has_other_primary,
        };
        let option = match migration.options.block {
            Some(kind) => BlockOption::plan(&context, kind),
            None => BlockOption::plan(&context, BlockKind::Accounts)
                .or_better(BlockOption::plan(&context, BlockKind::Server)),
        };

        summaries.push(option.summary(&context));
        to_kill.extend(sessions.iter().filter(|it| option.ends(&context, it)).map(|it| it.id));
        administrators
            .extend(Box::pin(UnlockedAdministrators::find(&context, &option, server)).await?);
        let open_members = members::findings(source, server, group.as_ref(), &option);
        findings.extend(Box::pin(open_members).await?);
        findings.extend(option.findings.into_iter().chain(context.events.findings));
        findings.extend(lasting_problems(migration, source, server).await?);

        blocks.push(option.block);
    }

    findings.extend(UnlockedAdministrators::findings(administrators, migration, &server_infos));
    findings.extend(unknown_accounts(migration, &server_infos));

    Ok(Assessment {
        item: Item::new(Topic::Writers, summaries.join(" "), findings),
        blocks,
        to_kill,
    })
}

/// Finds the restrictions that keep the application from writing to the target, and that the
/// cutover must lift.
///
/// `inherited` has the restrictions that earlier cutovers have imposed on this server. The result
/// has those that are still in force, and `read_only` or `super_read_only` if it is on, whoever has
/// set it. The findings name the privileges that DM lacks to lift them.
///
/// # Errors
/// The target does not answer, or DM's user may not read its accounts although `inherited` has
/// some.
pub async fn assess_target(
    migration: &Migration,
    mut inherited: Vec<Restriction>,
) -> Result<(Vec<Restriction>, Vec<Finding>)> {
    let mut target = migration.connect_target().await?;
    let state = State::read(&mut target, &inherited, &[]).await?;
    inherited.retain(|it| !matches!(it, Restriction::ReadOnly | Restriction::SuperReadOnly));
    inherited.extend([Restriction::ReadOnly, Restriction::SuperReadOnly]);

    // Disabled events are always kept, because their status proves nothing: an event may be hidden
    // from DM's user, or not be scheduled although it shows as ENABLED.
    inherited.retain(|restriction| match restriction {
        Restriction::DisabledEvent { .. } => true,
        Restriction::LockedAccount(_) | Restriction::ReadOnly | Restriction::SuperReadOnly => {
            state.needs(Change::Lift, restriction)
        }
    });

    let mut logins = Vec::new();
    if locked_accounts(&inherited).next().is_some() {
        logins =
            server_info::logins(&mut target, &Footprint::default(), &[]).await?.unwrap_or_default();
    }

    let grants = target.grants().await?;
    let user = User::read(&mut target, migration.target_address(), grants).await?;
    let missing = user.missing_for(&inherited, &logins);
    let finding = user.finding(
        &missing,
        migration.target_side().to_string(),
        "let the application write".to_owned(),
    );

    Ok((inherited, finding.into_iter().collect::<Vec<_>>()))
}

/// The finding about the names in `--accounts` that no source has.
fn unknown_accounts(migration: &Migration, server_infos: &[ServerInfo]) -> Option<Finding> {
    let is_unknown = |name: &&String| {
        server_infos
            .iter()
            .all(|server_info| server_info.logins.is_some() && !has_account(server_info, name))
    };
    let names = short_list(migration.options.accounts.iter().filter(is_unknown));

    (migration.options.block != Some(BlockKind::External) && !names.is_empty())
        .then(|| BlockProblem::UnknownAccounts { names }.to_finding(Severity::Fatal))
}

fn has_account(server_info: &ServerInfo, name: &str) -> bool {
    server_info.logins().iter().any(|it| it.class != Class::System && it.has_name(name))
}

/// The sessions of the source, without those that are probably DM's own.
///
/// The application may share DM's user. DM's own sessions have a migrated database as their default
/// only briefly, so such a session counts as the application's if it still exists after a pause. If
/// the server is also the target, DM's sessions last, and none of them counts.
async fn sessions(
    source: &Source,
    server: &mut Inspector,
    server_info: &ServerInfo,
) -> Result<Vec<ServerSession>> {
    let is_own = |session: &ServerSession| {
        session.uses(&server_info.footprint)
            && session.writers(server_info.logins()).iter().any(|login| login.class == Class::Own)
    };

    let mut sessions = activity::sessions(source, server).await?;
    let is_application = |session: &ServerSession| {
        session.writers(server_info.logins()).iter().any(|login| login.class == Class::Application)
    };
    let unidentified = sessions
        .iter_mut()
        .filter(|it| it.uses(&server_info.footprint) && !is_application(it))
        .collect();
    activity::identify(source, server, unidentified).await?;

    if server_info.is_target {
        sessions.retain(|it| !is_own(it));
    } else if sessions.iter().any(is_own) {
        sleep(activity::GRACE_PERIOD).await;
        let later = activity::sessions(source, server).await?;
        sessions
            .retain(|session| !is_own(session) || later.iter().any(|later| later.id == session.id));
    }

    Ok(sessions)
}

/// What would fail or blind the block of any kind, and does not pass by itself.
async fn lasting_problems(
    migration: &Migration,
    source: &Source,
    server: &mut Inspector,
) -> Result<Vec<Finding>> {
    let side = || source.side();
    let mut problems: Vec<BlockProblem> = Vec::new();
    if !server.facts().is_tidb
        && let Some(violation) = Requirement::Binlog.check(server.facts())
    {
        problems.push(BlockProblem::Setting { side: side(), violation });
    }

    // Mere lag is normal while the application writes.
    let stuck = server.replica_lag().await?.filter(|it| !matches!(it, ReplicaLag::Behind { .. }));
    problems.extend(stuck.map(|lag| BlockProblem::Lagging { side: side(), lag }));

    let prepared = activity::transactions(source, server)
        .await?
        .into_iter()
        .filter(activity::is_detached)
        .collect();
    problems.extend(activity::await_end(migration, source, server, prepared).await?);

    let mut findings: Vec<_> = problems.iter().map(|it| it.to_finding(Severity::Fatal)).collect();
    if server.facts().is_tidb
        && let Some(reason) = summary::obstacle(server).await?
    {
        let unseen = BlockProblem::Unseen { side: side(), reason: reason.to_owned() };
        findings.push(unseen.to_finding(Severity::NotChecked));
    }

    Ok(findings)
}
