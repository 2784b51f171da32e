//! Has the validator compare a table after an ALTER TABLE that may have given its rows different
//! values in the target. One table is compared at a time, while replication continues.
//!
//! An example is `ADD id INT AUTO_INCREMENT UNIQUE`. A cascade that was skipped in a merged table
//! is another reason.
//!
//! Such a comparison is a check; the coordinator (`core`) decides when one is due. `is_child` means
//! that cascades reach the table, so that it may also have missing or extra rows.

pub(super) mod missing_columns;

use std::sync::Arc;

use dm_fence::SequenceNumber;
use dm_merge::sweep;
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_replication::{
    coordinator::{CheckResult, CheckStep, Comparison, SourceAnswer},
    engine::Input,
    table_stream::{TableState, TableStream},
};
use dm_runtime::clock;
use dm_store::{
    fence::table_check,
    validation::{Selection, ValidationStore},
};
use dm_subtask::{end::EarlyEnd, ownership::Ownership};
use dm_validation::{
    record::{self, DifferenceKind, DifferenceState, Requester},
    table_results::MAX_DIFFERENCES,
};
use tokio::{task::JoinSet, time::sleep};
use tracing::{Instrument, info, warn};

use super::{BUG, LONG_STEP, Streams};
use crate::departures;

/// How often a shard is compared and repaired in a row. One repair takes a limited number of
/// rows, and one level of a table that references itself.
const MAX_REPAIRS: usize = 100;

/// The comparisons with the source after an ALTER.
#[derive(Default)]
pub(super) struct Checks {
    pub(super) running: Option<RunningCheck>,
    /// The tables whose target lacks a column since a skipped DDL.
    pub(super) missing_columns: missing_columns::Watch,
}

/// Dropping it discards the result.
pub(super) struct RunningCheck {
    comparison: Comparison,
    task: JoinSet<Result<CheckResult, Report>>,
}

impl Streams {
    /// Collects the result of a finished comparison, and executes the coordinator's next step for
    /// checks.
    pub(super) async fn steer_checks(&mut self) -> Result<(), EarlyEnd> {
        if let Some(ended) =
            self.checks.running.as_mut().and_then(|check| check.task.try_join_next())
            && let Some(RunningCheck { comparison, .. }) = self.checks.running.take()
        {
            let panicked = |_| {
                Err(Report::new(
                    BUG,
                    Retry::Backoff,
                    "the comparison of a table ended unexpectedly",
                ))
            };

            let result = ended.unwrap_or_else(panicked).unwrap_or_else(CheckResult::Failed);
            log_result(&comparison.table, &result);
            self.core.compared(&comparison, result, clock::wall());
        }

        let Some(main) = self.running.main() else { return Ok(()) };
        let step = {
            let end = self.source.end.last();
            let source = SourceAnswer { end: &end.location, at: end.answered_at };

            self.core.check_step(
                |position| main.status.has_passed(position),
                source,
                self.checks.running.as_ref().map(|it| &it.comparison),
                clock::wall(),
            )
        };

        match step {
            Some(CheckStep::Compare(comparison)) => {
                let mut tables = self.core.ancestors(&comparison.table);
                tables.insert(comparison.table.clone());
                let targets = tables.iter().filter_map(|it| self.core.target_of(it)).collect();

                let mut task = JoinSet::new();
                task.spawn(
                    Box::pin(check(Arc::clone(&self.ownership), comparison.clone(), targets))
                        .in_current_span(),
                );
                self.checks.running = Some(RunningCheck { comparison, task });
            }
            Some(CheckStep::End(table, ddl)) => {
                self.begin_control().await?;
                self.end_check(&table, ddl).await?;
            }
            Some(CheckStep::CopyShard(table)) => {
                warn!(%table, "the shard differs from its source, and is copied again");
                self.suspend(&[table], Vec::new(), TableStream::mark_for_converging).await?;
            }
            Some(CheckStep::Suspend(table, state)) => {
                let error = if let TableState::Refused(report) = &state {
                    Some(report.to_string())
                } else {
                    None
                };

                warn!(
                    %table,
                    repairs = error.is_none(),
                    error,
                    "the table may have different values from its source"
                );
                self.begin_control().await?;

                // Only a `Ready` table, which waits for nothing else, gets the new state. One that
                // has stopped at a DDL meanwhile keeps waiting there, and is compared again later.
                let change = |row: &mut TableStream| {
                    if row.reason.state == TableState::Ready {
                        row.reason.state = state.clone();
                    }
                };
                self.suspend(&[table], Vec::new(), change).await?;
            }
            None => {}
        }

        Ok(())
    }

    /// Removes the pending comparison that the ALTER with sequence number `ddl` caused, and cancels
    /// it if it runs.
    pub(super) async fn end_check(
        &mut self,
        table: &TableName,
        ddl: SequenceNumber,
    ) -> Result<(), EarlyEnd> {
        self.control.write(&[table_check::remove(&self.ownership.target, table, ddl)]).await?;
        self.core.end_check(table, ddl);
        self.checks.running.take_if(|check| check.comparison.table == *table);
        self.send_checks();
        self.notify_validator();

        Ok(())
    }

