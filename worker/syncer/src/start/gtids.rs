//! Adds the GTID set to a start location that has only a binlog position.
//!
//! That happens when `enable-gtid` is switched on for a subtask that has run before, or when `meta`
//! gives no GTIDs. A position is valid on one server only, so replication needs the GTIDs to
//! continue after a failover of the source. If they cannot be determined, replication continues by
//! position, and the next start tries again.

use dm_feed::gtids_at;
use dm_fence::{Progress, ProgressRow, Resume};
use dm_model::error::Retry;
use dm_mysql::Purpose;
use dm_store::source_position;
use dm_subtask::{end::EarlyEnd, ownership::Ownership};
use tracing::{info, warn};

use crate::idle_row;

/// Adds the GTID set to `resume`, and stores it in the progress rows that are at that location.
pub(super) async fn add(
    ownership: &Ownership,
    rows: &mut [ProgressRow],
    resume: &mut Resume,
) -> Result<(), EarlyEnd> {
    let location = resume.location.clone();
    if !can_replace_position(ownership, resume).await? {
        warn!(
            %location,
            "replication continues by position: a later start with nothing committed ahead \
             finds its GTIDs"
        );
        return Ok(());
    }

    let gtid = match gtids_at::find(&ownership.source, &location.position).await {
        // Replication will hit the same error, and report it with its position.
        Err(report) if report.retry == Retry::Never => None,
        found => found?,
    };
    if gtid.is_none() {
        warn!(%location, "replication continues by position: the binlog does not show its GTIDs");
        return Ok(());
    }

    resume.location.gtid = gtid;
    resume.source_uuid.clone_from(&ownership.source.facts.server_uuid);

    for row in rows.iter_mut().filter(|row| row.low_watermark == resume.low_watermark) {
        let progress = Progress {
            low_watermark_location: resume.location.clone(),
            source_uuid: resume.source_uuid.clone(),
            ..idle_row::progress_of(row)
        };
        idle_row::advance(ownership, row, progress, &[]).await?;
    }

    info!(location = %resume.location, "replication continues by GTIDs");

    Ok(())
}

/// Whether the GTID set at the position would describe the whole progress.
///
/// The position must be one of the present server. And no other progress may be stored, such as
/// transactions that are committed above the low watermark, or a detached table: it has no GTIDs,
/// so a failover would invalidate it.
async fn can_replace_position(ownership: &Ownership, resume: &Resume) -> Result<bool, EarlyEnd> {
    let mut conn = ownership.target.connector().for_purpose(Purpose::Check).connect().await?;
    let is_all_progress =
        source_position::is_all_progress(&mut conn, &ownership.target, resume).await;
    let _closed = conn.disconnect().await;
    let is_same_server =
        resume.source_uuid.is_empty() || resume.source_uuid == ownership.source.facts.server_uuid;
    Ok(is_all_progress? && is_same_server)
}
