//! The privileges of DM's account in one server, and the GRANT statements that add what a purpose lacks.

use std::collections::BTreeSet;

use dm_model::{
    Product, Provider,
    name::{matches_pattern, quote_identifier},
};
use dm_mysql::{ServerFacts, inspector::Inspector, privileges::Grants, text::literal};
use dm_rules::pattern::grant_pattern;

/// What an account is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// Reading the tables at a consistent binlog position.
    Copy,
    /// Streaming the binlog, and reading the tables for validation.
    ReadBinlog,
    /// Writing the tables and the meta schema.
    Apply,
    /// Trying the tables in a scratch schema, and creating them as they are in the source.
    CreateTables,
    /// Writing in spite of `read_only`.
    OverrideReadOnly,
    /// Comparing the accounts of source and target.
    ReadAccounts,
    /// Reading the application's statements from `performance_schema`, if that is enabled.
    ReadWorkload,
    /// Listing, locking and disconnecting the application's accounts.
    BlockAccounts,
    /// Reading the definitions of views and stored programs.
    ReadObjects,
    /// Reading and creating views and stored programs.
    MoveObjects,
    /// Keeping the definers of those.
    SetDefiners,
    /// Creating triggers and functions in a server with a binlog.
    CreatePrograms,
}

/// The databases to which privileges are limited.
#[derive(Debug, Clone, Default)]
pub struct Databases {
    /// Those that exist, or that the task will create.
    pub names: BTreeSet<String>,
    /// Database names of GRANT, which also cover later databases. An underscore is escaped.
    patterns: BTreeSet<String>,
    /// No grant on databases is wide enough.
    pub is_all: bool,
    meta_schema: String,
}

/// The account of a connection.
pub struct Account {
    /// Quoted: `'dm'@'%'`.
    pub name: String,
    pub(crate) grants: Grants,
    facts: ServerFacts,
    /// With `partial_revokes`, a database name in GRANT has no wildcards.
    has_literal_names: bool,
    /// Creating a trigger or function needs SUPER: "Stored Program Binary Logging" in the MySQL manual.
    distrusts_creators: bool,
    has_performance_schema: bool,
}

/// Where a privilege is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Global,
    Migrated,
    Meta,
    /// The precheck's `dm_precheck_…`.
    Scratch,
    /// The `mysql` schema.
    System,
}

/// The privilege to grant, followed by those that are as good.
type Privilege = &'static [&'static str];

const WRITE: [Privilege; 8] =
    [&["SELECT"], &["INSERT"], &["UPDATE"], &["DELETE"], &["CREATE"], &["DROP"], &["ALTER"], &["INDEX"]];
/// The first three make the objects visible.
const OBJECTS: [Privilege; 7] =
    [&["SHOW VIEW"], &["TRIGGER"], &["EVENT"], &["EXECUTE"], &["CREATE VIEW"], &["CREATE ROUTINE"], &["ALTER ROUTINE"]];
const SELECT: Privilege = &["SELECT"];
const PROCESS: Privilege = &["PROCESS"];
const BINLOG_ADMIN: Privilege = &["BINLOG ADMIN"];
const SUPER: Privilege = &["SUPER"];
const CONNECTION_ADMIN: Privilege = &["CONNECTION_ADMIN", "SUPER"];
const SESSION_VARIABLES: Privilege = &["SESSION_VARIABLES_ADMIN", "SYSTEM_VARIABLES_ADMIN", "SUPER"];
const REPLICATION_CLIENT: Privilege = &["REPLICATION CLIENT", "BINLOG MONITOR"];
const DIGESTS: &str = "events_statements_summary_by_digest";

impl Databases {
    /// No database yet, besides the meta schema.
    pub fn new(meta_schema: &str) -> Self {
        Self { meta_schema: meta_schema.to_owned(), ..Self::default() }
    }

    /// Adds the later databases that a wildcard pattern of `do-dbs` matches. Returns false if GRANT cannot express it.
    pub fn add_pattern(&mut self, pattern: &str) -> bool {
        let Some(granted) = grant_pattern(pattern) else { return false };
        self.patterns.extend(pattern.contains(['*', '?', '[']).then_some(granted));
        true
    }
}

impl Account {
    /// # Errors
    /// The server does not answer.
    pub async fn read(server: &mut Inspector) -> dm_mysql::Result<Self> {
        let current = server.query::<String>("SELECT CURRENT_USER()").await?.concat();
        let (user, host) = current.rsplit_once('@').unwrap_or((&current, "%"));
        Ok(Self {
            name: format!("{}@{}", literal(user), literal(host)),
            grants: server.grants().await?,
            has_literal_names: server.is_on("partial_revokes").await?,
            distrusts_creators: server.facts().log_bin && !server.is_on("log_bin_trust_function_creators").await?,
            has_performance_schema: server.is_on("performance_schema").await?,
            facts: server.facts().clone(),
        })
    }

