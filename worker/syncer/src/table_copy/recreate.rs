//! What an automatic copy adds to `table copy`: it finds out who else uses the target tables, and
//! then drops and creates them (ADR 80). An attempt may be interrupted anywhere; the next one drops
//! them again.

use std::time::Duration;

use dm_copy::View;
use dm_fence::{ReadPoint, departure::State};
use dm_mysql::schema;
use dm_replication::{
    table_copy::{DueTable, Method, TargetKind, TargetUse},
    table_stream::TargetRows,
};
use dm_store::{
    fence::{departure, kept_rows, table_def},
    validation::{Selection, ValidationStore},
};
use dm_subtask::end::EarlyEnd;
use dm_validation::{
    ledger::MAX_DIFFERENCES,
    record::{DifferenceKind, DifferenceState},
};
use mysql_async::Conn;

use super::{CopyJob, TableCopyPlan};

/// How often the main stream's progress is read while a table waits for it.
const POLL: Duration = Duration::from_secs(1);

impl CopyJob {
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
        let departures = departure::load(conn, config).await?.into_iter().map(|it| it.departure);
        let kept: Vec<_> = departures
            .filter(|it| it.target == *target && matches!(it.state, State::Kept { .. }))
            .collect();

        let mut validation = ValidationStore::connect(config).await?;
        let states = [DifferenceState::Open, DifferenceState::Ignored];
        let unresolved =
            Selection { table: Some(table), states: Some(&states), ..Selection::default() };
        let differences = validation.differences(unresolved, 2 * MAX_DIFFERENCES).await?;
        let has_extra_rows =
            differences.iter().any(|it| it.difference.kind == DifferenceKind::Extra);

        Ok(TargetUse {
            is_cut_over: validation.settings().await?.is_cut_over,
            has_kept_mark: has_skipped_ddl || kept.iter().any(|it| it.mark == due.target.extracted),
            has_own_rows: has_skipped_ddl
                || !kept.is_empty()
                || has_extra_rows
                || table_def::had_rows(conn, fence, table).await?,
            other_task: table_def::other_task(conn, fence, target).await?,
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
        let plans: Vec<&TableCopyPlan> = plans
            .iter()
            .filter(|it| it.due.row.is_to_recreate() && it.kind == TargetKind::Own)
            .filter(|it| it.method != Method::Leave)
            .collect();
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
