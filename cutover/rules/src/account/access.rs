//! The privileges on databases, tables, columns and routines in the lines of SHOW GRANTS, and which of them another
//! account lacks. Administrative privileges are ignored.

use std::{collections::BTreeSet, fmt};

use dm_model::{
    TableName,
    name::{matches_pattern, quote_identifier},
};

use crate::{grant::is_database_privilege, tokens::Tokens};

/// What an application uses of ALL PRIVILEGES on a table, and additionally on a database.
const ON_TABLES: [&str; 8] = ["SELECT", "INSERT", "UPDATE", "DELETE", "CREATE", "DROP", "ALTER", "INDEX"];
const ON_DATABASES: [&str; 3] = ["EXECUTE", "CREATE TEMPORARY TABLES", "LOCK TABLES"];
const ALL: &str = "ALL PRIVILEGES";

/// A line of SHOW GRANTS, or a statement of the accounts script.
pub(super) enum Line {
    /// GRANT, or MySQL's partial REVOKE.
    Privileges {
        is_revoked: bool,
        privileges: Vec<Privilege>,
        level: Level,
        has_grant_option: bool,
    },
    /// The names of granted roles, as [`Account::name`](super::Account::name) spells them.
    Roles(Vec<String>),
    /// MariaDB's SET DEFAULT ROLE.
    DefaultRole,
    Other,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Privilege {
    name: String,
    column: Option<String>,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Level {
    Global,
    /// A pattern.
    Database(String),
    /// `kind` is `PROCEDURE` or the like, and empty for a table or view.
    Object {
        kind: String,
        name: TableName,
    },
}

impl Line {
    pub(super) fn parse(sql: &str) -> Self {
        let tokens = Tokens::new(sql);
        let is_revoked = tokens.is(0, &["REVOKE"]);
        if tokens.is(0, &["SET", "DEFAULT", "ROLE"]) {
            return Self::DefaultRole;
        }
        let Some(end) = tokens.find(1, &[if is_revoked { "FROM" } else { "TO" }]) else { return Self::Other };
        let Some(on) = tokens.find(1, &["ON"]).filter(|on| *on < end) else {
            let name = |run: std::ops::Range<usize>| {
                Vec::from_iter(run.step_by(2).map(|idx| quote_identifier(&tokens.unquoted(idx)))).join("@")
            };
            return Self::Roles(tokens.list(1..end).into_iter().map(name).collect());
        };
        let Some(first) = end.checked_sub(3).filter(|first| *first > on && tokens.is(first + 1, &["."])) else {
            return Self::Other;
        };
        let level = match (tokens.text(first), tokens.text(first + 2)) {
            ("*", _) => Level::Global,
            (_, "*") => Level::Database(tokens.unquoted(first)),
            _ => Level::Object {
                kind: tokens.slice(on + 1..first).to_uppercase(),
                name: TableName::new(tokens.unquoted(first), tokens.unquoted(first + 2)),
            },
        };
        let mut privileges = Vec::new();
        for run in tokens.list(1..on) {
            let open = run.clone().find(|idx| tokens.is(*idx, &["("]));
            let name = tokens.slice(run.start..open.unwrap_or(run.end)).to_uppercase();
            let columns = open.map(|open| tokens.list(open + 1..run.end)).unwrap_or_default();
            let columns = columns.into_iter().map(|it| Some(tokens.unquoted(it.start).to_lowercase()));
            let columns = columns.chain(open.is_none().then_some(None));
            privileges.extend(columns.map(|column| Privilege { name: name.clone(), column }));
        }
        privileges.retain(|it| is_database_privilege(&it.name));
        let has_grant_option = tokens.find(end, &["GRANT", "OPTION"]).is_some();
        Self::Privileges { is_revoked, privileges, level, has_grant_option }
    }

    /// The statement for `account` in the syntax of every product. `None` if no privilege is left.
    pub(super) fn to_sql(&self, account: &str) -> Option<String> {
        let Self::Privileges { is_revoked, privileges, level, has_grant_option } = self else { return None };
        let list = privileges.iter().map(Privilege::to_string).collect::<Vec<_>>().join(", ");
        let (verb, to) = if *is_revoked { ("REVOKE", "FROM") } else { ("GRANT", "TO") };
        let option = if *has_grant_option { " WITH GRANT OPTION" } else { "" };
        (!list.is_empty()).then(|| format!("{verb} {list} ON {level} {to} {account}{option}"))
    }

    pub(super) fn remove_columns(&mut self) {
        if let Self::Privileges { privileges, .. } = self {
            privileges.retain(|it| it.column.is_none());
        }
    }

    /// Whether it needs a server that reads the name of its database as a pattern.
    pub(super) fn has_pattern(&self) -> bool {
        matches!(self, Self::Privileges { level: Level::Database(name), .. } if name.contains(['\\', '%']))
    }

    /// Whether it is a line of this kind that includes the privilege.
    fn includes(&self, revokes: bool, needed: &Privilege, on: &Level) -> bool {
        let Self::Privileges { is_revoked, privileges, level, .. } = self else { return false };
        let includes = |it: &Privilege| {
            (it.name == ALL || it.name == needed.name) && (it.column.is_none() || it.column == needed.column)
        };
        *is_revoked == revokes && level.includes(on) && privileges.iter().any(includes)
    }

    fn is_global(&self) -> bool {
        matches!(self, Self::Privileges { level: Level::Global, .. })
    }
}

/// The privileges of `needed` that `held` does not give, as in ``SELECT ON `shop`.*``.
pub(super) fn missing(needed: &[Line], held: &[Line]) -> BTreeSet<String> {
    let mut missing = BTreeSet::new();
    for line in needed {
        let Line::Privileges { is_revoked: false, privileges, level, .. } = line else { continue };
        let is_missing = |privilege: &Privilege| {
            let is_revoked = |lines: &[Line]| lines.iter().any(|it| it.includes(true, privilege, level));
            let gives = |it: &Line| it.includes(false, privilege, level) && !(it.is_global() && is_revoked(held));
            !is_revoked(needed) && !held.iter().any(gives)
        };
        let absent = privileges.iter().flat_map(|it| it.expand(level)).filter(is_missing).map(|it| it.to_string());
        let absent = absent.collect::<Vec<_>>().join(", ");
        missing.extend((!absent.is_empty()).then(|| format!("{absent} ON {level}")));
    }
    missing
}

impl Privilege {
    fn expand(&self, level: &Level) -> Vec<Self> {
        let names = match level {
            _ if self.name != ALL => return vec![self.clone()],
            Level::Object { kind, .. } if kind.is_empty() => ON_TABLES.to_vec(),
            Level::Object { .. } => vec!["EXECUTE"],
            Level::Global | Level::Database(_) => [&ON_TABLES[..], &ON_DATABASES].concat(),
        };
        names.into_iter().map(|name| Self { name: name.to_owned(), column: None }).collect()
    }
}

impl Level {
    /// `other` names one database at most. Case is ignored, as by a target with `lower_case_table_names`.
    fn includes(&self, other: &Self) -> bool {
        let covers = |pattern: &str, name: &str| matches_pattern(&pattern.to_lowercase(), &name.to_lowercase());
        match (self, other) {
            (Self::Global, _) => true,
            (Self::Database(pattern), Self::Database(name)) => {
                covers(pattern, &name.replace("\\_", "_").replace("\\%", "%"))
            }
            (Self::Database(pattern), Self::Object { name, .. }) => covers(pattern, &name.schema),
            // MariaDB shows the names of routines in lower case.
            (Self::Object { kind, name }, Self::Object { kind: same, name: other }) => {
                kind == same && name.to_string().eq_ignore_ascii_case(&other.to_string())
            }
            (Self::Database(_) | Self::Object { .. }, _) => false,
        }
    }
}

impl fmt::Display for Privilege {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.column.iter().try_for_each(|column| write!(f, " ({})", quote_identifier(column)))
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Global => f.write_str("*.*"),
            Self::Database(pattern) => write!(f, "{}.*", quote_identifier(pattern)),
            Self::Object { kind, name } if kind.is_empty() => write!(f, "{name}"),
            Self::Object { kind, name } => write!(f, "{kind} {name}"),
        }
    }
}
