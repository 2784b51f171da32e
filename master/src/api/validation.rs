//! The `validation` commands. They read and write the meta tables in the target, so they need no
//! worker (ADR 45).
//!
//! Differences contain row values, which the leader must neither log nor store.

pub(crate) mod consent;
pub(crate) mod control;
pub(crate) mod differences;
pub(crate) mod finished_copies;
mod leftovers;
mod listing;
mod records;
pub(crate) mod report;

use dm_proto::pb;
use dm_validation::record::{TableState, TableStatus};

use self::records::Records;
use super::ApiError;
use crate::{context::Context, leader_state::LeaderState};

/// `validation status`.
pub(crate) async fn status(
    context: &Context,
    leading: &LeaderState,
    request: pb::GetValidationStatusRequest,
) -> Result<pb::GetValidationStatusResponse, ApiError> {
    let mut response = pb::GetValidationStatusResponse { result: true, ..Default::default() };
    for mut records in
        Records::of_task(context, leading, &request.task_name, &request.sources).await?
    {
        let validator = records.to_message();
        for table in records.tables().await? {
            let table = table_status(&validator, table);
            // A request without a filter has `InvalidStage`.
            if [pb::Stage::InvalidStage, table.stage()].contains(&request.filter_status()) {
                response.table_statuses.push(table);
            }
        }

        response.validators.push(validator);
    }

    Ok(response)
}

/// As in the original DM, a table is `Stopped` if its rows cannot be validated.
fn table_status(validator: &pb::ValidationStatus, table: TableStatus) -> pb::ValidationTableStatus {
    let (stage, message) = match table.state {
        TableState::Pending => (pb::Stage::Running, "not compared in full yet".to_owned()),
        TableState::Compared => (pb::Stage::Running, table.notes.join("; ")),
        TableState::Different(reason) | TableState::NotCompared(reason) => {
            (pb::Stage::Stopped, reason)
        }
    };

    pb::ValidationTableStatus {
        source: validator.source.clone(),
        src_table: table.source.to_string(),
        dst_table: table.target.to_string(),
        stage: stage.into(),
        message,
    }
}
