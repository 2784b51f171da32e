//! The table of privileges: a duty, a product and a version give the privileges.
//!
//! MySQL 8.0 and MariaDB 10.5 have split SUPER into smaller privileges. DM asks for the smaller
//! one, and accepts SUPER where it still implies that one: in every MySQL up to 9.7, and in MariaDB
//! before 11.0. For MariaDB's split, see MDEV-21743.
//!
//! A `provider` is a managed service such as Amazon RDS.

use super::line::GRANT_OPTION;
use crate::{Product, Provider, server::Platform};

/// Something that DM does in a server, and that needs privileges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    ReadTables,
    /// Reading InnoDB's history list and table IDs. The IDs show whether a table was truncated or
    /// swapped.
    InspectInnoDb,
    ReadBinlogPosition,
    /// FLUSH TABLES WITH READ LOCK, for a read view at a known binlog position.
    LockServer,
    /// LOCK TABLES, for the same purpose.
    LockTables,
    /// Releasing MariaDB's metadata locks while a copy runs, which takes a session that writes no
    /// binlog.
    ReleaseTables,
    ListPreparedXa,
    ReadBinlog,
    ReadReplicaStatus,

    /// Creating tables, and reading and changing their rows.
    WriteTables,
    ApplyDdl,
    CreateForeignKeys,
    /// Like [`Self::WriteTables`], in the meta schema.
    StoreCheckpoints,
    AlterMetaTables,
    /// Creating and dropping tables in the precheck's scratch database.
    TryTables,
    /// Trying the rows and the schema changes of a rollback by comparison in temporary tables of
    /// the former source.
    TryRows,
    /// Turning `sql_generate_invisible_primary_key` off in DM's sessions, if it is on.
    DisableGeneratedKeys,
    FollowDdlJobs,
    /// Naming the transaction for which a DDL job of TiDB waits.
    ListDdlBlockers,
    AnalyzeTables,

    ReadAccounts,
    ListDatabases,
    ListSessions,
    /// Listing the events of all databases, because any of them may write to a migrated table.
    ListAllEvents,
    LockAccounts,
    KillSessions,
    /// Keeping the statements of a write block out of the binlog.
    SkipBinlog,
    SetReadOnly,
    OverrideReadOnly,
    /// Reading the application's statements from `performance_schema`, if that is enabled.
    ReadDigests,
    /// Finding the connections of proxies in `performance_schema`, if that is enabled.
    FindProxies,
    /// Reading the client charsets of sessions from `performance_schema`, if that is enabled.
    ReadCharsets,

    ReadViews,
    ReadTriggers,
    ReadEvents,
    ReadRoutines,
    /// Creating a view that calls a stored function. In MariaDB, DM must not have EXECUTE: see
    /// [`super::invoker`].
    CallFunctions,
    /// Revoking the EXECUTE that MariaDB grants to the creator of a function. See the MariaDB
    /// manual, "Stored Routine Privileges".
    RevokeExecute,
    /// This and the next three duties include dropping the object again.
    CreateViews,
    CreateRoutines,
    CreateTriggers,
    /// Also enabling and disabling them.
    CreateEvents,
    /// Creating a trigger or function while the binlog is on and `log_bin_trust_function_creators`
    /// is off. See "Stored Program Binary Logging" in the MySQL manual.
    CreateLoggedPrograms,
    /// Creating or altering an object whose DEFINER is not DM's account. See "Stored Object Access
    /// Control".
    KeepDefiners,
    /// In addition to [`Self::KeepDefiners`], if the server has no such account.
    KeepOrphanDefiners,
    /// In addition to any other duty that concerns an account with `SYSTEM_USER`: as a DEFINER, to
    /// lock it, or to kill its sessions.
    ActOnSystemUsers,
}

/// One privilege that a duty needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Need {
    /// The one that DM asks for, as GRANT spells it.
    pub privilege: &'static str,
    /// Each of these is sufficient, too.
    pub substitutes: &'static [&'static str],
    pub scope: Scope,
}

