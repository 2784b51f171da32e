//! The checklist item Settings: compares the global variables and the behaviour of new connections
//! between the sources and the target, and reports the differences.
//!
//! A difference blocks the cutover unless the application's SQL is known completely, and does not
//! depend on it. That SQL is the recorded statements, and the definitions of tables, views and
//! stored programs.

pub(super) mod charsets;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{SystemTime, UNIX_EPOCH},
};

use dm_cutover_machine::checklist::{Finding, Item, Severity, Topic};
use dm_cutover_rules::{
    object::Creation,
    settings::{ApplicationSql, SettingDifference, Settings, TIME_ZONE_TABLES, Usage, Use},
};
use dm_model::{
    Product, TableName,
    error::{Class, Code, Coded, Level, Scope},
    human::first_of,
    quoting::definition_literal,
};
use dm_mysql::{ServerFacts, inspector::Inspector};

use crate::{
    Inventory, InventoryTable, Migration, Result, Side,
    checklist::{client_command, is_return, problem::ChecklistProblem},
};

/// Offsets are compared weekly for a year, because zones begin their daylight saving time in
/// different weeks.
const N_WEEKS: u64 = 53;
const WEEK_SECONDS: u64 = 7 * 24 * 3600;
/// How many variables of unknown effect a finding names.
const MAX_NAMED: usize = 30;

/// What the item Statements has seen of the application. The default is nothing.
#[derive(Default)]
pub struct Recorded<'a> {
    /// Samples of its statements. They contain values, which must not reach a finding.
    pub statements: Vec<&'a str>,
    /// The same statements without their values.
    pub digests: Vec<String>,
    /// There are statements, and the recording has no gaps.
    pub is_complete: bool,
    /// The target has been asked about at least one of them.
    pub is_checked: bool,
    /// The variables that all its sessions set by themselves.
    pub own_variables: Vec<&'a str>,
    /// The charsets that its sessions have set. `None` stands for sessions that have set none.
    pub charsets: BTreeSet<Option<&'a str>>,
}

/// The findings that no assignment of a variable fixes.
#[derive(Debug, thiserror::Error)]
enum SettingNote {
    #[error("in {side}, {difference}, but all recorded sessions set it by themselves")]
    SetBySessions { side: Side, difference: String },
    #[error(
        "the server changes from {from} to {to}, and drivers choose their SQL when they connect"
    )]
    OtherProduct { from: Product, to: Product },
    #[error(
        "the server changes from {from} to {to}, and none of the application's statements was \
         tried there, so any of them may fail or give another result"
    )]
    Untried { from: Product, to: Product },
    #[error("in {side}, {difference}")]
    TimeZones { side: Side, difference: String },
    #[error(
        "in {side}, variables differ whose effect DM does not know, so statements may behave \
         differently: {names}"
    )]
    Unknown { side: Side, names: String },
    #[error("in {side}, {difference}; DM cannot determine whether the application depends on it")]
    Undetermined { side: Side, difference: String },
}

impl Coded for SettingNote {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::SetBySessions { .. } => (
                61720,
                "Change nothing, unless a client or job that was not recorded relies on the \
                 server's value.",
            ),
            Self::OtherProduct { .. } => (
                61721,
                "Restart the application after the switch, also behind a proxy. Frameworks such as \
                 Django and SQLAlchemy detect the server once, and keep using its dialect.",
            ),
            Self::Untried { .. } => (
                63620,
                "Let the application run through dm-proxy, or record it for \
                 `dmctl check-statements TASK --log FILE`. If you have tested it with the target's \
                 product, accept this finding.",
            ),
            Self::TimeZones { .. } => {
                (61722, "Load the time zone tables: run the command on that server's host.")
            }
            Self::Unknown { .. } => (
                61723,
                "Compare them with SHOW GLOBAL VARIABLES on both servers. Align those on which the \
                 application depends, and accept this finding for the others.",
            ),
            Self::Undetermined { .. } => (
                61724,
                "Record the application for `dmctl check-statements TASK --log FILE`. If it does \
                 not depend on this, accept this finding.",
            ),
        };

        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}

