//! The rows' part of the plan of a rollback by comparison: what each table of the former source
//! gains and loses, which rows it cannot store, and whether the target is still the server that the
//! cutover has written its id to.
//!
//! The measuring pass only counts; later passes write, and stop before a large loss that the
//! operator has not consented to. Such a loss may mean that the target is damaged. In a table that
//! the cutover has not proven equal, every loss needs consent, because the target may never have
//! had those rows.
//!
//! The operator's consent to a large loss (`--lose`) names a table. Consent to a hash of the whole
//! plan would never match again while the application writes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use dm_cutover_machine::checklist::{Finding, FindingId, Severity};
use dm_model::{
    TableName,
    human::{count, plural, short_list_of_clauses},
    privilege::{Databases, Duty},
};
use dm_proto::pb::{RepairMisfit, RepairPlan, RepairedTable};
use dm_store::cutover_id;
use dm_validation::reconciliation::{
    IncompatibleRow, RowBaseline, TableJob, TableOutcome, TablePair,
};

use super::{former_source, problem::RepairProblem};
use crate::{Failure, Migration, Result};

/// These keep a plan within one gRPC message. Without a unique key, the whole row is the key.
pub const MAX_MISFITS: usize = 1_000;
const MAX_KEY_CHARS: usize = 300;

pub(super) struct RowPlan {
    /// The values of `--lose`.
    consented: BTreeSet<FindingId>,
    cutover_id: Option<String>,
    /// The target's tables that the cutover has not proven equal.
    unproven: BTreeSet<TableName>,
    /// How many rows each table had when it was first counted, and how many the passes have deleted
    /// or overwritten since. By the former source's names.
    table_states: BTreeMap<TableName, RowBaseline>,
    /// The tables and incompatible rows of the measuring pass.
    pub(super) shown: RepairPlan,
}

impl RowPlan {
    pub(super) fn new(
        cutover_id: Option<&str>,
        unproven: BTreeSet<TableName>,
        consented: &BTreeSet<FindingId>,
    ) -> Self {
        Self {
            consented: consented.clone(),
            cutover_id: cutover_id.map(str::to_owned),
            unproven,
            table_states: BTreeMap::new(),
            shown: RepairPlan::default(),
        }
    }

    /// A finding unless the target has the cutover's id.
    pub(super) async fn identify(&self, migration: &Migration) -> Result<Option<Finding>> {
        let server = migration.target_side();
        let Some(id) = self.cutover_id.clone() else {
            let problem = RepairProblem::Unidentified { server };
            return Ok(Some(Finding::new(Severity::NotChecked, &problem)));
        };

        let mut target = migration.connect_target().await?;
        let found = cutover_id::read(&mut target, &former_source(migration).config).await?;

        Ok((found.as_ref() != Some(&id))
            .then(|| Finding::of_loss(&RepairProblem::Replaced { server, id }, &self.consented)))
    }

    /// Fails if the target lacks the cutover's id, and the operator has not consented to that.
    pub(super) async fn require_identity(&self, migration: &Migration) -> Result<()> {
        let finding = Box::pin(self.identify(migration)).await?;
        Failure::unless_empty(
            finding.filter(|found| found.open_loss().is_some()).into_iter().collect::<Vec<_>>(),
        )
    }

    /// The worker's job for one table. `relaxations` are the clauses of ALTER TABLE that run before
    /// the rows are repaired.
    pub(super) fn job(&self, pair: &TablePair, relaxations: Vec<String>) -> TableJob {
        TableJob {
            pair: pair.clone(),
            relaxations,
            baseline: self.table_states.get(&pair.source).cloned().unwrap_or_default(),
            may_lose: self.large_loss(&pair.source).open_loss().is_none(),
            is_protected: self.unproven_loss(pair).is_some_and(|loss| loss.open_loss().is_some()),
        }
    }

    /// Takes the outcome of the measuring pass for each of `tables`, and returns the findings.
    pub(super) async fn on_measured(
        &mut self,
        migration: &Migration,
        tables: &[TablePair],
        outcomes: Vec<TableOutcome>,
    ) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        let mut untried = Vec::new();

