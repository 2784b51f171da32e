//! Orders the snapshot positions of a full copy, and determines which of them precede a given binlog change.
//!
//! File positions are comparable only for one server and base name; otherwise GTIDs are required. The sequence
//! numbers of MariaDB GTIDs can decrease, so such a GTID counts as reached only when the reader's GTID set shows that
//! this exact transaction was read.

use std::cmp::Ordering;

use dm_model::{
    BinlogPosition, GtidSet, Location,
    gtid::{Gtid, mariadb},
};

/// The order cannot be determined: there are two servers or binlog base names, and no GTIDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("positions of different servers have no order, and their GTIDs do not determine one")]
pub struct Unordered;

/// The binlog location up to which a consistent snapshot contains the source's transactions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SnapshotPosition {
    /// Identity of the server that the position belongs to; empty when unknown.
    pub server: String,
    pub location: Location,
}

/// For a snapshot position, its index in the timeline (the oldest is 0); for a change, the number of snapshot positions
/// before it. So a change is later than a snapshot position if and only if its rank is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Rank(pub usize);

/// The position of a change in its stream.
#[derive(Debug, Clone, Copy)]
pub struct ChangePosition<'a> {
    /// Identity of the server that sends the stream.
    pub server: &'a str,
    /// The reader's location before the change's transaction.
    pub read: &'a Location,
    /// The end of the event.
    pub end: &'a BinlogPosition,
    pub gtid: Option<&'a Gtid>,
}

/// All snapshot positions of a copy, ascending, each once.
#[derive(Debug, Clone, Default)]
pub struct Timeline {
    snapshot_positions: Vec<SnapshotPosition>,
}

fn is_same(server: &str, other: &str) -> bool {
    server == other || server.is_empty() || other.is_empty()
}

impl SnapshotPosition {
    fn shares_binlog(&self, server: &str, position: &BinlogPosition) -> bool {
        is_same(&self.server, server) && self.location.position.try_cmp(position).is_some()
    }

    /// Whether a change is later, if file positions determine that.
    fn precedes_by_position(&self, change: &ChangePosition<'_>) -> Option<bool> {
        let Location { position, gtid } = &self.location;
        if !self.shares_binlog(change.server, change.end) {
            return None;
        }
        // MySQL keeps its GTIDs if the binlog files are deleted, but numbers the new files from 1.
        let has_new_gtid = |seen: &GtidSet| {
            change.gtid.is_some_and(|gtid| !seen.contains(gtid))
                || change.read.gtid.as_ref().is_some_and(|read| !seen.contains_set(read))
        };
        let is_later = position.is_before(change.end);
        let is_renumbered = !is_later
            && position.file != change.end.file
            && matches!(gtid, Some(seen @ GtidSet::MySql(_)) if has_new_gtid(seen));
        (!is_renumbered).then_some(is_later)
    }

    fn compare(&self, other: &Self) -> Result<Ordering, Unordered> {
        if self.shares_binlog(&other.server, &other.location.position) {
            return Ok(self.location.position.cmp(&other.location.position));
        }
        let (Some(ours), Some(theirs)) = (&self.location.gtid, &other.location.gtid) else { return Err(Unordered) };
        match (ours.contains_set(theirs), theirs.contains_set(ours)) {
            (true, true) => Ok(Ordering::Equal),
            (true, false) => Ok(Ordering::Greater),
            (false, true) => Ok(Ordering::Less),
            (false, false) => Err(Unordered),
        }
    }

    /// Whether a copy that was read at `earlier` may resume with this snapshot. Also records that order in this
    /// snapshot's GTIDs. `server_with_earlier`: a server that had the GTIDs of `earlier` before this snapshot was
    /// taken.
    #[must_use]
    pub fn go_on_from(&mut self, earlier: &Self, server_with_earlier: Option<&str>) -> bool {
        if self.shares_binlog(&earlier.server, &earlier.location.position) || server_with_earlier == Some(&self.server)
        {
            self.location.add_earlier(&earlier.location);
        }
        earlier.is_seen_from(self)
    }

    /// True when a later snapshot certainly contains everything that this one does. This is not so on a replica that is
    /// behind, on a server with another history, and after a reset of the binlogs.
    fn is_seen_from(&self, later: &Self) -> bool {
        let is_same = self.shares_binlog(&later.server, &later.location.position);
        let has_all = match (&self.location.gtid, &later.location.gtid) {
            // On one server, MariaDB's sequence numbers may decrease if replicas write, too.
            (Some(GtidSet::MariaDb(_)), _) if is_same => true,
            (Some(seen), Some(there)) => there.contains_set(seen),
            (Some(_), None) | (None, Some(_) | None) => is_same,
        };
        has_all && (!is_same || later.location.position >= self.location.position)
    }
}

