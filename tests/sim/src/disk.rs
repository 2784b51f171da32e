//! The simulated disk of one master: what was written, and which part of it is durable.
//!
//! A write is durable when a sync that began after it has ended. After a crash, a random prefix of
//! the other writes is kept: the system may already have written them in order. A batch is kept
//! completely or not at all, as in the log of RocksDB. A failed sync does not lose durable data,
//! but the state of the rest is unknown.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use dm_raft::types::{LogId, Vote};
use parking_lot::Mutex;

use crate::runtime;

/// One change to what the disk holds.
#[derive(Debug, Clone)]
pub enum Write {
    Entry {
        index: u64,
        bytes: Bytes,
    },
    /// Entries from this index on are gone.
    Truncate(u64),
    Purge(LogId),
    Vote(Vote),
    Committed(Option<LogId>),
}

/// What a process finds when it starts.
#[derive(Debug, Clone, Default)]
pub struct Image {
    pub entries: BTreeMap<u64, Bytes>,
    pub purged: Option<LogId>,
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    /// The newest snapshot file.
    pub snapshot: Option<Bytes>,
}

impl Image {
    fn apply(&mut self, write: Write) {
        match write {
            Write::Entry { index, bytes } => {
                self.entries.insert(index, bytes);
            }
            Write::Truncate(from) => drop(self.entries.split_off(&from)),
            Write::Purge(upto) => {
                self.entries = self.entries.split_off(&(upto.index + 1));
                self.purged = Some(upto);
            }
            Write::Vote(vote) => self.vote = Some(vote),
            Write::Committed(committed) => self.committed = committed,
        }
    }
}

/// A fault of a disk that lasts until the end of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// No sync ends.
    Hanging,
    /// Every sync fails, also after a restart.
    Failing,
    /// Only the reserve is free: writes succeed, but a leader refuses commands that add data.
    Full,
    /// It holds an older copy of its contents.
    Reverted,
}

/// Cheap to clone; all clones are one disk. Survives the process.
#[derive(Debug, Clone, Default)]
pub struct Disk(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    safe: Image,
    unsafe_batches: Vec<Vec<Write>>,
    /// Microseconds of one sync.
    latency: (u64, u64),
    fails: bool,
    defect: Option<Defect>,
}

impl State {
    fn fails(&self) -> bool {
        self.fails || self.defect == Some(Defect::Failing)
    }
}

impl Disk {
    pub fn new() -> Self {
        let disk = Self::default();
        disk.set_latency(200, 1500);
        disk
    }

    pub fn set_latency(&self, from_micros: u64, to_micros: u64) {
        self.0.lock().latency = (from_micros, to_micros);
    }

    /// From now on every sync fails; until the process is restarted on a disk that works again.
    pub fn set_failing(&self, fails: bool) {
        self.0.lock().fails = fails;
    }

    pub fn set_defect(&self, defect: Defect) {
        self.0.lock().defect = Some(defect);
    }

    pub fn has(&self, defect: Defect) -> bool {
        self.0.lock().defect == Some(defect)
    }

    /// Waits for the duration of `n_syncs`, which is for ever if the disk hangs.
    pub async fn wait(&self, n_syncs: u32) {
        runtime::sleep(self.latency() * n_syncs).await;
        if self.has(Defect::Hanging) {
            std::future::pending::<()>().await;
        }
    }

    /// How long the next sync takes.
    pub fn latency(&self) -> Duration {
        let (from, to) = self.0.lock().latency;
        Duration::from_micros(runtime::draw(|rng| rng.u64(from..=to)))
    }

    /// How long a sync takes at most.
    pub fn max_latency(&self) -> Duration {
        Duration::from_micros(self.0.lock().latency.1)
    }

    pub fn write(&self, batch: Vec<Write>) {
        self.0.lock().unsafe_batches.push(batch);
    }

    /// Everything written so far is safe. False: the sync failed.
    pub fn sync(&self) -> bool {
        let mut state = self.0.lock();
        if state.fails() {
            return false;
        }

        for write in std::mem::take(&mut state.unsafe_batches).into_iter().flatten() {
            state.safe.apply(write);
        }

        true
    }

    /// A file written aside, synced and renamed. False: that failed.
    pub fn put_snapshot(&self, bytes: Bytes) -> bool {
        let mut state = self.0.lock();
        if !state.fails() {
            state.safe.snapshot = Some(bytes);
        }
        !state.fails()
    }

    pub fn snapshot(&self) -> Option<Bytes> {
        self.0.lock().safe.snapshot.clone()
    }

    /// The power is gone. Says how many batches are lost.
    pub fn crash(&self) -> usize {
        let mut state = self.0.lock();
        let batches = std::mem::take(&mut state.unsafe_batches);
        let n_batches = batches.len();
        let kept = runtime::draw(|rng| rng.usize(..=n_batches));
        for write in batches.into_iter().take(kept).flatten() {
            state.safe.apply(write);
        }

        n_batches - kept
    }

    /// Only the process is gone: what the system was given is written.
    pub fn process_died(&self) {
        let mut state = self.0.lock();
        for write in std::mem::take(&mut state.unsafe_batches).into_iter().flatten() {
            state.safe.apply(write);
        }
    }

    /// Puts an earlier [`Disk::image`] back, while no process uses the disk.
    pub fn revert(&self, image: Image) {
        self.0.lock().safe = image;
        self.set_defect(Defect::Reverted);
    }

    /// What is safe.
    pub fn image(&self) -> Image {
        self.0.lock().safe.clone()
    }
}
