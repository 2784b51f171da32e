//! The documented limits of a merge that a life can meet. A life that fails at one is counted, but
//! does not fail the test.

/// How [`live`](crate::live) begins the error of such a life.
pub const AT_LIMIT: &str = "limit: ";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limit {
    /// The lock does not read a merged table's definition, and has had two from which to assume it
    /// (internals/shard-merge.md, "Limits").
    AssumedDefinition,
    /// The target has altered a row without a key, and the application writes an identical one
    /// during the sweep (internals/validation.md, "The sweep").
    AlteredRow,
}

impl Limit {
    /// Whether the violation is the documented consequence.
    pub(crate) fn explains(self, violation: &str) -> bool {
        violation.starts_with(match self {
            Self::AssumedDefinition => "the target ",
            Self::AlteredRow => "lost: the sweep has deleted a row of a shard from `app`.`visits`",
        })
    }
}
