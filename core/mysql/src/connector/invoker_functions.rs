//! Refuses a session on MariaDB in which a less privileged user's function could run with DM's
//! account (ADR 98).
//!
//! Any statement that lists or opens a view can call such a function, so the check is a part of
//! connecting. It reads only grants and the definitions of routines, and opens no user's view. It
//! can be raced: a function that is created afterwards runs in the sessions that are open by then.
//! Only an account without EXECUTE is safe from that.
//!
//! An *author* is an account or role that can create or alter routines.
//!
//! `tests/cases/migrate/invoker_functions.rs` shows the attack, and the grants that SHOW GRANTS
//! omits.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use dm_config::db::DbConfig;
use dm_model::{
    TableName,
    error::{Class, Code, Coded, Level, Retry, Scope},
    privilege::{
        invoker::{Author, Callable},
        line,
    },
};
use futures::FutureExt as _;
use mysql_async::prelude::FromRow;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::Account;
use crate::{Error, Reader, Result, batch, query::typed};

/// How long a passed check also counts for the account's other connections in this process. However
/// many tasks connect to a server, each process therefore checks it at most once in this time.
const VALIDITY: Duration = Duration::from_secs(1);
/// The errors for a missing privilege on a database, table or column.
const DENIED: [u16; 3] = [1044, 1142, 1143];
/// The answer to SHOW GRANTS with `skip_grant_tables`, where every user has all privileges.
const NO_GRANT_TABLES: u16 = 1290;
const DOING: &str = "look for SQL SECURITY INVOKER functions";

/// When the check passed. Connections that arrive while it runs wait for its result.
type Passed = Arc<OnceCell<Instant>>;

/// Why DM does not use an account that has EXECUTE.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(
        "{author} can alter the SQL SECURITY INVOKER function {function} on {server}, \
         which MariaDB would run with the privileges of DM's account {account}"
    )]
    Alterable { server: String, account: String, function: TableName, author: String },
    #[error(
        "DM's account {account} has EXECUTE on {function} on {server}, and cannot determine \
         whether another user can make MariaDB run that function with its privileges"
    )]
    Undecided { server: String, account: String, function: TableName },
}

impl Coded for Refusal {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Alterable { .. } => (
                61370,
                "Use an account without EXECUTE, which DM does not need on MariaDB. \
                 If you trust everybody who can alter the function, \
                 add `accept-invoker-functions=true` to the server's URL, \
                 or `accept-invoker-functions: true` beside its `user` in the source or task file.",
            ),
            Self::Undecided { .. } => (
                61371,
                "Revoke EXECUTE from DM's account, which does not need it on MariaDB, or grant it \
                 SELECT ON mysql.*. If you trust the server's users, \
                 add `accept-invoker-functions=true` to the server's URL, \
                 or `accept-invoker-functions: true` beside its `user` in the source or task file.",
            ),
        };

        Code::new(number, Class::Database, Scope::NotSet, Level::High, workaround)
    }
}

/// Checks the account of `conn`, a new connection to the MariaDB of `config`. A refusal is not
/// remembered, so that its fix takes effect at once.
pub(super) async fn check(conn: &mut impl Reader, config: &DbConfig) -> Result<()> {
    let passed = current_check((config.host.clone(), config.port, config.user.clone()));
    let run = async {
        match find_refusal(conn, config.address()).await? {
            Some(refusal) => Err(Error::caller(Retry::Never, refusal)),
            None => Ok(Instant::now()),
        }
    };
    passed.get_or_try_init(|| run).await?;

    Ok(())
}

fn current_check(account: Account) -> Passed {
    static CHECKS: Mutex<BTreeMap<Account, Passed>> = Mutex::new(BTreeMap::new());

    let mut checks = CHECKS.lock();
    let passed = checks.entry(account).or_default();
    if passed.get().is_some_and(|time| time.elapsed() > VALIDITY) {
        *passed = Passed::default();
    }

    Arc::clone(passed)
}

async fn find_refusal(conn: &mut impl Reader, server: String) -> Result<Option<Refusal>> {
    let mut callable = match rows::<String>(conn, "SHOW GRANTS").await {
        Err(error) if error.number() == Some(NO_GRANT_TABLES) => return Ok(None),
        lines => Callable::parse(&lines?),
    };
    if !callable.is_global() {
        match inherited_levels(conn).await {
            Err(error) if is_denied(&error) => {}
            levels => callable.add_levels(levels?),
        }
    }

    if callable.is_empty() {
        return Ok(None);
    }

    let mut functions = invoker_functions(conn, &callable).await?;
    functions.retain(|function| callable.includes(function));

    let Some(first) = functions.first().cloned() else { return Ok(None) };
    let (account, authors) = batch!(conn =>
        rows::<String>(conn, "SELECT CURRENT_USER()"),
        authors(conn).map(Ok),
    )?;

    let account = account.concat();
    let mut authors = match authors {
        Err(error) if is_denied(&error) => {
            return Ok(Some(Refusal::Undecided { server, account, function: first }));
        }
        authors => authors?,
    };
    authors.retain(|author| author.account != account);

    let alterable = functions.into_iter().find_map(|function| {
        let author = authors.iter().find(|author| author.can_alter(&function))?;
        Some((function, author.account.clone()))
    });

    Ok(alterable.map(|(function, author)| Refusal::Alterable { server, account, function, author }))
}

