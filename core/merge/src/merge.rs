//! The shards and departures of a merged table, as one snapshot of the roster shows them.
//!
//! The sweep must spare the rows of the members.

use dm_fence::{departure::StoredDeparture, roster::Phase};
use dm_model::TableName;

use crate::wait::Wait;

/// A merged table with its shards.
#[derive(Debug, Clone)]
pub struct Merge {
    pub target: TableName,
    /// The shards that may own rows.
    pub members: Vec<Shard>,
    /// Departed shards and candidates.
    pub others: Vec<Shard>,
    /// The candidates among the `others`.
    pub candidates: Vec<Shard>,
    /// The sources whose rules lead to the table.
    pub source_idxs: Vec<usize>,
    /// A filter or `binlog skip` has omitted a DROP or TRUNCATE, so the table keeps rows on
    /// purpose.
    pub has_kept_rows: bool,
    /// What has to happen before the members' rows can be determined.
    pub awaited: Option<Wait>,
    /// The table's departures whose rows are not deleted yet.
    pub departure_ids: Vec<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shard {
    /// The caller numbers the sources.
    pub source_idx: usize,
    pub name: TableName,
    pub extracted: Vec<(String, String)>,
}

impl Merge {
    /// Adds a table of the roster. `behind`: the id of its source, if the table is detached or
    /// partly copied.
    pub fn add(&mut self, shard: Shard, phase: Phase, behind: Option<&str>) {
        if phase == Phase::Candidate {
            self.candidates.push(shard.clone());
        }
        if !phase.may_own_rows() {
            return self.others.push(shard);
        }

        if let Some(source) = behind {
            let shard = shard.name.clone();
            self.awaited = Some(Wait::LaggingShard { source: source.to_owned(), shard });
        }
        if !self.source_idxs.contains(&shard.source_idx) {
            self.source_idxs.push(shard.source_idx);
        }
        self.members.push(shard);
    }

    /// The shards whose comparison may be pending. A member keeps its request when it rejoins.
    pub fn present(&self) -> impl Iterator<Item = &Shard> {
        self.members.iter().chain(&self.candidates)
    }

    /// Whether what was read under this listing still holds under a `later` one. A shard that has
    /// joined and left again in between shows only in the departures.
    pub fn is_confirmed_by(&self, later: &Self) -> bool {
        later.awaited.is_none()
            && self.members == later.members
            && self.departure_ids == later.departure_ids
            && self.has_kept_rows == later.has_kept_rows
    }

    /// Whether the departure has a mark that selects no member's rows. Nobody writes a mark while
    /// its departure is pending. But if the rows were kept until an operator consented to their
    /// deletion, a new shard may have taken the mark meanwhile.
    pub fn is_marked(&self, stored: &StoredDeparture) -> bool {
        let mark = &stored.departure.mark;

        // The target's collation may ignore case.
        let has_mark = |member: &Shard| {
            mark.iter().all(|(column, value)| {
                member.extracted.iter().any(|(own_column, own_value)| {
                    own_column == column && own_value.to_lowercase() == value.to_lowercase()
                })
            })
        };

        let is_reused = stored.has_consent && self.members.iter().any(has_mark);
        !mark.is_empty() && !is_reused
    }
}
