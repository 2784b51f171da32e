//! The plan of accounts: from the catalogs of all servers to the statements for the target, and the
//! faults of its accounts. The checklist's item Accounts is the faults, and `dmctl prepare`
//! executes the statements.
//!
//! The plan changes only accounts that have DM's account mark, or that the operator adopts. It is
//! empty if the accounts are equal, however their grants are written, so after a cutover the plan
//! for the other direction has only what has changed since.
//!
//! With `--adopt`, the operator lets DM change existing accounts as well. In a rollback, the source
//! is the server that the application leaves, and the target its former server.

mod credential;
mod later_databases;
mod planner;
mod privileges;
mod same_user;
mod shards;
mod wanted;

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::plan;
use dm_model::TableName;

pub use self::later_databases::Narrowing;
use self::planner::Planner;
use super::{Account, Catalog, mark::Mark};
use crate::{routes::Routes, script::Section};

/// Ends the statement that needs a password. It is a syntax error until the password replaces it.
const PASSWORD: &str = "<password>";

/// One source.
pub struct Origin<'a> {
    pub catalog: Catalog,
    pub routes: &'a Routes,
    /// The databases that the task selects, as GRANT spells them. `%` stands for all, and for a
    /// regular expression.
    pub patterns: Vec<String>,
    /// The accounts that DM's write blocks have locked there. They count as unlocked.
    pub own_locks: &'a [plan::Account],
    /// The [`Plan::target_only_accounts`] of the cutover that has led to this server. They are not
    /// new, so the target need not get them, unless they can write: the write block would leave
    /// their clients without a server.
    pub target_only_accounts: &'a [String],
}

/// The server that gets the accounts. This is not the glossary's *destination* of an object.
pub struct Destination<'a> {
    pub catalog: Catalog,
    /// The authentication plugins with which a client can log in.
    pub plugins: BTreeSet<String>,
    /// False only if the server says that it has no TLS.
    pub has_tls: bool,
    /// It runs on another host than the sources.
    pub is_remote: bool,
    /// The migrated tables, as opposed to views.
    pub tables: BTreeSet<TableName>,
    /// The views and routines that it does not have yet.
    pub missing: BTreeSet<TableName>,
    /// Those of `missing` that the target cannot create. No account needs a privilege on them.
    pub refused: BTreeSet<TableName>,
    /// The accounts that DM's write block has locked there. Only the step that opens the server
    /// unlocks them.
    pub own_locks: &'a [plan::Account],
}

/// The task, and the operator's decisions.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub task: &'a str,
    /// `--accounts`.
    pub named: &'a [String],
    /// The quoted definers of the migrated views and stored programs.
    pub definers: &'a BTreeSet<String>,
    /// The target is the application's former server, so it has the originals of the accounts that
    /// DM has created.
    pub is_return: bool,
    /// `--adopt`: DM may change the target's accounts that it has not created.
    pub adopts: bool,
    /// The quoted accounts whose password DM has just verified and set.
    pub verified: &'a BTreeSet<String>,
}

/// No `Debug`: the statements contain password hashes.
#[derive(Default)]
pub struct Plan {
    /// In the order of execution.
    pub changes: Vec<Change>,
    /// Each with the quoted name of its account in the target.
    pub faults: Vec<(String, Fault)>,
    /// The accounts whose password is needed, by their names in the target. Each has the index of
    /// its source, and the account there.
    pub passwords: BTreeMap<String, (usize, Account)>,
    /// The accounts that a write block may lock, and whose hashes cannot be compared, by their
    /// names in the target. Each has the accounts that must share a password, the first source's
    /// first.
    pub unproven: BTreeMap<String, Vec<Account>>,
    /// The compared accounts that are the only ones of their user names, on both sides.
    pub unambiguous: BTreeSet<String>,
    /// The compared accounts, without roles.
    pub n_accounts: usize,
    /// The user names of those accounts in the sources.
    pub users: BTreeSet<String>,
    /// The accounts whose administrative privileges are not copied, each with a list of those.
    pub administrative: BTreeMap<String, String>,
    /// The accounts that reach the migrated databases only in the target, and that are not DM's.
    pub target_only_accounts: Vec<String>,
    /// The migrated objects other than tables on which a compared account has INSERT, UPDATE or
    /// DELETE in a source, by their names in the target.
    pub writable: BTreeSet<TableName>,
    /// The changed accounts and roles that have privileges on data `ON *.*` or by a wildcard in a
    /// source.
    pub narrowed: BTreeSet<String>,
    /// The changed accounts that can write to the target afterwards.
    pub writers: BTreeSet<String>,
}

