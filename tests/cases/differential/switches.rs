//! Which kinds of statements histories contain, and which errors of a task are known.

use anyhow::{Result, ensure};
use dm_tests::Version;

use super::{ddl, world::Servers};

/// The name of histories about foreign keys, beside those of [`ddl::KINDS`].
pub(crate) const FOREIGN_KEYS: &str = "foreign_keys";

type Between = fn(Servers) -> bool;

/// What a task refuses, and may: part of the error's text, the servers between which it may do so, and why that is right.
const REFUSED: &[(&str, Between, &str)] = &[
    (
        "be trusted to compute the same values",
        |servers| [servers.source, servers.target].iter().any(|it| it.kind != dm_tests::ServerKind::MariaDb),
        "an ALTER converts values for which the two servers may have different rules",
    ),
    (
        "the target's TIMESTAMP has no room for it",
        |servers| {
            servers.source.kind != servers.target.kind
                || (servers.source == Version::MARIADB_11_8 && servers.target != servers.source)
        },
        "MariaDB has the first second of 1970, MySQL does not; only newer MariaDBs go beyond 2038",
    ),
    (
        "the default of its schema was changed later",
        |_| true,
        "a task began before a CREATE TABLE, and both the schema and the table have got other charsets since",
    ),
    (
        "the source does not show any more which charset column `j",
        |servers| servers.source.kind == dm_tests::ServerKind::MariaDb,
        "a task began before MariaDB's JSON got another definition, and in the target it looks like a substitute",
    ),
];

/// `DM_WITHOUT=truncate,view` leaves kinds out, `DM_ONLY=…` leaves all others out.
#[derive(Debug, Clone, Default)]
pub(crate) struct Switches {
    without: Vec<String>,
    only: Vec<String>,
}

impl Switches {
    /// # Errors
    /// There is no kind with this name.
    pub(crate) fn from_env() -> Result<Self> {
        let names = |variable: &str| -> Result<Vec<String>> {
            let text = std::env::var(variable).unwrap_or_default();
            let names: Vec<String> = text.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
            for name in &names {
                let all: Vec<&str> = ddl::KINDS.iter().map(|(name, _)| *name).chain([FOREIGN_KEYS]).collect();
                ensure!(all.contains(&name.as_str()), "{variable} names {name}; there are {all:?}");
            }
            Ok(names)
        };
        Ok(Self { without: names("DM_WITHOUT")?, only: names("DM_ONLY")? })
    }

    pub(crate) fn is_only(&self, name: &str) -> bool {
        self.only == [name]
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        if self.only.is_empty() {
            !self.without.iter().any(|off| off == name)
        } else {
            self.only.iter().any(|on| on == name)
        }
    }
}

/// Why a task between these servers may end with this error.
pub(crate) fn may_refuse(error: &str, servers: Servers) -> Option<&'static str> {
    REFUSED.iter().find(|(text, between, _)| error.contains(text) && between(servers)).map(|(.., why)| *why)
}