impl Timeline {
    /// # Errors
    /// [`Unordered`]: the copy was begun on one server and finished on another, and their positions cannot be compared.
    pub fn new(snapshot_positions: impl IntoIterator<Item = SnapshotPosition>) -> Result<Self, Unordered> {
        let mut ordered: Vec<SnapshotPosition> = Vec::new();
        for snapshot_position in snapshot_positions {
            let (mut at, mut is_known) = (0, false);
            for (idx, there) in ordered.iter().enumerate() {
                match there.compare(&snapshot_position)? {
                    Ordering::Less => at = idx + 1,
                    Ordering::Equal => is_known = true,
                    Ordering::Greater => {}
                }
            }
            if !is_known {
                ordered.insert(at, snapshot_position);
            }
        }
        Ok(Self { snapshot_positions: ordered })
    }

    pub fn oldest(&self) -> Option<&SnapshotPosition> {
        self.snapshot_positions.first()
    }

    pub fn newest(&self) -> Option<&SnapshotPosition> {
        self.snapshot_positions.last()
    }

    /// The rank of a snapshot position; `None` if it is not in the timeline.
    pub fn rank_of(&self, snapshot_position: &SnapshotPosition) -> Option<Rank> {
        self.snapshot_positions
            .iter()
            .position(|there| there.compare(snapshot_position) == Ok(Ordering::Equal))
            .map(Rank)
    }

    /// How many of the snapshot positions a change is later than.
    pub fn rank(&self, change: &ChangePosition<'_>) -> Result<Rank, Unordered> {
        for (idx, snapshot_position) in self.snapshot_positions.iter().enumerate() {
            if !self.is_before(snapshot_position, change)? {
                return Ok(Rank(idx));
            }
        }
        Ok(Rank(self.snapshot_positions.len()))
    }

    /// Whether this change and all following ones are later than the whole copy. Another server may log independent
    /// transactions in a different order, so there all GTIDs of the newest snapshot must have been read.
    pub fn is_passed(&self, change: &ChangePosition<'_>) -> bool {
        self.newest().is_none_or(|newest| {
            if let Some(is_passed) = newest.precedes_by_position(change) {
                return is_passed;
            }
            match (&newest.location.gtid, &change.read.gtid) {
                (Some(GtidSet::MariaDb(seen)), Some(_)) => {
                    seen.iter().all(|gtid| self.has_read(gtid, change.read) == Ok(true))
                }
                (Some(seen), Some(read)) => read.contains_set(seen),
                // A reader without GTIDs has begun in the snapshots' files, and has followed a rotation out of them.
                (Some(_), None) | (None, Some(_) | None) => {
                    is_same(&newest.server, change.server)
                        && self
                            .snapshot_positions
                            .iter()
                            .all(|it| it.shares_binlog(change.server, &newest.location.position))
                }
            }
        })
    }

    /// Records in the MariaDB GTIDs of `start` which snapshot positions are still ahead, so that this survives a
    /// restart. `start` is where replication begins: the oldest snapshot position, or a location that includes all
    /// transactions before it.
    pub fn prepare_start(&self, start: &mut Location) {
        if let Some(GtidSet::MariaDb(set)) = &mut start.gtid {
            let sets = self.snapshot_positions.iter().filter_map(|it| it.location.mariadb_gtids());
            sets.flat_map(mariadb::Set::iter).for_each(|gtid| set.add_later(gtid));
        }
    }

    /// False when the snapshot contains the change.
    fn is_before(&self, snapshot: &SnapshotPosition, change: &ChangePosition<'_>) -> Result<bool, Unordered> {
        if let Some(is_before) = snapshot.precedes_by_position(change) {
            return Ok(is_before);
        }
        match (&snapshot.location.gtid, change.gtid) {
            (Some(GtidSet::MariaDb(seen)), Some(Gtid::MariaDb(gtid))) => match seen.last_in(gtid.domain) {
                None => Ok(true),
                Some(last) if last.server == gtid.server => Ok(gtid.sequence > last.sequence),
                Some(last) => self.has_read(last, change.read),
            },
            (Some(seen), Some(gtid)) => Ok(!seen.contains(gtid)),
            (Some(_), None) | (None, Some(_) | None) => Err(Unordered),
        }
    }

    /// Whether the transaction `gtid` was read. A location that a server has reported may lack its server ID; then
    /// it is only certain that replication began at the oldest snapshot position.
    fn has_read(&self, gtid: &mariadb::Gtid, read: &Location) -> Result<bool, Unordered> {
        let read = read.mariadb_gtids().ok_or(Unordered)?;
        let oldest = self.oldest().and_then(|oldest| oldest.location.mariadb_gtids());
        match read.has(gtid) {
            Some(is_read) => Ok(is_read),
            None if read.last_in(gtid.domain).is_none() => Ok(false),
            None if oldest.is_some_and(|oldest| oldest.contains(gtid)) => Ok(true),
            None => Err(Unordered),
        }
    }
}

#[cfg(test)]
mod tests;
