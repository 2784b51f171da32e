//! Decides for each account whether DM may change it, and collects the statements and faults.
//!
//! DM changes only accounts with its account mark, or those that `--adopt` allows it to. To align
//! an account is to make it equal to the *wanted* one, which combines what the sources have. Its
//! *counterpart* is the target's account that takes its connections. A clause is a part of a
//! fault's text, such as "it is locked". `is_return` means a rollback.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{
    Product,
    human::short_list,
    privilege::line::{GRANT_OPTION, Level},
};

use super::{
    Change, Destination, Fault, Origin, Plan, Request,
    credential::{Credential, Password},
    later_databases::{LaterDatabases, is_wildcard_for},
    privileges::Grantee,
    same_user::SameUserAccounts,
    shards::Shard,
    wanted::{self, Wanted, is_listed},
};
use crate::{
    account::{
        Account, Catalog, Class, PUBLIC, is_loopback,
        mark::Mark,
        privilege_set::{PrivilegeSet, Reader, ScopedPrivilege},
        quoted,
    },
    routes::Routes,
};

pub(super) struct Planner<'a> {
    wanted: BTreeMap<String, Wanted<'a>>,
    sources: &'a [Origin<'a>],
    shards: Vec<Shard<'a>>,
    target: &'a Destination<'a>,
    in_target: Reader<'a>,
    request: Request<'a>,
}

/// The result for one account or role.
#[derive(Default)]
struct Outcome {
    /// The statements that create or adopt the account. They precede the other changes of all
    /// accounts, which may name this one.
    acquisition: Vec<Change>,
    changes: Vec<Change>,
    faults: Vec<Fault>,
    /// Its privileges differ, possibly because those of its roles do.
    needs_roles: bool,
}

impl Outcome {
    /// DM may not or cannot align it.
    fn is_refused(&self) -> bool {
        let is_refusal = |fault: &Fault| {
            matches!(fault, Fault::Taken(_) | Fault::Unresolved(_) | Fault::Collides(_))
        };
        self.faults.iter().any(is_refusal)
    }

    fn has_changes(&self) -> bool {
        !self.acquisition.is_empty() || !self.changes.is_empty()
    }
}