    /// Sends the list of tables that await a comparison to all streams, which need it when they
    /// read a RENAME.
    pub(super) fn send_checks(&self) {
        self.running.feed_all(&Input::ToCheck(self.core.tables_to_check()));
    }
}

/// `targets` are those of the table and of its ancestors.
async fn check(
    ownership: Arc<Ownership>,
    comparison: Comparison,
    targets: Vec<TableName>,
) -> Result<CheckResult, Report> {
    if comparison.is_child && ownership.config.is_sharded() {
        let stored = departures::load(&ownership).await;
        let stored = stored.map_err(|error| Report::of(&error, Retry::Backoff))?;
        if let Some(wait) = sweep::before_comparison(&stored, &targets) {
            return Ok(CheckResult::Postponed(wait));
        }
    }

    for _ in 0..MAX_REPAIRS {
        if let Some(result) = compare(&ownership, comparison.clone()).await? {
            return Ok(result);
        }
    }

    Ok(CheckResult::Different)
}

/// Compares one table. For a shard of a merged table (`is_merged`), differing rows are repaired
/// here, and the rest is left to the validation report (`Reported`). `None`: the repair has made
/// progress, and another one may complete it.
async fn compare(
    ownership: &Ownership,
    Comparison { table, is_merged, is_child, .. }: Comparison,
) -> Result<Option<CheckResult>, Report> {
    let state = ownership.validator.compare(table.clone()).await;
    let failed = |error: dm_mysql::Error| Report::of(&error, error.retry());
    let mut store = ValidationStore::connect(&ownership.config).await.map_err(failed)?;
    let is_cut_over = store.settings().await.map_err(failed)?.is_cut_over;

    // For a shard that DM does not copy again, `Different` does not end the check: the stored
    // differences are repaired, and the scan is repeated for the rest.
    let is_repeated = is_child || !ownership.config.reconciles_shards();
    let is_partial = matches!(state, Ok(Some(record::TableState::Different(_))));
    match state.map_err(|_| Report::new(BUG, Retry::Backoff, "the validator ended unexpectedly"))? {
        None => return Ok(Some(CheckResult::NotInSource)),
        // A repair or a new copy would destroy the application's writes to the target.
        Some(_) if is_cut_over => return Ok(Some(CheckResult::Reported)),
        Some(record::TableState::Compared) => {}
        // Shards have different columns while a DDL is rolled out. The common ones were compared.
        Some(record::TableState::NotCompared(_)) if is_merged => {}
        Some(record::TableState::Different(_)) if is_merged && is_repeated => {}
        // A table that is not proven equal needs a repair or an operator.
        Some(_) => return Ok(Some(CheckResult::Different)),
    }

    // The validator has the source's spelling of the name.
    let tables = store.tables().await.map_err(failed)?;
    let names = || tables.iter().map(|stored| &stored.source);
    let folded = table.to_string().to_lowercase();
    let name = names()
        .find(|it| **it == table)
        .or_else(|| names().find(|name| name.to_string().to_lowercase() == folded));

    let open = Selection {
        table: name.or(Some(&table)),
        states: Some(&DifferenceState::OPEN),
        ..Selection::default()
    };

    if is_merged {
        // After a DDL, missing and extra rows are left to an operator.
        let found = store.differences(open, 2 * MAX_DIFFERENCES).await.map_err(failed)?;
        let wanted =
            found.iter().filter(|it| is_child || it.difference.kind == DifferenceKind::Changed);
        let ids: Vec<_> = wanted.map(|stored| stored.id).collect();
        let requester = if is_child { Requester::Cascade } else { Requester::Ddl };

        let selection = Selection { ids: Some(&ids), ..open };
        repair_rows(&mut store, selection, requester).await.map_err(failed)?;

        let n_left = store.differences(selection, ids.len()).await.map_err(failed)?.len();
        // Compare again if this repair has fixed some rows, and others may remain.
        let goes_on = n_left < ids.len() && (is_partial || (is_child && n_left > 0));
        let result =
            if is_partial && !is_child { CheckResult::Different } else { CheckResult::Reported };
        return Ok((!goes_on).then_some(result));
    }

    let is_equal = store.differences(open, 1).await.map_err(failed)?.is_empty();
    Ok(Some(if is_equal { CheckResult::Equal } else { CheckResult::Different }))
}

/// Asks the validator to repair these rows, and waits for it.
async fn repair_rows(
    store: &mut ValidationStore,
    open: Selection<'_>,
    requester: Requester,
) -> dm_mysql::Result<()> {
    store.request_repair(open, requester).await?;

    let requested =
        Selection { states: Some(&[DifferenceState::RepairRequested]), ids: None, ..open };
    while !store.differences(requested, 1).await?.is_empty() {
        sleep(LONG_STEP).await;
    }

    Ok(())
}

fn log_result(table: &TableName, result: &CheckResult) {
    let (result, error) = match result {
        CheckResult::Postponed(_) => return,
        CheckResult::Equal => ("equal", None),
        CheckResult::Different => ("different", None),
        CheckResult::Reported => ("see-validation", None),
        CheckResult::NotInSource => ("not-in-source", None),
        CheckResult::Failed(report) => ("failed", Some(report.to_string())),
    };
    info!(%table, result, error, "a table was compared with its source");
}