/// One statement for the target.
#[derive(Clone)]
pub struct Change {
    /// Quoted.
    pub account: String,
    /// The statement without password hashes and their fingerprints. A comment may follow it.
    pub shown: String,
    pub condition: Condition,
    sql: String,
}

/// What a [`Change`] has to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    None,
    /// The view or routine that it names.
    Object,
    /// The password of its account.
    Password,
}

/// How an account of the target differs from the source's. A text has clauses such as "it lacks
/// SELECT ON …".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// The target lacks the account, and the plan's statements create it.
    Missing,
    /// The plan's statements remove the difference.
    Differs(String),
    /// The target cannot use the source's hash.
    NeedsPassword,
    /// The account is not DM's, so it may be another tenant's.
    Taken(String),
    /// No statement of DM's removes the difference.
    Unresolved(String),
    /// Somebody else's accounts of the same user name, which the text lists, would inherit its
    /// privileges or lose their logins to it. The plan grants it nothing.
    Collides(String),
    /// Some of its clients get another account or other privileges in the target.
    Diverted(String),
    /// Only one side accepts a password that RETAIN CURRENT PASSWORD has kept.
    SecondPassword,
    /// TiDB accepts a GRANT on columns, but before 8.5.6 it gives no access. The text lists the
    /// privileges.
    OnlyOnColumns(String),
    /// The task merges databases, and the account has the privileges that the text lists on only
    /// some of them.
    GainsByMerge(String),
    /// The target would refuse it a database that is created later.
    Narrowed(Narrowing),
    /// The account requires TLS, which the target lacks.
    NeedsTls,
    /// The user can write, and can log in only from the server's own host, which changes.
    OnlyLocal,
    /// The hashes have different salts or plugins, so the passwords may or may not be equal.
    Uncompared,
    /// The sources have different hashes, which is certain to mean different passwords only for
    /// hashes without a salt.
    SourcesDisagree { is_certain: bool },
}

impl Plan {
    pub fn new(sources: &[Origin<'_>], target: &Destination<'_>, request: Request<'_>) -> Self {
        // Routes that map each migrated name of the target to itself, so that the target's
        // privileges are read by the same code as a source's.
        let mut own_names = Routes::default();
        for Origin { routes, .. } in sources {
            own_names
                .databases
                .extend(routes.databases.values().map(|name| (name.clone(), name.clone())));
            own_names
                .objects
                .extend(routes.objects.values().map(|name| (name.clone(), name.clone())));
        }

        Planner::new(sources, target, &own_names, request).run()
    }

    /// The statements for an administrator. Those that cannot run yet are comments.
    pub fn script(&self) -> Vec<Section> {
        let section = |change: &Change| {
            let is_unsafe = change.sql.contains(char::is_control) || change.sql.contains("\\`");
            let refusal = match change.condition {
                _ if is_unsafe => Some("it has a name that is not safe in a script"),
                Condition::None => None,
                Condition::Object => Some(
                    "the object does not exist yet; `dmctl prepare` creates it after the accounts",
                ),
                Condition::Password => Some(
                    "fill in the password, and then run all skipped statements of this account",
                ),
            };

            let statements = vec![change.sql.clone()];
            Section {
                title: change.account.clone(),
                statements,
                refusal: refusal.map(str::to_owned),
            }
        };

        self.changes.iter().map(section).collect()
    }
}

impl Change {
    /// The statement, which contains a secret. `password_literal` is used only by the one that sets
    /// the password.
    pub fn to_sql(&self, password_literal: &str) -> String {
        self.sql
            .strip_suffix(PASSWORD)
            .map_or_else(|| self.sql.clone(), |head| format!("{head}{password_literal}"))
    }

    /// For a statement without a secret.
    fn new(account: &str, sql: String) -> Self {
        Self { account: account.to_owned(), shown: sql.clone(), condition: Condition::None, sql }
    }

    fn marking(account: &str, mark: &Mark) -> Self {
        let shown = format!(
            "{} -- DM's mark; that database does not exist",
            mark.redacted().grant(account)
        );
        Self::new(account, mark.grant(account)).shown_as(shown)
    }

    fn unmarking(account: &str, mark: &Mark) -> Self {
        let shown = format!("{} -- DM's former mark", mark.redacted().revoke(account));
        Self::new(account, mark.revoke(account)).shown_as(shown)
    }

    fn shown_as(self, shown: String) -> Self {
        Self { shown, ..self }
    }

    fn waiting_for(self, condition: Condition) -> Self {
        Self { condition, ..self }
    }
}
