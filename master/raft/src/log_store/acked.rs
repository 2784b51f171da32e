//! Records the last acknowledged Raft log index and the last vote in a file beside RocksDB. At
//! startup the log store compares the two, and refuses to open if RocksDB is behind: a node that
//! forgot what it acknowledged must not vote.
//!
//! If a damaged disk has lost the end of the write-ahead log, RocksDB opens as if nothing had
//! happened. This file shows the loss. It has an index and a vote that were on disk before they
//! were written here; so it may have less than what was acknowledged, but never more. It is synced
//! now and then and not with every write. Before the log is cut, the index is lowered and synced.
//!
//! There are two slots with a checksum each. They are written in turn, so an interrupted write
//! leaves the other one.

use std::{
    fs::{File, OpenOptions},
    io,
    ops::Range,
    os::unix::fs::FileExt,
    path::Path,
};

const SLOT: usize = 48;
/// Bytes of a slot that its checksum covers.
const CHECKED: usize = SLOT - 4;
/// Writes between two syncs of the file.
const SYNC_EVERY: u32 = 256;

/// A vote as this file has it. Votes are ordered as the fields are. `committed` means that a
/// majority granted the vote. In openraft a term can have several leaders, one after the other, so
/// a vote for a greater node replaces a committed one for a smaller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct MarkedVote {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) committed: bool,
}

pub(crate) struct AckedMark {
    file: File,
    /// Counts the writes. It selects the slot to write, and identifies the newer slot at startup.
    serial: u64,
    index: u64,
    vote: MarkedVote,
    unsynced: u32,
}

impl AckedMark {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;

        let mut bytes = [0u8; 2 * SLOT];
        let mut n_read = 0;
        while n_read < bytes.len() {
            match file.read_at(&mut bytes[n_read..], n_read as u64)? {
                0 => break,
                n => n_read += n,
            }
        }

        let newest = bytes.as_chunks().0.iter().filter_map(read_slot).max();
        let (serial, index, vote) = newest.unwrap_or_default();

        Ok(Self { file, serial, index, vote, unsynced: 0 })
    }

    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    /// The last vote that was on disk; the default before the first.
    pub(crate) fn vote(&self) -> MarkedVote {
        self.vote
    }

    /// This vote is on disk.
    pub(crate) fn voted(&mut self, vote: MarkedVote) -> io::Result<()> {
        if vote <= self.vote {
            return Ok(());
        }

        self.vote = vote;
        self.write(self.index)
    }

    /// Entries up to `index` are on disk.
    pub(crate) fn raise(&mut self, index: u64) -> io::Result<()> {
        if index <= self.index {
            return Ok(());
        }

        self.write(index)?;

        self.unsynced += 1;
        if self.unsynced >= SYNC_EVERY {
            self.sync()?;
        }

        Ok(())
    }

    /// Entries above `index` will be removed. Synced on return.
    pub(crate) fn lower(&mut self, index: u64) -> io::Result<()> {
        if index >= self.index {
            return Ok(());
        }

        // Both slots are written, so that the older value cannot come back.
        self.write(index)?;
        self.write(index)?;
        self.sync()
    }

    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.unsynced = 0;
        self.file.sync_data()
    }

    fn write(&mut self, index: u64) -> io::Result<()> {
        self.serial += 1;
        self.index = index;

        let mut slot = [0u8; SLOT];
        slot[..8].copy_from_slice(&self.serial.to_le_bytes());
        slot[8..16].copy_from_slice(&index.to_le_bytes());
        slot[16..24].copy_from_slice(&self.vote.term.to_le_bytes());
        slot[24..32].copy_from_slice(&self.vote.node.to_le_bytes());
        slot[32] = self.vote.committed.into();

        let crc = crc32fast::hash(&slot[..CHECKED]);
        slot[CHECKED..].copy_from_slice(&crc.to_le_bytes());

        let offset = (self.serial % 2) * SLOT as u64;
        self.file.write_all_at(&slot, offset)
    }
}

/// The serial number, the index and the vote in a slot. `None` if the slot is damaged or was never
/// written.
fn read_slot(slot: &[u8; SLOT]) -> Option<(u64, u64, MarkedVote)> {
    let number = |range: Range<usize>| slot[range].try_into().ok().map(u64::from_le_bytes);

    let serial = number(0..8)?;
    let index = number(8..16)?;
    let term = number(16..24)?;
    let node = number(24..32)?;
    let vote = MarkedVote { term, node, committed: slot[32] != 0 };

    let crc = u32::from_le_bytes(slot[CHECKED..].try_into().ok()?);
    let is_valid = crc == crc32fast::hash(&slot[..CHECKED]) && serial > 0;
    is_valid.then_some((serial, index, vote))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_whole_slot_counts() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("acked");
        let mut mark = AckedMark::open(&path).unwrap();
        assert_eq!(mark.index(), 0);
        mark.raise(7).unwrap();
        mark.raise(9).unwrap();
        mark.raise(8).unwrap();
        assert_eq!(AckedMark::open(&path).unwrap().index(), 9);

        let mut bytes = std::fs::read(&path).unwrap();
        bytes[3] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(AckedMark::open(&path).unwrap().index(), 7);

        let mut mark = AckedMark::open(&path).unwrap();
        mark.lower(2).unwrap();
        assert_eq!(AckedMark::open(&path).unwrap().index(), 2);

        let vote = MarkedVote { term: 3, node: 9, committed: false };
        mark.voted(MarkedVote { term: 3, node: 2, committed: true }).unwrap();
        mark.voted(vote).unwrap();
        mark.voted(MarkedVote { term: 3, node: 8, committed: true }).unwrap();
        mark.raise(5).unwrap();
        let mark = AckedMark::open(&path).unwrap();
        assert_eq!((mark.index(), mark.vote()), (5, vote));
    }
}