    /// The statements that grant what `duties` lack; none if the account has everything.
    pub fn missing(&self, duties: &[Duty], databases: &Databases) -> Vec<String> {
        let needs: Vec<(Level, Privilege)> = duties.iter().flat_map(|duty| self.needs(*duty)).collect();
        let at = |level: Level| {
            let mut seen = BTreeSet::new();
            let is_at = |own: Level| level == if databases.is_all { Level::Global } else { own };
            let privileges = needs.iter().filter(|it| is_at(it.0)).map(|it| it.1);
            privileges.filter(|it| seen.insert(*it) && !self.has_globally(it)).collect::<Vec<_>>()
        };
        let global = at(Level::Global);
        let mut statements = Vec::from_iter(self.grant(&global, "*"));
        let mut add = |needed: &[Privilege], pattern: &str, example: &str| {
            if !self.has_all(needed, example) {
                // The server uses only the most specific grant that matches a database, so the new one must be complete.
                let is_held = |it: &Privilege| !self.has_globally(it) && self.has_all(&[it], example);
                let held = WRITE.into_iter().chain(OBJECTS).filter(|it| is_held(it) && !needed.contains(it));
                let all: Vec<Privilege> = needed.iter().copied().chain(held).collect();
                statements.extend(self.grant(&all, &quote_identifier(pattern)));
            }
        };
        let migrated: Vec<_> = at(Level::Migrated).into_iter().filter(|it| !global.contains(it)).collect();
        let mut rest: BTreeSet<&str> = databases.names.iter().map(String::as_str).collect();
        for pattern in databases.patterns.iter().filter(|_| !self.has_literal_names) {
            let example = pattern.replace('\\', "");
            let n_held = |name: &str| migrated.iter().filter(|it| self.has_all(&[it], name)).count();
            // A database with a grant of its own would not get that of the pattern.
            rest.retain(|name| !matches_pattern(pattern, name) || n_held(name) > n_held(&example));
            add(&migrated, pattern, &example);
        }
        for name in rest {
            add(&migrated, &self.pattern_of(name), name);
        }
        add(&at(Level::Meta), &self.pattern_of(&databases.meta_schema), &databases.meta_schema);
        if !self.has_literal_names {
            add(&at(Level::Scratch), r"dm\_precheck\_%", "dm_precheck_0");
        }
        add(&at(Level::System), "mysql", "mysql");
        if duties.contains(&Duty::ReadWorkload)
            && self.has_performance_schema
            && !global.contains(&SELECT)
            && !self.grants.has_on_table("SELECT", "performance_schema", DIGESTS)
        {
            statements.push(format!("GRANT SELECT ON performance_schema.{DIGESTS} TO {};", self.name));
        }
        if duties.contains(&Duty::BlockAccounts) {
            statements.extend(self.to_end_managed_sessions());
        }
        statements
    }

    /// A statement of its own, because the service may refuse it.
    fn to_end_managed_sessions(&self) -> Option<String> {
        if Provider::is_amazon(self.facts.provider?) {
            let may_call = self.grants.has_on_schema("EXECUTE", "mysql")
                || self.grants.has_on_table("EXECUTE", "PROCEDURE mysql", "rds_kill");
            return (!may_call).then(|| format!("GRANT EXECUTE ON PROCEDURE mysql.rds_kill TO {};", self.name));
        }
        let privilege = self.to_end_sessions().first().filter(|it| **it != SUPER && !self.has_globally(it))?;
        self.grant(&[privilege], "*")
    }