/// The objects on which a privilege is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Global,
    /// The [`Databases`](super::Databases) on which DM performs the duty.
    Migrated,
    MetaSchema,
    /// The databases that match a pattern, as GRANT spells it.
    Pattern(&'static str),
    Database(&'static str),
    /// The database and the name of a table. `Procedure` has the same fields.
    Table(&'static str, &'static str),
    Procedure(&'static str, &'static str),
}

const SUPER: &[&str] = &["SUPER"];
const WRITE: &[&str] = &["SELECT", "INSERT", "UPDATE", "DELETE", "CREATE"];
const ALTER: &[&str] = &["DROP", "ALTER", "INDEX"];

impl Duty {
    /// Streaming the binlog, from a position that DM has looked up.
    pub const STREAM: &[Self] = &[Self::ReadBinlog, Self::ReadBinlogPosition];
    /// The source of incremental replication. The validator reads its tables.
    pub const REPLICATE: &[Self] = &[Self::ReadTables, Self::ReadBinlog, Self::ReadBinlogPosition];

    /// The target of any task. DM looks for triggers, because they would fire again on every row.
    pub const APPLY: &[Self] = &[
        Self::WriteTables,
        Self::ApplyDdl,
        Self::CreateForeignKeys,
        Self::ReadTriggers,
        Self::StoreCheckpoints,
        Self::AlterMetaTables,
        Self::InspectInnoDb,
    ];

    /// The former source in a rollback by comparison.
    pub const REPAIR: &[Self] = &[
        Self::WriteTables,
        Self::ApplyDdl,
        Self::CreateForeignKeys,
        Self::ReadTriggers,
        Self::StoreCheckpoints,
        Self::TryRows,
    ];

    /// What the write block `server` needs beyond [`Self::to_block_accounts`].
    pub const BLOCK_SERVER: &[Self] = &[Self::SetReadOnly, Self::OverrideReadOnly];

    /// Reading the definitions of views and stored programs.
    pub const READ_OBJECTS: &[Self] =
        &[Self::ReadViews, Self::ReadTriggers, Self::ReadEvents, Self::ReadRoutines];

    /// Creating views and stored programs, apart from their definers.
    pub const CREATE_OBJECTS: &[Self] = &[
        Self::CallFunctions,
        Self::CreateViews,
        Self::CreateRoutines,
        Self::RevokeExecute,
        Self::CreateTriggers,
        Self::CreateEvents,
    ];

    /// Keeping whatever DEFINER an object has.
    pub const KEEP_ANY_DEFINER: &[Self] =
        &[Self::KeepDefiners, Self::KeepOrphanDefiners, Self::ActOnSystemUsers];

    /// The source of a full copy. MySQL needs both locks' privileges to pause its writes. A managed
    /// service may deny the global read lock in spite of RELOAD.
    pub fn to_copy(platform: Platform) -> Vec<Self> {
        let locks: &[Self] = match (platform.product, platform.provider) {
            (Product::MariaDb, None) => &[Self::LockServer, Self::ReleaseTables],
            (Product::MySql, None) => &[Self::LockServer, Self::LockTables],
            (Product::MariaDb | Product::MySql, Some(_)) | (Product::TiDb, _) => {
                &[Self::LockTables]
            }
        };
        [&[Self::ReadTables, Self::InspectInnoDb, Self::ReadBinlogPosition][..], locks].concat()
    }

    /// The write block that locks accounts, without what a managed service does not grant.
    pub fn to_block_accounts(platform: Platform) -> Vec<Self> {
        let assessment =
            [Self::ReadAccounts, Self::ListSessions, Self::ListDatabases, Self::ListAllEvents];
        let mut duties =
            [&assessment[..], &[Self::ReadReplicaStatus, Self::LockAccounts, Self::CreateEvents]]
                .concat();

        if platform.provider.is_none() {
            duties.extend([Self::KillSessions, Self::SkipBinlog]);
        } else if !Self::KillSessions
            .needs(platform)
            .iter()
            .any(|need| is_withheld_by_services(need.privilege))
        {
            duties.push(Self::KillSessions);
        }

        duties
    }

    /// The privileges that this duty needs on `platform`, all of them together. Empty if it needs
    /// none, or if the product has no such feature.
    pub fn needs(self, platform: Platform) -> Vec<Need> {
        let Platform { product, version, provider } = platform;
        // Whether the server is this product, in at least the version `since`.
        let mysql = |since| product == Product::MySql && version >= since;
        let mariadb = |since| product == Product::MariaDb && version >= since;
        let is_mariadb = product == Product::MariaDb;
        let is_tidb = product == Product::TiDb;
        let has_dynamic_privileges = mysql((8, 0, 0)) || is_tidb;
        let or_super: &[&str] = if mariadb((11, 0, 0)) { &[] } else { SUPER };

        let global =
            |privilege, substitutes| vec![Need { privilege, substitutes, scope: Scope::Global }];
        let on = |scope, privileges: &[&'static str]| {
            privileges
                .iter()
                .map(|privilege| Need { privilege, substitutes: &[], scope })
                .collect::<Vec<_>>()
        };

        let migrated = |privileges| on(Scope::Migrated, privileges);
        let select = |database, table| on(Scope::Table(database, table), &["SELECT"]);
        let session_variables =
            || global("SESSION_VARIABLES_ADMIN", &["SYSTEM_VARIABLES_ADMIN", "SUPER"]);

        match self {
            Self::ReadTables => migrated(&["SELECT"]),
            Self::InspectInnoDb | Self::ListSessions => global("PROCESS", &[]),
            // MariaDB accepts the old name in GRANT, and shows the new one.
            Self::ReadBinlogPosition if mariadb((11, 0, 0)) => {
                global("REPLICATION CLIENT", &["BINLOG MONITOR"])
            }
            Self::ReadBinlogPosition => global("REPLICATION CLIENT", &["BINLOG MONITOR", "SUPER"]),
            Self::LockServer => global("RELOAD", &["FLUSH_TABLES"]),
            Self::LockTables => migrated(&["LOCK TABLES"]),
            Self::ReleaseTables if is_mariadb => Self::SkipBinlog.needs(platform),
            Self::ListPreparedXa if mysql((8, 0, 0)) => global("XA_RECOVER_ADMIN", &[]),
            Self::ReleaseTables | Self::ListPreparedXa => Vec::new(),
            Self::ReadBinlog => global("REPLICATION SLAVE", &["REPLICATION REPLICA"]),
            Self::ReadReplicaStatus if mariadb((10, 5, 9)) => global("SLAVE MONITOR", or_super),
            Self::ReadReplicaStatus => Self::ReadBinlogPosition.needs(platform),

            Self::WriteTables => migrated(WRITE),
            Self::ApplyDdl => migrated(ALTER),
            Self::CreateForeignKeys if is_mariadb => Vec::new(),
            Self::CreateForeignKeys => migrated(&["REFERENCES"]),
            Self::StoreCheckpoints => on(Scope::MetaSchema, WRITE),
            Self::AlterMetaTables => on(Scope::MetaSchema, ALTER),
            Self::TryTables => {
                on(Scope::Pattern(r"dm\_precheck\_%"), &["CREATE", "DROP", "REFERENCES"])
            }
            Self::TryRows => migrated(&["CREATE TEMPORARY TABLES"]),
            Self::DisableGeneratedKeys if mysql((8, 0, 0)) => session_variables(),
            Self::FollowDdlJobs if is_tidb => {
                [select("mysql", "tidb_ddl_job"), select("mysql", "tidb_ddl_history")].concat()
            }
            Self::ListDdlBlockers if is_tidb => select("mysql", "tidb_mdl_info"),
            Self::DisableGeneratedKeys | Self::FollowDdlJobs | Self::ListDdlBlockers => Vec::new(),
            Self::AnalyzeTables => migrated(&["SELECT", "INSERT"]),

            Self::ReadAccounts => on(Scope::Database("mysql"), &["SELECT"]),
            Self::ListDatabases => global("SHOW DATABASES", &["SELECT"]),
            // MariaDB has them all in `mysql.event`.
            Self::ListAllEvents if is_mariadb => on(Scope::Database("mysql"), &["SELECT"]),
            Self::ListAllEvents => global("EVENT", &[]),
            Self::LockAccounts => global("CREATE USER", &[]),
            Self::KillSessions if provider.is_some_and(Provider::is_amazon) => {
                on(Scope::Procedure("mysql", "rds_kill"), &["EXECUTE"])
            }
            Self::KillSessions | Self::OverrideReadOnly if has_dynamic_privileges => {
                global("CONNECTION_ADMIN", SUPER)
            }
            Self::KillSessions if mariadb((10, 5, 2)) => global("CONNECTION ADMIN", or_super),
            Self::SkipBinlog if is_tidb => Vec::new(),
            Self::SkipBinlog if mysql((8, 0, 0)) => session_variables(),
            Self::SkipBinlog if mariadb((10, 5, 2)) => global("BINLOG ADMIN", or_super),
            Self::SetReadOnly if has_dynamic_privileges => global("SYSTEM_VARIABLES_ADMIN", SUPER),
            // SUPER has lost this one earlier than the others.
            Self::SetReadOnly | Self::OverrideReadOnly if mariadb((10, 11, 0)) => {
                global("READ_ONLY ADMIN", &[])
            }
            Self::SetReadOnly | Self::OverrideReadOnly if mariadb((10, 5, 2)) => {
                global("READ_ONLY ADMIN", SUPER)
            }
            Self::KillSessions | Self::SkipBinlog | Self::SetReadOnly | Self::OverrideReadOnly => {
                global("SUPER", &[])
            }
            Self::ReadDigests => {
                select("performance_schema", "events_statements_summary_by_digest")
            }
            Self::FindProxies => select("performance_schema", "session_connect_attrs"),
            Self::ReadCharsets if mysql((5, 7, 0)) => ["threads", "variables_by_thread"]
                .into_iter()
                .flat_map(|table| select("performance_schema", table))
                .collect(),
            Self::ReadCharsets => Vec::new(),

            Self::ReadViews => migrated(&["SHOW VIEW"]),
            Self::ReadTriggers | Self::CreateTriggers => migrated(&["TRIGGER"]),
            Self::ReadEvents | Self::CreateEvents => migrated(&["EVENT"]),
            Self::ReadRoutines if is_tidb => Vec::new(),
            Self::ReadRoutines if mysql((8, 0, 20)) => global("SHOW_ROUTINE", &["SELECT"]),
            Self::ReadRoutines if mysql((8, 0, 0)) => global("SELECT", &[]),
            Self::ReadRoutines => select("mysql", "proc"),
            Self::CallFunctions if !is_mariadb => migrated(&["EXECUTE"]),
            // An account that has EXECUTE on the whole database has nothing to revoke.
            Self::RevokeExecute if is_mariadb => {
                vec![Need {
                    privilege: GRANT_OPTION,
                    substitutes: &["EXECUTE"],
                    scope: Scope::Migrated,
                }]
            }
            Self::CallFunctions | Self::RevokeExecute => Vec::new(),
            Self::CreateViews => migrated(&["CREATE VIEW", "DROP"]),
            Self::CreateRoutines => migrated(&["CREATE ROUTINE", "ALTER ROUTINE"]),
            Self::CreateLoggedPrograms => global("SUPER", &[]),
            // The following were tried with a view, a procedure, a trigger, CREATE EVENT and ALTER
            // EVENT, on MySQL 5.7, 8.0, 8.4 and 9.7, and on MariaDB 10.11 and 11.8. SUPER never
            // implies SYSTEM_USER. See `super_does_not_imply_system_user` in
            // `tests/cases/servers/behaviour.txt`.
            Self::KeepDefiners if mysql((8, 2, 0)) => {
                global("SET_ANY_DEFINER", &["SET_USER_ID", "SUPER"])
            }
            Self::KeepDefiners if mysql((8, 0, 0)) => global("SET_USER_ID", SUPER),
            Self::KeepDefiners if mariadb((10, 5, 2)) => global("SET USER", or_super),
            Self::KeepDefiners => global("SUPER", &[]),
            Self::KeepOrphanDefiners if mysql((8, 2, 0)) => {
                global("ALLOW_NONEXISTENT_DEFINER", &["SET_USER_ID", "SUPER"])
            }
            Self::ActOnSystemUsers if mysql((8, 0, 16)) => global("SYSTEM_USER", &[]),
            Self::KeepOrphanDefiners | Self::ActOnSystemUsers => Vec::new(),
        }
    }
}

impl Platform {
    /// A server that no managed service runs.
    pub const fn new(product: Product, version: (u16, u16, u16)) -> Self {
        Self { product, version, provider: None }
    }
}

impl Need {
    /// The privilege and its substitutes.
    pub(super) fn sufficient(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.privilege).chain(self.substitutes.iter().copied())
    }
}

/// Whether managed services keep the privilege from their customers.
pub(super) fn is_withheld_by_services(privilege: &str) -> bool {
    matches!(privilege, "SUPER" | "SYSTEM_VARIABLES_ADMIN" | "READ_ONLY ADMIN")
}

/// Whether some managed services grant the privilege, and others refuse the whole statement that
/// names it.
pub(super) fn varies_among_services(privilege: &str) -> bool {
    matches!(privilege, "CONNECTION_ADMIN" | "CONNECTION ADMIN")
}