/// Where the account may have an EXECUTE that SHOW GRANTS omits.
///
/// The server matches these rows against the client's host, not against the account's. So a session
/// also has the privileges of its user name with another host, and the anonymous user's privileges
/// on databases. Every host counts here.
async fn inherited_levels(conn: &mut impl Reader) -> Result<Vec<line::Level>> {
    const ON_DATABASES: &str = "SELECT db FROM mysql.db WHERE execute_priv = 'Y' \
                                AND (user = '' OR LOCATE(CONCAT(user, '@'), CURRENT_USER()) = 1)";
    const ON_ROUTINES: &str = "SELECT db, routine_name, routine_type FROM mysql.procs_priv \
                               WHERE FIND_IN_SET('Execute', proc_priv) \
                               AND LOCATE(CONCAT(user, '@'), CURRENT_USER()) = 1";

    let (databases, routines) = batch!(conn =>
        rows::<String>(conn, ON_DATABASES),
        rows::<(String, String, String)>(conn, ON_ROUTINES),
    )?;

    let mut levels: Vec<_> = databases.into_iter().map(line::Level::Database).collect();
    for (database, routine, kind) in routines {
        levels.push(line::Level::Object { kind, name: TableName::new(database, routine) });
    }

    Ok(levels)
}

/// The functions and packages that run as their invoker, or may do so. It has at least those that
/// are `callable`.
async fn invoker_functions(conn: &mut impl Reader, callable: &Callable) -> Result<Vec<TableName>> {
    const STORED: &str =
        "SELECT db, name FROM mysql.proc WHERE security_type = 'INVOKER' AND type <> 'PROCEDURE'";

    // This one needs no further privilege, but the server parses every function for it.
    const LISTED: &str = "SELECT routine_schema, routine_name FROM information_schema.routines \
                          WHERE security_type = 'INVOKER' AND routine_type <> 'PROCEDURE'";

    let (names, unlisted) = match rows::<(String, String)>(conn, STORED).await {
        Err(error) if is_denied(&error) => (rows(conn, LISTED).await?, callable.unlisted()),
        names => (names?, Vec::new()),
    };

    Ok(names
        .into_iter()
        .map(|(database, name)| TableName::new(database, name))
        .chain(unlisted)
        .collect())
}

/// The accounts and roles that can write routines and are less privileged than an administrator.
///
/// An account with global UPDATE or CREATE USER can change any password, so it gains nothing from
/// DM's privileges. CREATE ROUTINE counts, because the creator of a routine receives ALTER ROUTINE
/// on it.
async fn authors(conn: &mut impl Reader) -> Result<Vec<Author>> {
    // `mysql.user` is a view whose columns may have a collation that cannot be compared with this
    // session's literals.
    const GLOBAL: &str = "SELECT user, host, update_priv, create_user_priv, create_routine_priv, \
                          alter_routine_priv FROM mysql.user";
    const ON_DATABASES: &str = "SELECT user, host, db FROM mysql.db \
                                WHERE create_routine_priv = 'Y' OR alter_routine_priv = 'Y'";
    const ON_ROUTINES: &str = "SELECT user, host, db, routine_name, routine_type \
                               FROM mysql.procs_priv WHERE FIND_IN_SET('Alter Routine', proc_priv)";

    let name =
        |user: String, host: String| if host.is_empty() { user } else { format!("{user}@{host}") };
    let mut trusted = BTreeSet::new();
    let mut authors = Vec::new();

    let (global, on_databases, on_routines) = batch!(conn =>
        rows::<(String, String, String, String, String, String)>(conn, GLOBAL),
        rows::<(String, String, String)>(conn, ON_DATABASES),
        rows::<(String, String, String, String, String)>(conn, ON_ROUTINES),
    )?;

    for (user, host, update, create_user, create, alter) in global {
        if update == "Y" || create_user == "Y" {
            trusted.insert(name(user, host));
        } else if create == "Y" || alter == "Y" {
            authors.push(Author { account: name(user, host), level: line::Level::Global });
        }
    }

    for (user, host, pattern) in on_databases {
        authors.push(Author { account: name(user, host), level: line::Level::Database(pattern) });
    }

    for (user, host, database, routine, kind) in on_routines {
        let level = line::Level::Object { kind, name: TableName::new(database, routine) };
        authors.push(Author { account: name(user, host), level });
    }

    authors.retain(|author| !trusted.contains(&author.account));

    Ok(authors)
}

async fn rows<T: FromRow>(conn: &mut impl Reader, sql: &str) -> Result<Vec<T>> {
    typed::rows(conn, sql).await.map_err(Error::query(DOING))
}

fn is_denied(error: &Error) -> bool {
    error.number().is_some_and(|number| DENIED.contains(&number))
}
