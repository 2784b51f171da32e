//! Replication: from the source's binlog to the appliers of the target.
//!
//! This is the I/O layer around `dm_replication::engine::Engine`. [`start`] finds the start location, [`applier`]
//! executes transactions, [`table_defs`] reads the definitions of tables, and [`driver`] is the event loop of one
//! stream. [`streams`] runs the main stream and those of tables that are behind. No rule about rows, tables, DDL or
//! positions is decided here.

#![allow(clippy::result_large_err, reason = "an error comes once in a run")]

mod applier;
mod config;
mod ddl_log;
mod driver;
mod file_identity;
mod look_ahead;
mod running_ddls;
mod sharing;
mod start;
mod status;
mod streams;
mod table_copy;
mod table_defs;
mod table_list;
mod trailing_copy;

use dm_model::{Stage, UnitKind};
use dm_subtask::{
    end::{EarlyEnd, Stop, UnitEnd},
    ownership::Ownership,
    table_snapshot::Snapshots,
};
use tracing::info;

use self::{streams::Streams, trailing_copy::TrailingCopy};

/// Replicates until a stop is requested, or until an error needs an operator or a new takeover.
pub async fn run(
    mut ownership: Ownership,
    snapshots: &'static dyn Snapshots,
    stop: &Stop,
) -> Result<UnitEnd, EarlyEnd> {
    ownership.context.cell.announce(|view| {
        view.stage = Stage::Running;
        view.unit = Some(UnitKind::Sync);
        status::begin(view, &ownership.takeover.taken.resume);
    });
    let begin = tokio::select! {
        biased;
        () = stop.requested() => return Ok(UnitEnd::Drained),
        begin = start::find(&mut ownership) => begin?,
    };
    let copy = tokio::select! {
        biased;
        () = stop.requested() => return Ok(UnitEnd::Drained),
        copy = TrailingCopy::begin(&ownership, begin.copied.timeline.clone()) => copy?,
    };
    info!(location = %begin.resume.location, low = %begin.resume.low_watermark, "sync begins");
    let validator = ownership.validator.clone();
    let streams = tokio::select! {
        biased;
        () = stop.requested() => return Ok(UnitEnd::Drained),
        streams = Box::pin(Streams::new(ownership, begin, snapshots, stop)) => streams?,
    };
    let ended = Box::pin(streams.run(&copy)).await;
    // A cutover pauses the task in its outage, and the last write takes time for each table. Without it the copy trails
    // as after a crash.
    if !validator.is_urgent() {
        copy.end(&ended, stop).await;
    }
    ended
}
