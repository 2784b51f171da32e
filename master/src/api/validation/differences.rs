//! The commands about single differences: `show-error`, `ignore-error`, `resolve-error`,
//! `clear-error` and `repair`.
//!
//! For a table that differs as a whole (`TableState::Different`), `repair` suggests a new copy.

use std::collections::BTreeSet;

use dm_model::{SourceId, TableName};
use dm_proto::pb::{self, ValidateErrorState, ValidationErrOp};
use dm_store::validation::Selection;
use dm_validation::record::{
    DifferenceKind, DifferenceState, Requester, StoredDifference, TableState,
};
use tracing::info;

use super::{
    consent::{self, Consent},
    finished_copies, leftovers,
    listing::{Listing, describe, dm_state_of, row_text},
    records::{PAGE, Records, UNRESOLVED},
};
use crate::{
    api::{
        ApiError,
        task::{refused_rows, shared_tables::SharedTables},
    },
    context::Context,
    error::Error,
    leader_state::LeaderState,
};

/// The note of a difference that `resolve-error` has closed.
pub(super) const DECLARED_RESOLVED: &str = "by an operator, without a comparison";

pub(crate) async fn show(
    context: &Context,
    leading: &LeaderState,
    request: pb::GetValidationErrorRequest,
) -> Result<pb::GetValidationErrorResponse, ApiError> {
    // A request without a filter has `InvalidErr`.
    let mut states = DifferenceState::ALL.to_vec();
    states.retain(|state| {
        [ValidateErrorState::InvalidErr, dm_state_of(*state)].contains(&request.err_state())
    });

    let mut listing = Listing::<pb::ValidationError>::default();
    for mut records in
        Records::of_task(context, leading, &request.task_name, &request.sources).await?
    {
        let mut selection = Selection { states: Some(&states), ..Selection::default() };
        while let Some(page) = records.next_page(&mut selection).await? {
            for it in &page {
                let src_data = row_text(&it.difference.source_row);
                let dst_data = row_text(&it.difference.target_row);

                // A missing or an extra row exists on only one side, which has the column names.
                let row = std::cmp::max_by_key(
                    &it.difference.source_row,
                    &it.difference.target_row,
                    |row| row.len(),
                );
                let data_columns = row.iter().map(|cell| cell.column.clone()).collect();
                listing.push(pb::ValidationError {
                    src_data,
                    dst_data,
                    data_columns,
                    ..describe(&records.config.id.source, it)
                });
            }
        }
    }

    Ok(pb::GetValidationErrorResponse { result: true, msg: listing.note(), error: listing.items })
}

pub(crate) async fn operate(
    context: &Context,
    leading: &LeaderState,
    request: pb::OperateValidationErrorRequest,
) -> Result<pb::OperateValidationErrorResponse, ApiError> {
    let op = request.op().as_str_name();
    let mark = match request.op() {
        ValidationErrOp::IgnoreErrOp => Some((DifferenceState::Ignored, "by an operator")),
        ValidationErrOp::ResolveErrOp => Some((DifferenceState::Resolved, DECLARED_RESOLVED)),
        ValidationErrOp::ClearErrOp => None,
        ValidationErrOp::InvalidErrOp => {
            return Err(Error::BadOperation {
                op: op.to_owned(),
                expected: "ignore, resolve, clear",
            }
            .into());
        }
    };

    let ids = (!request.is_all_error).then_some(std::slice::from_ref(&request.err_id));
    let named = Selection { ids, ..Selection::default() };
    let unresolved = Selection { states: Some(UNRESOLVED), ..named };
    let mut all = Records::of_task(context, leading, &request.task_name, &request.sources).await?;
    check_ids(&mut all, named).await?;

    let mut msg = "";
    for Records { store, config, .. } in &mut all {
        // Only a comparison may produce the verdict `valid`, so resolving or clearing a difference
        // that still stands requests a new pass.
        let needs_pass = request.op() != ValidationErrOp::IgnoreErrOp
            && !store.differences(unresolved, 1).await?.is_empty();
        if needs_pass {
            store.request_pass().await?;
        }

        let n_rows = match mark {
            Some((state, note)) => store.mark(unresolved, state, note).await?,
            None => store.clear(named).await?,
        };

        if needs_pass {
            // The first request covers a crash, but its pass may have read the rows before they
            // were changed.
            store.request_pass().await?;
            msg = "The rows are compared again, so the verdict is incomplete until the \
                   next pass ends.";
        }

        info!(subtask = %config.id, op, n_rows, "differences changed by an operator");
        Box::pin(finished_copies::read(context, leading, &config.id)).await?;
    }

    Ok(pb::OperateValidationErrorResponse { result: true, msg: msg.to_owned() })
}

