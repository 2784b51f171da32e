//! Reads the grant tables of MySQL and MariaDB. It needs SELECT on `mysql`.*, and reads no password
//! hash.

use dm_cutover_machine::plan::Account;
use dm_cutover_rules::writers::{GrantTables, Level, Privilege};
use dm_model::Flavor;
use dm_mysql::{Result, ServerFacts, inspector::Inspector};

use crate::write_block::query::{rows, rows_if_allowed};

/// Each query has the columns user, host, database, object, and whether the row allows writing,
/// EXECUTE and reading.
const LEVELS: [&str; 4] = [
    "SELECT user, host, '%', '', 'Y' IN (insert_priv, update_priv, delete_priv, create_priv, \
     drop_priv, alter_priv, index_priv), execute_priv = 'Y', select_priv = 'Y' FROM mysql.user",
    "SELECT user, host, db, '', 'Y' IN (insert_priv, update_priv, delete_priv, create_priv, \
     drop_priv, alter_priv, index_priv), execute_priv = 'Y', select_priv = 'Y' FROM mysql.db",
    "SELECT user, host, db, table_name, CONCAT(table_priv, ',', column_priv) \
     REGEXP 'Insert|Update|Delete|Create|Drop|Alter|Index', 0, 1 FROM mysql.tables_priv",
    "SELECT user, host, db, routine_name, 0, FIND_IN_SET('Execute', proc_priv) > 0, 0 \
     FROM mysql.procs_priv",
];

const ADMINISTRATORS: &str =
    "SELECT user, host FROM mysql.user WHERE create_user_priv = 'Y' AND grant_priv = 'Y'";
const MYSQL_ROLES: &str = "SELECT to_user, to_host, from_user, from_host FROM mysql.role_edges";
const MARIADB_ROLES: &str = "SELECT user, host, role, '' FROM mysql.roles_mapping";
const PROXIES: &str = "SELECT user, host, proxied_user, proxied_host FROM mysql.proxies_priv \
                       WHERE proxied_user <> ''";

const MYSQL_HOLDERS: [(Privilege, &str); 4] = [
    (Privilege::Administer, ADMINISTRATORS),
    (Privilege::PassReadOnly, "SELECT user, host FROM mysql.user WHERE super_priv = 'Y'"),
    (
        Privilege::PassReadOnly,
        "SELECT user, host FROM mysql.global_grants WHERE priv = 'CONNECTION_ADMIN'",
    ),
    (
        Privilege::SystemUser,
        "SELECT user, host FROM mysql.global_grants WHERE priv = 'SYSTEM_USER'",
    ),
];

const MARIADB_HOLDERS: [(Privilege, &str); 2] = [
    (Privilege::Administer, ADMINISTRATORS),
    // Bit 33 is READ_ONLY ADMIN. SUPER, bit 15, implies it if it was granted before 10.11.
    (
        Privilege::PassReadOnly,
        "SELECT user, host FROM mysql.global_priv WHERE CAST(JSON_VALUE(priv, \
         '$.access') AS UNSIGNED) & (1 << 33 | IF(IFNULL(JSON_VALUE(priv, '$.version_id'), \
         0) < 101100, 1 << 15, 0))",
    ),
];

/// `None`: the user may not read them.
pub(crate) async fn read(server: &mut Inspector) -> Result<Option<GrantTables>> {
    let Some(mut accounts) = accounts(server).await? else { return Ok(None) };
    accounts.sort();
    let mut tables = GrantTables { accounts, ..GrantTables::default() };

    // TiDB has no routines, and no table of their privileges.
    let is_tidb = server.facts().is_tidb;
    for sql in LEVELS.into_iter().filter(|sql| !(is_tidb && sql.ends_with("procs_priv"))) {
        let Some(found) = rows_if_allowed(server, sql).await? else { return Ok(None) };

        for [user, host, schema, object, flags @ ..] in
            found.into_iter().map(|row: [String; 7]| row)
        {
            let account = Account { user, host };
            let level = Level { schema, object: Some(object).filter(|it| !it.is_empty()) };
            let held =
                [Privilege::Write, Privilege::Execute, Privilege::Read].into_iter().zip(flags);
            let held =
                held.filter(|(_, flag)| flag == "1").map(|(privilege, _)| privilege(level.clone()));
            tables.privileges.extend(held.map(|privilege| (account.clone(), privilege)));
        }
    }

    let (holders, roles) = match server.facts().flavor {
        Flavor::MySql => (&MYSQL_HOLDERS[..], MYSQL_ROLES),
        Flavor::MariaDb if has_account_locks(server.facts()) => {
            (&MARIADB_HOLDERS[..], MARIADB_ROLES)
        }
        // `mysql.global_priv` is as new as the locks.
        Flavor::MariaDb => (&MYSQL_HOLDERS[..], MARIADB_ROLES),
    };

    // MySQL 5.7 has neither dynamic privileges nor roles.
    for (privilege, sql) in holders {
        let found = rows_if_allowed(server, sql).await?.into_iter().flatten();
        tables
            .privileges
            .extend(found.map(|[user, host]| (Account { user, host }, privilege.clone())));
    }

    for sql in [roles, PROXIES] {
        for [user, host, role, role_host] in rows_if_allowed(server, sql).await?.unwrap_or_default()
        {
            tables
                .memberships
                .push((Account { user, host }, Account { user: role, host: role_host }));
        }
    }

    tables.public_roles = public_roles(server).await?;

    Ok(Some(tables))
}

/// Every account, with whether it is locked. `None`: the user may not read them.
pub(crate) async fn accounts(server: &mut Inspector) -> Result<Option<Vec<(Account, bool)>>> {
    let sql = match server.facts().flavor {
        Flavor::MySql | Flavor::MariaDb if !has_account_locks(server.facts()) => {
            "SELECT user, host, 'N' FROM mysql.user"
        }
        Flavor::MySql => "SELECT user, host, account_locked FROM mysql.user",
        // A role has no host.
        Flavor::MariaDb => {
            "SELECT user, host, JSON_EXTRACT(priv, '$.account_locked') FROM mysql.global_priv \
             WHERE host <> '' OR JSON_EXTRACT(priv, '$.is_role') IS NULL"
        }
    };

    let account = |[user, host, locked]: [String; 3]| {
        (Account { user, host }, locked == "Y" || locked == "true")
    };

    Ok(rows_if_allowed(server, sql).await?.map(|found| found.into_iter().map(account).collect()))
}

/// Whether the server has `ALTER USER IF EXISTS … ACCOUNT LOCK`.
pub(crate) fn has_account_locks(facts: &ServerFacts) -> bool {
    match facts.flavor {
        Flavor::MySql => facts.version_number >= (5, 7, 8),
        Flavor::MariaDb => facts.version_number >= (10, 4, 2),
    }
}

async fn public_roles(server: &mut Inspector) -> Result<Vec<Account>> {
    if server.facts().flavor == Flavor::MariaDb {
        return Ok(vec![Account { user: "PUBLIC".to_owned(), host: String::new() }]);
    }

    let found = rows(server, "SHOW GLOBAL VARIABLES LIKE 'mandatory_roles'").await?;
    let names = found.iter().flat_map(|[_, names]| names.split(','));

    Ok(names
        .map(|name| {
            crate::write_block::query::parse_account(name.replace(['`', '\'', '"'], "").trim())
        })
        .collect())
}
