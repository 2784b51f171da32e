//! Describes a long-running DDL to the coordinator, which may suspend the DDL's tables so that the
//! other tables keep replicating.

use dm_fence::SequenceNumber;
use dm_model::TableName;

/// A DDL that has been running for a long time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LongDdl {
    pub number: SequenceNumber,
    /// The statement as the source logged it, truncated if long.
    pub statement: String,
    /// The tables or schema of this DDL and of later DDLs that depend on it. Suspending them
    /// unblocks the stream. Empty if nothing can be suspended now.
    pub tables: Vec<TableName>,
    /// The stream cannot read further events until the DDL finishes.
    pub stops_reading: bool,
    /// Other tables wait for the DDL, or the stream is far past it. Suspending tables makes the
    /// stream reread the binlog from the DDL on, so a later suspension would delay the others even
    /// more.
    pub holds_back_others: bool,
}
