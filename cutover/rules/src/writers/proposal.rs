//! What each kind of write block would do to the accounts and sessions of one server.
//!
//! `BlockKind::Accounts` locks accounts, and `BlockKind::Server` also sets `read_only`. An account
//! is *selected* if the block takes it for the application's, and passes if it can still write
//! afterwards. It is seen if the process list has a session of it that uses migrated tables. The
//! `Footprint` is the migrated part of the server.

use std::collections::BTreeSet;

use dm_cutover_machine::options::BlockKind;

use super::{Class, Footprint, Login, ServerSession};

/// A source before the block, and the operator's options.
#[derive(Clone, Copy)]
pub struct Situation<'a> {
    pub footprint: &'a Footprint,
    pub logins: &'a [Login],
    pub sessions: &'a [ServerSession],
    /// The databases outside the migration.
    pub others: &'a [String],
    /// `--accounts`.
    pub named: &'a [String],
    /// The server has `super_read_only`, and no reverse task will need it off.
    pub keeps_super_read_only: bool,
    /// The server has ACCOUNT LOCK.
    pub has_account_locks: bool,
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
    /// The accounts that may be the application's, and can write again after a restart of the
    /// server, because only `read_only` or `super_read_only` stops them.
    pub unlocked: Vec<&'a Login>,
    /// The sessions that use migrated tables and can still write to them, each with its account.
    pub unblocked_sessions: Vec<(&'a ServerSession, &'a Login)>,
    /// The sessions of dropped accounts that use migrated tables and may still write to them.
    pub of_dropped_accounts: Vec<&'a ServerSession>,
    /// The administrators among `passing`, unless `--accounts` has said who the application is.
    pub undecided: Vec<&'a Login>,
    /// `undecided` has a built-in account, and none of `writers` is connected. A write then points
    /// to that account.
    pub may_be_root: bool,
    /// Whichever account the application uses, it passes.
    pub stops_nobody: bool,
    /// The databases and accounts outside the migration that are stopped, too.
    pub stopped_others: Vec<String>,
}

impl Proposal<'_> {
    /// Whether one of `sessions` belongs to [`writers`](Self::writers).
    pub fn ends_any(&self, sessions: &[ServerSession], logins: &[Login]) -> bool {
        sessions
            .iter()
            .filter(|it| it.is_client())
            .flat_map(|it| it.writers(logins))
            .any(|it| self.writers.contains(&it))
    }
}

impl<'a> Situation<'a> {
    /// An external block changes no account, and DM cannot know whom it stops.
    pub fn propose(&self, kind: BlockKind) -> Proposal<'a> {
        let is_read_only = match kind {
            BlockKind::Accounts => false,
            BlockKind::Server => true,
            BlockKind::External => return Proposal::default(),
        };

        let is_selected = |login: &Login| match login.class {
            Class::Application => {
                self.is_named(login) || (login.writes && (is_read_only || self.named.is_empty()))
            }
            Class::Administrator => self.is_named(login),
            Class::Own | Class::System => false,
        };

        // Only a lock survives a restart of the server (`survives_a_restart` in
        // `tests/cases/cutover_block/closed.rs`), and a rollback switches `super_read_only` off.
        let needs_lock = |login: &Login| {
            is_selected(login)
                && (self.has_account_locks || !is_read_only || login.passes_read_only)
        };

        // The privileges with which DM imposes the block let its own account pass `read_only`.
        let is_stopped = |login: &Login| {
            is_selected(login)
                || (is_read_only
                    && (self.keeps_super_read_only
                        || !(login.passes_read_only || login.class == Class::Own)))
        };

        let active = || {
            self.logins
                .iter()
                .filter(|login| !login.is_locked && login.writes && login.class != Class::System)
        };

        let has_application =
            self.logins.iter().any(|it| is_selected(it) && (!it.is_locked || self.is_named(it)));
        let seen: Vec<(&ServerSession, &Login)> = self.seen().collect();
        // The application may use this account: it is seen, or it is DM's own and either
        // `--accounts` names it or no other account can be the application's.
        let is_suspected = |login: &Login| {
            seen.iter().any(|(_, seen_login)| seen_login.account == login.account)
                || (login.class == Class::Own
                    && (self.is_named(login) || (login.writes && !has_application)))
        };

        let locks: Vec<&Login> =
            self.logins.iter().filter(|it| needs_lock(it) && !it.is_locked).collect();
        let writers =
            self.logins.iter().filter(|it| is_selected(it) || (is_stopped(it) && is_suspected(it)));
        let is_undecided = |login: &&Login| {
            self.named.is_empty() && login.class == Class::Administrator && !is_stopped(login)
        };

        let may_be_application = |login: &Login| {
            is_selected(login)
                || is_suspected(login)
                || (self.named.is_empty()
                    && login.class == Class::Administrator
                    && !login.is_built_in())
        };

