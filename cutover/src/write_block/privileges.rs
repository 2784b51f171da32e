//! The privileges that a write block needs, by server and version, and the GRANT for those that DM's user lacks.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::{
    checklist::{Finding, Severity},
    plan::{Account, Restriction},
};
use dm_cutover_rules::writers::Login;
use dm_model::{Flavor, Provider, name::quote_identifier};
use dm_mysql::{ServerFacts, inspector::Inspector, privileges::Grants};

use crate::{
    Address,
    write_block::{
        problem::Problem,
        query::{parse_account, quote_account, rows},
    },
};

/// Something that DM does in a server.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Need<'a> {
    ReadAccounts,
    ListDatabases,
    ListSessions,
    ListEvents,
    ReadRoutines,
    Kill,
    Lock,
    /// Changing an account with `SYSTEM_USER`, its events or its sessions.
    TouchProtected,
    SetReadOnly,
    PassReadOnly,
    /// In this database.
    AlterEvent(&'a str),
    KeepDefiner,
    SkipBinlog,
}

/// DM's user in one server.
pub(crate) struct User {
    account: Account,
    address: Address,
    pub(crate) facts: ServerFacts,
    grants: Grants,
}

/// Privileges by the object that follows ON.
#[derive(Debug, Default)]
pub(crate) struct Missing(BTreeMap<String, BTreeSet<&'static str>>);

impl User {
    pub(crate) async fn read(server: &mut Inspector, address: Address, grants: Grants) -> dm_mysql::Result<Self> {
        let account = parse_account(&rows::<1>(server, "SELECT CURRENT_USER()").await?.concat().concat());
        Ok(Self { account, address, facts: server.facts().clone(), grants })
    }

    /// What imposing or lifting `restriction` needs. `logins` may be empty.
    pub(crate) fn needs<'a>(&self, restriction: &'a Restriction, logins: &[Login]) -> Vec<Need<'a>> {
        let (mut needs, account) = match restriction {
            Restriction::ReadOnly | Restriction::SuperReadOnly => return vec![Need::SetReadOnly],
            Restriction::LockedAccount(account) => (vec![Need::ReadAccounts, Need::Lock], account.clone()),
            Restriction::DisabledEvent { name, definer, .. } => {
                let definer = parse_account(definer);
                let keep = (definer != self.account).then_some(Need::KeepDefiner);
                ([Need::AlterEvent(&name.schema)].into_iter().chain(keep).collect(), definer)
            }
        };
        let login = logins.iter().find(|it| it.account == account);
        needs.extend(login.map_or(account.user == "root", |it| it.is_protected).then_some(Need::TouchProtected));
        needs
    }

    pub(crate) fn missing<'a>(&self, needs: impl IntoIterator<Item = Need<'a>>) -> Missing {
        let mut missing = Missing::default();
        for (privilege, object) in needs.into_iter().filter_map(|need| self.lack(need)) {
            missing.0.entry(object).or_default().insert(privilege);
        }
        missing
    }

    /// The statements that grant `missing`.
    pub(crate) fn grant(&self, missing: &Missing) -> String {
        let account = quote_account(&self.account);
        self.address.script(missing.clauses().map(|clause| format!("GRANT {clause} TO {account};")))
    }

    /// `None` if nothing is missing. `purpose`: a verb and its object.
    pub(crate) fn finding(&self, missing: &Missing, server: String, purpose: String) -> Option<Finding> {
        let privileges = missing.clauses().reduce(|all, next| format!("{all} and {next}"))?;
        let is_restricted = |it: &&str| ["SUPER", "SYSTEM_VARIABLES_ADMIN", "READ_ONLY ADMIN"].contains(it);
        Some(match self.facts.provider.filter(|_| missing.0.values().flatten().any(is_restricted)) {
            Some(provider) => Problem::Restricted { server, privileges, provider }.to_finding(Severity::Fatal),
            None => Problem::Unprivileged { server, privileges, purpose }
                .to_finding(Severity::Fatal)
                .with_command(self.grant(missing)),
        })
    }

    fn lack(&self, need: Need<'_>) -> Option<(&'static str, String)> {
        let Self { grants, facts, .. } = self;
        let on_schema = |privilege, schema: &str| {
            (!grants.has_on_schema(privilege, schema)).then(|| (privilege, format!("{}.*", quote_identifier(schema))))
        };
        let global = |any: &[&'static str]| {
            any.first().filter(|_| !any.iter().any(|it| grants.has_globally(it))).map(|it| (*it, "*.*".to_owned()))
        };
        let version = facts.version_number;
        // The privileges into which MySQL 8.0 and MariaDB 10.5 have split SUPER. It still implies them, until MariaDB 11.
        let split = |mysql: &[&'static str], mariadb: &'static str| match facts.flavor {
            Flavor::MySql if version >= (8, 0, 0) => global(&[mysql, &["SUPER"]].concat()),
            Flavor::MariaDb if version >= (11, 0, 0) => global(&[mariadb]),
            Flavor::MariaDb if version >= (10, 11, 0) && mariadb == "READ_ONLY ADMIN" => global(&[mariadb]),
            Flavor::MariaDb if version >= (10, 5, 2) => global(&[mariadb, "SUPER"]),
            Flavor::MySql | Flavor::MariaDb => global(&["SUPER"]),
        };
        match need {
            Need::ReadAccounts => on_schema("SELECT", "mysql"),
            Need::ListDatabases => global(&["SHOW DATABASES", "SELECT"]),
            Need::ListSessions => global(&["PROCESS"]),
            Need::ListEvents if facts.flavor == Flavor::MariaDb => on_schema("SELECT", "mysql"),
            Need::ListEvents => global(&["EVENT"]),
            Need::ReadRoutines if facts.flavor == Flavor::MariaDb || version < (8, 0, 0) => {
                on_schema("SELECT", "mysql")
            }
            Need::ReadRoutines if version < (8, 0, 20) => global(&["SELECT"]),
            Need::ReadRoutines => global(&["SHOW_ROUTINE", "SELECT"]),
            Need::Kill if facts.provider.is_some_and(Provider::is_amazon) => {
                let may_call = grants.has_on_schema("EXECUTE", "mysql")
                    || grants.has_on_table("EXECUTE", "PROCEDURE mysql", "rds_kill");
                (!may_call).then(|| ("EXECUTE", "PROCEDURE `mysql`.`rds_kill`".to_owned()))
            }
            Need::Kill => split(&["CONNECTION_ADMIN"], "CONNECTION ADMIN"),
            Need::Lock => global(&["CREATE USER"]),
            Need::TouchProtected if facts.flavor == Flavor::MySql && version >= (8, 0, 16) => global(&["SYSTEM_USER"]),
            Need::TouchProtected => None,
            Need::SetReadOnly => split(&["SYSTEM_VARIABLES_ADMIN"], "READ_ONLY ADMIN"),
            Need::PassReadOnly => split(&["CONNECTION_ADMIN"], "READ_ONLY ADMIN"),
            Need::AlterEvent(schema) => on_schema("EVENT", schema),
            Need::KeepDefiner if version >= (8, 2, 0) => split(&["SET_ANY_DEFINER", "SET_USER_ID"], "SET USER"),
            Need::KeepDefiner => split(&["SET_USER_ID"], "SET USER"),
            Need::SkipBinlog => split(&["SESSION_VARIABLES_ADMIN", "SYSTEM_VARIABLES_ADMIN"], "BINLOG ADMIN"),
        }
    }
}

impl Missing {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Such as `CREATE USER, PROCESS ON *.*`.
    fn clauses(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(object, all)| format!("{} ON {object}", Vec::from_iter(all.iter().copied()).join(", ")))
    }
}