/// `objects` are the sources' views and stored programs. `collations` has the collation of each
/// text column in its source and in the target.
pub(crate) async fn review(
    migration: &Migration,
    inventory: &Inventory,
    objects: &[Creation],
    collations: BTreeSet<(String, String)>,
    recorded: &Recorded<'_>,
) -> Result<Item> {
    let mut shards = inventory.tables.values().flat_map(|table| &table.shards);
    let usage = Usage {
        sql: application_sql(inventory.source_tables(), objects, recorded),
        collations,
        has_capitals: shards.any(|it| it.name.to_string().contains(char::is_uppercase)),
        is_merged: migration.sources.len() > 1,
        is_return: is_return(migration),
    };

    let test_conditions = usage.sql.test_conditions();
    let now_seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut server = migration.connect_target().await?;
    let mut target = read(&mut server, now_seconds, &test_conditions).await?;

    let mut differences: Vec<SettingDifference> = Vec::new();
    let mut unknown = BTreeSet::new();
    let mut other_product = None;

    for source in &migration.sources {
        let settings = read(&mut source.connect().await?, now_seconds, &test_conditions).await?;
        target.refused_modes = refused_modes(&mut server, &settings).await?;
        other_product =
            other_product.or((settings.product != target.product).then_some(settings.product));
        unknown.extend(settings.unknown_differences(&target).into_iter().map(str::to_owned));

        for difference in settings.differences(&target, &usage) {
            if !differences.contains(&difference) {
                differences.push(difference);
            }
        }
    }

    // A rollback recognizes the differences that the cutover has recorded by their text. `Always`
    // keeps the application's SQL, which may have changed, out of that text.
    if migration.options.rollback.is_some() {
        differences.iter_mut().for_each(|difference| difference.used = Use::Always);
    }

    let to_finding = |difference| finding(migration, server.facts(), recorded, difference);
    let mut findings: Vec<_> = differences.into_iter().map(to_finding).collect();
    let severity = migration.options.difference_severity();

    if let Some(from) = other_product {
        let to = target.product;
        // Its fix follows the switch, so there is nothing to decide before it.
        findings.push(Finding::new(Severity::Warning, &SettingNote::OtherProduct { from, to }));
        if !recorded.is_checked && !usage.is_return {
            findings.push(Finding::new(severity, &SettingNote::Untried { from, to }));
        }
    }

    if !unknown.is_empty() && !usage.is_return {
        let note = SettingNote::Unknown {
            side: migration.target_side(),
            names: first_of(MAX_NAMED, &unknown),
        };
        findings.push(Finding::new(severity, &note).about(&unknown));
    }

    let summary = "Compared the global variables and the behaviour of new sessions.";
    Ok(Item::new(Topic::Settings, summary, findings))
}

/// The recorded statements, and the definitions of `tables` and `objects`.
pub(super) fn application_sql<'a>(
    tables: Vec<(&TableName, &'a InventoryTable)>,
    objects: &'a [Creation],
    recorded: &Recorded<'a>,
) -> ApplicationSql<'a> {
    let mut sql = ApplicationSql::new(&recorded.statements, recorded.is_complete);
    for (_, table) in tables {
        sql.add_table(&table.name, &table.create_sql);
    }

    for Creation { object, original, .. } in objects {
        let subject = format!("{} {}", object.kind.keyword().to_lowercase(), object.name);
        sql.add(subject, &original.sql, &original.server);
    }

    sql
}

fn finding(
    migration: &Migration,
    target: &ServerFacts,
    recorded: &Recorded<'_>,
    difference: SettingDifference,
) -> Finding {
    let consequence = difference.consequence().map(|clause| format!(", so {clause}"));
    let SettingDifference { variable, used, values, text, assignment } = difference;
    let side = migration.target_side();
    if recorded.own_variables.contains(&variable.as_str()) {
        return Finding::new(
            Severity::Warning,
            &SettingNote::SetBySessions { side, difference: text },
        );
    }

    let severity = migration.options.difference_severity();
    let values = format!("{variable} {}", values.as_ref().unwrap_or(&text));
    let mut difference = match &used {
        Use::By(subject) => format!("{text}, which affects {subject}"),
        Use::Always | Use::Undetermined => text,
    };
    difference.extend(consequence);

    let finding = if let Some(assignment) = assignment {
        let sql = [set_globally(target, &assignment)];
        ChecklistProblem::Setting { side, difference }.with_sql(
            severity,
            &migration.target_address(),
            sql,
        )
    } else if variable == TIME_ZONE_TABLES {
        let client = client_command(migration);
        Finding::new(severity, &SettingNote::TimeZones { side, difference })
            .with_command(format!("mysql_tzinfo_to_sql /usr/share/zoneinfo | {client} mysql"))
    } else if used == Use::Undetermined {
        Finding::new(severity, &SettingNote::Undetermined { side, difference })
    } else {
        ChecklistProblem::SettingBeyondReach { side, difference }.finding(severity)
    };

    finding.about([values])
}

