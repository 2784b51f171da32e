//! Builds the replication engine's configuration from that of the subtask.

use dm_config::SubtaskConfig;
use dm_cutover_rules::rollback_plan;
use dm_ddl::Timestamps;
use dm_model::{
    BinlogPosition, UnixMillis,
    error::{Class, Code, Level, Scope},
};
use dm_mysql::{Purpose, time_zone};
use dm_replication::{
    apply::safe_mode::SafeModeReason,
    engine::{Config, Limits, Merges, Views},
    source::{binlog_operator, newer_rows::NewerTables},
};
use dm_row::{expression_filter::ExpressionFilters, literal::Dialect, sqlgen::WriteMode};
use dm_subtask::{
    assignment::{Operator, OperatorKind},
    config::{checks_foreign_keys, n_appliers},
    end::Failure,
    ownership::Ownership,
};
use jiff::tz::TimeZone;

/// The engine and an applier disagree about a progress row, which must never happen.
pub(super) const BUG: Code = Code::new(
    60007,
    Class::SyncUnit,
    Scope::Internal,
    Level::High,
    "The applier's progress row and the engine disagree: resume the task, \
     and report this with the log.",
);

/// The time zone of expression filters: the task's `timezone`, or else, as in the original DM, the
/// offset that the target's default zone has now.
pub(super) async fn filter_zone(ownership: &Ownership) -> Result<TimeZone, dm_mysql::Error> {
    if let Some(zone) = ownership.config.timezone.as_ref().and_then(|zone| zone.rules()) {
        return Ok(zone);
    }
    if ownership.rules.expression_filters.is_empty() {
        return Ok(TimeZone::UTC);
    }

    let mut conn = ownership.target.connector().for_purpose(Purpose::Check).connect().await?;
    let offset = time_zone::default_offset(&mut conn).await;
    let _closed = conn.disconnect().await;
    Ok(TimeZone::fixed(offset?))
}

/// Builds the engine's configuration. `merges` says which target tables have several source tables,
/// and `views` which source names are views. The caller fills in `has_condition` (the task has a
/// `where`) and `replay` (changes that the original DM may have written).
pub(super) fn engine(
    ownership: &Ownership,
    merges: Merges,
    views: Views,
    filter_zone: TimeZone,
) -> Result<Config, Failure> {
    let config = &ownership.config;
    // If the target checks foreign keys, a row also conflicts with the rows of its parents.
    let is_reverse = ownership.context.assignment.task_yaml.starts_with(rollback_plan::HEADER);
    let parent_keys = checks_foreign_keys(config);
    let mode = match (config.sync.row_by_row, config.sync.safe_mode) {
        (true, safe) => WriteMode { safe, ..WriteMode::SINGLE },
        (false, true) => WriteMode::SAFE,
        (false, false) => WriteMode::NORMAL,
    };

    Ok(Config {
        source: ownership.context.id.source.clone(),
        flavor: ownership.source.flavor,
        source_version: Some(ownership.source.facts.version_in_comments()),
        timestamps: if ownership.source.facts.explicit_defaults_for_timestamp {
            Timestamps::Plain
        } else {
            Timestamps::Automatic
        },
        default_engine: ownership.source.facts.default_engine.clone(),
        charsets: ownership.source.charsets.clone(),
        views,
        case_sensitive: ownership.source.facts.lower_case_table_names == 0,
        target_names: dm_model::NameRule::of(&ownership.takeover.facts),
        block_allow: ownership.rules.block_allow.clone(),
        router: ownership.rules.router.clone(),
        event_filter: ownership.rules.event_filter.clone(),
        ignored_columns: ownership.rules.ignored_columns.clone(),
        expression_filters: ExpressionFilters {
            filters: ownership.rules.expression_filters.clone(),
            zone: filter_zone,
        },
        has_condition: false,
        allows_auto_copy: config.allows_auto_copy() && !is_reverse,
        dialect: dialect(ownership),
        translator: ownership.translator.clone(),
        is_reverse,
        parent_keys,
        cascades: ownership.applies_cascades(),
        mode,
        safe_mode: safe_mode(config).into_iter().collect(),
        replay: None,
        slicing: ownership.takeover.taken.resume.slicing,
        limits: Limits {
            batch_rows: usize::try_from(config.sync.batch.max(1)).unwrap_or(usize::MAX),
            // a cascade changes rows that the parent's keys do not reveal; a single connection
            // keeps the source's order
            n_appliers: if parent_keys { 1 } else { n_appliers(config) },
            ..Limits::default()
        },
        online_ddl: ownership.online_ddl.clone(),
        merges,
        newer_tables: NewerTables::new(),
        operators: operators(&ownership.context.assignment.operators),
    })
}

/// Why the task file asks for safe mode.
fn safe_mode(config: &SubtaskConfig) -> Option<SafeModeReason> {
    if config.sync.safe_mode {
        return Some(SafeModeReason::Task);
    }

    let duration_ms = i64::try_from(config.sync.safe_mode_duration.as_millis()).unwrap_or(i64::MAX);

    // In a target that checks foreign keys, a replaced row would lose its children.
    let is_wanted = duration_ms > 0 && !config.mode.has_load() && !checks_foreign_keys(config);
    is_wanted.then(|| {
        SafeModeReason::UntilTime(UnixMillis(
            dm_runtime::clock::wall().0.saturating_add(duration_ms),
        ))
    })
}

/// Which SQL the target understands.
pub(super) fn dialect(ownership: &Ownership) -> Dialect {
    let facts = &ownership.takeover.facts;
    if facts.is_tidb {
        return Dialect::TiDb;
    }

    match facts.flavor {
        dm_model::Flavor::MySql => Dialect::MySql,
        dm_model::Flavor::MariaDb => Dialect::MariaDb,
    }
}

/// Converts the leader's `binlog skip|replace|inject` commands (operators) for the engine.
pub(super) fn operators(wanted: &[Operator]) -> Vec<binlog_operator::Operator> {
    wanted
        .iter()
        .map(|operator| binlog_operator::Operator {
            position: operator.position.clone(),
            action: match &operator.kind {
                OperatorKind::Skip => binlog_operator::BinlogAction::Skip,
                OperatorKind::Replace(sqls) => binlog_operator::BinlogAction::Replace(sqls.clone()),
                OperatorKind::Inject(sqls) => binlog_operator::BinlogAction::Inject(sqls.clone()),
            },
        })
        .collect()
}

/// The ids of the `binlog` commands that are no longer needed, because everything before `reached`
/// is committed.
pub(super) fn used_up(wanted: &[Operator], reached: &BinlogPosition) -> Vec<u64> {
    wanted
        .iter()
        .filter(|operator| operator.position.is_before(reached))
        .map(|operator| operator.id)
        .collect()
}
