//! The privileges on databases, tables, columns and routines in the lines of SHOW GRANTS, and which of them another
//! account lacks. Administrative privileges are ignored.

use std::collections::BTreeSet;

use dm_model::{
    name::{matches_pattern, unescape_pattern},
    privilege::line::{ALL, Grant, Level, Line, Privilege},
};

use crate::grant::is_database_privilege;

/// What an application uses of ALL PRIVILEGES on a table, and additionally on a database.
const ON_TABLES: [&str; 8] = ["SELECT", "INSERT", "UPDATE", "DELETE", "CREATE", "DROP", "ALTER", "INDEX"];
const ON_DATABASES: [&str; 3] = ["EXECUTE", "CREATE TEMPORARY TABLES", "LOCK TABLES"];

/// A line of SHOW GRANTS or a statement of the accounts script, with only the privileges that every product knows.
/// `None` if it neither grants nor revokes privileges.
pub(super) fn portable(sql: &str) -> Option<Grant> {
    let Line::Privileges(mut grant) = Line::parse(sql) else { return None };
    grant.privileges.retain(|privilege| is_database_privilege(&privilege.name));
    Some(grant)
}

/// The statement for `account`. `None` if `grant` has no privilege.
pub(super) fn to_sql(grant: &Grant, account: &str) -> Option<String> {
    let Grant { is_revoked, privileges, level, has_grant_option, .. } = grant;
    let list = privileges.iter().map(Privilege::to_string).collect::<Vec<_>>().join(", ");
    let (verb, to) = if *is_revoked { ("REVOKE", "FROM") } else { ("GRANT", "TO") };
    let option = if *has_grant_option { " WITH GRANT OPTION" } else { "" };
    (!list.is_empty()).then(|| format!("{verb} {list} ON {level} {to} {account}{option}"))
}

/// Whether `grant` needs a server that reads the name of its database as a pattern.
pub(super) fn has_pattern(grant: &Grant) -> bool {
    matches!(&grant.level, Level::Database(name) if name.contains(['\\', '%']))
}

/// The privileges of `needed` that `held` does not give, as in ``SELECT ON `shop`.*``.
pub(super) fn missing(needed: &[Grant], held: &[Grant]) -> BTreeSet<String> {
    let mut missing = BTreeSet::new();
    for Grant { privileges, level, .. } in needed.iter().filter(|grant| !grant.is_revoked) {
        let is_missing = |privilege: &Privilege| {
            let is_revoked =
                |lines: &[Grant]| lines.iter().any(|line| line.is_revoked && names(line, privilege, level));
            let gives = |line: &Grant| {
                !line.is_revoked && names(line, privilege, level) && !(line.level == Level::Global && is_revoked(held))
            };
            !is_revoked(needed) && !held.iter().any(gives)
        };
        let absent = privileges.iter().flat_map(|it| expand(it, level)).filter(is_missing).map(|it| it.to_string());
        let absent = absent.collect::<Vec<_>>().join(", ");
        missing.extend((!absent.is_empty()).then(|| format!("{absent} ON {level}")));
    }
    missing
}

/// Whether `line` grants or revokes the privilege at that level or a wider one.
fn names(line: &Grant, needed: &Privilege, on: &Level) -> bool {
    let includes = |it: &Privilege| {
        (it.name == ALL || it.name == needed.name) && (it.column.is_none() || it.column == needed.column)
    };
    contains(&line.level, on) && line.privileges.iter().any(includes)
}

fn expand(privilege: &Privilege, level: &Level) -> Vec<Privilege> {
    let names = match level {
        _ if privilege.name != ALL => return vec![privilege.clone()],
        Level::Object { kind, .. } if kind.is_empty() => ON_TABLES.to_vec(),
        Level::Object { .. } => vec!["EXECUTE"],
        Level::Global | Level::Database(_) => [&ON_TABLES[..], &ON_DATABASES].concat(),
    };
    names.into_iter().map(|name| Privilege { name: name.to_owned(), column: None }).collect()
}

/// `inner` names one database at most. Case is ignored, as by a target with `lower_case_table_names`.
fn contains(outer: &Level, inner: &Level) -> bool {
    let covers = |pattern: &str, name: &str| matches_pattern(&pattern.to_lowercase(), &name.to_lowercase());
    match (outer, inner) {
        (Level::Global, _) => true,
        (Level::Database(pattern), Level::Database(name)) => covers(pattern, &unescape_pattern(name)),
        (Level::Database(pattern), Level::Object { name, .. }) => covers(pattern, &name.schema),
        // MariaDB shows the names of routines in lower case.
        (Level::Object { kind, name }, Level::Object { kind: same, name: other }) => {
            kind == same && name.to_string().eq_ignore_ascii_case(&other.to_string())
        }
        (Level::Database(_) | Level::Object { .. }, _) => false,
    }
}
