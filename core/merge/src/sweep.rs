//! Decides which departures are swept together, and whether their rows are deleted now, later or
//! never. The proof for each row is in `dm_validation::sweep`.
//!
//! No timer decides that rows stay. A reason that can end delays the sweep, and is judged again.
//! Any other makes the departures `Kept`, until an operator consents to the deletion.

use std::slice;

use dm_fence::{
    Mutant,
    departure::{
        Cause, Delay, EndedBy, State, StoredDeparture,
        provenance::{ExtraRow, Permit, Reason, Removal, Request, Rows, Shard},
    },
};
use dm_model::TableName;

use crate::{Merge, wait::Wait};

/// One walk through a merged table, for all departures that were pending when it began.
#[derive(Debug, Clone)]
pub struct Sweep {
    pub method: Method,
    /// At least one, in the order of their ids.
    pub departures: Vec<StoredDeparture>,
    pub merge: Merge,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Deletes the rows with the departed shards' marks.
    Mark,
    /// Deletes the rows whose keys no present shard has, which it proves by reading the sources.
    Proof,
}

/// The next step of a sweep.
#[derive(Debug)]
pub enum Action {
    /// Delete the next rows. There is one permit for each mark, or one for the whole table.
    Delete(Vec<Permit>),
    /// Look the table's unexplained extra rows up, and store their [`review`]. The sweep has
    /// [`Wait::ExtraRows`] while one of them remains.
    Review,
    Wait(Wait),
    /// The departures become `Kept`.
    Keep(Reason),
}

/// What the target has now of an extra row that validation has found earlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sighting {
    Gone,
    /// The target lacks the parent of one of its cascading foreign keys.
    Orphan,
    Present,
}

/// Whether somebody else has added rows to a table since validation last looked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherRows {
    None,
    Added,
    Unknown,
}

/// What replication knows about the cascades that it replays into a merged table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cascades {
    /// It may have skipped one, and has yet to compare a [present](Merge::present) shard.
    pub is_unchecked: bool,
    /// A parent of the table is a reference table.
    pub is_from_reference: bool,
}

/// What becomes of the rows that no member has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposal {
    Delete,
    /// They are saved in the meta schema first.
    SaveAndDelete,
}

/// A sweep that has ended, for its announcement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Swept {
    pub target: TableName,
    /// Empty if only an operator has asked for the sweep.
    pub shards: Vec<TableName>,
    pub n_rows: u64,
}

impl Sweep {
    /// The sweeps that one source runs for the `pending` departures of a table. A proof is run by
    /// the source of the first departure. That only avoids double work: two sweepers are safe, too.
    pub fn plan(
        merge: &Merge,
        pending: Vec<StoredDeparture>,
        is_own: impl Fn(&StoredDeparture) -> bool,
    ) -> Vec<Self> {
        let (mut marked, unmarked): (Vec<_>, Vec<_>) =
            pending.into_iter().partition(|stored| merge.is_marked(stored));

        // A mark needs no other source, so it must not wait for one that is paused.
        marked.retain(&is_own);

        [(Method::Mark, marked), (Method::Proof, unmarked)]
            .into_iter()
            .filter(|(_, departures)| departures.first().is_some_and(&is_own))
            .map(|(method, departures)| Self { method, departures, merge: merge.clone() })
            .collect()
    }

    /// Whether this sweep continues where a `begun` one stands. If that `has_moved` past some rows,
    /// the later departures are left to the next sweep.
    pub fn continues(&mut self, begun: &Self, has_moved: bool) -> bool {
        let [ids, begun_ids] = [self.ids(), begun.ids()];
        if self.method != begun.method || !begun_ids.iter().all(|id| ids.contains(id)) {
            return false;
        }
        if !has_moved || ids == begun_ids {
            return true;
        }

        // A sweep that waits for the application may never end, so a new one takes all departures.
        let is_busy = self.delay().is_some_and(|delay| delay.ended_by == EndedBy::Application);
        if is_busy && !Mutant::BusySweepIgnoresNewDepartures.is_chosen() {
            return false;
        }

        self.departures.retain(|stored| begun_ids.contains(&stored.id));
        true
    }

    pub fn ids(&self) -> Vec<u64> {
        self.departures.iter().map(|stored| stored.id).collect()
    }

    /// As it was stored after the last step.
    pub fn delay(&self) -> Option<&Delay> {
        self.departures.first()?.delay.as_ref()
    }

    /// The permits that each step needs. `is_configured`: the task has `departed-shards: delete`.
    pub fn requests(&self, is_configured: bool) -> Vec<Request> {
        let request = |departures: &[StoredDeparture], rows| {
            let is_rejoin = departures.iter().all(|stored| stored.departure.cause == Cause::Rejoin);
            let removal =
                if is_rejoin { Removal::Replaced } else { Removal::Departed { is_configured } };
            Request { target: self.merge.target.clone(), removal, rows }
        };
        let of_mark = |stored: &StoredDeparture| {
            let StoredDeparture { source, departure, .. } = stored;
            let shard = Shard { source: source.clone(), table: departure.shard.clone() };
            request(slice::from_ref(stored), Rows::Marked { shard, mark: departure.mark.clone() })
        };

        match self.method {
            Method::Mark => self.departures.iter().map(of_mark).collect(),
            Method::Proof => vec![request(&self.departures, Rows::Any)],
        }
    }

