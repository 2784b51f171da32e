//! The item Settings: reads what each server gives a new session, and words the differences.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{SystemTime, UNIX_EPOCH},
};

use dm_cutover_machine::checklist::{Finding, Item, Severity, Topic};
use dm_cutover_rules::settings::{SettingDifference, Settings, Usage};
use dm_model::{
    Product,
    error::{Class, Code, Coded, Level, Scope},
};
use dm_mysql::{ServerFacts, inspector::Inspector};

use crate::{
    Inventory, Migration, Result, Side,
    checklist::{is_return, problem::ChecklistProblem},
};

/// Offsets are compared weekly for a year, because zones begin their daylight saving time in
/// different weeks.
const N_WEEKS: u64 = 53;
const WEEK_SECONDS: u64 = 7 * 24 * 3600;

/// What the operator should know, although it does not block.
#[derive(Debug, thiserror::Error)]
enum SettingNote {
    #[error("in {side}, {difference}, but all recorded sessions set it by themselves")]
    SetBySessions { side: Side, difference: String },
    #[error(
        "the server changes from {from} to {to}, and drivers choose their SQL when they connect"
    )]
    OtherProduct { from: Product, to: Product },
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
        };

        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}

/// `collations`: as in [`Usage`]. `is_set_by_sessions`: as for [`review`](super::review).
pub(crate) async fn review(
    migration: &Migration,
    inventory: &Inventory,
    collations: BTreeSet<(String, String)>,
    is_set_by_sessions: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Item> {
    let now_seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut server = migration.connect_target().await?;
    let target = read(&mut server, now_seconds).await?;
    let mut shards = inventory.tables.values().flat_map(|table| &table.shards);
    let usage = Usage {
        collations,
        has_capitals: shards.any(|it| it.name.to_string().contains(char::is_uppercase)),
        is_merged: migration.sources.len() > 1,
        is_return: is_return(migration),
    };

    let mut differences: Vec<SettingDifference> = Vec::new();
    let mut other_product = None;

    for source in &migration.sources {
        let settings = read(&mut source.connect().await?, now_seconds).await?;
        if settings.product != target.product {
            other_product =
                Some(SettingNote::OtherProduct { from: settings.product, to: target.product });
        }

        for difference in settings.differences(&target, &usage) {
            if !differences.contains(&difference) {
                differences.push(difference);
            }
        }
    }

    // A difference that was accepted for the cutover must not stand in the way of a rollback.
    let severity =
        if migration.options.rollback.is_some() { Severity::Warning } else { Severity::Blocks };
    let finding = |SettingDifference { variable, values, text: difference, assignment }| {
        let side = migration.target_side();
        if is_set_by_sessions(variable) {
            return Finding::new(
                Severity::Warning,
                &SettingNote::SetBySessions { side, difference },
            );
        }

        let values = format!("{variable} {}", values.as_ref().unwrap_or(&difference));
        let finding = match assignment {
            Some(assignment) => ChecklistProblem::Setting { side, difference }.with_sql(
                severity,
                &migration.target_address(),
                [set_globally(server.facts(), &assignment)],
            ),
            None => ChecklistProblem::SettingBeyondReach { side, difference }.finding(severity),
        };

        finding.about([values])
    };

    let drivers = other_product.map(|note| Finding::new(Severity::Warning, &note));
    let summary = "Compared the time zone, `sql_mode`, collations, isolation level and limits of \
                   new sessions.";

    Ok(Item::new(
        Topic::Settings,
        summary,
        differences.into_iter().map(finding).chain(drivers).collect(),
    ))
}

/// The variables of [`Settings::session_differences`], each with the statement that aligns the
/// target, if there is one. `collations`: as in [`Usage`]. Changes the time zone of both sessions.
///
/// # Errors
/// A server does not answer.
pub async fn session_differences(
    source: &mut Inspector,
    target: &mut Inspector,
    collations: BTreeSet<(String, String)>,
) -> Result<BTreeMap<&'static str, Option<String>>> {
    let now_seconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let own = read(source, now_seconds).await?;
    let other = read(target, now_seconds).await?;
    let found =
        own.session_differences(&other, &Usage { collations, ..Usage::default() }).into_iter();

    Ok(found
        .map(|it| (it.variable, it.assignment.map(|it| set_globally(target.facts(), &it))))
        .collect())
}

/// The statement that changes a global variable, across restarts where the server can.
pub(crate) fn set_globally(server: &ServerFacts, assignment: &str) -> String {
    let persists = server.product() == Product::MySql && server.is_at_least(8, 0);
    format!("SET {} {assignment};", if persists { "PERSIST" } else { "GLOBAL" })
}

/// Changes the session's time zone.
async fn read(server: &mut Inspector, now_seconds: u64) -> dm_mysql::Result<Settings> {
    let variables: Vec<(String, Option<Vec<u8>>)> = server.query("SHOW GLOBAL VARIABLES").await?;
    let text =
        |value: Option<Vec<u8>>| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
    let peak: Vec<(String, u64)> =
        server.query("SHOW GLOBAL STATUS LIKE 'Max_used_connections'").await?;

    // The task's `session` may have set another collation.
    server.execute("SET NAMES utf8mb4, time_zone = @@global.time_zone").await?;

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
    })
}
