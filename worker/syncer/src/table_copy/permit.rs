//! Asks for the permits with which a copy deletes the rows of marked shards, and records what the
//! copy has learned about the origin of a merged table's rows.
//!
//! Rows that were kept on purpose may have the shard's mark too, so only an operator's `table copy`
//! deletes them.

use dm_fence::departure::provenance::{Reason, Removal, Rows};
use dm_merge::wait::KEPT_ROWS;
use dm_model::{
    command,
    error::{Report, Retry},
};
use dm_replication::table_copy::{Method, TargetKind, mark_condition};
use dm_store::fence::{
    FenceTarget, SqlWrite,
    copy_incident::{self, Incident},
    departure::provenance::{self, Request},
    kept_rows,
};
use dm_subtask::end::EarlyEnd;
use mysql_async::prelude::Queryable;

use super::{CopyJob, TableCopyPlan, not_now};
use crate::departures::gate;

/// Gives each marked shard its permit. Fails if the copy would delete rows without one.
pub(super) async fn obtain(job: &CopyJob, plans: &mut [TableCopyPlan]) -> Result<(), EarlyEnd> {
    // The command for one table copies its whole foreign-key group.
    let is_ordered = plans.iter().any(|plan| plan.due.row.is_ordered_to_copy());
    let mut marked: Vec<&mut TableCopyPlan> = plans
        .iter_mut()
        .filter(|plan| {
            plan.kind == TargetKind::Marked
                && matches!(plan.method, Method::Refill | Method::Insert)
        })
        .collect();
    if marked.is_empty() {
        return Ok(());
    }

    let fence = &job.ownership.target;
    let request = |plan: &&mut TableCopyPlan| {
        let shard = provenance::own_shard(fence, &plan.due.row.table);
        let is_ordered = is_ordered && plan.method == Method::Refill;
        Request {
            target: plan.due.target.table.clone(),
            removal: if is_ordered { Removal::Ordered } else { Removal::Replaced },
            rows: Rows::Marked { shard, mark: plan.due.target.extracted.clone() },
        }
    };
    let requests = marked.iter().map(request).collect();
    let mut conn = job.connect().await?;
    let decisions = gate(&job.ownership).decide(&mut conn, requests).await?;

    for (plan, decision) in marked.iter_mut().zip(decisions) {
        let reason = match decision.permit {
            Ok(permit) => {
                plan.permit = Some(permit);
                continue;
            }
            Err(reason @ Reason::NotUpgraded(_)) => return Err(not_now(reason.to_string())),
            Err(reason) => reason,
        };

        // This may scan the merged table, so it is done only after a refusal.
        let target = &plan.due.target;
        let condition = mark_condition(&target.extracted);
        let sql = format!("SELECT 1 FROM {} WHERE {condition} LIMIT 1", target.table);
        let has_rows = match conn.query_first::<u8, _>(&sql).await {
            Err(error) if dm_mysql::schema::is_absent(&error) => false,
            found => found.map_err(dm_mysql::Error::execute(&sql))?.is_some(),
        };

        if !has_rows {
            job.write(&clear_mark(fence, plan)).await?;
        } else if plan.method == Method::Refill {
            return Err(refusal(job, plan, &reason).into());
        }
    }

    let _closed = conn.disconnect().await;
    Ok(())
}

/// The statements for the transaction that ends the preparation of the table's copy.
pub(super) fn records(fence: &FenceTarget, plan: &TableCopyPlan) -> Vec<SqlWrite> {
    let table = &plan.due.row.table;
    let mut statements = Vec::new();

    if plan.method == Method::Upsert {
        // The rows that the shard has deleted while it was excluded stay.
        let shard = provenance::own_shard(fence, table);
        statements.extend(kept_rows::put(fence, &plan.due.target.table, shard));
        statements.push(copy_incident::add(fence, table, Incident::OutdatedRows));
    } else if plan.method == Method::Refill || plan.due.row.is_candidate() {
        statements.push(copy_incident::remove(fence, table, Incident::OutdatedRows));
    }

    if plan.method == Method::Refill && plan.permit.is_some() {
        statements.append(&mut clear_mark(fence, plan));
    }
    statements
}

fn clear_mark(fence: &FenceTarget, plan: &TableCopyPlan) -> Vec<SqlWrite> {
    let target = &plan.due.target;
    let shard = provenance::own_shard(fence, &plan.due.row.table);
    provenance::clear_mark(fence, &target.table, &shard, &target.extracted)
}

fn refusal(job: &CopyJob, plan: &TableCopyPlan, reason: &Reason) -> Report {
    let id = &job.ownership.config.id;
    let table = &plan.due.row.table;
    let message = format!(
        "{table} needs a new copy, but DM does not delete its rows from {}, because {reason}",
        plan.due.target.table
    );
    let workaround = format!(
        "If you do not need the rows that the shard lacks, `{}` deletes them.",
        command!(
            "dmctl table copy {} {} -s {}",
            id.task,
            format!("{}.{}", table.schema, table.table),
            id.source
        )
    );

    Report { workaround, ..Report::new(KEPT_ROWS, Retry::Never, message) }
}
