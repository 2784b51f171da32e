//! What an engine tells the coordinator about a DDL that does not end.

use dm_fence::SequenceNumber;
use dm_model::TableName;

/// A DDL that has been running for a long time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LongDdl {
    pub number: SequenceNumber,
    /// As the source has logged it. A long one is cut.
    pub statement: String,
    /// Its tables or its schema, and those of later DDLs that depend on it. Without them, the stream can go on. Empty if nothing can
    /// leave the stream now.
    pub tables: Vec<TableName>,
    /// No event is read before it ends.
    pub stops_reading: bool,
    /// Other tables wait for it now, or would wait for a long time if its tables left later.
    pub holds_back_others: bool,
}
