//! Compares a table with its source after an ALTER TABLE has added an AUTO_INCREMENT column, because the target may
//! have numbered the existing rows in a different order. One table is compared at a time, by checksum, while
//! replication continues.

use std::sync::Arc;

use dm_fence::SequenceNumber;
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_mysql::{fence::table_check, inspector::Inspector};
use dm_replication::{
    coordinator::{CheckResult, CheckStep, Comparison, SourceAnswer},
    engine::Input,
    table_stream::{TableState, TableStream},
};
use dm_runtime::clock;
use dm_validation::{Checksums, ComparisonPlan, ComparisonSide, Scan};
use tokio::task::JoinSet;
use tracing::{Instrument, info, warn};

use super::{BUG, Streams, table_defs::TableDefReader};
use crate::unit::{end::EarlyEnd, ownership::Ownership};

/// Dropping it cancels the comparison.
pub(super) struct RunningCheck {
    comparison: Comparison,
    task: JoinSet<Result<CheckResult, Report>>,
}

impl Streams {
    /// Collects the result of a finished comparison, and executes the coordinator's next step for checks.
    pub(super) async fn steer_checks(&mut self) -> Result<(), EarlyEnd> {
        if let Some(ended) = self.check.as_mut().and_then(|check| check.task.try_join_next())
            && let Some(RunningCheck { comparison, .. }) = self.check.take()
        {
            let panicked = |_| Err(Report::new(BUG, Retry::Backoff, "the comparison of a table ended unexpectedly"));
            let result = ended.unwrap_or_else(panicked).unwrap_or_else(CheckResult::Failed);
            log_result(&comparison.table, &result);
            self.core.compared(&comparison, result, clock::wall());
        }
        let Some(main) = self.running.main() else { return Ok(()) };
        let step = {
            let end = self.source_end.borrow();
            let source = SourceAnswer { end: &end.location, at: end.answered_at };
            self.core.check_step(
                |position| main.status.has_passed(position),
                source,
                self.check.as_ref().map(|it| &it.comparison),
                clock::wall(),
            )
        };
        match step {
            Some(CheckStep::Compare(comparison)) => {
                let mut task = JoinSet::new();
                task.spawn(Box::pin(compare(Arc::clone(&self.ownership), comparison.clone())).in_current_span());
                self.check = Some(RunningCheck { comparison, task });
            }
            Some(CheckStep::End(table, ddl)) => {
                self.begin_control().await?;
                self.end_check(&table, ddl).await?;
            }
            Some(CheckStep::Suspend(table, state)) => {
                let error = if let TableState::Refused(report) = &state { Some(report.to_string()) } else { None };
                warn!(%table, repairs = error.is_none(), error, "the table may have different AUTO_INCREMENT values from its source");
                self.begin_control().await?;
                // A table that has reached a DDL in between keeps its reason, and is compared again later.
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

    pub(super) async fn end_check(&mut self, table: &TableName, ddl: SequenceNumber) -> Result<(), EarlyEnd> {
        self.control.write(&[table_check::remove(&self.ownership.target, table, ddl)]).await?;
        self.core.end_check(table, ddl);
        self.check.take_if(|check| check.comparison.table == *table);
        self.send_checks();
        Ok(())
    }

    /// Sends the list of tables that await a comparison to all streams, which need it when they read a RENAME.
    pub(super) fn send_checks(&self) {
        self.running.feed_all(&Input::ToCheck(self.core.tables_to_check()));
    }
}

async fn compare(
    ownership: Arc<Ownership>,
    Comparison { table, target, .. }: Comparison,
) -> Result<CheckResult, Report> {
    let Some(in_source) = TableDefReader::new(ownership.source.connector.clone()).read(&table).await? else {
        return Ok(CheckResult::NotInSource);
    };
    let in_target = TableDefReader::new(ownership.target.connector().clone()).read(&target).await?;
    let side = |name, table_def, is_tidb| ComparisonSide { name, table_def, extracted: Vec::new(), is_tidb };
    let sides =
        in_target.map(|it| ([side(table, in_source, false)], side(target, it, ownership.takeover.facts.is_tidb)));
    let Some(plan) = sides.and_then(|(sources, target)| ComparisonPlan::new(&sources, &target)) else {
        return Ok(CheckResult::Different);
    };
    let config = &ownership.config;
    let both = tokio::try_join!(
        checksums(&config.from, &plan.sources),
        checksums(&config.target, std::slice::from_ref(&plan.target))
    );
    let (of_source, of_target) = both.map_err(|error| Report::of(&error, error.retry()))?;
    Ok(if plan.verdict(of_source, of_target).proves_difference() { CheckResult::Different } else { CheckResult::Equal })
}

async fn checksums(server: &dm_config::db::DbConfig, scans: &[Scan]) -> dm_mysql::Result<Checksums> {
    let (mut inspector, mut checksums) = (Inspector::connect(server).await?, Checksums::default());
    for scan in scans {
        inspector.scan(scan, &mut checksums, || {}).await?;
    }
    Ok(checksums)
}

fn log_result(table: &TableName, result: &CheckResult) {
    let (result, error) = match result {
        CheckResult::Equal => ("equal", None),
        CheckResult::Different => ("different", None),
        CheckResult::NotInSource => ("not-in-source", None),
        CheckResult::Failed(report) => ("failed", Some(report.to_string())),
    };
    info!(%table, result, error, "a table with a new AUTO_INCREMENT column was compared with its source");
}
