//! Reads the accounts of a server, and the authentication plugins that it offers. The plan of
//! accounts and the write block both use it, so that they agree about who reaches a table.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_rules::account::{Account, Catalog};
use dm_model::{
    Product,
    quoting::{account_identifier, literal, quote_identifier},
};
use dm_mysql::{Result, inspector::Inspector};

/// The errors for a row of `mysql.user` that the server ignores, as it does a host name under
/// `skip_name_resolve`.
const UNKNOWN_ACCOUNT: [u16; 3] = [1133, 1141, 1396];
/// `ER_PARSE_ERROR`. MySQL 5.6 and MariaDB 10.1 have no SHOW CREATE USER.
const SYNTAX_ERROR: u16 = 1064;

/// It needs SELECT on the `mysql` database.
pub(crate) async fn read(server: &mut Inspector) -> Result<Catalog> {
    let client = server.query::<String>("SELECT CURRENT_USER()").await?.concat();
    let is_mysql = server.facts().product() == Product::MySql;
    let mandatory: Vec<(String, String)> =
        server.query("SHOW GLOBAL VARIABLES LIKE 'mandatory_roles'").await?;
    let has_partial_revokes = server.is_on("partial_revokes").await?;
    let activates_all_roles = is_mysql && server.is_on("activate_all_roles_on_login").await?;
    let resolves_names = !server.is_on("skip_name_resolve").await?;
    let accounts = accounts(server).await?;
    let second_passwords = second_passwords(server).await?;

    Ok(Catalog {
        platform: server.facts().platform(),
        accounts,
        own_user: client.rsplit_once('@').map_or(client.as_str(), |(user, _)| user).to_owned(),
        has_partial_revokes,
        ignores_case: server.facts().lower_case_table_names != 0,
        activates_all_roles,
        resolves_names,
        second_passwords,
        mandatory_roles: mandatory
            .into_iter()
            .filter(|_| is_mysql)
            .map(|(_, roles)| roles)
            .collect(),
    })
}

/// SHOW CREATE USER omits them.
async fn second_passwords(server: &mut Inspector) -> Result<BTreeMap<String, String>> {
    if server.facts().product() != Product::MySql || server.facts().version_number < (8, 0, 14) {
        return Ok(BTreeMap::new());
    }

    let sql = "SELECT user, host, HEX(user_attributes->>'$.additional_password') AS hash \
               FROM mysql.user HAVING hash IS NOT NULL";
    let rows = server.query::<(String, String, String)>(sql).await?.into_iter();
    Ok(rows.map(|(user, host, hash)| (account_identifier(&user, &host), hash)).collect())
}

/// All accounts and roles.
async fn accounts(server: &mut Inspector) -> Result<Vec<Account>> {
    let product = server.facts().product();
    if product == Product::MySql && server.facts().version_number >= (8, 0, 17) {
        server.execute("SET print_identified_with_as_hex = ON").await?;
    }

    let mut accounts = Vec::new();
    for (user, host) in server
        .query::<(String, String)>("SELECT user, host FROM mysql.user ORDER BY user, host")
        .await?
    {
        let mut account = Account { user, host, create_sql: String::new(), grants: Vec::new() };
        match complete(server, &mut account).await {
            Err(error)
                if error.number().is_some_and(|number| UNKNOWN_ACCOUNT.contains(&number)) => {}
            outcome => accounts.push(outcome.map(|()| account)?),
        }
    }

    Ok(accounts)
}

/// Reads the statements of an account. A role of MariaDB has no host.
async fn complete(server: &mut Inspector, account: &mut Account) -> Result<()> {
    let is_role = server.facts().product() == Product::MariaDb && account.host.is_empty();
    account.create_sql = if is_role {
        format!("CREATE ROLE {}", quote_identifier(&account.user))
    } else {
        match server.query::<String>(&format!("SHOW CREATE USER {}", account.name())).await {
            Err(error) if error.number() == Some(SYNTAX_ERROR) => String::new(),
            // For an expired password, MariaDB has a second row with the policy.
            rows => rows?.into_iter().take(1).collect(),
        }
    };

    let name = account.name();
    account.grants = server.query(&format!("SHOW GRANTS FOR {name}")).await?;
    if is_role {
        // MariaDB adds the grants of the roles that a role contains.
        let grantees = [format!(" TO {name}"), format!(" TO {}", account.user)];
        account.grants.retain(|line| {
            let line =
                line.trim_end_matches(" WITH GRANT OPTION").trim_end_matches(" WITH ADMIN OPTION");
            grantees.iter().any(|grantee| line.ends_with(grantee.as_str()))
        });
    }

    if server.facts().is_tidb {
        let row =
            format!("user = {} AND host = {}", literal(&account.user), literal(&account.host));
        let sql =
            format!("SELECT IFNULL(HEX(authentication_string), '') FROM mysql.user WHERE {row}");
        let digits = server.query::<String>(&sql).await?.concat();
        account.create_sql = with_hex_hash(&account.create_sql, &digits);

        // Neither statement shows them. MariaDB has this line among the grants.
        let sql = format!(
            "SELECT default_role_user, default_role_host FROM mysql.default_roles WHERE {row}"
        );
        for (user, host) in server.query::<(String, String)>(&sql).await? {
            let user = quote_identifier(&user);
            let host = quote_identifier(&host);
            account.grants.push(format!("SET DEFAULT ROLE {user}@{host} FOR {name}"));
        }
    }

    Ok(())
}

/// The plugins with which a client can log in over TCP.
pub(crate) async fn plugins(server: &mut Inspector) -> Result<BTreeSet<String>> {
    if !server.facts().is_tidb {
        let sql = "SELECT plugin_name FROM information_schema.plugins \
                   WHERE plugin_type = 'AUTHENTICATION' AND plugin_status = 'ACTIVE'";
        return Ok(server.query::<String>(sql).await?.into_iter().collect());
    }

    // TiDB has no RSA key exchange, so a client sends its password only over TLS.
    let mut plugins = vec!["mysql_native_password", "auth_socket"];
    if has_tls(server).await? {
        plugins.extend(["caching_sha2_password", "tidb_sm3_password", "tidb_auth_token"]);
        plugins.extend(["authentication_ldap_simple", "authentication_ldap_sasl"]);
    }

    Ok(plugins.into_iter().map(str::to_owned).collect())
}

/// MySQL 8.4 lacks the variable, and generates a certificate by itself.
pub(crate) async fn has_tls(server: &mut Inspector) -> Result<bool> {
    let rows: Vec<(String, String)> = server.query("SHOW VARIABLES LIKE 'have_ssl'").await?;
    Ok(rows.iter().all(|(_, value)| value == "YES"))
}

/// TiDB does not escape the salt of a hash, which may contain quotes.
fn with_hex_hash(sql: &str, digits: &str) -> String {
    let parts = sql
        .split_once("' AS '$")
        .and_then(|(head, rest)| Some((head, rest.rsplit_once("' REQUIRE ")?.1)));
    parts.map_or_else(
        || sql.to_owned(),
        |(head, tail)| format!("{head}' AS 0x{digits} REQUIRE {tail}"),
    )
}
