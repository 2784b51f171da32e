//! Warnings that every user should read before a migration: the objects that DM does not replicate, and a binlog
//! retention that is too short. Neither fails the precheck.

use std::collections::BTreeMap;

use dm_config::SubtaskConfig;
use dm_model::{Flavor, TableName};
use dm_mysql::{Result, inspector::Inspector, privileges::Grants};

use super::{gather::GatheredSource, verdict::Finding};

pub(super) const OBJECTS: &str = "objects that are not replicated";
pub(super) const RETENTION: &str = "binlog retention";

const HOUR_SECONDS: u64 = 3600;
const DAY_SECONDS: u64 = 24 * HOUR_SECONDS;

/// The views, triggers, stored routines and events in the databases that the task includes.
pub(super) async fn objects(subtask: &SubtaskConfig, source: &GatheredSource) -> Result<Vec<Finding>> {
    let databases: Vec<&str> = source.schemas.iter().map(|schema| schema.name.as_str()).collect();
    let mut objects = Inspector::connect(&subtask.from).await?.objects().await?;
    objects.retain(|(kind, name)| kind != "sequence" && databases.contains(&name.schema.as_str()));
    Ok(by_kind(objects).chain(hidden_kinds(&source.grants, &databases).map(hidden_finding)).collect())
}

fn by_kind(mut objects: Vec<(String, TableName)>) -> impl Iterator<Item = Finding> {
    objects.sort();
    let mut kinds: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (kind, name) in objects {
        kinds.entry(kind).or_default().push(name.to_string());
    }
    kinds.into_iter().rev().map(|(kind, names)| {
        let verb = if names.len() == 1 { " is" } else { "s are" };
        Finding::warn(format!("{} {kind}{verb} not replicated: {}", names.len(), names.join(", "))).with_instruction(
            "The rows that they write are replicated. Create these objects in the target at the cutover; \
             `dmctl cutover` reports the missing ones.",
        )
    })
}

fn hidden_finding((kinds, privileges): (String, String)) -> Finding {
    Finding::warn(format!("{kinds} are not replicated, and the source user cannot list them without {privileges}"))
        .with_instruction(
            "Look them up in information_schema as an administrator, and create them in the target at the cutover.",
        )
}

/// The kinds of objects that `information_schema` silently omits for this user, and the privileges that it lacks.
pub(crate) fn hidden_kinds(grants: &Grants, databases: &[&str]) -> Option<(String, String)> {
    let has = |privilege| databases.iter().all(|database| grants.has_on_schema(privilege, database));
    let sees_routines = grants.has_globally("SELECT") || has("SHOW_ROUTINE") || has("EXECUTE");
    let kinds = [
        ("triggers", "TRIGGER", has("TRIGGER")),
        ("events", "EVENT", has("EVENT")),
        ("routines", "global SELECT", sees_routines),
    ];
    let (kinds, privileges): (Vec<_>, Vec<_>) =
        kinds.into_iter().filter(|(.., is_visible)| !is_visible).map(|(kind, privilege, _)| (kind, privilege)).unzip();
    (!kinds.is_empty()).then(|| (kinds.join(" and "), privileges.join(" and ")))
}

/// Warns if the source purges binlogs after less than a day.
pub(super) async fn retention(subtask: &SubtaskConfig, source: &GatheredSource) -> Result<Vec<Finding>> {
    // Servers that only have `expire_logs_days` count whole days.
    const VARIABLES: &str = "SHOW GLOBAL VARIABLES \
        WHERE variable_name IN ('binlog_expire_logs_seconds', 'binlog_expire_logs_auto_purge', 'basedir')";
    let mut server = Inspector::connect(&subtask.from).await?;
    let mut settings = read_settings(&mut server, VARIABLES).await?;
    if settings.get("basedir").is_some_and(|path| path.starts_with("/rdsdbbin/")) {
        settings = read_settings(&mut server, "SELECT name, value FROM mysql.rds_configuration").await?;
    }
    Ok(short_retention(source.facts.flavor, &settings).into_iter().collect())
}

/// Runs a query for names and values. NULL becomes an empty string.
async fn read_settings(server: &mut Inspector, sql: &str) -> Result<BTreeMap<String, String>> {
    let mut settings = BTreeMap::new();
    let add = |row: &[Option<&[u8]>]| {
        let mut texts = row.iter().map(|value| String::from_utf8_lossy(value.unwrap_or_default()).into_owned());
        settings.extend(texts.next().zip(texts.next()));
    };
    server.read_rows(sql, add).await?;
    Ok(settings)
}

fn short_retention(flavor: Flavor, settings: &BTreeMap<String, String>) -> Option<Finding> {
    let (seconds, fix) = if let Some(hours) = settings.get("binlog retention hours") {
        // Amazon RDS and Aurora. With NULL, the default, they purge as soon as they can.
        let seconds = hours.parse::<u64>().unwrap_or(0).saturating_mul(HOUR_SECONDS);
        (seconds, "On the source, run: CALL mysql.rds_set_configuration('binlog retention hours', 72);")
    } else {
        let purges = settings.get("binlog_expire_logs_auto_purge").is_none_or(|value| value != "OFF");
        let seconds = settings.get("binlog_expire_logs_seconds")?.parse::<u64>().ok().filter(|it| purges && *it > 0)?;
        let fix = match flavor {
            Flavor::MySql => "On the source, run: SET PERSIST binlog_expire_logs_seconds = 259200;",
            Flavor::MariaDb => {
                "On the source, update the option file and run: SET GLOBAL binlog_expire_logs_seconds = 259200;"
            }
        };
        (seconds, fix)
    };
    let time = if seconds.is_multiple_of(HOUR_SECONDS) {
        format!("{} h", seconds / HOUR_SECONDS)
    } else {
        format!("{seconds} s")
    };
    let text = format!(
        "the source keeps binlogs for {time}. If the full copy or a pause takes longer, the task needs a new copy"
    );
    (seconds < DAY_SECONDS).then(|| Finding::warn(text).with_instruction(fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_retention_under_a_day_warns() {
        let fix = |settings: &[(&str, &str)]| {
            let settings = settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
            short_retention(Flavor::MySql, &settings).map(|finding| finding.instruction)
        };
        let (seconds, hours) = ("binlog_expire_logs_seconds", "binlog retention hours");
        assert!(fix(&[(seconds, "86399")]).unwrap().contains("SET PERSIST"));
        assert!(fix(&[(hours, "")]).unwrap().contains("rds_set_configuration"));
        for enough in [(seconds, "86400"), (seconds, "0"), (hours, "24"), ("basedir", "/usr")] {
            assert_eq!(fix(&[enough]), None);
        }
        assert_eq!(fix(&[(seconds, "60"), ("binlog_expire_logs_auto_purge", "OFF")]), None);
    }
}
