//! Finds what a source still stores in the format of a much older version, and what would stop the
//! task only during or after the copy.

use dm_config::SubtaskConfig;
use dm_ddl::table::DataType;
use dm_model::{Argument, Product, human::short_list, quoting::quote_identifier};
use dm_mysql::inspector::Inspector;
use dm_rules::block_allow::UNENCODED_NAME;
use futures::FutureExt;

use super::{Findings, LiveCheck};
use crate::{
    gather::{GatheredServers, GatheredSource, SourceTable},
    verdict::Finding,
};

/// The first version that can store fractional seconds as MySQL does, and the first whose SHOW
/// CREATE TABLE marks those that it does not. See the MariaDB manual, "DATETIME".
const HAS_NEW_FORMAT: (u16, u16, u16) = (10, 1, 2);
const MARKS_OLD_FORMAT: (u16, u16, u16) = (10, 5, 1);

const OLD_FRACTIONS: &str =
    "fractional seconds in the format of MariaDB 5.3 to 10.0, which DM cannot read from the binlog";

pub(super) fn live_check<'a>(
    subtask: &'a SubtaskConfig,
    both: &'a GatheredServers,
) -> LiveCheck<'a> {
    let check = async move {
        let mut findings = unencoded_databases(subtask, both);
        if let Ok(source) = &both.source {
            findings.extend(old_fractions(subtask, source).await?);
        }
        Ok(findings)
    };

    let desc = "check whether the source has tables or databases in an obsolete format";
    ("table_schema", "old format check", desc, check.boxed())
}

/// The binlog does not say how many bytes such a value has (MDEV-5377).
async fn old_fractions(subtask: &SubtaskConfig, source: &GatheredSource) -> Findings {
    if !subtask.mode.has_sync() || source.facts.product() != Product::MariaDb {
        return Ok(Vec::new());
    }

    let version = source.facts.version_number;
    let is_suspect = if version >= MARKS_OLD_FORMAT { has_marked_fraction } else { has_fraction };
    let tables: Vec<_> =
        source.tables.iter().filter(|table| is_suspect(table)).map(|table| &table.name).collect();
    if tables.is_empty() {
        return Ok(Vec::new());
    }

    let names = short_list(&tables);
    let certain = Finding::fail(format!("tables have {OLD_FRACTIONS}: {names}"));
    if version < HAS_NEW_FORMAT {
        return Ok(vec![certain.with_instruction(
            "Upgrade the source to MariaDB 10.5 or later, and repeat the command.",
        )]);
    }

    let mut statements = Vec::new();
    if !Inspector::connect(&subtask.from).await?.is_on("mysql56_temporal_format").await? {
        statements.push("SET GLOBAL mysql56_temporal_format = ON;".to_owned());
    }
    statements.extend(tables.iter().map(|table| format!("ALTER TABLE {table} FORCE;")));

    let finding = if version >= MARKS_OLD_FORMAT {
        certain
    } else {
        Finding::warn(format!(
            "this version does not show whether tables have {OLD_FRACTIONS}. They do if they were \
             created before MariaDB 10.1, or without mysql56_temporal_format: {names}"
        ))
    };

    Ok(vec![finding.with_instruction(format!(
        "Rebuild such tables, which blocks writes to each while it is copied. \
         On the source, run: {}",
        statements.join(" ")
    ))])
}

/// Without fractional seconds, the old format is that of MySQL 5.5, which DM reads.
fn has_marked_fraction(table: &SourceTable) -> bool {
    (1..=6).any(|n_digits| table.create_sql.contains(&format!("({n_digits}) /* mariadb-5.3 */")))
}

fn has_fraction(table: &SourceTable) -> bool {
    table.table_def.iter().flat_map(|table_def| &table_def.columns).any(|column| {
        matches!(
            column.data_type,
            DataType::Time { fsp: 1.. }
                | DataType::DateTime { fsp: 1.. }
                | DataType::Timestamp { fsp: 1.. }
        )
    })
}

/// The databases whose names the target refuses. The known directories, such as `lost+found`, are
/// never selected; any other may be a real database of MySQL 5.0.
fn unencoded_databases(subtask: &SubtaskConfig, both: &GatheredServers) -> Vec<Finding> {
    let (Ok(source), Ok(target)) = (&both.source, &both.target) else { return Vec::new() };
    let knows_prefix = target.facts.product() == Product::MariaDb
        || (target.facts.product() == Product::MySql && !target.facts.is_at_least(8, 0));
    if !knows_prefix || !subtask.mode.has_load() {
        return Vec::new();
    }

    let finding = |name: &str| {
        let name = quote_identifier(name);
        Finding::fail(format!("{name} is a directory whose name is not valid for a database"))
            .with_instruction(format!(
                "Leave it out with --exclude {} (task file: `ignore-dbs`). If it is a database, \
                 run ALTER DATABASE {name} UPGRADE DATA DIRECTORY NAME in the source instead.",
                format!("{name}.*").quoted()
            ))
    };

    let schemas = source.schemas.iter().filter(|schema| schema.target.starts_with(UNENCODED_NAME));
    schemas.map(|schema| finding(&schema.name)).collect()
}
