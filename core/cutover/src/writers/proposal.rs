//! What each kind of write block would do to the accounts and sessions of one server.

use std::collections::BTreeSet;

use dm_cutover_machine::options::BlockKind;

use super::{Class, Footprint, Login, Session};

/// A source before the block, and the operator's options.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    pub footprint: &'a Footprint,
    pub logins: &'a [Login],
    pub sessions: &'a [Session],
    /// The databases outside the migration.
    pub others: &'a [String],
    /// `--accounts`.
    pub named: &'a [String],
    /// The server has `super_read_only`, and no reverse task will need it off.
    pub keeps_super_read_only: bool,
}

/// The effect of one kind of block.
#[derive(Default)]
pub struct Proposal<'a> {
    /// The accounts to lock. None of them is locked already.
    pub locks: Vec<&'a Login>,
    /// The accounts whose sessions are ended.
    pub writers: Vec<&'a Login>,
    /// The unlocked accounts that can still write to migrated tables.
    pub passing: Vec<&'a Login>,
    /// The sessions that use migrated tables and can still write to them, each with its account.
    pub intruders: Vec<(&'a Session, &'a Login)>,
    /// Whichever account the application uses, it passes.
    pub stops_nobody: bool,
    /// The databases and accounts outside the migration that are stopped, too.
    pub stopped_others: Vec<String>,
}

impl<'a> Situation<'a> {
    /// An external block changes no account, and DM cannot know whom it stops.
    pub fn propose(&self, kind: BlockKind) -> Proposal<'a> {
        let is_read_only = match kind {
            BlockKind::Accounts => false,
            BlockKind::Server => true,
            BlockKind::External => return Proposal::default(),
        };
        let is_selected = |it: &Login| match it.class {
            Class::Application => self.is_named(it) || (it.writes && (is_read_only || self.named.is_empty())),
            Class::Administrator => self.is_named(it),
            Class::Own | Class::System => false,
        };
        // These locks do not rely on `super_read_only`, because a reverse task can be started later.
        let needs_lock = |it: &Login| is_selected(it) && (!is_read_only || it.passes_read_only);
        // The privileges with which DM imposes the block let its own account pass `read_only`.
        let is_stopped = |it: &Login| {
            is_selected(it)
                || (is_read_only && (self.keeps_super_read_only || !(it.passes_read_only || it.class == Class::Own)))
        };
        let active = || self.logins.iter().filter(|it| !it.is_locked && it.writes && it.class != Class::System);
        let has_application = self.logins.iter().any(|it| is_selected(it) && (!it.is_locked || self.is_named(it)));
        let seen: Vec<(&Session, &Login)> = self.seen().collect();
        let is_suspected = |login: &Login| {
            seen.iter().any(|(_, it)| it.account == login.account)
                || (login.class == Class::Own && (self.is_named(login) || (login.writes && !has_application)))
        };
        let locks: Vec<&Login> = self.logins.iter().filter(|it| needs_lock(it) && !it.is_locked).collect();
        let writers = self.logins.iter().filter(|it| is_selected(it) || (is_stopped(it) && is_suspected(it)));
        Proposal {
            stopped_others: if is_read_only { self.other_databases() } else { self.shared_accounts(&locks) },
            locks,
            writers: writers.collect(),
            passing: active().filter(|it| !is_stopped(it)).collect(),
            intruders: seen.iter().copied().filter(|(_, it)| !is_stopped(it)).collect(),
            stops_nobody: !has_application && active().next().is_some() && !active().any(is_stopped),
        }
    }

    /// Whether `--accounts` has the account's `user` or `user@host`.
    pub fn is_named(&self, login: &Login) -> bool {
        self.named.iter().any(|name| login.has_name(name))
    }

    /// The sessions that use migrated tables, each with the accounts by which it may write to them.
    pub fn seen(&self) -> impl Iterator<Item = (&'a Session, &'a Login)> + use<'a> {
        let Self { footprint, logins, sessions, .. } = *self;
        let clients = sessions.iter().filter(|it| it.is_client() && it.uses(footprint));
        clients.flat_map(|session| session.writers(logins).into_iter().map(move |login| (session, login)))
    }

    fn other_databases(&self) -> Vec<String> {
        self.others.iter().map(|name| format!("database `{name}`")).collect()
    }

    fn shared_accounts(&self, locks: &[&Login]) -> Vec<String> {
        let elsewhere = self.sessions.iter().filter(|it| self.others.contains(&it.schema));
        let logins = elsewhere.flat_map(|session| session.candidates(self.logins, |it| &it.account));
        let busy: BTreeSet<_> = logins.map(|it| &it.account).collect();
        let shared = locks.iter().filter(|it| it.uses_others || busy.contains(&it.account));
        shared.map(|it| format!("account {}, which also has access to other databases", it.account)).collect()
    }
}

#[cfg(test)]
mod tests {
    use dm_cutover_machine::plan::Account;
    use dm_model::TableName;

    use super::*;

    /// One account with one session, in every combination.
    #[test]
    fn a_writer_that_is_seen_is_stopped_or_reported_and_only_the_application_is_locked() {
        let footprint = Footprint::new(&[TableName::new("shop", "t")], &[]);
        let classes = [Class::Application, Class::Administrator, Class::Own, Class::System];
        for (class, bits) in classes.into_iter().flat_map(|class| (0..256_u32).map(move |bits| (class, bits))) {
            let [is_locked, writes, uses_others, passes_read_only, is_seen, is_named, keeps_super_read_only, is_server] =
                std::array::from_fn(|idx| bits >> idx & 1 == 1);
            let account = Account { user: "u".into(), host: "%".into() };
            let logins =
                [Login { account, class, is_locked, writes, uses_others, passes_read_only, is_protected: false }];
            let schema = if is_seen { "shop" } else { "" }.to_owned();
            let sessions = [Session { user: "u".into(), schema, command: "Sleep".into(), ..Session::default() }];
            let (named, others) = (Vec::from_iter(is_named.then(|| "u@%".to_owned())), ["crm".to_owned()]);
            let (footprint, logins, sessions, others, named) = (&footprint, &logins, &sessions, &others, &named);
            let situation = Situation { footprint, logins, sessions, others, named, keeps_super_read_only };
            let found = situation.propose(if is_server { BlockKind::Server } else { BlockKind::Accounts });

            let (locks, ends, case) = (!found.locks.is_empty(), !found.writers.is_empty(), (class, bits));
            let may_lock =
                (class == Class::Application && (writes || is_named)) || (class == Class::Administrator && is_named);
            assert!(!locks || (may_lock && !is_locked && ends), "{case:?}");
            let is_read_only = is_server && (keeps_super_read_only || (!passes_read_only && class != Class::Own));
            let is_stopped = ends && (locks || is_locked || is_read_only);
            let is_writer = writes && class != Class::System;
            assert_eq!(!found.intruders.is_empty(), is_writer && is_seen && !is_stopped, "{case:?}");
            assert_eq!(found.stops_nobody, is_writer && !is_locked && !locks && !is_read_only, "{case:?}");
            assert!(class != Class::Application || !writes || is_stopped, "{case:?}");
            assert!(class != Class::Administrator || is_seen || is_named || !ends, "{case:?}");
            assert_eq!(!found.stopped_others.is_empty(), is_server || (locks && uses_others), "{case:?}");
        }
    }
}
