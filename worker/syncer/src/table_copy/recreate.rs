//! What an automatic copy adds to `table copy`: it finds out who else uses the target tables, and
//! then drops and creates them. An attempt may be interrupted anywhere; the next one drops them
//! again.
//!
//! No operator has agreed to an automatic copy (internals/table-copy.md, "Automatic copies"), so it
//! must not drop rows, columns or indexes that only the target has. `due` is a table that is to be
//! copied, and `due.row` its stored state. The `mark` (`AutoCopy`) in that state says whether the
//! target table is to be created again.

use std::time::Duration;

use dm_copy::View;
use dm_fence::{ReadPoint, departure::State};
use dm_mysql::schema;
use dm_replication::{
    table_copy::{Absence, CopyConditions, DueTable, TargetUse},
    table_stream::{AutoCopy, TargetRows},
};
use dm_store::{
    fence::{departure, kept_rows, table_def},
    sweep::SweepStore,
    validation::{Selection, ValidationStore},
};
use dm_subtask::end::EarlyEnd;
use dm_validation::{
    record::{DifferenceKind, DifferenceState},
    table_results::MAX_DIFFERENCES,
};
use mysql_async::Conn;

use super::{CopyJob, TableCopyPlan, missing_rows, renamed_away};
use crate::table_defs::TableDefReader;

/// How often the main stream's progress is read while a table waits for it.
const POLL: Duration = Duration::from_secs(1);

/// Fails if the automatic copy could lose something, and gives `due` the mark for this attempt.
/// Returns why the source lacks the table, if only the target has it.
pub(super) async fn check(
    job: &CopyJob,
    conn: &mut Conn,
    due: &mut DueTable,
    found: CopyConditions<'_>,
    mark: AutoCopy,
) -> Result<Option<Absence>, EarlyEnd> {
    let absence = Box::pin(renamed_away::absence(job, due, found)).await?;
    // If the source has renamed the table, `successor` is the target's definition under the new
    // name.
    let successor = match &absence {
        None => None,
        Some(Absence::RenamedToExcluded) => return Ok(absence),
        // The task has never written to this target table, so its rows are the user's.
        Some(Absence::Dropped)
            if job.order.new_names.contains(&due.row.table)
                && due.row.reason.rows != TargetRows::Partial
                && !found.is_target_empty =>
        {
            None
        }
        // Replication would have executed the DROP too, whatever the target table has.
        Some(Absence::Dropped) => {
            due.row.reason.auto_copy = Some(AutoCopy { recreates: true, ..mark });
            due.row.reason.rows = TargetRows::Partial;
            return Ok(absence);
        }
        Some(Absence::Renamed(target)) if *target == due.target.table => None,
        Some(Absence::Renamed(target)) => {
            TableDefReader::new(job.ownership.target.connector().clone()).read(target).await?
        }
    };

    // `CREATE TABLE next LIKE t` has copied the user's indexes. They are not lost if `next` is
    // dropped in place of its RENAME to `t`.
    let mut there = found.target.cloned();
    if let Some((there, successor)) = there.as_mut().zip(successor) {
        there.indexes.retain(|index| !successor.indexes.contains(index));
    }

    let found = CopyConditions { target: there.as_ref(), ..found };
    let used = Box::pin(job.target_use(conn, due)).await?;
    let checked = mark.check(&job.config, due, found, &used);
    due.row.reason.auto_copy = Some(checked.map_err(|error| missing_rows::refusal(job, error))?);

    Ok(absence)
}

impl CopyJob {
    /// Collects the evidence that the target table has rows which no copy would restore, or that
    /// somebody else uses it.
    pub(super) async fn target_use(
        &self,
        conn: &mut Conn,
        due: &DueTable,
    ) -> dm_mysql::Result<TargetUse> {
        let config = &self.ownership.config;
        let fence = &self.ownership.target;
        let table = &due.row.table;
        let target = &due.target.table;
        let has_skipped_ddl = kept_rows::load(conn, config).await?.contains(target);
        let departures = departure::load(conn, config).await?;
        let mut departures = departures.iter().map(|stored| &stored.departure);
        let has_kept_departure =
            departures.any(|it| it.target == *target && matches!(it.state, State::Kept { .. }));

        let mut validation = ValidationStore::connect(config).await?;
        let states = [DifferenceState::Open, DifferenceState::Ignored];
        let unresolved =
            Selection { table: Some(table), states: Some(&states), ..Selection::default() };
        let differences = validation.differences(unresolved, 2 * MAX_DIFFERENCES).await?;
        let has_extra_rows =
            differences.iter().any(|it| it.difference.kind == DifferenceKind::Extra);

        Ok(TargetUse {
            is_cut_over: validation.settings().await?.is_cut_over,
            has_own_rows: has_skipped_ddl
                || has_kept_departure
                || has_extra_rows
                || self.order.new_names.contains(table)
                || table_def::had_rows(conn, fence, table).await?,
            other_task: SweepStore::connect(config).await?.other_task(target).await?,
            create_sql: schema::create_table(conn, target).await?.unwrap_or_default(),
        })
    }

    /// Drops all tables before it creates one, because the target checks that both sides of a
    /// foreign key fit.
    pub(super) async fn recreate_targets(
        &self,
        plans: &[TableCopyPlan],
        view: &View,
        point: &ReadPoint,
    ) -> Result<(), EarlyEnd> {
        let plans: Vec<&TableCopyPlan> =
            plans.iter().filter(|it| it.due.recreates_target(it.kind, it.method)).collect();
        for plan in &plans {
            let mut row = plan.due.row.clone();
            self.notify(format!(
                "it creates {} again, in place of a DDL that the target cannot execute",
                row.table
            ));
            row.reason.rows = TargetRows::Partial;
            self.write(&[self.put(&row)]).await?;
            self.drop_target(plan).await?;
        }

        for TableCopyPlan { due, source, .. } in plans {
            // The main stream may have yet to alter the other side of a foreign key. The copy
            // itself then tries again, and reports the error.
            if source.is_some()
                && view
                    .ensure_target(&self.ownership, &due.row.table, &due.target.table)
                    .await
                    .is_err()
            {
                self.notify(format!(
                    "it creates {} when the other tables have reached its snapshot",
                    due.row.table
                ));
                while self.main_watermark().await?.number < point.number {
                    self.writer.lock().await.ping().await;
                    tokio::time::sleep(POLL).await;
                }
            }
        }

        Ok(())
    }
}
