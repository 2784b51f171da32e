//! Generates the statements and the table of `move/grants.md` from the table of privileges in
//! `dm-model`. The prose between them is written by hand.

use anyhow::{Context, Result};
use dm_model::{
    Product, Provider,
    privilege::{Databases, Duty, Extent, Grants, Platform, Scope, Side},
};

use crate::markdown;

const MYSQL: Platform = Platform::new(Product::MySql, (8, 4, 0));
const MARIADB: Platform = Platform::new(Product::MariaDb, (11, 8, 0));
const TIDB: Platform = Platform::new(Product::TiDb, (8, 0, 11));
const AMAZON_RDS: Platform = Platform { provider: Some(Provider::AmazonRds), ..MYSQL };

/// The table names these where they differ from [`MYSQL`].
const OTHERS: [(&str, Platform); 5] = [
    ("MySQL 8.0", Platform::new(Product::MySql, (8, 0, 33))),
    ("MySQL 5.7", Platform::new(Product::MySql, (5, 7, 44))),
    ("MariaDB", MARIADB),
    ("TiDB", TIDB),
    ("Amazon RDS", AMAZON_RDS),
];

const CREATE_USER: &str = "CREATE USER 'dm'@'%' IDENTIFIED BY '…';";
const END: &str = "<!-- End of the generated part. -->\n";

/// Defines `ROWS`, and does not compile if a duty has no row.
macro_rules! rows {
    ($($duty:ident, $server:literal, $purpose:literal;)*) => {
        const ROWS: &[(Duty, &str, &str)] = &[$((Duty::$duty, $server, $purpose)),*];
        const _: fn(Duty) = |duty| match duty {
            $(Duty::$duty)|* => {}
        };
    };
}

rows! {
    ReadTables, "source", "read the rows";
    InspectInnoDb, "both", "see long statements, and truncated or swapped tables";
    ReadBinlogPosition, "source", "read the binlog position";
    ReadBinlog, "source", "read the binlog";
    LockTables, "source",
        "take [a brief lock](../reference/copy.md#locks-at-the-start-of-a-copy) for a read view";
    LockServer, "source", "pause the writes of a busy source instead, which causes no deadlocks";
    ReleaseTables, "source", "let DDL run during a round of the copy";
    ListPreparedXa, "source",
        "wait for prepared [XA transactions](../reference/sources.md#xa-transactions)";
    ReadReplicaStatus, "both", "read the status of a replica";
    WriteTables, "target", "create tables and write rows";
    ApplyDdl, "target", "replicate DDL";
    CreateForeignKeys, "target", "create foreign keys";
    StoreCheckpoints, "target", "store checkpoints";
    AlterMetaTables, "target", "upgrade and remove DM's tables";
    TryRows, "source", "try the rows and schema changes of a rollback by comparison";
    TryTables, "target",
        "[try new tables](../reference/translation.md#before-the-start) before the start";
    DisableGeneratedKeys, "target", "turn `sql_generate_invisible_primary_key` off, if it is on";
    FollowDdlJobs, "target", "follow DDL jobs";
    ListDdlBlockers, "target", "name the transaction that blocks a DDL job";
    AnalyzeTables, "target", "refresh statistics";
    ReadAccounts, "both", "read and compare accounts";
    ListDatabases, "source", "find the writers' other databases";
    ListSessions, "source", "find the writers' sessions";
    ListAllEvents, "source", "find events that write";
    LockAccounts, "source", "lock accounts";
    KillSessions, "source", "kill sessions";
    SkipBinlog, "source", "keep the write block out of the binlog";
    SetReadOnly, "source", "set `read_only`, for `--block server`";
    OverrideReadOnly, "source", "write in spite of `read_only`";
    ReadDigests, "source", "[check statements](../verify/statements.md)";
    FindProxies, "source", "find proxies that the masters do not know";
    ReadCharsets, "source", "find [client charsets](../reference/cutover.md#client-charsets)";
    ReadViews, "both", "read views";
    ReadTriggers, "both", "read triggers";
    ReadEvents, "both", "read events";
    ReadRoutines, "both", "read routines";
    CreateViews, "target", "create views";
    CallFunctions, "target", "create views that call functions";
    CreateRoutines, "target", "create routines";
    RevokeExecute, "target", "give up EXECUTE on the functions that it creates";
    CreateTriggers, "both", "create and drop triggers";
    CreateEvents, "both", "create and disable events";
    CreateLoggedPrograms, "both",
        "create triggers and functions with a binlog, unless `log_bin_trust_function_creators` \
         is on";
    KeepDefiners, "both", "keep the DEFINER of an object";
    KeepOrphanDefiners, "both", "keep a DEFINER that does not exist";
    ActOnSystemUsers, "both", "keep a DEFINER, or block an account, that has SYSTEM_USER";
}

