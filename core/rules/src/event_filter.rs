//! The binlog event filter: which kinds of events on which tables are kept, dropped or refused.
//!
//! Every rule whose patterns match is evaluated in turn, schema rules before table rules, each
//! first by its events, then by its SQL patterns. The first rule that decides is used, and a `Do`
//! rule drops everything that it does not name. Compiling fails for a rule that cannot work, so
//! that no table stays unfiltered by mistake.

use dm_model::TableName;
use regex::Regex;
use serde::{Deserialize, Serialize};

use crate::{
    CaseSensitivity, Error, EventName, Regexes,
    event_name::{EventClass, UnknownEvent},
    pattern::{PatternError, Wildcard},
};

/// One entry of `filters` in a task or source file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Rule {
    /// A wildcard pattern for the source database. Required.
    #[serde(deserialize_with = "crate::null::as_default")]
    pub schema_pattern: String,
    /// A wildcard pattern for the source table. Default: the database and all its tables.
    #[serde(
        deserialize_with = "crate::null::as_default",
        skip_serializing_if = "String::is_empty"
    )]
    pub table_pattern: String,
    /// Event types, such as `insert`, `update`, `delete`, `truncate table`, `drop table`,
    /// `drop database` or `drop column`; or the groups `all`, `all dml`, `all ddl` and
    /// `incompatible ddl changes`. Default: none.
    #[serde(deserialize_with = "crate::null::as_default", skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<String>,
    /// Regular expressions for the statement's text; one match is enough. Default: none.
    #[serde(deserialize_with = "crate::null::as_default", skip_serializing_if = "Vec::is_empty")]
    pub sql_pattern: Vec<String>,
    /// `Ignore` skips matching events, `Do` skips all others, and `Error` pauses the subtask.
    /// Case-sensitive. Required.
    #[serde(deserialize_with = "crate::null::as_default")]
    pub action: String,
}

/// What happens to an event, the strictest last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum FilterDecision<'a> {
    Keep,
    /// Not executed downstream. A dropped DDL still changes the tracked table definition.
    Drop,
    /// The task stops with error 36015; the text names the rule, and the event is the refused one.
    Error(&'a str, Option<EventName>),
}

/// Compiled filters. The default keeps everything.
#[derive(Debug, Clone, Default)]
pub struct EventFilter {
    rules: Vec<CompiledFilter>,
    collisions: Vec<String>,
}

#[derive(Debug, Clone)]
struct CompiledFilter {
    label: String,
    schema: Wildcard,
    table: Option<Wildcard>,
    events: Vec<ListedEvent>,
    sql: Option<Regex>,
    action: FilterAction,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FilterAction {
    Do,
    Ignore,
    Error,
}

/// One word of a rule's `events`.
#[derive(Debug, Clone, Copy)]
enum ListedEvent {
    All,
    AllDml,
    AllDdl,
    None,
    NoneDml,
    NoneDdl,
    IncompatibleDdl,
    One(EventName),
}

impl EventFilter {
    /// Of rules with the same patterns only the first counts; the others are in
    /// [`collisions`](Self::collisions).
    pub fn compile(rules: &[Rule], case: CaseSensitivity) -> Result<Self, Error> {
        Self::compile_with(rules, case, &mut Regexes::default())
    }

    /// As [`compile`](Self::compile), sharing the size limit of `regexes` with the task's other
    /// rules.
    ///
    /// # Errors
    /// A rule is not valid, or the limit is exceeded.
    pub fn compile_with(
        rules: &[Rule],
        case: CaseSensitivity,
        regexes: &mut Regexes,
    ) -> Result<Self, Error> {
        let mut filter = Self::default();
        let mut seen = std::collections::BTreeSet::new();
        for rule in rules {
            let compiled = CompiledFilter::new(rule, case, regexes)?;
            if seen.insert((case.fold(&rule.schema_pattern), case.fold(&rule.table_pattern))) {
                filter.rules.push(compiled);
            } else {
                filter.collisions.push(compiled.label);
            }
        }

        filter.rules.sort_by_key(|rule| rule.table.is_some());

        Ok(filter)
    }

    /// Rules that never decide because an earlier rule has the same patterns; to be shown as
    /// warnings.
    pub fn collisions(&self) -> &[String] {
        &self.collisions
    }

    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Evaluates one event. `table` is empty for a statement about a schema; both names are empty
    /// and `event` is `None` for a statement that cannot be parsed. `sql` is the statement where
    /// there is one.
    pub fn evaluate(
        &self,
        schema: &str,
        table: &str,
        event: Option<EventName>,
        sql: Option<&str>,
    ) -> FilterDecision<'_> {
        self.rules_of(schema, table)
            .find_map(|rule| rule.evaluate(event, sql))
            .unwrap_or(FilterDecision::Keep)
    }

    /// Whether the patterns of any rule match the table, whatever its events and action are.
    pub fn applies_to(&self, table: &TableName) -> bool {
        self.rules_of(&table.schema, &table.table).next().is_some()
    }