impl<'a> Planner<'a> {
    /// `own_names` maps the target's migrated databases and objects to themselves.
    pub(super) fn new(
        sources: &'a [Origin<'a>],
        target: &'a Destination<'a>,
        own_names: &'a Routes,
        request: Request<'a>,
    ) -> Self {
        let knows_history =
            |catalog: &Catalog| catalog.is_mariadb() && catalog.platform.version >= (10, 3, 4);
        let has_history = knows_history(&target.catalog)
            && sources.iter().all(|source| knows_history(&source.catalog));
        let in_target = Reader { catalog: &target.catalog, routes: own_names, has_history };
        let wanted = wanted::collect(sources, target, in_target, request);
        Self { wanted, sources, shards: Shard::all_in(sources), target, in_target, request }
    }

    pub(super) fn run(&self) -> Plan {
        let mut plan = Plan::default();
        let mut outcomes = self.outcomes();

        for (name, wanted) in self.wanted.iter().filter(|(_, wanted)| wanted.logs_in) {
            let catalogs = [wanted.source.catalog, &self.target.catalog];
            if catalogs
                .iter()
                .all(|catalog| catalog.accounts_of_user(&wanted.account.user).len() == 1)
            {
                plan.unambiguous.insert(name.clone());
            }

            plan.n_accounts += 1;
            plan.users.insert(wanted.account.user.clone());
            let administrative = wanted.source.administrative(wanted.account);
            plan.administrative.extend(
                (!administrative.is_empty()).then(|| (name.clone(), short_list(administrative))),
            );
        }

        for object in self
            .in_target
            .routes
            .objects
            .values()
            .filter(|name| !self.target.tables.contains(*name))
        {
            if self.wanted.values().any(|wanted| wanted.logs_in && wanted.can_write_to(object)) {
                plan.writable.insert(object.clone());
            }
        }

        let counterparts =
            self.wanted.iter().filter_map(|(name, wanted)| self.counterpart(name, wanted));
        let known: BTreeSet<String> =
            counterparts.map(Account::name).chain([PUBLIC.to_owned()]).collect();
        for account in
            self.target.catalog.accounts.iter().filter(|account| !known.contains(&account.name()))
        {
            match self.leftover(account) {
                Some(outcome) => drop(outcomes.insert(account.name(), outcome)),
                None => plan
                    .target_only_accounts
                    .extend(self.is_target_only(account).then(|| account.name())),
            }
        }

        let diverted = self.diverted(&outcomes);
        let narrowings = self.narrowings(&outcomes);
        plan.changes
            .extend(outcomes.values().flat_map(|outcome| outcome.acquisition.iter().cloned()));

        for (name, Outcome { changes, faults, .. }) in outcomes {
            if let Some(wanted) = self.wanted.get(&name)
                && faults.contains(&Fault::NeedsPassword)
            {
                plan.passwords.insert(name.clone(), (wanted.source_idx, wanted.account.clone()));
            }

            if let Some(wanted) = self.wanted.get(&name)
                && !changes.is_empty()
            {
                plan.narrowed.extend(has_wide_grant(wanted).then(|| name.clone()));

                let is_open = wanted.logs_in && !is_listed(self.target.own_locks, wanted.account);
                plan.writers.extend((is_open && wanted.can_write()).then(|| name.clone()));
            }

            plan.unproven.extend(self.unproven(&name, &faults).map(|all| (name.clone(), all)));
            plan.changes.extend(changes);
            plan.faults.extend(faults.into_iter().map(|fault| (name.clone(), fault)));
        }

        plan.faults.extend(diverted);
        plan.faults.extend(narrowings);
        plan
    }

    /// The privileges on future databases that accounts lack in the target. An account is checked
    /// together with the roles that are active at its login, and any other role by itself. A
    /// refused account may be somebody else's, so it must not get a GRANT.
    fn narrowings(&self, outcomes: &BTreeMap<String, Outcome>) -> Vec<(String, Fault)> {
        let mut subjects = BTreeSet::new();
        for (name, wanted) in self.wanted.iter().filter(|(_, wanted)| wanted.logs_in) {
            subjects.insert(name);
            subjects.extend(wanted.roles.difference(&wanted.active_roles));
        }
        subjects.retain(|name| !outcomes.get(*name).is_some_and(Outcome::is_refused));

        let mut faults = Vec::new();
        for (name, wanted) in self.wanted.iter().filter(|(name, _)| subjects.contains(name)) {
            let is_new =
                outcomes.get(name).is_some_and(|outcome| outcome.faults.contains(&Fault::Missing));
            let existing = if is_new { None } else { self.counterpart(name, wanted) };
            let later = LaterDatabases {
                sources: self.sources,
                in_target: self.in_target,
                name: wanted.account.name(),
                existing,
                grantee: existing.map_or_else(|| name.clone(), Account::name),
            };

            let found = later.narrowings().into_iter();
            faults.extend(found.map(|narrowing| (name.clone(), Fault::Narrowed(narrowing))));
        }

        faults
    }

    /// The accounts that must be shown to share a password, for [`Plan::unproven`]. A rollback
    /// needs no proof, because it returns to the passwords that the application had.
    fn unproven(&self, name: &str, faults: &[Fault]) -> Option<Vec<Account>> {
        if self.request.is_return {
            return None;
        }

        let wanted = self.wanted.get(name)?;
        let is_read = |scoped: &ScopedPrivilege| {
            ["SELECT", "SHOW VIEW", "LOCK TABLES"].contains(&scoped.privilege)
        };
        let may_be_locked =
            wanted.account.is_among(self.request.named) || !wanted.attainable.0.iter().all(is_read);

        // The fault `Taken` already blocks, and its fix sets the password.
        let is_uncompared = faults.contains(&Fault::Uncompared)
            && !faults.iter().any(|fault| matches!(fault, Fault::Taken(_)));
        let is_open =
            is_uncompared || faults.contains(&Fault::SourcesDisagree { is_certain: false });

        let in_sources =
            [wanted.account].into_iter().chain(wanted.in_later_sources.iter().copied());
        let in_target = if is_uncompared { self.counterpart(name, wanted) } else { None };
        (may_be_locked && is_open).then(|| in_sources.chain(in_target).cloned().collect())
    }

    /// The `Diverted` faults: an account needs no change, and yet some of its clients log in as
    /// another account or with other privileges. A rollback reports none, because it only restores
    /// what the clients had.
    fn diverted(&self, outcomes: &BTreeMap<String, Outcome>) -> Vec<(String, Fault)> {
        let is_settled = |account: &Account| {
            let outcome = outcomes.get(&account.name());
            outcome.is_none_or(|outcome| !outcome.has_changes() && !outcome.is_refused())
        };

        let mut seen = BTreeSet::new();
        let mut found = BTreeMap::new();
        for wanted in
            self.wanted.values().filter(|wanted| wanted.logs_in && !self.request.is_return)
        {
            let user = &wanted.account.user;
            if seen.insert((wanted.source_idx, user)) {
                found.extend(self.same_user_accounts().differences(
                    wanted.source,
                    user,
                    is_settled,
                ));
            }
        }

        found.into_iter().map(|((name, _), clause)| (name, Fault::Diverted(clause))).collect()
    }

    /// Withholds the accounts whose privileges somebody else would get.
    fn refuse_collisions(&self, outcomes: &mut BTreeMap<String, Outcome>) {
        let is_foreign = |other: &&Account| {
            let is_taken = |fault: &Fault| matches!(fault, Fault::Taken(_));
            let outcome = outcomes.get(&other.name());
            !self.is_marked(other) && outcome.is_none_or(|known| known.faults.iter().any(is_taken))
        };

        let mut collisions = Vec::new();
        for (name, wanted) in &self.wanted {
            let is_granted = outcomes.get(name).is_some_and(|outcome| outcome.needs_roles)
                || self.target.catalog.find(name).is_some_and(|copy| self.is_marked(copy));
            let colliding_accounts = self
                .same_user_accounts()
                .colliding_accounts(name, wanted)
                .into_iter()
                .filter(is_foreign);
            let colliding_accounts: Vec<_> = colliding_accounts.map(Account::name).collect();
            if is_granted && !colliding_accounts.is_empty() {
                collisions.push((name.clone(), Fault::Collides(colliding_accounts.join(", "))));
            }
        }

        // If the privileges are granted already, a new password or a lock must still arrive.
        for (name, fault) in collisions {
            let outcome = outcomes.entry(name).or_default();
            if outcome.needs_roles {
                *outcome = Outcome::default();
            }
            outcome.faults.push(fault);
        }
    }

    fn same_user_accounts(&self) -> SameUserAccounts<'_> {
        let Self { target, in_target, request, .. } = *self;
        SameUserAccounts { wanted: &self.wanted, target, in_target, request }
    }

    /// The outcome of each wanted account, by its name. A role is planned only if it is a definer
    /// or has DM's mark, or if an account that needs it differs.
    fn outcomes(&self) -> BTreeMap<String, Outcome> {
        let is_due = |name: &str, wanted: &Wanted<'_>| {
            !wanted.is_role
                || wanted.is_definer
                || self.target.catalog.find(name).is_some_and(|role| self.is_marked(role))
        };

        let due = self.wanted.iter().filter(|(name, wanted)| is_due(name, wanted));
        let mut waiting: Vec<&String> = due.map(|(name, _)| name).collect();
        let mut outcomes: BTreeMap<String, Outcome> = BTreeMap::new();

        while let Some(name) = waiting.pop() {
            let Some(wanted) = self.wanted.get(name) else { continue };
            if outcomes.contains_key(name) {
                continue;
            }

            let outcome = self.account(name, wanted);
            if outcome.needs_roles {
                waiting.extend(&wanted.roles);
            }
            outcomes.insert(name.clone(), outcome);
        }

        self.refuse_collisions(&mut outcomes);
        self.settle(outcomes)
    }

    /// Withholds the changes of accounts that would be granted a role which DM cannot align, and
    /// says which differences no statement removes.
    fn settle(&self, mut outcomes: BTreeMap<String, Outcome>) -> BTreeMap<String, Outcome> {
        let names = |holds: fn(&Outcome) -> bool| -> BTreeSet<String> {
            outcomes
                .iter()
                .filter(|(_, outcome)| holds(outcome))
                .map(|(name, _)| name.clone())
                .collect()
        };

        let refused = names(Outcome::is_refused);
        let changed = names(Outcome::has_changes);

        // A difference may be inherited, and disappear with the change of another account of the
        // same user.
        let user = |name: &String| self.wanted.get(name).map(|wanted| &wanted.account.user);
        let changed_users: BTreeSet<_> = changed.iter().map(user).collect();

        for (name, outcome) in &mut outcomes {
            let roles = self.with_roles(name);
            if outcome.needs_roles && !roles.is_disjoint(&refused) {
                outcome.acquisition.clear();
                outcome.changes.clear();
                outcome.faults.retain(|fault| *fault != Fault::NeedsPassword);
            } else if roles.is_disjoint(&changed) && !changed_users.contains(&user(name)) {
                for fault in &mut outcome.faults {
                    if let Fault::Differs(text) = fault {
                        *fault = Fault::Unresolved(std::mem::take(text));
                    }
                }
            }
        }

        outcomes
    }

    /// The name, and those of the wanted roles that it contains.
    fn with_roles(&self, name: &str) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        let mut waiting = vec![name];
        while let Some(next) = waiting.pop() {
            if found.insert(next.to_owned()) {
                waiting.extend(
                    self.wanted
                        .get(next)
                        .into_iter()
                        .flat_map(|wanted| &wanted.roles)
                        .map(String::as_str),
                );
            }
        }

        found
    }

    /// Compares one wanted account or role with its counterpart, and plans its statements.
    fn account(&self, name: &str, wanted: &Wanted<'_>) -> Outcome {
        let target = self.target;
        let request = self.request;
        let existing = self.counterpart(name, wanted);
        let credential = Credential { name, wanted, existing, target, request };
        if credential.is_unused_copy() {
            return Outcome::default();
        }

        if let Some(other) = existing.filter(|other| self.is_reserved(wanted, other)) {
            let mut outcome = self.reserved(wanted, other);
            outcome
                .faults
                .extend(credential.has_other_second_password().then_some(Fault::SecondPassword));
            return outcome;
        }

        // An adopted account for one host is created beside the target's account for any host.
        let existing = if request.adopts { target.catalog.find(name) } else { existing };
        let credential = Credential { existing, ..credential };
        let is_own = existing.is_none() || !credential.marks().is_empty();

        let is_in_use = |other: &Account| other.can_log_in() || is_listed(target.own_locks, other);
        // An account that nobody uses on either side is left alone, unless it has DM's mark.
        let is_idle = !(wanted.logs_in
            || wanted.is_definer
            || wanted.is_role
            || existing.is_some_and(is_in_use));
        if is_idle && !existing.is_some_and(|other| self.is_marked(other)) {
            return Outcome::default();
        }

        let grantee = Grantee { name, existing, reader: self.in_target, target };
        let mut clauses = grantee.differences(wanted);
        let needs_roles = !clauses.is_empty();
        clauses.extend(credential.differences());

        let mut outcome = Outcome { faults: self.remarks(&credential), ..Outcome::default() };
        if let Some(other) = existing
            && !is_own
            && !request.adopts
        {
            clauses.extend(self.foreign_use(wanted, other));
            outcome.faults.extend((!clauses.is_empty()).then(|| Fault::Taken(clauses.join("; "))));
            return outcome;
        }

        outcome.acquisition = credential.acquire();
        outcome.changes = if needs_roles { grantee.align(wanted) } else { Vec::new() };
        outcome.changes.extend(credential.align().into_iter().chain(credential.record_verified()));

        if let Some(obstacle) = self.obstacle(wanted)
            && (!clauses.is_empty() || !is_own)
        {
            clauses.push(obstacle.to_owned());
            return Outcome {
                faults: vec![Fault::Unresolved(clauses.join("; "))],
                ..Outcome::default()
            };
        }

        if existing.is_none() {
            outcome.faults.push(Fault::Missing);
        } else if !clauses.is_empty() {
            outcome.faults.push(Fault::Differs(clauses.join("; ")));
        }

        outcome.faults.extend(credential.needs_password().then_some(Fault::NeedsPassword));
        Outcome { needs_roles, ..outcome }
    }

    /// The target's account that takes the connections of `wanted`: that for its host, or else
    /// somebody else's for any.
    fn counterpart(&self, name: &str, wanted: &Wanted<'_>) -> Option<&'a Account> {
        let catalog = &self.target.catalog;
        let for_any_host = quoted(&wanted.account.user, "%");
        let is_free =
            |other: &&Account| !self.is_marked(other) && !self.wanted.contains_key(&for_any_host);

        catalog.find(name).or_else(|| {
            catalog.find(&for_any_host).filter(|other| !wanted.is_role && is_free(other))
        })
    }

    /// Whether `other` is DM's own account or an administrator's, which DM never changes.
    fn is_reserved(&self, wanted: &Wanted<'_>, other: &Account) -> bool {
        let is_application =
            wanted.is_application && self.target.catalog.class(other) == Class::Application;
        !is_application && !self.is_marked(other)
    }

    /// The outcome for an account that DM never changes. It may have more privileges than `wanted`,
    /// but not fewer.
    fn reserved(&self, wanted: &Wanted<'_>, other: &Account) -> Outcome {
        if !wanted.logs_in && !wanted.is_definer && !wanted.is_role {
            return Outcome::default();
        }

        let needed = wanted.at_login.only(|scoped| scoped.privilege != GRANT_OPTION);
        let lacking = needed.without(&self.in_target.at_login(other));
        let is_closed =
            wanted.logs_in && !other.can_log_in() && !is_listed(self.target.own_locks, other);
        let is_same = wanted.account.login().fingerprint() == other.login().fingerprint();
        let fault = if wanted.is_role {
            Some(Fault::Unresolved(
                "it has administrative privileges, so DM grants it to nobody".to_owned(),
            ))
        } else if !lacking.is_empty() {
            Some(Fault::Unresolved(format!("it lacks {}", lacking.describe())))
        } else if is_closed {
            Some(Fault::Unresolved("it is locked or expired".to_owned()))
        } else {
            (wanted.logs_in && !is_same).then_some(Fault::Uncompared)
        };

        Outcome { faults: fault.into_iter().collect::<Vec<_>>(), ..Outcome::default() }
    }

    /// Why an account that is not DM's cannot be used as it is, even with the right privileges on
    /// the migrated databases. The list of privileges is not shortened, because the finding's id,
    /// by which the operator accepts it, stands for the whole list.
    fn foreign_use(&self, wanted: &Wanted<'_>, other: &Account) -> Option<String> {
        if wanted.is_role {
            return Some("DM would have to grant this role".to_owned());
        }

        let mut gained =
            &self.in_target.elsewhere(other) - &wanted.source.elsewhere(wanted.account);

        // The same hash proves the same owner, whose other databases may have other names in the
        // target.
        let own = wanted.account.login();
        let found = other.login();
        if !own.hash.is_empty() && own.fingerprint() == found.fingerprint() {
            gained.retain(|privilege| privilege.ends_with(" ON *.*"));
        }

        (!gained.is_empty() && !self.request.is_return).then(|| {
            format!("only there it has {}", gained.into_iter().collect::<Vec<_>>().join(", "))
        })
    }

    /// Why DM writes no statement for an account.
    fn obstacle(&self, wanted: &Wanted<'_>) -> Option<&'static str> {
        let Account { user, host, .. } = wanted.account;

        // Old servers do not escape these names, so nothing that they print about the account can
        // be trusted.
        let is_odd =
            |name: &String| name.contains(|c: char| c.is_control() || "'\"`\\;".contains(c));
        if is_odd(user) || is_odd(host) || !wanted.account.login().is_understood {
            return Some("its name or definition cannot be copied safely");
        }

        if user.is_empty() {
            return Some("every user would inherit the privileges of an anonymous account");
        }

        (*user == self.target.catalog.own_user)
            .then_some("it has the user name of DM's own account")
    }

    /// The faults that do not depend on whose account it is.
    fn remarks(&self, credential: &Credential<'_>) -> Vec<Fault> {
        let wanted = credential.wanted;
        let mut faults: Vec<_> = (credential.password() == Password::Unknown)
            .then_some(Fault::Uncompared)
            .into_iter()
            .collect();

        faults.extend(credential.has_other_second_password().then_some(Fault::SecondPassword));

        let proxied: BTreeSet<_> =
            credential.existing.into_iter().flat_map(Account::proxied).collect();
        for other in wanted.account.proxied().filter(|other| !proxied.contains(other)) {
            if wanted.logs_in && self.wanted.contains_key(&other) {
                faults.push(Fault::Unresolved(format!("it lacks PROXY ON {other}")));
            }
        }

        let own = wanted.account.login();
        let logins = wanted.in_later_sources.iter().map(|account| account.login());
        let others: Vec<_> =
            logins.filter(|login| login.fingerprint() != own.fingerprint()).collect();
        if wanted.logs_in && !others.is_empty() {
            let is_certain = own.native_hash().is_some()
                && others.iter().any(|login| login.native_hash().is_some());
            faults.push(Fault::SourcesDisagree { is_certain });
        }

        let gained =
            PrivilegeSet(self.shards.iter().flat_map(|shard| shard.gained_by(wanted).0).collect());
        if wanted.logs_in && !gained.is_empty() {
            faults.push(Fault::GainsByMerge(gained.describe()));
        }
        if wanted.logs_in && !own.tls.is_empty() && !self.target.has_tls {
            faults.push(Fault::NeedsTls);
        }

        if wanted.logs_in
            && self.target.is_remote
            && !self.request.is_return
            && self.writes_only_locally(wanted)
        {
            faults.push(Fault::OnlyLocal);
        }

        let on_columns =
            wanted.attainable.without(&wanted.attainable.only(|scoped| scoped.column.is_none()));
        if wanted.logs_in
            && !on_columns.is_empty()
            && self.target.catalog.platform.product == Product::TiDb
        {
            faults.push(Fault::OnlyOnColumns(on_columns.describe()));
        }

        faults
    }

    /// Whether the account can write, and its user has no account for a remote host. Local readers
    /// are usually tools of the server's host, such as backups.
    fn writes_only_locally(&self, wanted: &Wanted<'_>) -> bool {
        let copied = self.wanted.values().filter(|other| other.logs_in).map(|other| other.account);
        let present = self.target.catalog.accounts.iter().filter(|account| account.can_log_in());
        let mut of_user =
            copied.chain(present).filter(|account| account.user == wanted.account.user);
        wanted.can_write() && of_user.all(|account| is_loopback(&account.host))
    }

    /// The outcome for an account that no source has, and that DM has created, or would unlock in a
    /// rollback: it loses its access, or is dropped. `None` for any other account.
    fn leftover(&self, account: &Account) -> Option<Outcome> {
        let name = account.name();
        let marks = Mark::of(account, self.request.task);
        let would_return = is_listed(self.target.own_locks, account) && self.has_access(account);
        if marks.is_empty() && !would_return {
            return None;
        }

        let clause = "the source does not have it".to_owned();
        let grantee = Grantee {
            name: &name,
            existing: Some(account),
            reader: self.in_target,
            target: self.target,
        };
        let mut changes = grantee.revoke_all();
        changes.extend(marks.iter().map(|mark| Change::unmarking(&name, mark)));

        let fault = if marks.is_empty() && !self.request.adopts {
            changes.clear();
            Fault::Taken(clause)
        } else if changes.is_empty() {
            Fault::Unresolved(clause)
        } else {
            Fault::Differs(clause)
        };

        if !marks.is_empty() && !self.serves_others(account, marks.len()) {
            let kind = if account.is_mariadb_role() { "ROLE" } else { "USER" };

            // A member's REVOKE of this role may come later, and would fail.
            let is_granted = self
                .target
                .catalog
                .accounts
                .iter()
                .any(|member| member.granted_roles().contains(&name));
            if !is_granted {
                changes = vec![Change::new(&name, format!("DROP {kind} {name}"))];
            }
        }

        Some(Outcome { changes, faults: vec![fault], ..Outcome::default() })
    }

    /// Whether the account has privileges, roles or marks that this task has not given it.
    /// `n_marks` is the number of this task's marks on it.
    fn serves_others(&self, account: &Account, n_marks: usize) -> bool {
        let levels: Vec<Level> = account.privileges().map(|grant| grant.level).collect();
        let is_unrelated = |role: String| self.in_target.of_roles([role]).is_empty();
        levels.iter().filter(|level| Mark::is_at(level)).count() > n_marks
            || !self.in_target.elsewhere(account).is_empty()
            || !self.in_target.administrative(account).is_empty()
            || account.granted_roles().into_iter().any(is_unrelated)
    }

    fn is_target_only(&self, account: &Account) -> bool {
        account.can_log_in() && self.has_access(account)
    }

    fn has_access(&self, account: &Account) -> bool {
        self.target.catalog.class(account) == Class::Application
            && !self.in_target.attainable(account).is_empty()
    }

    fn is_marked(&self, account: &Account) -> bool {
        !Mark::of(account, self.request.task).is_empty()
    }
}

/// Whether its first source gives it privileges on data globally, or by a wildcard.
fn has_wide_grant(wanted: &Wanted<'_>) -> bool {
    let Reader { routes, .. } = wanted.source;
    let is_global = |privilege: &String| privilege.ends_with(" ON *.*");
    let is_wildcard = |level: Level| match level {
        Level::Database(pattern) => {
            routes.databases.keys().any(|database| is_wildcard_for(&pattern, database))
        }
        Level::Global | Level::Object { .. } => false,
    };

    wanted.source.elsewhere(wanted.account).iter().any(is_global)
        || wanted.account.privileges().map(|grant| grant.level).any(is_wildcard)
}