/// The variables of [`Settings::session_differences`], each with the statement that aligns the
/// target, if there is one. `collations`: as in [`Usage`]. Changes the settings of both sessions.
///
/// # Errors
/// A server does not answer.
pub async fn session_differences(
    source: &mut Inspector,
    target: &mut Inspector,
    collations: BTreeSet<(String, String)>,
) -> Result<BTreeMap<String, Option<String>>> {
    let now_seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let own = read(source, now_seconds, &[]).await?;
    let mut other = read(target, now_seconds, &[]).await?;
    other.refused_modes = refused_modes(target, &own).await?;

    let found =
        own.session_differences(&other, &Usage { collations, ..Usage::default() }).into_iter();

    Ok(found
        .map(|difference| {
            (
                difference.variable,
                difference.assignment.map(|assignment| set_globally(target.facts(), &assignment)),
            )
        })
        .collect())
}

/// The statement that changes a global variable, across restarts where the server can.
pub(crate) fn set_globally(server: &ServerFacts, assignment: &str) -> String {
    let persists = server.product() == Product::MySql && server.is_at_least(8, 0);
    format!("SET {} {assignment};", if persists { "PERSIST" } else { "GLOBAL" })
}

/// The modes of `source` that `target` does not know. Changes the session's `sql_mode`.
async fn refused_modes(target: &mut Inspector, source: &Settings) -> Result<BTreeSet<String>> {
    let mut refused = BTreeSet::new();
    for mode in source.modes() {
        let sql = format!("SET sql_mode = {}", definition_literal(mode));
        if target.try_execute(&sql, "try an SQL mode").await?.is_some() {
            refused.insert(mode.to_owned());
        }
    }

    target.execute("SET sql_mode = ''").await?;
    Ok(refused)
}

/// Changes the session's time zone and `sql_mode`.
async fn read(
    server: &mut Inspector,
    now_seconds: u64,
    test_conditions: &[String],
) -> dm_mysql::Result<Settings> {
    let variables: Vec<(String, Option<Vec<u8>>)> = server.query("SHOW GLOBAL VARIABLES").await?;
    let text =
        |value: Option<Vec<u8>>| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
    let peak: Vec<(String, u64)> =
        server.query("SHOW GLOBAL STATUS LIKE 'Max_used_connections'").await?;

    // The task's `session` may have set another collation.
    server.execute("SET NAMES utf8mb4, time_zone = @@global.time_zone, sql_mode = ''").await?;

    let mut true_conditions = BTreeSet::new();
    for condition in test_conditions {
        let sql = format!("SELECT 1 FROM DUAL WHERE {condition}");
        if server.try_execute(&sql, "probe its behaviour").await?.is_none()
            && !server.query::<u8>(&sql).await?.is_empty()
        {
            true_conditions.insert(condition.clone());
        }
    }

    // The offset of the server's time zone from UTC, in seconds, for each of the coming weeks.
    let offsets = (0..N_WEEKS).map(|week| now_seconds + week * WEEK_SECONDS).map(|time| {
        format!(
            "SELECT {time} AS at, TIMESTAMPDIFF(SECOND, '1970-01-01', \
             FROM_UNIXTIME({time})) - {time}"
        )
    });
    let sql = format!("{} ORDER BY at", offsets.collect::<Vec<_>>().join(" UNION ALL "));
    let offsets: Vec<(u64, i64)> = server.query(&sql).await?;

    Ok(Settings {
        product: server.facts().product(),
        variables: variables.into_iter().map(|(name, value)| (name, text(value))).collect(),
        offsets_seconds: offsets.into_iter().map(|(_, offset)| offset).collect(),
        connection_collation: server
            .query::<String>("SELECT @@collation_connection")
            .await?
            .concat(),
        n_peak_connections: peak.first().map_or(0, |(_, count)| *count),
        true_conditions,
        refused_modes: BTreeSet::new(),
    })
}