/// Returns `page` with its generated parts replaced.
///
/// # Errors
/// The page lacks the comment at the beginning or the end of a part.
pub fn render(page: &str) -> Result<String> {
    let parts = [
        ("the statements for a source", source()),
        ("the statements for a target", target()),
        ("the statements for TiDB", tidb()),
        ("the statements for a managed source", managed_source()),
        ("the statements for a cutover and a rollback", cutover()),
        ("the table", table()),
    ];

    parts.into_iter().try_fold(page.to_owned(), |page, (name, generated)| {
        let start = format!("<!-- `make reference` generates {name}. -->\n");
        let (before, rest) = page.split_once(&start).with_context(|| format!("find `{start}`"))?;
        let (_, after) = rest.split_once(END).with_context(|| format!("find the end of {name}"))?;
        Ok(format!("{before}{start}\n{generated}\n{END}{after}"))
    })
}

fn source() -> String {
    sql(&[
        CREATE_USER.to_owned(),
        statements(MYSQL, &[Duty::to_copy(MYSQL).as_slice(), Duty::REPLICATE].concat(), &shops()),
        statements(MARIADB, &[Duty::ReleaseTables, Duty::ReadReplicaStatus], &shops())
            + "   -- only where the source is MariaDB",
    ])
}

fn target() -> String {
    sql(&[
        CREATE_USER.to_owned(),
        statements(MYSQL, &[Duty::APPLY, &[Duty::TryTables]].concat(), &shops()),
    ])
}

fn tidb() -> String {
    sql(&[statements(TIDB, &[Duty::FollowDdlJobs, Duty::ListDdlBlockers], &shops())])
}

fn managed_source() -> String {
    let duties =
        [Duty::to_copy(AMAZON_RDS).as_slice(), Duty::REPLICATE, Duty::READ_OBJECTS].concat();
    sql(&[
        CREATE_USER.to_owned(),
        statements(AMAZON_RDS, &duties, &Databases::all()),
        statements(MARIADB, &[Duty::ReadReplicaStatus], &shops())
            + "   -- only where the source is MariaDB",
    ])
}

fn cutover() -> String {
    sql(&[
        "-- in a source with MySQL 8".to_owned(),
        statements(MYSQL, &Side::usual(MYSQL).source_duties(Extent::Rollback), &shops()),
        "\n-- in TiDB as the target".to_owned(),
        statements(TIDB, &Side::usual(TIDB).target_duties(Extent::Rollback), &shops()),
    ])
}

/// The databases of the examples.
fn shops() -> Databases {
    Databases { patterns: ["shop_%".to_owned()].into(), ..Databases::default() }
        .with_meta_schema("dm_meta")
}

fn statements(platform: Platform, duties: &[Duty], databases: &Databases) -> String {
    Grants::none(platform).statements_for(duties, databases).join("\n")
}

fn sql(lines: &[String]) -> String {
    format!("```sql\n{}\n```\n", lines.join("\n"))
}

fn table() -> String {
    let mut table =
        markdown::row(["To", "In", "MySQL 8.4 and 9", "Other servers"]) + "|---|---|---|---|\n";
    for (duty, server, purpose) in ROWS {
        let usual = cell(*duty, MYSQL);

        // TiDB is never a source.
        let others = OTHERS.iter().filter(|(_, platform)| *platform != TIDB || *server != "source");
        let differences = others
            .map(|(name, platform)| (name, cell(*duty, *platform)))
            .filter(|(_, it)| *it != usual);
        let differences: Vec<_> =
            differences.map(|(name, privileges)| format!("{name}: {privileges}")).collect();
        table += &markdown::row([purpose, server, &usual, &differences.join("; ")]);
    }

    table
}

/// As in `SELECT, INSERT on the migrated databases`.
fn cell(duty: Duty, platform: Platform) -> String {
    let needs = duty.needs(platform);
    let clauses = needs.chunk_by(|one, next| one.scope == next.scope).map(|needs| {
        let privileges = needs.iter().map(|need| need.privilege).collect::<Vec<_>>().join(", ");
        match needs[0].scope {
            Scope::Global => privileges,
            Scope::Migrated => format!("{privileges} on the migrated databases"),
            Scope::MetaSchema => format!("{privileges} on the meta schema"),
            Scope::Pattern(name) | Scope::Database(name) => format!("{privileges} on `{name}.*`"),
            Scope::Table(schema, name) => format!("{privileges} on `{schema}.{name}`"),
            Scope::Procedure(schema, name) => {
                format!("{privileges} on the procedure `{schema}.{name}`")
            }
        }
    });

    clauses.reduce(|all, next| format!("{all} and {next}")).unwrap_or_else(|| "none".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The page says of each of these when it is needed, and DM prints it then.
    const ON_DEMAND: [Duty; 2] = [Duty::SetReadOnly, Duty::ListPreparedXa];

    /// A new duty that a step checks, but that nobody asks for in advance, fails here.
    #[test]
    fn dm_prints_every_duty_in_advance() {
        let mut printed = ON_DEMAND.to_vec();
        for platform in [MYSQL, MARIADB] {
            let side =
                Side { is_read_only: true, generates_primary_keys: true, ..Side::usual(platform) };
            printed.extend(side.source_duties(Extent::Rollback));
            printed.extend(side.target_duties(Extent::Rollback));
            printed.extend(side.object_duties(&printed));
        }

        let all = ROWS.iter().map(|(duty, ..)| *duty);
        let unprinted: Vec<Duty> = all.filter(|duty| !printed.contains(duty)).collect();
        assert_eq!(unprinted, []);
    }
}
