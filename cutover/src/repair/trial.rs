//! Tries the schema changes of a rollback on empty temporary tables of the former source. A server
//! allows those under `super_read_only` (MySQL manual, "Server System Variables", `read_only`), and
//! does not write them to its binlog.
//!
//! So a statement that the former source refuses is found before the rollback has changed anything.
//! A temporary table cannot have foreign keys, partitions or FULLTEXT indexes. Those were checked
//! by rules when the changes were planned (ADR 147).

use dm_cutover_machine::checklist::{Finding, Severity};
use dm_cutover_rules::schema::alteration::Alteration;
use dm_model::{
    TableName,
    error::Chain,
    human::short_list_of_clauses,
    privilege::{Databases, Duty},
};
use dm_mysql::error_number::{self, FailureKind};
use dm_store::repair_fence::Scratch;

use super::{definitions::Definitions, problem::RepairProblem, schema_plan};
use crate::Result;

const NAME: &str = "_dm_trial";
/// Errors that say nothing about the statement: of a file, a storage engine, or a global privilege.
const NOT_OF_STATEMENT: [u16; 3] = [3, 1030, 1227];

enum Outcome {
    Passed,
    Refused(String),
    Untried(String),
}

/// A finding for each table whose statements the former source refuses, and one for all tables
/// that it could not try.
pub(super) async fn run(
    definitions: &Definitions<'_>,
    alterations: &[Alteration],
) -> Result<Vec<Finding>> {
    if alterations.is_empty() {
        return Ok(Vec::new());
    }

    let source = definitions.source;
    let mut scratch = Box::pin(Scratch::connect(&source.config)).await?;
    for sql in schema_plan::optional_settings() {
        let _unknown = scratch.execute(&sql).await;
    }

    let mut findings = Vec::new();
    let mut untried = Vec::new();
    let mut databases = Databases::default();
    for alteration in alterations {
        // The database of a new table may not exist yet.
        let table = &alteration.table;
        let known = definitions.databases.get_key_value(&table.schema);
        let known = known.or(definitions.databases.first_key_value());
        let database = known.map_or(&table.schema, |(name, _)| name);

        let name = TableName::new(database.as_str(), NAME);
        match Box::pin(try_table(&mut scratch, alteration, &name)).await? {
            Outcome::Passed => {}
            Outcome::Refused(reason) => {
                let problem = RepairProblem::Refused { table: table.clone(), reason };
                findings.push(Finding::new(Severity::Fatal, &problem));
            }
            Outcome::Untried(reason) => {
                untried.push(format!("{table} ({reason})"));
                databases.names.extend([name.schema]);
            }
        }
    }

    if !untried.is_empty() {
        let grants = source.connect().await?.grants().await?;
        let command = source.address().script(grants.statements_for(&[Duty::TryRows], &databases));
        let problem = RepairProblem::UntriedChanges { tables: short_list_of_clauses(&untried) };
        findings
            .push(Finding::new(Severity::Blocks, &problem).about(&untried).with_command(command));
    }

    Ok(findings)
}

async fn try_table(
    scratch: &mut Scratch,
    alteration: &Alteration,
    name: &TableName,
) -> Result<Outcome> {
    let mut outcome = Outcome::Passed;
    let mut exists = false;

    for (phase, sql) in alteration.trial(name) {
        scratch.execute(&schema_plan::settings(phase)).await?;
        let Err(error) = scratch.execute(&sql).await else {
            exists = true;
            continue;
        };

        let number = error.number().filter(|it| !error_number::ends_connection(*it));
        let Some(number) = number else { return Err(error.into()) };
        let is_of_statement = !NOT_OF_STATEMENT.contains(&number)
            && !error_number::is_table_denied(number)
            && error_number::kind(number) == FailureKind::Statement;

        let reason = Chain(&error).to_string().replace(NAME, &alteration.table.table);
        // The statement without a phase only creates the temporary table, so its failure says
        // nothing about the planned changes.
        outcome = if phase.is_some() && is_of_statement {
            Outcome::Refused(format!("cannot be changed as planned: {reason}"))
        } else {
            Outcome::Untried(reason)
        };
        break;
    }

    if exists {
        scratch.execute(&format!("DROP TEMPORARY TABLE {name}")).await?;
    }

    Ok(outcome)
}
