//! A departure records that a merged table may have rows which one of its shards no longer has,
//! because DM has omitted the shard's DROP, TRUNCATE or RENAME.
//!
//! Replication stores it in the transaction that completes the DDL, after all earlier changes of
//! the shard. The sweep finishes it. A DDL that the *user* has filtered or skipped is no departure:
//! `dm_kept_rows` records it.

pub(crate) mod mutant;
pub mod provenance;

use dm_model::TableName;

use crate::Mutant;

/// The rows of one shard have left a merged table in the source, but not yet in the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Departure {
    /// The source table.
    pub shard: TableName,
    pub target: TableName,
    pub cause: Cause,
    /// The extracted columns with the values that only this shard's rows have. Empty if no column
    /// identifies its rows.
    pub mark: Vec<(String, String)>,
    pub state: State,
}

impl Departure {
    /// What a full copy without rows records for a shard whose columns were `then` in its former
    /// plan, and are `now` in its new read view; `None` if they are the same. A dropped shard has
    /// no columns.
    ///
    /// The former plan may have created the merged table, which now fits no shard. It is dropped
    /// like any other that all shards have left, and the departure explains its definition.
    pub fn of_former_plan<'a>(
        shard: &TableName,
        target: &TableName,
        then: impl Iterator<Item = &'a String>,
        now: impl Iterator<Item = &'a String>,
    ) -> Option<Self> {
        let is_outdated = then.ne(now) && !Mutant::KeepsTheTableOfAFormerPlan.is_chosen();
        is_outdated.then(|| Self {
            shard: shard.clone(),
            target: target.clone(),
            cause: Cause::Drop,
            mark: Vec::new(),
            state: State::Swept,
        })
    }
}

/// What has happened to the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// DROP TABLE or DROP DATABASE.
    Drop,
    /// The shard is still a member, and may have new rows.
    Truncate,
    /// Its new name has another target table, or none.
    Rename,
    /// DM copies the shard again.
    Rejoin,
    /// An operator has consented to deleting every row that no source table has. The departure's
    /// `shard` is the name of the target table.
    Repair,
}

impl Cause {
    /// As it is stored.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Drop => "drop",
            Self::Truncate => "truncate",
            Self::Rename => "rename",
            Self::Rejoin => "rejoin",
            Self::Repair => "repair",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::Drop, Self::Truncate, Self::Rename, Self::Repair, Self::Rejoin]
            .into_iter()
            .find(|it| it.as_str() == text)
    }
}

/// What has become of the shard's rows in the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// The sweep has yet to delete them.
    Pending,
    /// They are deleted. This state is final.
    Swept,
    /// DM does not delete them automatically. The reason is a clause for the user.
    Kept { reason: String },
}

impl State {
    /// The state in which replication stores a departure. It depends on the setting at the time of
    /// the DDL, so that a later change of the task does not delete an archive.
    pub fn initial(deletes_departed: bool) -> Self {
        if deletes_departed {
            return Self::Pending;
        }

        Self::Kept { reason: "the task did not have `departed-shards: delete`".to_owned() }
    }
}

/// A departure as the target has stored it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredDeparture {
    /// Unique in the meta schema. It does not order departures, because TiDB servers allocate ids
    /// from separate ranges. See the TiDB manual, "AUTO_INCREMENT".
    pub id: u64,
    /// The id of the shard's source.
    pub source: String,
    pub departure: Departure,
    /// An operator has asked to delete the rows, although the table may have others.
    pub has_consent: bool,
    /// Why the sweep of a pending departure does not advance.
    pub delay: Option<Delay>,
}

/// The stored form of a sweep's wait, by which the other workers learn of it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Delay {
    pub ended_by: EndedBy,
    /// A clause for the user.
    pub reason: String,
}

/// Who has to act before a wait ends. The most urgent comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EndedBy {
    Operator,
    /// The application has to leave some rows alone for a moment, which it may never do.
    Application,
    Dm,
}

impl EndedBy {
    /// As it is stored.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Application => "application",
            Self::Dm => "",
        }
    }

    /// Earlier releases have stored nothing, which reads as [`Dm`](Self::Dm).
    pub fn parse(text: &str) -> Self {
        [Self::Operator, Self::Application]
            .into_iter()
            .find(|it| it.as_str() == text)
            .unwrap_or(Self::Dm)
    }
}
