//! Reads a former source's binlog for the rows that others than DM have changed since the cutover, before a repair
//! overwrites them.

use std::collections::BTreeSet;

use dm_cutover_machine::CommitPoint;
use dm_cutover_rules::writes::Scan;
use dm_model::{BinlogPosition, TableName};

use crate::{
    Result, Source,
    write_block::binlog::{Cursor, Write},
};

/// Each look begins where the last one ended, the first at the commit point.
pub(crate) struct StrayWrites {
    cursor: Cursor,
    scan: Scan,
}

/// The result of a look.
pub(crate) enum Strays {
    None,
    /// The most recent write, so that any further one gives another result.
    Last {
        what: String,
        position: BinlogPosition,
    },
    /// The binlog was purged or reset, or the address leads to another server.
    Unknown,
}

impl StrayWrites {
    /// See [`Scan::for_repair`] for `without_transactions`.
    pub(crate) fn since(source: &Source, point: &CommitPoint, without_transactions: BTreeSet<TableName>) -> Self {
        let (server_uuid, location) = point.sources.get(source.id()).cloned().unwrap_or_default();
        let scan = Scan::for_repair(without_transactions);
        Self { cursor: Cursor::for_last_write(server_uuid, location, scan.clone()), scan }
    }

    /// Where the next look begins.
    pub(crate) fn position(&self) -> &BinlogPosition {
        &self.cursor.location.position
    }

    pub(crate) async fn look(&mut self, source: &Source) -> Result<Strays> {
        let mut server = source.connect().await?;
        match self.cursor.look(source, &mut server).await? {
            Ok(None) => Ok(Strays::None),
            Ok(Some(Write { what, position })) => Ok(Strays::Last { what, position }),
            Err(_) => {
                let Cursor { server_uuid, location, .. } = Cursor::at_end(source, &mut server).await?;
                self.cursor = Cursor::for_last_write(server_uuid, location, self.scan.clone());
                Ok(Strays::Unknown)
            }
        }
    }
}
