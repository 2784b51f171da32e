//! Reads the accounts of a server, and the authentication plugins that it offers.

use std::collections::BTreeSet;

use dm_cutover_rules::account::Account;
use dm_model::{Product, name::quote_identifier};
use dm_mysql::{Result, inspector::Inspector, text::literal};

/// The errors for a row of `mysql.user` that the server ignores, as it does a host name under `skip_name_resolve`.
const UNKNOWN_ACCOUNT: [u16; 3] = [1133, 1141, 1396];
/// Users that belong to the server, its package or its provider.
const INTERNAL: [&str; 5] = ["", "PUBLIC", "mariadb.sys", "debian-sys-maint", "rdsadmin"];

/// All accounts and roles, except the server's internal ones. It needs SELECT on the `mysql` database.
pub(super) async fn accounts(server: &mut Inspector) -> Result<Vec<Account>> {
    let product = server.facts().product();
    if product == Product::MySql && server.facts().version_number >= (8, 0, 17) {
        server.execute("SET print_identified_with_as_hex = ON").await?;
    }
    let mut accounts = Vec::new();
    for (user, host) in
        server.query::<(String, String)>("SELECT user, host FROM mysql.user ORDER BY user, host").await?
    {
        if INTERNAL.contains(&user.as_str()) || user.starts_with("mysql.") || (user == "mysql" && host == "localhost") {
            continue;
        }
        let is_role = product == Product::MariaDb && host.is_empty();
        // Elsewhere an empty host means any.
        let host = if host.is_empty() && !is_role { "%".to_owned() } else { host };
        let mut account = Account { user, host, create_sql: String::new(), grants: Vec::new() };
        match complete(server, &mut account).await {
            Err(error) if error.number().is_some_and(|number| UNKNOWN_ACCOUNT.contains(&number)) => {}
            outcome => accounts.push(outcome.map(|()| account)?),
        }
    }
    Ok(accounts)
}

/// Reads the statements of an account. A role of MariaDB has no host.
async fn complete(server: &mut Inspector, account: &mut Account) -> Result<()> {
    let name = account.name();
    account.create_sql = match account.host.is_empty() {
        true => format!("CREATE ROLE IF NOT EXISTS {name}"),
        false => server.query::<String>(&format!("SHOW CREATE USER {name}")).await?.concat(),
    };
    if server.facts().is_tidb {
        account.create_sql = without_salted_hash(&account.create_sql);
    }
    account.grants = server.query(&format!("SHOW GRANTS FOR {name}")).await?;
    if server.facts().is_tidb {
        // Neither statement shows them. MariaDB has this line among the grants.
        let (user, host) = (literal(&account.user), literal(&account.host));
        let sql = format!("SELECT default_role_user FROM mysql.default_roles WHERE user = {user} AND host = {host}");
        let roles = server.query::<String>(&sql).await?;
        account.grants.extend(roles.iter().map(|it| format!("SET DEFAULT ROLE {} FOR {name}", quote_identifier(it))));
    }
    Ok(())
}

/// The plugins with which a client can log in over TCP.
pub(super) async fn plugins(server: &mut Inspector) -> Result<BTreeSet<String>> {
    if !server.facts().is_tidb {
        let sql = "SELECT plugin_name FROM information_schema.plugins \
                   WHERE plugin_type = 'AUTHENTICATION' AND plugin_status = 'ACTIVE'";
        return Ok(server.query::<String>(sql).await?.into_iter().collect());
    }
    // TiDB has no RSA key exchange, so a client sends its password only over TLS.
    let tls: Vec<(String, String)> = server.query("SHOW VARIABLES LIKE 'have_ssl'").await?;
    let mut plugins = vec!["mysql_native_password", "auth_socket"];
    if tls.iter().any(|(_, value)| value == "YES") {
        plugins.extend(["caching_sha2_password", "tidb_sm3_password", "tidb_auth_token"]);
        plugins.extend(["authentication_ldap_simple", "authentication_ldap_sasl"]);
    }
    Ok(plugins.into_iter().map(str::to_owned).collect())
}

/// TiDB does not escape the salt of a hash, which may contain quotes.
fn without_salted_hash(sql: &str) -> String {
    let parts = sql.split_once("' AS '$").and_then(|(head, rest)| Some((head, rest.rsplit_once("' REQUIRE ")?.1)));
    parts.map_or_else(|| sql.to_owned(), |(head, tail)| format!("{head}' AS '$' REQUIRE {tail}"))
}
