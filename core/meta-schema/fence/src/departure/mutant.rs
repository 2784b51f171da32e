//! Rules of a merge that its simulation breaks on purpose, to show that it would notice.
//!
//! The rules are in several crates, so `cfg(test)` cannot reach them all. Without the feature
//! `mutants`, which no release has, [`Mutant::is_chosen`] is constantly false.

/// Each is named after what the product would do without its rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// An extra row ends the sweep, instead of delaying it.
    KeepsRowsAtAnExtraRow,
    /// An extra row delays the sweep although it is gone, or has become an orphan.
    NeverReviewsAnExtraRow,
    /// The orphan of a skipped cascade counts as somebody else's row.
    CountsAnOrphanAsForeign,
    /// A sweep that only a busy key delays takes on no later departure.
    BusySweepIgnoresNewDepartures,
    NewShardAwaitsADelayedSweep,
    /// A shard writes rows with a mark that is being swept.
    WritesASweptMark,
    /// A returning shard fits only if another shard has its definition.
    ForgetsAFormerDefinition,
    TakesUnreadableForGone,
    /// A member does not rejoin when a leftover row may have its key.
    MemberAwaitsALeftoverKey,
    /// A child does not rejoin when its own orphan may have its key.
    ChildAwaitsItsOwnOrphan,
    /// The child of a reference table does not rejoin when a reported extra row may have its key.
    ChildAwaitsAReportedRow,
    /// A member does not rejoin when a DDL keeps its retries from reaching the key's DELETE.
    RetriesAKeyBeforeADdl,
    /// A shard stays a member although it was dropped before replication began.
    KeepsAVanishedShard,
    /// A merged table that an outdated plan has created stays, although no shard fits it.
    KeepsTheTableOfAFormerPlan,
    /// A new shard waits for the DROP of a table that the lock has dropped once already.
    AwaitsASecondDrop,
    /// Several candidates join a merged table that none of them has created yet.
    JoinsATableThatIsNotCreated,
    /// The lock's late verdict about a candidate that is gone suspends a table that does not exist.
    StopsAShardThatIsGone,
    /// A rejected shard does not ask the lock again when the merged table has changed.
    RejectsADefinitionForGood,
    /// A lock does not converge while a child's copy waits for a parent that has met a key.
    AwaitsACopyBehindAKey,
    LoneShardOwnsItsTarget,
    /// The sweep does not look at the target's changes since validation's last scan.
    TrustsTheLastScan,
    IgnoresAKeptDeparture,
    ForgetsAFormerFilter,
    IgnoresASkippedDdl,
}

#[cfg(feature = "mutants")]
thread_local! {
    static CHOSEN: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

#[cfg(feature = "mutants")]
impl Mutant {
    /// Breaks the rule on this thread while `run` runs.
    pub fn during<T>(self, run: impl FnOnce() -> T) -> T {
        let before = CHOSEN.replace(Some(self));
        let result = run();
        CHOSEN.set(before);
        result
    }

    pub fn is_chosen(self) -> bool {
        CHOSEN.get() == Some(self)
    }
}

#[cfg(not(feature = "mutants"))]
impl Mutant {
    pub const fn is_chosen(self) -> bool {
        false
    }
}
