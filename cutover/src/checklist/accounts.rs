//! The item Accounts, and the scripts that create the accounts in the target.
//!
//! An account *uses* the migrated databases if it was granted privileges on them, if it is the DEFINER of a migrated
//! object, or if `--accounts` names it. With only global privileges it must have a session in one of them.

mod catalog;

use std::collections::BTreeSet;

use dm_cutover_machine::{
    checklist::{Finding, Item, Severity, Topic},
    plan,
};
use dm_cutover_rules::{
    account::{self, Account, Destination, Fault, Reach, Scripts},
    writes::Scope as _,
};
use dm_model::{
    Product,
    human::{plural, short_list, short_list_of_clauses},
    privilege::{Databases, Duty},
};
use dm_mysql::{ServerFacts, inspector::Inspector};
use dm_rules::block_allow::is_system_schema;

use crate::{
    Address, Migration, Result, Source,
    checklist::{
        objects::{Objects, current_user},
        problem::{ChecklistProblem, reason},
        script_command,
    },
};

pub(crate) async fn review(
    migration: &Migration,
    objects: &Objects,
    own_locks: &[plan::Account],
) -> Result<(Item, Scripts)> {
    let (mut findings, mut scripts, mut faults) = (Vec::new(), Scripts::default(), Vec::new());
    let (mut checked, mut unchecked, mut has_application) = (BTreeSet::new(), BTreeSet::new(), false);
    let mut target = migration.connect_target().await?;
    let plugins = catalog::plugins(&mut target).await?;
    let has_partial_revokes = target.is_on("partial_revokes").await?;
    let mut destination = Destination {
        product: target.facts().product(),
        is_foreign: false,
        plugins,
        has_partial_revokes,
        refused: objects.refused_names(),
    };
    let in_target = read(&mut target, &migration.target_address(), "the target".to_owned(), &mut findings).await?;
    for (source, routes) in migration.sources.iter().zip(&objects.routes) {
        let mut server = source.connect().await?;
        let Some(mut all) = read(&mut server, &source.address(), source.side().to_string(), &mut findings).await?
        else {
            continue;
        };
        destination.is_foreign = is_foreign(server.facts(), target.facts());
        let sessions: Vec<(String, Option<String>)> =
            server.query("SELECT user, db FROM information_schema.processlist").await?;
        let own = current_user(&mut server).await?;
        let is_named = |it: &Account| {
            migration
                .options
                .accounts
                .iter()
                .any(|name| *name == it.user || *name == format!("{}@{}", it.user, it.host))
        };
        let is_definer = |it: &Account| objects.definers.contains(&it.name());
        all.retain(|it| is_named(it) || is_definer(it) || (it.user != "root" && it.name() != own));
        for account in &all {
            let has_session = |(user, db): &(String, Option<String>)| {
                *user == account.user && db.as_ref().is_some_and(|db| routes.databases.contains_key(db))
            };
            let is_candidate = account.can_log_in() && account.user != "root" && account.name() != own;
            let reach = if is_candidate { account.reach(&all, routes) } else { Reach::None };
            let logs_in = match reach {
                // The operator may have locked it to stop the application.
                _ if is_named(account) => !account.host.is_empty(),
                Reach::Granted => true,
                Reach::Global => sessions.iter().any(has_session),
                Reach::None => false,
            };
            let Some(in_target) = in_target.as_ref().filter(|_| logs_in || is_definer(account)) else {
                let is_absent = in_target.as_ref().is_some_and(|it| account.counterpart(it).is_none());
                unchecked.extend((reach == Reach::Global && is_absent).then(|| account.name()));
                continue;
            };
            checked.insert(account.name());
            has_application |= logs_in;
            let other = account.counterpart(in_target);
            let is_own_lock =
                other.is_some_and(|it| own_locks.iter().any(|own| own.user == it.user && own.host == it.host));
            let login = account.login_fault(other, &destination);
            let login = login.filter(|it| logs_in && !(is_own_lock && matches!(it, Fault::Locked(_))));
            for fault in account.access_fault(&all, routes, in_target, &destination).into_iter().chain(login) {
                let fault = (account.name(), fault);
                faults.extend((!faults.contains(&fault)).then_some(fault));
            }
        }
        // A second root with fewer privileges would take the connections of the target's own.
        let is_in_target = |it: &Account| in_target.as_ref().is_none_or(|all| it.counterpart(all).is_some());
        all.retain(|it| it.user != "root" || !is_in_target(it));
        scripts.add(&all, &destination, routes, &objects.missing_names(), &objects.definers);
    }
    findings.extend(describe(migration, faults, &destination, &scripts));
    let mut summary = match checked.len() {
        _ if findings.iter().any(|it| it.severity == Severity::NotChecked) => {
            "Not all accounts can be read.".to_owned()
        }
        0 => "No account but root and DM's own is known to use the migrated databases.".to_owned(),
        n_accounts => format!("Checked {} with access to the migrated databases.", plural(n_accounts, "account")),
    };
    if !unchecked.is_empty() {
        let accounts = short_list(unchecked);
        match has_application {
            true => {
                summary += &format!(" The target lacks {accounts}, with only global privileges and no session in them.")
            }
            false => findings.push(ChecklistProblem::UnknownApplication { accounts }.finding(Severity::NotChecked)),
        }
    }
    Ok((Item::new(Topic::Accounts, summary, findings), scripts))
}