    fn rules_of<'a>(
        &'a self,
        schema: &str,
        table: &str,
    ) -> impl Iterator<Item = &'a CompiledFilter> {
        self.rules.iter().filter(move |rule| {
            rule.schema.matches(schema)
                && rule.table.as_ref().is_none_or(|pattern| pattern.matches(table))
        })
    }

    /// Evaluates a statement whose changes cannot be separated; `events` has one entry for each.
    /// The whole statement is refused if one change is refused, else dropped if one is dropped. So
    /// an `Ignore` or `Error` rule has to name one of them, a `Do` rule all. Without events as
    /// [`evaluate`](Self::evaluate).
    pub fn evaluate_together(
        &self,
        schema: &str,
        table: &str,
        events: &[EventName],
        sql: Option<&str>,
    ) -> FilterDecision<'_> {
        let verdicts = events.iter().map(|event| self.evaluate(schema, table, Some(*event), sql));
        verdicts.max().unwrap_or_else(|| self.evaluate(schema, table, None, sql))
    }

    /// Evaluates a change of rows.
    pub fn evaluate_dml(&self, table: &TableName, event: EventName) -> FilterDecision<'_> {
        self.evaluate(&table.schema, &table.table, Some(event), None)
    }
}

impl CompiledFilter {
    fn new(rule: &Rule, case: CaseSensitivity, regexes: &mut Regexes) -> Result<Self, Error> {
        let in_field = |field| {
            move |source: PatternError| Error::EventFilterPattern {
                schema_pattern: rule.schema_pattern.clone(),
                table_pattern: rule.table_pattern.clone(),
                field,
                source,
            }
        };

        let refuse = |reason: String| Error::EventFilter {
            schema_pattern: rule.schema_pattern.clone(),
            table_pattern: rule.table_pattern.clone(),
            reason,
        };

        let action = match rule.action.as_str() {
            "Do" => FilterAction::Do,
            "Ignore" => FilterAction::Ignore,
            "Error" => FilterAction::Error,
            other => {
                return Err(refuse(format!(
                    "action `{other}` is not one of `Do`, `Ignore`, `Error`"
                )));
            }
        };

        let table = match rule.table_pattern.as_str() {
            "" => None,
            text => Some(Wildcard::compile(text, case).map_err(in_field("table-pattern"))?),
        };

        let sql = match rule.sql_pattern.as_slice() {
            [] => None,
            patterns => Some(
                regexes
                    .compile(&patterns.join("|"), CaseSensitivity::Insensitive)
                    .map_err(in_field("sql-pattern"))?,
            ),
        };

        let events =
            rule.events.iter().map(|text| ListedEvent::parse(text)).collect::<Result<_, _>>();

        Ok(Self {
            label: format!("`{}`.`{}` {}", rule.schema_pattern, rule.table_pattern, rule.action),
            schema: Wildcard::compile(&rule.schema_pattern, case)
                .map_err(in_field("schema-pattern"))?,
            table,
            events: events.map_err(|error: UnknownEvent| refuse(error.to_string()))?,
            sql,
            action,
        })
    }

    /// `None` when this rule does not decide and the next one is evaluated.
    fn evaluate(&self, event: Option<EventName>, sql: Option<&str>) -> Option<FilterDecision<'_>> {
        let by_event = event.and_then(|event| self.decide(self.lists(event), Some(event)));
        by_event.or_else(|| match (&self.sql, sql) {
            (Some(regex), Some(sql)) if !sql.is_empty() => self.decide(regex.is_match(sql), event),
            (Some(_) | None, Some(_) | None) => None,
        })
    }

    fn decide(&self, matched: bool, event: Option<EventName>) -> Option<FilterDecision<'_>> {
        match (self.action, matched) {
            (FilterAction::Ignore, true) | (FilterAction::Do, false) => Some(FilterDecision::Drop),
            (FilterAction::Error, true) => Some(FilterDecision::Error(&self.label, event)),
            (FilterAction::Do, true) | (FilterAction::Ignore | FilterAction::Error, false) => None,
        }
    }

    /// Reads the list in order; a `none…` that covers the event ends it.
    fn lists(&self, event: EventName) -> bool {
        let is_dml = event.class() == EventClass::Dml;
        for listed in &self.events {
            match listed {
                ListedEvent::All => return true,
                ListedEvent::None => return false,
                ListedEvent::AllDml if is_dml => return true,
                ListedEvent::NoneDml if is_dml => return false,
                ListedEvent::AllDdl if !is_dml => return true,
                ListedEvent::NoneDdl if !is_dml => return false,
                ListedEvent::IncompatibleDdl if event.class() == EventClass::IncompatibleDdl => {
                    return true;
                }
                ListedEvent::One(name) if *name == event => return true,
                ListedEvent::AllDml
                | ListedEvent::NoneDml
                | ListedEvent::AllDdl
                | ListedEvent::NoneDdl
                | ListedEvent::IncompatibleDdl
                | ListedEvent::One(_) => {}
            }
        }

        false
    }
}

impl ListedEvent {
    fn parse(text: &str) -> Result<Self, UnknownEvent> {
        Ok(match text.to_lowercase().as_str() {
            "all" => Self::All,
            "all dml" => Self::AllDml,
            "all ddl" => Self::AllDdl,
            "none" => Self::None,
            "none dml" => Self::NoneDml,
            "none ddl" => Self::NoneDdl,
            "incompatible ddl changes" => Self::IncompatibleDdl,
            _ => Self::One(text.parse()?),
        })
    }
}

#[cfg(test)]
mod tests;
