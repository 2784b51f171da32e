//! Narrows global and wildcard grants to the migrated databases, because the target may have other tenants.

use dm_model::{
    name::{matches_pattern, quote_identifier},
    privilege::line::{Grant, Level},
};

/// The privileges that MySQL, MariaDB and TiDB all accept at the database level.
const DATABASE_PRIVILEGES: &str = "ALL PRIVILEGES,ALTER,ALTER ROUTINE,CREATE,CREATE ROUTINE,CREATE TEMPORARY TABLES,\
    CREATE VIEW,DELETE,DROP,EVENT,EXECUTE,INDEX,INSERT,LOCK TABLES,REFERENCES,SELECT,SHOW VIEW,TRIGGER,UPDATE";

pub(super) fn is_database_privilege(name: &str) -> bool {
    DATABASE_PRIVILEGES.split(',').any(|known| known == name)
}

/// Whether `grant` was meant for more than one database.
pub(super) fn is_broad(grant: &Grant) -> bool {
    match &grant.level {
        Level::Global => true,
        Level::Database(pattern) => pattern.contains('%'),
        Level::Object { .. } => false,
    }
}

/// The GRANT that gives `account` the same access to `database` as a global or database-level `grant`, if there is any.
/// Of `all` its database-level grants, a server uses only the most specific match.
pub(super) fn narrow(grant: &Grant, database: &str, account: &str, all: &[Grant]) -> Option<String> {
    let mut privileges: Vec<&str> = grant.privileges.iter().map(|privilege| privilege.name.as_str()).collect();
    if grant.level == Level::Global {
        privileges.retain(|it| is_database_privilege(it));
    } else if specificity(grant, database)? < all.iter().filter_map(|it| specificity(it, database)).max()? {
        return None;
    }
    let option = if grant.has_grant_option { " WITH GRANT OPTION" } else { "" };
    let (privileges, database) = (privileges.join(", "), quote_identifier(database));
    (!privileges.is_empty()).then(|| format!("GRANT {privileges} ON {database}.* TO {account}{option}"))
}

fn specificity(grant: &Grant, database: &str) -> Option<usize> {
    let Level::Database(pattern) = &grant.level else { return None };
    matches_pattern(pattern, database).then(|| pattern.find('%').unwrap_or(usize::MAX))
}