    fn needs(&self, duty: Duty) -> Vec<(Level, Privilege)> {
        let facts = &self.facts;
        let is_managed = facts.provider.is_some();
        let mut needs = Vec::new();
        let mut add = |level: Level, privileges: &[Privilege]| needs.extend(privileges.iter().map(|it| (level, *it)));
        match duty {
            // A managed service may deny the global read lock in spite of RELOAD.
            Duty::Copy if is_managed => {
                add(Level::Migrated, &[SELECT, &["LOCK TABLES"]]);
                add(Level::Global, &[PROCESS, REPLICATION_CLIENT]);
            }
            Duty::Copy => {
                add(Level::Migrated, &[SELECT]);
                add(Level::Global, &[PROCESS, REPLICATION_CLIENT, &["RELOAD", "FLUSH_TABLES"]]);
                add(Level::Global, if self.is_mariadb((10, 5, 2)) { &[BINLOG_ADMIN] } else { &[] });
            }
            Duty::ReadBinlog => {
                add(Level::Migrated, &[SELECT]);
                add(Level::Global, &[&["REPLICATION SLAVE", "REPLICATION REPLICA"], REPLICATION_CLIENT]);
            }
            Duty::Apply => {
                add(Level::Migrated, &WRITE);
                add(Level::Migrated, &[&["REFERENCES"], &["TRIGGER"]]);
                add(Level::Meta, &WRITE);
                add(Level::Global, &[PROCESS]);
            }
            Duty::CreateTables => {
                add(Level::Scratch, &[&["CREATE"], &["DROP"], &["REFERENCES"]]);
                add(Level::Global, if facts.generates_primary_keys { &[SESSION_VARIABLES] } else { &[] });
                // The tables of DDL jobs.
                add(Level::System, if facts.is_tidb { &[SELECT] } else { &[] });
            }
            Duty::OverrideReadOnly if self.is_mariadb((10, 11, 0)) => add(Level::Global, &[&["READ_ONLY ADMIN"]]),
            Duty::OverrideReadOnly if self.is_mysql((8, 0, 0)) => add(Level::Global, &[CONNECTION_ADMIN]),
            Duty::OverrideReadOnly => add(Level::Global, &[SUPER]),
            Duty::ReadAccounts => add(Level::System, &[SELECT]),
            // Its grant is on one table.
            Duty::ReadWorkload => {}
            Duty::BlockAccounts => {
                add(Level::System, &[SELECT]);
                add(Level::Global, &[PROCESS, &["CREATE USER"], &["SHOW DATABASES", "SELECT"]]);
                // Any event of the server may write to the migrated tables. MariaDB lists them all in `mysql.event`.
                add(if facts.product() == Product::MariaDb { Level::Migrated } else { Level::Global }, &[&["EVENT"]]);
                add(Level::Global, if is_managed { &[] } else { self.to_end_sessions() });
                add(Level::Global, if self.is_mariadb((10, 5, 9)) { &[&["SLAVE MONITOR"]] } else { &[] });
            }
            Duty::ReadObjects | Duty::MoveObjects => {
                add(Level::Migrated, if duty == Duty::MoveObjects { &OBJECTS } else { &OBJECTS[..3] });
                if self.is_mysql((8, 0, 20)) {
                    add(Level::Global, &[&["SHOW_ROUTINE", "SELECT"]]);
                } else {
                    // The definitions of routines are in `mysql.proc`.
                    add(Level::System, &[SELECT]);
                }
            }
            Duty::SetDefiners | Duty::CreatePrograms if is_managed => {}
            Duty::SetDefiners => add(Level::Global, self.to_set_definers()),
            Duty::CreatePrograms => add(Level::Global, if self.distrusts_creators { &[SUPER] } else { &[] }),
        }
        needs
    }

    /// And to keep the locks on accounts out of the binlog.
    fn to_end_sessions(&self) -> &'static [Privilege] {
        if self.is_mysql((8, 0, 0)) {
            &[CONNECTION_ADMIN, SESSION_VARIABLES]
        } else if self.is_mariadb((10, 5, 2)) {
            &[&["CONNECTION ADMIN"], BINLOG_ADMIN]
        } else {
            &[SUPER]
        }
    }

    /// A definer may be `root`, or may not exist in the target yet.
    fn to_set_definers(&self) -> &'static [Privilege] {
        if self.is_mysql((8, 2, 0)) {
            &[&["SET_ANY_DEFINER"], &["ALLOW_NONEXISTENT_DEFINER"], &["SYSTEM_USER"]]
        } else if self.is_mysql((8, 0, 16)) {
            &[&["SET_USER_ID", "SUPER"], &["SYSTEM_USER"]]
        } else if self.is_mariadb((10, 5, 2)) {
            &[&["SET USER"]]
        } else {
            &[SUPER]
        }
    }

    fn is_mysql(&self, since: (u16, u16, u16)) -> bool {
        self.facts.product() == Product::MySql && self.facts.version_number >= since
    }

    fn is_mariadb(&self, since: (u16, u16, u16)) -> bool {
        self.facts.product() == Product::MariaDb && self.facts.version_number >= since
    }

    fn has_globally(&self, privilege: Privilege) -> bool {
        privilege.iter().any(|it| self.grants.has_globally(it))
    }

    fn has_all(&self, privileges: &[Privilege], database: &str) -> bool {
        privileges.iter().all(|privilege| privilege.iter().any(|it| self.grants.has_on_schema(it, database)))
    }

    fn pattern_of(&self, name: &str) -> String {
        if self.has_literal_names { name.to_owned() } else { name.replace('_', "\\_").replace('%', "\\%") }
    }

    fn grant(&self, privileges: &[Privilege], database: &str) -> Option<String> {
        let names: Vec<&str> = privileges.iter().filter_map(|it| it.first().copied()).collect();
        (!names.is_empty()).then(|| format!("GRANT {} ON {database}.* TO {};", names.join(", "), self.name))
    }
}
