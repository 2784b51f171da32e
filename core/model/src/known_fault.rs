//! Faults that a test can put back at run time, to show that the tests on real servers find them (`make mutants`).
//!
//! Release builds have no switch: [`KnownFault::is_back`] is the constant `false`. In other builds only the test kit sets it.

macro_rules! known_faults {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// `tests/mutants.sh` names the test that finds each.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum KnownFault {
            $($(#[$doc])* $name,)*
        }

        impl KnownFault {
            pub const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

known_faults! {
    /// Older rows are decoded with today's structure.
    NewestStructure,
    /// The tracker applies columns before table options.
    ClauseByClause,
    /// A structure that comes from the target keeps the target's charsets.
    TargetCharsets,
    /// A CREATE TABLE IF NOT EXISTS always shows the table's columns.
    TrustsCreate,
    /// Each clause of an ALTER runs alone.
    SplitAlter,
    /// The numbers that the target gives to a new AUTO_INCREMENT column count as the source's.
    TrustsNumbers,
    /// The first clause of an operator's ALTER runs alone.
    ReplacementSplit,
    /// After a skipped DDL the source's table has its old structure.
    SkipKeepsStructure,
    /// An ALTER before a table's first row is translated without its structure.
    AlterWithoutStructure,
    /// The source's default charsets are not written out.
    TargetDefaults,
    /// A new table gets today's default charset of its schema.
    NewestSchemaDefaults,
    /// MariaDB's `IF EXISTS` in an ALTER is sent to targets that lack it.
    GuardsKept,
    /// A foreign key names its parent as in the source.
    ParentsNotRouted,
    /// A RENAME of a view is sent to the target.
    ViewsRenamed,
    /// The copy makes no sequences.
    SequencesLeftOut,
    /// The target judges all values in strict mode.
    AlwaysStrict,
    /// Keys conflict only if their bytes are equal.
    KeysAsBytes,
    /// A refused batch is not tried row by row.
    NoSecondTry,
    /// All keys with other than Latin letters conflict with each other.
    NonLatinKeysConflict,
    /// A DDL runs whatever its fence has answered.
    UnfencedDdl,
    /// A swap of tables whose answer is lost runs again.
    SwapRepeated,
    /// A new owner ends a running DDL and begins it anew.
    DdlBegunAnew,
    /// An applier that reconnects does not compare the progress rows.
    LostCommitsIgnored,
    /// A MariaDB domain's position is its highest sequence number.
    HighestGtid,
    /// Rows before a logged ROLLBACK are applied.
    RollbackIgnored,
    /// Every table counts as merged.
    AllTargetsShared,
    /// A table counts as merged if a route of another source could lead to its target.
    RouteMeansShared,
    /// The tables that the source has today count as those of the place where the task is.
    TodaysTables,
    /// No table counts as merged with one of another source.
    OtherSourcesIgnored,
    /// A table is made like another one that has the same target.
    LikeItself,
    /// Binary values take twice their size.
    BinaryAsHex,
    /// The offset at which a task begins is cut to 32 bits.
    OffsetCut,
    /// MyISAM tables are created as such.
    EngineKept,
    /// The copy keeps a target table that it made before an ALTER.
    OutdatedTableKept,
    /// Triggers in the target do not stop the task.
    TriggersIgnored,
    /// The progress tables of another migration are replicated.
    ProgressReplicated,
    /// A start time does not count again after `stop-task`.
    StartTimeUsedUp,
    /// An empty `meta` is refused although a start time is given.
    EmptyMetaRefused,
    /// An error gives the same advice whatever the server has answered.
    SameAdvice,
    /// Children do not follow their parents.
    NoCascade,
    /// Grandchildren do not follow.
    OneLevel,
    /// Children change although the source's session checked no foreign keys.
    IgnoresSession,
    /// A cascade is not ordered against the changes of its children.
    NoOrder,
    /// The overlap filter drops a cascade with its parent's change.
    DroppedWithParent,
    /// Children change although the copy read them later.
    ChangesNewerChildren,
    /// No table is copied again because of its foreign keys.
    NeverBeginsAgain,
    /// Children change although a filter drops their changes.
    ChangesFilteredChildren,
    /// Cascades are added although the source logs them.
    CascadesTwice,
    /// A cascade changes the rows of all shards.
    IgnoresShard,
}

#[cfg(debug_assertions)]
static CHOSEN: std::sync::OnceLock<KnownFault> = std::sync::OnceLock::new();

#[cfg(debug_assertions)]
impl KnownFault {
    /// For the rest of the process. Only the first call has an effect.
    pub fn put_back(self) {
        CHOSEN.get_or_init(|| self);
    }

    pub fn is_back(self) -> bool {
        CHOSEN.get() == Some(&self)
    }
}

#[cfg(not(debug_assertions))]
impl KnownFault {
    #[inline(always)]
    pub const fn is_back(self) -> bool {
        false
    }
}