        for (pair, outcome) in tables.iter().zip(outcomes) {
            let table = &pair.source;
            let TableOutcome { tally, new_columns, n_incompatible_rows, incompatible_rows, .. } =
                outcome;
            let baseline = RowBaseline { n_rows: Some(tally.n_present), n_lost: 0, new_columns };
            let large_loss = baseline.is_large_loss(tally);
            self.table_states.insert(table.clone(), baseline);

            if tally.n_inserted + tally.n_updated + tally.n_deleted > 0 {
                self.shown.tables.push(RepairedTable {
                    table: table.to_string(),
                    rows: tally.n_present,
                    inserts: tally.n_inserted,
                    updates: tally.n_updated,
                    deletes: tally.n_deleted,
                    large_loss,
                });
            }

            if tally.n_lost > 0 {
                findings.extend(self.unproven_loss(pair));
            }
            if large_loss {
                findings.push(self.counted_loss(table, tally.n_lost, tally.n_present));
            }
            if n_incompatible_rows > 0 {
                findings.push(self.add_incompatible_rows(
                    table,
                    n_incompatible_rows,
                    incompatible_rows,
                ));
            }
            untried.extend(outcome.untried.map(|reason| (table, reason)));
        }

        self.shown.misfits.truncate(MAX_MISFITS);
        self.shown.tables.sort_by_key(|table| {
            Reverse((table.large_loss, table.deletes + table.updates, table.inserts))
        });
        findings.extend(Box::pin(of_untried(migration, &untried)).await?);

        Ok(findings)
    }

    /// Takes the outcome of a writing pass for each of `tables`. Fails if that has stopped before a
    /// loss.
    pub(super) fn on_written(
        &mut self,
        tables: &[TablePair],
        outcomes: &[TableOutcome],
    ) -> Result<()> {
        let mut findings = Vec::new();
        for (pair, outcome) in tables.iter().zip(outcomes) {
            let baseline = self.table_states.entry(pair.source.clone()).or_default();
            let n_rows = *baseline.n_rows.get_or_insert(outcome.tally.n_present);
            baseline.n_lost += outcome.tally.n_lost;

            let n_lost = baseline.n_lost.min(n_rows);
            if let Some(loss) = self.unproven_loss(pair)
                && loss.open_loss().is_some()
                && outcome.tally.n_lost > 0
            {
                findings.push(loss);
            } else if outcome.has_stopped_job {
                findings.push(self.counted_loss(&pair.source, n_lost, n_rows));
            }
        }

        Failure::unless_empty(findings)
    }

    /// `None` if the table is proven.
    fn unproven_loss(&self, pair: &TablePair) -> Option<Finding> {
        let problem = RepairProblem::Unproven { table: self.unproven.get(&pair.target)?.clone() };
        Some(Finding::of_loss(&problem, &self.consented))
    }

    fn large_loss(&self, table: &TableName) -> Finding {
        Finding::of_loss(&RepairProblem::LargeLoss { table: table.clone() }, &self.consented)
    }

    /// As `large_loss`, with the numbers of rows in the text. They change while the application
    /// writes, so they are no part of the id.
    fn counted_loss(&self, table: &TableName, n_lost: u64, n_rows: u64) -> Finding {
        let loss = self.large_loss(table);
        Finding { text: format!("{}: {} of {}", loss.text, count(n_lost), count(n_rows)), ..loss }
    }

    /// Adds the rows to the plan that is shown, and returns their finding. That has no keys,
    /// because it goes into the Raft log.
    fn add_incompatible_rows(
        &mut self,
        table: &TableName,
        n_incompatible_rows: u64,
        incompatible_rows: Vec<IncompatibleRow>,
    ) -> Finding {
        let mut reasons = BTreeSet::new();
        for IncompatibleRow { key, columns, reason } in incompatible_rows {
            let key = key.to_string().chars().take(MAX_KEY_CHARS).collect();
            reasons.insert(reason.clone());
            self.shown.misfits.push(RepairMisfit {
                table: table.to_string(),
                key,
                columns,
                reason,
            });
        }

        let problem = RepairProblem::Misfits {
            table: table.clone(),
            rows: plural(n_incompatible_rows, "row"),
            reasons: short_list_of_clauses(reasons),
        };
        Finding::new(Severity::Fatal, &problem)
    }
}

/// The finding about the tables that were not tried completely, each with the reason.
async fn of_untried(
    migration: &Migration,
    untried: &[(&TableName, String)],
) -> Result<Option<Finding>> {
    if untried.is_empty() {
        return Ok(None);
    }

    let source = former_source(migration);
    let mut databases = Databases::default();
    databases.names.extend(untried.iter().map(|(table, _)| table.schema.clone()));
    let grants = source.connect().await?.grants().await?;
    let command = source.address().script(grants.statements_for(&[Duty::TryRows], &databases));

    let tables = untried.iter().map(|(table, reason)| format!("{table} ({reason})"));
    let problem = RepairProblem::Untried { tables: short_list_of_clauses(tables) };
    // Without the privilege no row was tried, so nothing says that the repair can succeed.
    let severity = if command.is_empty() { Severity::NotChecked } else { Severity::Blocks };
    Ok(Some(Finding::new(severity, &problem).with_command(command)))
}