        // The privileges of a dropped account are unknown, so it may pass `read_only`.
        let stops_all = is_read_only && self.keeps_super_read_only;
        let mut proposal = Proposal {
            stopped_others: if is_read_only {
                self.other_databases()
            } else {
                self.shared_accounts(&locks)
            },
            locks,
            writers: writers.collect(),
            passing: active().filter(|it| !is_stopped(it)).collect(),
            unlocked: active()
                .filter(|it| is_stopped(it) && !needs_lock(it) && may_be_application(it))
                .collect(),
            unblocked_sessions: seen.iter().copied().filter(|(_, it)| !is_stopped(it)).collect(),
            stops_nobody: !has_application
                && active().next().is_some()
                && !active().any(is_stopped),
            of_dropped_accounts: self
                .sessions
                .iter()
                .filter(|it| !stops_all && it.has_dropped_account(self.logins, self.footprint))
                .collect(),
            undecided: active().filter(is_undecided).collect(),
            may_be_root: false,
        };

        proposal.may_be_root = proposal.undecided.iter().any(|it| it.is_built_in())
            && !proposal.ends_any(self.sessions, self.logins);
        proposal
    }

    /// Whether `--accounts` has the account's `user` or `user@host`.
    pub fn is_named(&self, login: &Login) -> bool {
        self.named.iter().any(|name| login.has_name(name))
    }

    /// The sessions that use migrated tables, each with the accounts by which it may write to them.
    pub fn seen(&self) -> impl Iterator<Item = (&'a ServerSession, &'a Login)> + use<'a> {
        let Self { footprint, logins, sessions, .. } = *self;
        let clients = sessions.iter().filter(|it| it.is_client() && it.uses(footprint));
        clients.flat_map(|session| {
            session.writers(logins).into_iter().map(move |login| (session, login))
        })
    }

    fn other_databases(&self) -> Vec<String> {
        self.others.iter().map(|name| format!("database `{name}`")).collect()
    }

    fn shared_accounts(&self, locks: &[&Login]) -> Vec<String> {
        let elsewhere = self.sessions.iter().filter(|it| self.others.contains(&it.schema));
        let logins =
            elsewhere.flat_map(|session| session.candidates(self.logins, |login| &login.account));
        let busy: BTreeSet<_> = logins.map(|it| &it.account).collect();
        let shared = locks.iter().filter(|it| it.uses_others || busy.contains(&it.account));

        shared
            .map(|it| format!("account {}, which also has access to other databases", it.account))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use dm_cutover_machine::plan::Account;
    use dm_model::TableName;

    use super::*;

    fn login(name: &str, class: Class) -> Login {
        let (user, host) = name.split_once('@').unwrap();
        let account = Account { user: user.into(), host: host.into() };
        let passes_read_only = class != Class::Application;

        Login {
            account,
            class,
            is_locked: false,
            writes: true,
            uses_others: false,
            passes_read_only,
            is_protected: false,
        }
    }

    fn session(user: &str, schema: &str) -> ServerSession {
        let user = user.to_owned();
        let schema = schema.to_owned();

        ServerSession {
            user,
            schema,
            host: "localhost".into(),
            command: "Sleep".into(),
            ..ServerSession::default()
        }
    }

    fn situation<'a>(
        footprint: &'a Footprint,
        logins: &'a [Login],
        sessions: &'a [ServerSession],
    ) -> Situation<'a> {
        Situation {
            footprint,
            logins,
            sessions,
            others: &[],
            named: &[],
            keeps_super_read_only: false,
            has_account_locks: true,
        }
    }

    #[test]
    fn administrators_are_undecided_beside_an_idle_application_until_accounts_are_named() {
        let footprint = Footprint::new(&[TableName::new("shop", "t")], &[]);
        let mut logins = ["admin@%", "root@%", "mysql@localhost"]
            .map(|it| login(it, Class::Administrator))
            .to_vec();
        logins.extend([
            login("app@%", Class::Application),
            login("dm@%", Class::Own),
            login("rdsadmin@%", Class::System),
        ]);

        let own = [session("dm", "")];
        let pooled = [session("app", "")];
        let named = ["app".to_owned()];
        let idle = situation(&footprint, &logins, &own);

        let check = |situation: Situation<'_>, kind| {
            let Proposal { undecided, may_be_root, .. } = situation.propose(kind);
            (
                undecided
                    .iter()
                    .filter(|login| !login.is_built_in())
                    .map(|login| login.account.to_string())
                    .collect(),
                may_be_root,
            )
        };

        let admin = || "admin@%".to_owned();
        let nobody = String::new;
        for kind in [BlockKind::Accounts, BlockKind::Server] {
            assert_eq!(check(idle, kind), (admin(), true));
            assert_eq!(check(Situation { sessions: &pooled, ..idle }, kind), (admin(), false));
            assert_eq!(check(Situation { named: &named, ..idle }, kind), (nobody(), false));
        }

        assert_eq!(
            check(Situation { keeps_super_read_only: true, ..idle }, BlockKind::Server),
            (nobody(), false)
        );
    }

    #[test]
    fn only_super_read_only_stops_the_session_of_a_dropped_account() {
        let footprint = Footprint::new(&[TableName::new("shop", "t")], &[]);
        let reader = |name| Login { writes: false, ..login(name, Class::Application) };
        let logins = [login("app@%", Class::Application), reader("report@%"), reader("@%")];

        let sessions = [
            ("old", "shop"),
            ("gone", "crm"),
            ("app", "shop"),
            ("report", "shop"),
            ("system user", "shop"),
        ]
        .map(|(user, schema)| session(user, schema));
        let of_dropped_accounts = |logins: &[Login], keeps_super_read_only, kind| {
            let found =
                Situation { keeps_super_read_only, ..situation(&footprint, logins, &sessions) }
                    .propose(kind);
            found
                .of_dropped_accounts
                .iter()
                .map(|session| session.user.as_str())
                .collect::<String>()
        };

        assert_eq!(of_dropped_accounts(&logins[..2], true, BlockKind::Accounts), "old");
        assert_eq!(of_dropped_accounts(&logins, false, BlockKind::Server), "old");
        assert_eq!(of_dropped_accounts(&logins, true, BlockKind::Server), "");
        assert_eq!(of_dropped_accounts(&[], false, BlockKind::Accounts), "");
    }

    #[test]
    fn an_account_that_a_restart_would_admit_is_reported() {
        let footprint = Footprint::new(&[TableName::new("shop", "t")], &[]);
        let logins = [
            login("app@%", Class::Application),
            login("admin@%", Class::Administrator),
            login("root@%", Class::Administrator),
        ];

        let of_root = [session("root", "shop")];
        let named = ["app".to_owned()];
        let idle = Situation { keeps_super_read_only: true, ..situation(&footprint, &logins, &[]) };
        let unlocked = |situation: Situation<'_>| {
            situation
                .propose(BlockKind::Server)
                .unlocked
                .iter()
                .map(|login| login.account.user.as_str())
                .collect::<String>()
        };
        assert_eq!(unlocked(idle), "admin");

        let decided = Situation { named: &named, ..idle };
        assert_eq!(unlocked(decided), "");
        assert_eq!(unlocked(Situation { sessions: &of_root, ..decided }), "root");
        assert_eq!(unlocked(Situation { has_account_locks: false, ..decided }), "app");
    }

    /// One account with one session, in every combination.
    #[test]
    fn a_writer_that_is_seen_is_stopped_or_reported_and_only_the_application_is_locked() {
        let footprint = Footprint::new(&[TableName::new("shop", "t")], &[]);
        let classes = [Class::Application, Class::Administrator, Class::Own, Class::System];
        for (class, bits) in
            classes.into_iter().flat_map(|class| (0..256_u32).map(move |bits| (class, bits)))
        {
            let [
                is_locked,
                writes,
                uses_others,
                passes_read_only,
                is_seen,
                is_named,
                keeps_super_read_only,
                is_server,
            ] = std::array::from_fn(|idx| bits >> idx & 1 == 1);

            let account = Account { user: "u".into(), host: "%".into() };
            let logins = [Login {
                account,
                class,
                is_locked,
                writes,
                uses_others,
                passes_read_only,
                is_protected: false,
            }];

            let schema = if is_seen { "shop" } else { "" }.to_owned();
            let sessions = [ServerSession {
                user: "u".into(),
                schema,
                command: "Sleep".into(),
                ..ServerSession::default()
            }];

            let named: Vec<_> = is_named.then(|| "u@%".to_owned()).into_iter().collect();
            let others = ["crm".to_owned()];
            let footprint = &footprint;
            let logins = &logins;

            let sessions = &sessions;
            let others = &others;
            let named = &named;
            let situation = Situation {
                footprint,
                logins,
                sessions,
                others,
                named,
                keeps_super_read_only,
                has_account_locks: true,
            };

            let found =
                situation.propose(if is_server { BlockKind::Server } else { BlockKind::Accounts });

            let locks = !found.locks.is_empty();
            let ends = !found.writers.is_empty();
            let case = (class, bits);
            let may_lock = (class == Class::Application && (writes || is_named))
                || (class == Class::Administrator && is_named);
            assert!(!locks || (may_lock && !is_locked && ends), "{case:?}");

            let is_read_only =
                is_server && (keeps_super_read_only || (!passes_read_only && class != Class::Own));
            let is_stopped = ends && (locks || is_locked || is_read_only);
            let is_writer = writes && class != Class::System;
            assert_eq!(
                !found.unblocked_sessions.is_empty(),
                is_writer && is_seen && !is_stopped,
                "{case:?}"
            );

            assert_eq!(
                found.stops_nobody,
                is_writer && !is_locked && !locks && !is_read_only,
                "{case:?}"
            );
            assert!(class != Class::Application || !writes || is_stopped, "{case:?}");
            assert!(class != Class::Application || !writes || locks || is_locked, "{case:?}");

            let is_reported = !found.unlocked.is_empty() || !found.unblocked_sessions.is_empty();
            assert!(!(is_writer && is_seen) || locks || is_locked || is_reported, "{case:?}");
            assert!(class != Class::Administrator || is_seen || is_named || !ends, "{case:?}");
            assert_eq!(
                !found.stopped_others.is_empty(),
                is_server || (locks && uses_others),
                "{case:?}"
            );
        }
    }
}
