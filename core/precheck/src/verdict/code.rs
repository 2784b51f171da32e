//! Identifies what a finding is about, so that no code has to read its text.

/// The kind of a [`Finding`](super::Finding) within its check.
///
/// Findings of one check with the same code and severity are similar, and a report that exceeds its
/// limits counts them together. The original DM's report has no field for the code, so it is not
/// printed there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingCode {
    /// What the check's description says. Most checks have no other kind of finding.
    General,
    /// An error with this number in the error reference.
    Error(u32),

    // Table definitions of the source.
    UnparsableTable,
    SystemVersioned,
    NoRowIdentity,
    NoSnapshots,
    ForeignKeys,
    Cascades,
    NoTables,
    UnmatchedBinaryColumn,
    UnmatchedIdRule,

    // Their translation for the target.
    NotCreatable,
    NotTried,
    ChangedDefinition,
    ChangedValues,
    FewIds,
    PrimaryKeyRequired,

    // Tables that exist in the target.
    TargetTriggers,
    TargetWithoutTransactions,
    TargetWithoutKey,
    MissingColumn,
    MissingOptionalColumn,
    ExtraColumn,

    // Routes and shards.
    NamesDifferByCase,
    ExtractedColumn,
    ShardColumn,

    // Expression filters and ignored columns.
    UnmatchedFilter,
    CaseInsensitiveFilter,
    UnknownFilterColumn,
    IgnoredColumnInTarget,
    CollidingKey,

    // A dump that the task loads.
    DumpNotice,
    DumpPosition,
    TablesNotInDump,
    UnknownCollation,

    // Several addresses of one database.
    UnreachableAddress,
    SharedServerId,
}

impl FindingCode {
    /// Whether replication stops at the first change of the table. The precheck only warns of
    /// these, because the operator can alter the table while the task runs.
    pub fn stops_replication(self) -> bool {
        matches!(self, Self::TargetWithoutTransactions | Self::MissingColumn | Self::ExtraColumn)
    }
}
