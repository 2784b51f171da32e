//! Finds the sessions that still log statements or partial row images, although the source's global
//! settings are right. A pooled connection keeps the settings with which it was opened.
//!
//! The check fails only on evidence: the end of the binlog shows that the session changes a
//! migrated table in that way, and it is still connected. Replication deals with any other such
//! session when it writes (sources.md, "Statement-format events").

use std::collections::{BTreeMap, BTreeSet};

use dm_config::SubtaskConfig;
use dm_ddl::{
    ParseContext, StatementKind,
    effects::{Effect, Operation},
    parse_from_source,
};
use dm_model::{NameRule, TableName, human::short_list, server::check::full_row_logging};
use dm_mysql::{
    Connector, Purpose, Reader,
    query::typed,
    source::{
        recent_events::{self, RecentEvent},
        sessions,
    },
};
use dm_rules::{
    EventName,
    event_filter::{EventFilter, FilterDecision},
};

use crate::{gather::GatheredSource, live_checks::Findings, verdict::Finding};

const RECONNECT: &str = "Reconnect the application, because open sessions keep the settings that \
                         the server had when they connected.";

/// The sessions of a MySQL server with their own values of the two settings.
const SESSION_VALUES: &str = "SELECT t.processlist_id, LOWER(v.variable_name), v.variable_value \
                              FROM performance_schema.variables_by_thread v \
                              JOIN performance_schema.threads t USING (thread_id) \
                              WHERE v.variable_name IN ('binlog_format', 'binlog_row_image') \
                              AND t.processlist_id IS NOT NULL";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Setting {
    Format,
    RowImage,
}

/// The migrated tables that were changed without a setting, by the connection that has done so.
type Evidence = BTreeMap<(Option<u64>, Setting), BTreeSet<TableName>>;

impl Setting {
    /// Also the item of `ignore-checking-items`.
    fn name(self) -> &'static str {
        match self {
            Self::Format => "binlog_format",
            Self::RowImage => "binlog_row_image",
        }
    }

    fn required(self) -> &'static str {
        match self {
            Self::Format => "ROW",
            Self::RowImage => "FULL",
        }
    }
}

pub(super) async fn find(subtask: &SubtaskConfig, source: &GatheredSource) -> Findings {
    // Another check reports the global settings, and says that sessions have to reconnect.
    if !full_row_logging(&source.facts).is_empty() {
        return Ok(Vec::new());
    }

    let connector = Connector::new(&subtask.from, Purpose::Check);
    let mut evidence = Box::pin(read_evidence(&connector, subtask, source)).await?;
    let mut conn = connector.connect().await?;
    let sessions = sessions::read(&mut conn).await?;
    let shown = shown_settings(&mut conn).await;
    let _closed = conn.disconnect().await;

    // A session that the server shows with the right value has corrected it since.
    let is_checked =
        |setting: Setting| !subtask.ignore_checking_items.iter().any(|item| item == setting.name());
    evidence.retain(|(id, setting), _| {
        is_checked(*setting) && id.and_then(|id| shown.get(&(id, *setting))) != Some(&true)
    });

    let mut findings = Vec::new();
    for ((id, setting), tables) in &evidence {
        let what = format!(
            "has changed {} without {}={}",
            short_list(tables),
            setting.name(),
            setting.required()
        );
        let unproven = |why: &str| {
            let text = format!("a session {what}. {why}. If it does so again, DM copies again");
            Finding::warn(text).with_instruction(RECONNECT)
        };

        findings.extend(match id.map(|id| sessions.get(id)) {
            Some(Some(session)) => {
                let kill = format!("{RECONNECT} To end this session, run: KILL {};", session.id);
                let finding = Finding::fail(format!("{session} {what}, and is still connected"))
                    .with_instruction(kill)
                    .on_provider(source.facts.provider, |_| RECONNECT.to_owned());
                Some(finding)
            }
            Some(None) if sessions.is_complete => None,
            Some(None) => Some(unproven("DM cannot see it without the PROCESS privilege")),
            None => Some(unproven("The binlog does not show whether it is still connected")),
        });
    }

    for setting in [Setting::Format, Setting::RowImage].into_iter().filter(|it| is_checked(*it)) {
        let idle = sessions.clients.iter().filter(|session| {
            shown.get(&(session.id, setting)) == Some(&false)
                && !evidence.contains_key(&(Some(session.id), setting))
        });
        let idle: Vec<_> = idle.collect();
        if !idle.is_empty() {
            let text = format!(
                "{} is not {} in {}. If such a session changes a migrated table, \
                 DM copies that table again",
                setting.name(),
                setting.required(),
                short_list(idle)
            );
            findings.push(Finding::warn(text).with_instruction(RECONNECT));
        }
    }

    Ok(findings)
}