    /// `answers` are those to the [`requests`](Self::requests), in their order. If one mark must
    /// stay, the sweep gives up the other departures, which get a new sweep.
    pub fn next_action(&mut self, answers: Vec<Result<Permit, Reason>>) -> Action {
        let mut permits = Vec::new();
        for (idx, answer) in answers.into_iter().enumerate() {
            match answer {
                Ok(permit) => permits.push(permit),
                Err(Reason::NotUpgraded(source)) => return Action::Wait(Wait::TaskFile { source }),
                Err(Reason::UnexplainedRows) if !Mutant::KeepsRowsAtAnExtraRow.is_chosen() => {
                    return Action::Review;
                }
                Err(reason) => {
                    if self.method == Method::Mark {
                        self.departures = vec![self.departures.swap_remove(idx)];
                    }
                    return Action::Keep(reason);
                }
            }
        }

        match (self.method, &self.merge.awaited) {
            (Method::Proof, Some(wait)) => Action::Wait(wait.clone()),
            (Method::Proof, None) | (Method::Mark, _) => Action::Delete(permits),
        }
    }

    /// Describes the sweep once it has deleted all its `n_rows`.
    pub fn swept(&self, n_rows: u64) -> Swept {
        let departures = self.departures.iter().map(|stored| &stored.departure);
        let shards = departures.filter(|it| it.cause != Cause::Repair).map(|it| it.shard.clone());
        Swept { target: self.merge.target.clone(), shards: shards.collect(), n_rows }
    }
}

/// Judges an unexplained extra row of `merge` again; `None` if it is gone. `cascades` is `None` if
/// replication replays none.
///
/// A pending comparison would delete an orphan without an operator, but it waits for the sweep. For
/// example, a shard's cascade from its copy of a reference table leaves rows that become orphans
/// only when the origin deletes their parent too. If the origin's child is a candidate then, no
/// comparison is even requested.
pub fn review(sighting: Sighting, merge: &Merge, cascades: Option<Cascades>) -> Option<ExtraRow> {
    let awaits_repair = cascades.is_some_and(|Cascades { is_unchecked, is_from_reference }| {
        is_unchecked || (is_from_reference && !merge.candidates.is_empty())
    });

    match sighting {
        _ if Mutant::NeverReviewsAnExtraRow.is_chosen() => Some(ExtraRow::Unexplained),
        Sighting::Gone => None,
        Sighting::Orphan if awaits_repair => Some(ExtraRow::LeftByCascade),
        Sighting::Orphan | Sighting::Present => Some(ExtraRow::Unexplained),
    }
}

/// For a sweep without a mark and without an operator's consent.
///
/// # Errors
/// The rows stay.
pub fn disposal(other_rows: OtherRows) -> Result<Disposal, Reason> {
    match other_rows {
        _ if Mutant::TrustsTheLastScan.is_chosen() => Ok(Disposal::Delete),
        OtherRows::None => Ok(Disposal::Delete),
        OtherRows::Unknown => Ok(Disposal::SaveAndDelete),
        OtherRows::Added => Err(Reason::OtherWriter),
    }
}

/// The sweep for which the comparison of a child table waits. `targets` are those of the table and
/// of its ancestors. A leftover parent row would hide that its children are orphans, and a scan
/// takes the orphans of a table that is being swept for leftover rows.
pub fn before_comparison(departures: &[StoredDeparture], targets: &[TableName]) -> Option<Wait> {
    most_urgent(departures.iter().filter(|stored| targets.contains(&stored.departure.target)))
}

/// The wait for the sweeps of all these departures; `None` if none is pending.
pub fn most_urgent<'a>(departures: impl Iterator<Item = &'a StoredDeparture>) -> Option<Wait> {
    let pending = departures.filter(|stored| stored.departure.state == State::Pending);
    let delay = pending.map(|it| &it.delay).min_by_key(|delay| (delay.is_none(), *delay))?;
    Some(Wait::Sweep(delay.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_candidate_explains_only_the_orphans_of_a_reference_table() {
        let merge = Merge {
            target: TableName::new("app", "prices"),
            members: Vec::new(),
            others: Vec::new(),
            candidates: vec![crate::Shard {
                source_idx: 0,
                name: TableName::new("t_1", "prices"),
                extracted: Vec::new(),
            }],
            source_idxs: vec![0],
            has_kept_rows: false,
            awaited: None,
            departure_ids: vec![1],
        };
        let review_orphan = |is_from_reference| {
            let cascades = Cascades { is_unchecked: false, is_from_reference };
            review(Sighting::Orphan, &merge, Some(cascades))
        };

        assert_eq!(review_orphan(true), Some(ExtraRow::LeftByCascade));
        assert_eq!(review_orphan(false), Some(ExtraRow::Unexplained));
    }
}