/// The `mysql_native_password` hashes in `source` that a dm-proxy may get, each with its user name. Empty if DM may not
/// read the accounts.
///
/// # Errors
/// The source does not answer.
pub async fn application_hashes(migration: &Migration, source: &Source) -> Result<Vec<(String, String)>> {
    let mut server = source.connect().await?;
    let all = match catalog::accounts(&mut server).await {
        Err(error) if error.number().is_some() => return Ok(Vec::new()),
        accounts => accounts?,
    };
    let mut databases = Vec::new();
    let name = |bytes: &&[u8]| String::from_utf8_lossy(bytes).into_owned();
    server.read_rows("SHOW DATABASES", |row| databases.extend(row.iter().flatten().map(name))).await?;
    databases.retain(|database: &String| !is_system_schema(database) && source.has_schema(database));
    Ok(account::application_hashes(&all, &databases, &[&source.config.from.user, &migration.target.user]))
}

/// `None`, with a finding, if the server refuses.
async fn read(
    server: &mut Inspector,
    address: &Address,
    name: String,
    findings: &mut Vec<Finding>,
) -> Result<Option<Vec<Account>>> {
    match catalog::accounts(server).await {
        Err(error) if error.number().is_some() => {
            let grants = server.grants().await?.statements_for(&[Duty::ReadAccounts], &Databases::default());
            let problem = ChecklistProblem::HiddenAccounts { server: name, reason: reason(&error) };
            findings.push(problem.with_sql(Severity::NotChecked, address, grants));
            Ok(None)
        }
        accounts => Ok(Some(accounts?)),
    }
}

/// MySQL 5.7 knows neither the roles nor the password policies of later versions.
fn is_foreign(source: &ServerFacts, target: &ServerFacts) -> bool {
    let is_downgrade = target.product() == Product::MySql && source.is_at_least(8, 0) && !target.is_at_least(8, 0);
    source.flavor != target.flavor || is_downgrade
}

/// One finding for each kind of fault, in the order in which their commands must run.
fn describe(
    migration: &Migration,
    faults: Vec<(String, Fault)>,
    destination: &Destination,
    scripts: &Scripts,
) -> Vec<Finding> {
    let [mut missing, mut locked, mut passwords, mut changed, mut on_columns] = [const { Vec::new() }; 5];
    let mut plugins = Vec::new();
    for (account, fault) in faults {
        match fault {
            Fault::Missing => missing.push(format!("the account {account}")),
            Fault::LacksPrivileges(privileges) => missing.push(format!("{privileges} for {account}")),
            Fault::OnlyOnColumns(privileges) => on_columns.push(format!("{privileges} for {account}")),
            Fault::Locked(name) => locked.push(name),
            Fault::NeedsPassword(name) => passwords.push(name),
            Fault::UnusablePlugin { name, plugin } => plugins.push((name, plugin)),
            Fault::OtherPassword(name) => changed.push(name),
        }
    }
    let set_password = |name: &String| format!("{};", destination.set_password(name));
    let (target, mut findings) = (migration.target_address(), Vec::new());
    if !missing.is_empty() {
        let names = if scripts.object_grants.is_empty() { &["accounts"][..] } else { &["accounts", "object-grants"] };
        findings.push(
            ChecklistProblem::MissingAccess { what: short_list_of_clauses(missing) }
                .blocks([script_command(migration, names)]),
        );
    }
    if !on_columns.is_empty() {
        findings.push(ChecklistProblem::ColumnPrivileges { privileges: short_list_of_clauses(on_columns) }.blocks([]));
    }
    if !passwords.is_empty() {
        let problem = ChecklistProblem::NeedsPassword { accounts: short_list(&passwords) };
        findings.push(problem.blocks_until(&target, passwords.iter().map(set_password)));
    }
    if !plugins.is_empty() {
        let accounts = short_list(plugins.iter().map(|(name, plugin)| format!("{name} ({plugin})")));
        findings.push(
            ChecklistProblem::UnusablePlugin { accounts }
                .blocks_until(&target, plugins.iter().map(|(name, _)| set_password(name))),
        );
    }
    if !locked.is_empty() {
        let commands = locked.iter().map(|name| format!("ALTER USER {name} ACCOUNT UNLOCK;"));
        findings.push(ChecklistProblem::Locked { accounts: short_list(&locked) }.blocks_until(&target, commands));
    }
    if !changed.is_empty() {
        findings.push(ChecklistProblem::OtherPassword { accounts: short_list(changed) }.finding(Severity::Warning));
    }
    findings
}