async fn read_evidence(
    connector: &Connector,
    subtask: &SubtaskConfig,
    source: &GatheredSource,
) -> dm_mysql::Result<Evidence> {
    let mut evidence = Evidence::new();
    // Another check reports rules that are not valid.
    let Ok(rules) = subtask.rules() else { return Ok(evidence) };

    let facts = &source.facts;
    let names = NameRule::of(facts);
    let migrated: BTreeMap<_, _> =
        source.tables.iter().map(|table| (names.fold_table(&table.name), table)).collect();
    let context = ParseContext {
        flavor: facts.flavor,
        version: Some(facts.version_in_comments()),
        ..ParseContext::default()
    };

    let take = |event| match event {
        RecentEvent::Query { connection_id, schema, sql } => {
            for name in written_tables(&sql, &schema, &context, &rules.event_filter) {
                if let Some(table) = migrated.get(&names.fold_table(&name)) {
                    let key = (Some(connection_id), Setting::Format);
                    evidence.entry(key).or_default().insert(table.name.clone());
                }
            }
        }
        RecentEvent::PartialImage { connection_id, table } => {
            // Even a full image may omit generated columns.
            let table_def = migrated.get(&names.fold_table(&table)).map(|found| &found.table_def);
            if let Some(Ok(table_def)) = table_def
                && table_def.columns.iter().all(|column| column.generated.is_none())
            {
                evidence.entry((connection_id, Setting::RowImage)).or_default().insert(table);
            }
        }
    };
    recent_events::read(connector, facts, take).await?;

    Ok(evidence)
}

/// The tables that a logged statement writes directly, unless the task's filters omit that.
fn written_tables(
    sql: &str,
    schema: &str,
    context: &ParseContext,
    filter: &EventFilter,
) -> Vec<TableName> {
    let Ok(statement) = parse_from_source(sql, context) else { return Vec::new() };
    if statement.kind != StatementKind::Dml
        || filter.evaluate("", "", None, Some(sql)) == FilterDecision::Drop
    {
        return Vec::new();
    }

    let written = |effect| {
        let Effect::Write(table, operation) = effect else { return None };
        let event = match operation {
            Operation::Insert => EventName::Insert,
            Operation::Update => EventName::Update,
            Operation::Delete => EventName::Delete,
        };
        (filter.evaluate_dml(&table, event) != FilterDecision::Drop).then_some(table)
    };

    statement.effects(schema).into_iter().flatten().filter_map(written).collect()
}

/// Whether each session has the required value of each setting. Only MySQL shows that, and only to
/// an account that may read its `performance_schema`; otherwise the result is empty.
async fn shown_settings(conn: &mut impl Reader) -> BTreeMap<(u64, Setting), bool> {
    let Ok(rows) = typed::rows::<(u64, String, String)>(conn, SESSION_VALUES).await else {
        return BTreeMap::new();
    };

    let entry = |(id, name, value): (u64, String, String)| {
        let is_format = name == Setting::Format.name();
        let setting = if is_format { Setting::Format } else { Setting::RowImage };
        ((id, setting), value.eq_ignore_ascii_case(setting.required()))
    };
    rows.into_iter().map(entry).collect()
}
