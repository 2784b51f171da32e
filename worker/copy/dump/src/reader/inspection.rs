//! What the first pass has found in a dump, and where replication starts after it.

use dm_config::SubtaskConfig;
use dm_dumpfile::{
    Contents,
    metadata::{Metadata, Position},
};
use dm_model::{BinlogPosition, Flavor, Location, dump::Start};

use crate::reader::error::Error;

/// Filled by [`Dump::inspect`](crate::reader::Dump::inspect).
#[derive(Debug, Default)]
pub struct Inspection {
    pub contents: Contents,
    /// All definitions and the position were read, even if the inspection ended early.
    pub has_all_tables: bool,
    pub(crate) metadata: Option<Metadata>,
    /// The file that should have the position.
    pub(crate) position_file: String,
}

impl Inspection {
    /// The dump's position or, if it has none, the task's `meta`.
    ///
    /// # Errors
    /// The task replicates and there is no single position, or the GTID set is not one of `flavor`.
    pub fn start(&self, subtask: &SubtaskConfig, flavor: Flavor) -> Result<Start, Error> {
        let locate = |position: &Position| match position.to_location(flavor) {
            Ok(location) => Ok(location),
            // Then `flavor` is only a default, and the task needs no GTIDs.
            Err(_) if subtask.flavor.is_none() && !subtask.mode.has_source() => {
                Ok(Location::new(position.binlog.clone(), None))
            }
            Err(_) => Err(Error::Gtids(flavor)),
        };

        let own = match (&self.metadata, self.contents.positions.as_slice()) {
            (Some(Metadata { position, .. }), _) | (None, [position]) => Some(position),
            (None, [_, _, ..]) if subtask.mode.has_sync() => return Err(Error::SeveralPositions),
            (None, _) => None,
        };

        // mysqldump also writes a GTID set without --source-data, but then it need not match the
        // rows.
        if let Some(own) = own.filter(|position| !position.binlog.is_empty()) {
            let later = self.metadata.as_ref().map(|metadata| &metadata.after_connecting);
            let later = later
                .filter(|it| !it.binlog.is_empty() && it.binlog != own.binlog)
                .map(locate)
                .transpose()?;
            return Ok(Start { location: locate(own)?, consistent_from: later, is_meta: false });
        }

        let location = match subtask.meta.as_ref().filter(|meta| !meta.is_empty()) {
            Some(meta) => locate(&Position {
                binlog: BinlogPosition::new(
                    &meta.binlog_name,
                    meta.binlog_pos.max(BinlogPosition::FIRST_OFFSET),
                ),
                gtids: meta.binlog_gtid.clone(),
            })?,
            None if subtask.mode.has_sync() => {
                return Err(Error::NoPosition(self.position_file.clone()));
            }
            None => Location::default(),
        };

        Ok(Start { is_meta: !location.is_empty(), location, consistent_from: None })
    }
}
