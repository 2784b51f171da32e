//! What `start-task` leaves to the worker when it imports a task from the original DM: changing
//! that DM's tables in the target. Below, "DM" is the original, and "our" refers to this program.
//!
//! Starting a task writes only our own meta tables, so DM can resume wherever the start is
//! interrupted. The worker does the rest before its first row, and only if DM has not advanced
//! since.
//!
//! The global row of DM's checkpoint has the position before which DM has applied all changes, and
//! the `exit` position, beyond which it has written nothing.

use std::collections::BTreeSet;

use dm_model::{BinlogPosition, TableName};
use serde::{Deserialize, Serialize};

use crate::stored::{GlobalPoint, LastWriter};

/// What the worker must still do in DM's tables after a start has imported DM's state. Stored with
/// the subtask's progress until the worker has done it. Until then, that progress is only a copy of
/// DM's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Handover {
    /// Our progress was imported from this checkpoint, which the worker keeps updating from then
    /// on, so that the task can return to DM.
    Checkpoint { position: BinlogPosition, exit: Option<BinlogPosition> },
    /// DM stopped before replication began. These target tables are emptied, and DM's record of its
    /// load is deleted.
    Load { emptied: BTreeSet<TableName> },
}

impl Handover {
    pub fn of(global: &GlobalPoint) -> Self {
        let exit = global.exit.as_ref().map(|exit| exit.position.clone());
        Self::Checkpoint { position: global.location.position.clone(), exit }
    }

    /// Whether the global row of the checkpoint is still as the start has found it.
    pub fn fits(&self, global: Option<&GlobalPoint>) -> bool {
        match self {
            Self::Checkpoint { .. } => {
                global.is_some_and(|now| now.writer == LastWriter::Dm && Self::of(now) == *self)
            }
            Self::Load { .. } => global.is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use dm_model::{Epoch, Location};

    use super::*;

    #[test]
    fn it_fits_only_while_dm_has_not_gone_on() {
        let at = |offset| Location::new(BinlogPosition::new("b.000001", offset), None);
        let found = GlobalPoint { location: at(100), exit: Some(at(200)), writer: LastWriter::Dm };
        let checkpoint = Handover::of(&found);
        let load = Handover::Load { emptied: BTreeSet::new() };
        assert!(checkpoint.fits(Some(&found)) && !checkpoint.fits(None));
        assert!(load.fits(None) && !load.fits(Some(&found)));

        for now in [
            GlobalPoint { location: at(150), ..found.clone() },
            GlobalPoint { exit: None, ..found.clone() },
            GlobalPoint { writer: LastWriter::Ours(Epoch(1)), ..found },
        ] {
            assert!(!checkpoint.fits(Some(&now)), "{now:?}");
        }
    }
}
