//! Narrows global and wildcard grants to the migrated databases, because the target may have other tenants.

use dm_model::name::{matches_pattern, quote_identifier};

/// The privileges that MySQL, MariaDB and TiDB all accept at the database level.
const DATABASE_PRIVILEGES: &str = "ALL PRIVILEGES,ALTER,ALTER ROUTINE,CREATE,CREATE ROUTINE,CREATE TEMPORARY TABLES,\
    CREATE VIEW,DELETE,DROP,EVENT,EXECUTE,INDEX,INSERT,LOCK TABLES,REFERENCES,SELECT,SHOW VIEW,TRIGGER,UPDATE";

pub(super) fn is_database_privilege(name: &str) -> bool {
    DATABASE_PRIVILEGES.split(',').any(|known| known == name)
}

/// A line of SHOW GRANTS at the global or database level.
pub(super) struct Grant<'a> {
    privileges: &'a str,
    /// `None` for `*.*`.
    pattern: Option<String>,
    has_grant_option: bool,
}

impl<'a> Grant<'a> {
    pub(super) fn parse(sql: &'a str) -> Option<Self> {
        let (privileges, rest) = sql.strip_prefix("GRANT ")?.split_once(" ON ").filter(|(it, _)| !it.contains('`'))?;
        let (level, grantee) = rest.split_once(".* TO ")?;
        let pattern = match level {
            "*" => None,
            quoted => Some(quoted.strip_prefix('`')?.strip_suffix('`')?.replace("``", "`")),
        };
        let options = grantee.rsplit(['`', '\'']).next()?;
        Some(Self { privileges, pattern, has_grant_option: options.contains(" GRANT OPTION") })
    }

    /// Whether it was meant for more than one database.
    pub(super) fn is_broad(&self) -> bool {
        self.pattern.as_ref().is_none_or(|it| it.contains('%'))
    }

    /// The GRANT that gives `account` the same access to `database`, if there is any. Of `all` its database-level
    /// grants, a server uses only the most specific match.
    pub(super) fn narrow(&self, database: &str, account: &str, all: &[Self]) -> Option<String> {
        let mut privileges: Vec<&str> = self.privileges.split(',').map(str::trim).collect();
        if self.pattern.is_none() {
            privileges.retain(|it| is_database_privilege(it));
        } else if self.specificity(database)? < all.iter().filter_map(|it| it.specificity(database)).max()? {
            return None;
        }
        let option = if self.has_grant_option { " WITH GRANT OPTION" } else { "" };
        let (privileges, database) = (privileges.join(", "), quote_identifier(database));
        (!privileges.is_empty()).then(|| format!("GRANT {privileges} ON {database}.* TO {account}{option}"))
    }

    fn specificity(&self, database: &str) -> Option<usize> {
        let pattern = self.pattern.as_ref().filter(|it| matches_pattern(it, database))?;
        Some(pattern.find('%').unwrap_or(usize::MAX))
    }
}