/// Marks open differences for repair. The workers repair them later, from the source's current
/// rows. Replication is resumed if it has stopped at a row of the same table. In a reverse task,
/// that needs [`consent`].
pub(crate) async fn repair(
    context: &Context,
    leading: &LeaderState,
    request: pb::RepairValidationRequest,
) -> Result<pb::RepairValidationResponse, ApiError> {
    let ids = (!request.all).then_some(request.ids.as_slice());
    let open = Selection { ids, states: Some(&DifferenceState::OPEN), ..Selection::default() };
    let mut all = Records::of_task(context, leading, &request.task_name, &request.sources).await?;
    for Records { store, .. } in &mut all {
        if store.settings().await?.is_cut_over {
            return Err(Error::CutOver.into());
        }
    }

    all.iter().try_for_each(Records::check_replicates)?;
    let mut response = pb::RepairValidationResponse::default();
    if request.ids.is_empty() {
        response = Box::pin(leftovers::repair(context, leading, &request)).await?;
        if !request.delete_leftovers.is_empty() {
            return Ok(pb::RepairValidationResponse { result: true, ..response });
        }
    }

    check_ids(&mut all, open).await?;
    let state = leading.read().await?;
    for records in &mut all {
        // In a table that another task writes to as well, an UPDATE or DELETE could hit that task's
        // rows. Inserting a missing row is safe.
        let shared = Box::pin(SharedTables::of(context, &state, &records.config)).await?;
        let mut selection = open;
        while !shared.is_empty()
            && let Some(page) = records.next_page(&mut selection).await?
        {
            let mut existing =
                page.iter().filter(|it| it.difference.kind != DifferenceKind::Missing);
            existing.try_for_each(|it| shared.require_exclusive(&it.difference.target))?;
        }
    }

    let mut plan = Plan::default();
    let needs_consent = all.iter().any(|it| consent::is_needed(&state, &it.config.id.task));
    let mut lost = needs_consent.then(|| Consent::new("repair"));
    for records in &mut all {
        plan.add(records, open, lost.as_mut()).await?;
    }

    let loss = lost.and_then(|lost| lost.of_repair(&request));
    if !request.dry_run {
        consent::require(loss.as_ref(), &request.lose)?;

        // Only the planned rows are requested, and none that validation has found since.
        for (records, ids) in all.iter_mut().zip(&plan.ids) {
            for ids in ids.chunks(PAGE) {
                let listed = Selection { ids: Some(ids), ..open };
                let n_rows = records.store.request_repair(listed, Requester::Operator).await?;
                info!(subtask = %records.config.id, n_rows, "repair requested");
            }
        }

        // If another command, such as `pause-task`, holds the task's lock, it decides the stage.
        if let Some(task) = all.pop().map(|it| it.config.id.task)
            && !plan.targets.is_empty()
            && let Ok(_task_lock) = context.task_locks.take(&task)
        {
            Box::pin(refused_rows::retry(context, leading, &task, &plan.targets)).await?;
        }
    }

    Ok(pb::RepairValidationResponse {
        result: true,
        msg: plan.listing.note(),
        repairs: plan.listing.items,
        table_copies: plan.table_copies,
        loss,
        ..response
    })
}

/// What one request repairs.
#[derive(Default)]
struct Plan {
    /// For each subtask, in the order in which they were added.
    ids: Vec<Vec<u64>>,
    targets: BTreeSet<TableName>,
    listing: Listing<pb::RowRepair>,
    table_copies: Vec<pb::SuggestedCopy>,
}

impl Plan {
    /// Adds the selected differences of one subtask, also to `lost`.
    async fn add(
        &mut self,
        records: &mut Records,
        mut selection: Selection<'_>,
        mut lost: Option<&mut Consent>,
    ) -> Result<(), ApiError> {
        let source = records.config.id.source.clone();
        let mut needs_copy = BTreeSet::new();
        for table in records.tables().await? {
            if let TableState::Different(reason) = table.state {
                self.table_copies.push(pb::SuggestedCopy {
                    source: source.to_string(),
                    table: table.source.to_string(),
                    reason,
                });
                needs_copy.insert(table.source);
            }
        }

        let is_all = selection.ids.is_none();
        let mut ids = Vec::new();
        while let Some(mut page) = records.next_page(&mut selection).await? {
            // `--all` leaves out the tables for which a new copy is suggested.
            page.retain(|it| !is_all || !needs_copy.contains(&it.difference.source));

            for stored in page {
                self.listing.push(planned(&source, &stored));
                if let Some(lost) = &mut lost {
                    lost.add(&source, &stored);
                }
                ids.push(stored.id);
                self.targets.insert(stored.difference.target);
            }
        }

        self.ids.push(ids);
        Ok(())
    }
}

fn planned(source: &SourceId, stored: &StoredDifference) -> pb::RowRepair {
    let pb::ValidationError { id, source, dst_table, key, columns, .. } = describe(source, stored);
    let (action, columns) = match stored.difference.kind {
        DifferenceKind::Missing => {
            ("INSERT", stored.difference.source_row.iter().map(|it| it.column.clone()).collect())
        }
        DifferenceKind::Extra => ("DELETE", Vec::new()),
        DifferenceKind::Changed => ("UPDATE", columns),
    };

    pb::RowRepair { id, source, table: dst_table, key, action: action.to_owned(), columns }
}

/// Fails unless each ID of `selection` selects a difference in some subtask.
async fn check_ids(all: &mut [Records], selection: Selection<'_>) -> Result<(), ApiError> {
    let Some(ids) = selection.ids else { return Ok(()) };
    let mut unknown: BTreeSet<u64> = ids.iter().copied().collect();
    for records in all {
        for found in records.store.differences(selection, ids.len()).await? {
            unknown.remove(&found.id);
        }
    }

    unknown.first().map_or(Ok(()), |&id| Err(Error::DifferenceUnknown { id }.into()))
}
