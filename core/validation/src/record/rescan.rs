//! The scans that a cutover requests for tables that already have a result (see
//! [`rescan_plan`](crate::rescan_plan)). Only a scan that begins after the request fulfils it.

use dm_model::{TableName, UnixMillis};
use serde::{Deserialize, Serialize};

use super::{TableState, TableStatus};

/// A cutover's request for a new scan of a source table, which keeps its result meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rescan {
    pub table: TableName,
    /// When the last complete scan and the unfinished one began. Neither fulfils the request.
    earlier_scans: [Option<UnixMillis>; 2],
}

impl Rescan {
    pub fn of(table: &TableStatus) -> Self {
        Self {
            table: table.source.clone(),
            earlier_scans: [table.compared_at, table.scan_began_at],
        }
    }

    /// Whether the scan has yet to finish. `current` is the table's present record.
    pub fn is_due(&self, current: &TableStatus) -> bool {
        current.state == TableState::Compared && self.earlier_scans.contains(&current.compared_at)
    }
}
