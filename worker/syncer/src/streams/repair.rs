//! Commits the validator's repairs under the fence while the main stream's reader is paused.
//!
//! Transactions in flight continue: the validator has verified that none of them changes a repaired
//! row. Catch-up streams never pass the main stream, and no table copy starts while this step runs.
//!
//! The reader pauses during a repair, which keeps replication from applying a newer change that the
//! repair would overwrite (internals/validation.md, "Repair").

use std::time::Duration;

use dm_fence::SequenceNumber;
use dm_replication::engine::{Config, Input};
use dm_subtask::{end::EarlyEnd, ownership::Ownership, target::writer::WriteRefusal};
use dm_translate::Feature;
use dm_validator::{HoldRequest, RepairFailure, RepairTarget, RepairWrite};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};

use super::Streams;

/// No repair begins after replication has been paused for this long, and none waits longer for the
/// target.
const LONGEST_HOLD: Duration = Duration::from_secs(5);

/// Tells the validator, which compares source and target rows, that it may request pauses to repair
/// rows.
pub(super) fn offer(ownership: &Ownership, config: &Config) -> mpsc::Receiver<HoldRequest> {
    let (holds, requests) = mpsc::channel(1);
    let ends_in_2038 = config.translator.servers.target_lacks(Feature::LateTimestamp);
    ownership.validator.offer_repairs(RepairTarget {
        holds,
        dialect: config.dialect,
        ends_in_2038,
        checks_foreign_keys: config.parent_keys,
    });

    requests
}

/// Pauses the reader, commits the repairs that the validator sends, and resumes. Fails only if
/// another worker has taken over the subtask, or the outcome of a write is unknown. The reader then
/// stays paused.
pub(super) async fn serve(streams: &mut Streams, request: HoldRequest) -> Result<(), EarlyEnd> {
    // Repairs are written by the control connection. Creating it stops the main stream, so that
    // request is dropped below, and the validator asks again.
    streams.begin_control().await?;

    // A limit of 0 pauses the reader at its next transaction boundary.
    let Some(held) = streams.running.main().map(|main| main.read_until(SequenceNumber(0))) else {
        return Ok(());
    };

    let deadline = Instant::now() + LONGEST_HOLD;
    if let Ok(Ok(_)) = timeout_at(deadline, held).await {
        streams.note_all();
        let (writes_tx, mut writes) = mpsc::channel(1);

        // If the validator has given up, this closes the channel.
        drop(request.send(writes_tx));
        while let Ok(Some(RepairWrite { statements, reply })) =
            timeout_at(deadline, writes.recv()).await
        {
            let refusal =
                match Box::pin(streams.control.writer()?.write_once(&statements, LONGEST_HOLD))
                    .await
                {
                    Ok(()) => None,
                    Err(WriteRefusal::Data { number, message }) => {
                        let reason = format!("the target refused the write{message}");
                        Some(RepairFailure { number, reason })
                    }
                    Err(WriteRefusal::EarlyEnd(end)) => return Err(end),
                };
            let _ = reply.send(refusal);
        }
    }

    streams.running.feed_main(Input::ReadUntil(None));

    Ok(())
}
