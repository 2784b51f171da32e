//! Implements openraft's log storage: the entries, the vote and the commit index of one node, in
//! RocksDB.
//!
//! Owns the database, its only writer thread (`writer`), the cache from which entries are read
//! (`cache`), and a file that says how far entries were acknowledged (`acked`). Votes, entries and
//! commit indexes pass through one queue into one write-ahead log, so they are on disk in the order
//! in which Raft asked for them. Commands are not interpreted here.
//!
//! A failed write is final: the writer stops, every later request gets an error, Raft stops, and
//! the process ends.
//!
//! Each store has a random UUID, and records the UUID with which it first saw each peer. A peer
//! that later shows another one has lost its disk, and with it its votes.

pub(crate) mod acked;
pub(crate) mod cache;
pub(crate) mod database;
#[cfg(test)]
mod tests;
mod torn_write;
mod wal;
pub(crate) mod writer;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    os::unix::fs::DirBuilderExt,
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use dm_proto::raftlog as pb;
use dm_state::master_health::{Health, WriteTimes};
use futures::{Stream, TryStreamExt, stream};
use openraft::{
    RaftLogReader,
    alias::InstantOf,
    storage::{IOFlushed, LogState, RaftLogStorage},
    type_config::TypeConfigExt,
};
use parking_lot::{Mutex, RwLock};
use prost::Message;

use self::{
    cache::Cache,
    writer::{BatchWriter, LogWriter, WriteJob, WriteStats},
};
use crate::{
    entry_codec,
    error::{Corrupt, Error},
    keys,
    pre_vote_delay::PreVoteDelay,
    types::{LogEntry, LogId, TypeConfig, Vote},
    wire,
};

/// The version of the store's layout. It is part of the identity, which is read before anything
/// else.
pub(crate) const FORMAT: u32 = 1;
/// Bytes of encoded entries that are kept in memory. Entries that are not on disk yet come on top.
pub(crate) const CACHE_BYTES: usize = 8 * 1024 * 1024;
/// The most bytes of entries that are read at once, for a follower or for the state machine. At
/// least one entry is always read.
const READ_BYTES: usize = 4 * 1024 * 1024;

/// The identity of a store, a master's Raft data on disk. Its UUID is random, so a master that lost
/// its disk has a different store. The identity is created once, and verified at every start and in
/// every message between masters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreIdentity {
    pub cluster_id: String,
    pub node_id: u64,
    pub store_uuid: String,
}

/// The log store of one node. Cheap to clone; all clones are the same store. It is closed by
/// [`LogStore::close`], or with the last clone.
#[derive(Clone)]
pub struct LogStore {
    shared: Arc<Shared>,
}

struct Shared {
    /// `None` once closed.
    open: RwLock<Option<OpenStore>>,
    cache: Arc<RwLock<Cache>>,
    summary: Mutex<LogSummary>,
    pre_vote_delay: Mutex<PreVoteDelay<InstantOf<TypeConfig>>>,
}

struct OpenStore {
    database: Arc<rocksdb::DB>,
    writer: LogWriter,
}

/// What the store answers without reading the disk. `last` and `purged` include what is still in
/// the queue.
#[derive(Debug, Default)]
struct LogSummary {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    last: Option<LogId>,
    identity: Option<StoreIdentity>,
    peers: BTreeMap<u64, String>,
}

impl LogStore {
    /// Opens or creates the store in `directory` and verifies every entry.
    ///
    /// Refuses a damaged or missing entry, and a log or a vote that is older than what was
    /// acknowledged ([`Error::LostTail`], [`Error::LostVote`]).
    pub fn open(directory: &Path) -> Result<Self, Error> {
        Self::open_on(directory, Box::new(writer::RocksDbDisk), CACHE_BYTES)
    }

    /// As [`LogStore::open`], but writes go through `batch_writer`, and `cache_bytes` of entries
    /// are kept in memory.
    pub(crate) fn open_on(
        directory: &Path,
        batch_writer: Box<dyn BatchWriter>,
        cache_bytes: usize,
    ) -> Result<Self, Error> {
        create_private_directory(directory)
            .map_err(|source| Error::Directory { path: directory.to_owned(), source })?;

        let database = Arc::new(database::open(&directory.join("db"))?);
        let mut summary = read_summary(&database)?;
        let cache = read_log(&database, &mut summary, Cache::new(cache_bytes))?;

        let acked = acked::AckedMark::open(&directory.join("acked")).map_err(Error::ReadLog)?;
        let last = summary.last.map_or(0, |id| id.index);
        if acked.index() > last {
            return Err(Error::LostTail { last, acknowledged: acked.index() });
        }

        let vote = summary.vote.as_ref().map(writer::to_marked_vote).unwrap_or_default();
        if acked.vote() > vote {
            return Err(Error::LostVote { term: vote.term, acknowledged: acked.vote().term });
        }

        tracing::info!(
            term = vote.term,
            node = vote.node,
            committed = vote.committed,
            last,
            purged = summary.purged.map_or(0, |id| id.index),
            acknowledged = acked.index(),
            "store opened"
        );

        let cache = Arc::new(RwLock::new(cache));
        let writer =
            LogWriter::start(Arc::clone(&database), batch_writer, acked, Arc::clone(&cache))
                .map_err(Error::Write)?;
        let shared = Shared {
            open: RwLock::new(Some(OpenStore { database, writer })),
            cache,
            summary: Mutex::new(summary),
            pre_vote_delay: Mutex::default(),
        };

        Ok(Self { shared: Arc::new(shared) })
    }

    /// Writes what is in the queue and closes the database, also when there are other clones. Every
    /// later request fails. Blocks.
    pub fn close(&self) {
        drop(self.shared.open.write().take());
    }

    fn send(&self, job: WriteJob) -> io::Result<()> {
        let open = self.shared.open.read();
        let store = open.as_ref().ok_or_else(writer::stopped)?;
        store.writer.send(job)
    }

    fn database(&self) -> io::Result<Arc<rocksdb::DB>> {
        let open = self.shared.open.read();
        let store = open.as_ref().ok_or_else(writer::stopped)?;
        Ok(Arc::clone(&store.database))
    }

    /// To which cluster and node the store belongs; `None` for a new one.
    pub fn identity(&self) -> Option<StoreIdentity> {
        self.shared.summary.lock().identity.clone()
    }

    /// The oldest entry in memory. Entries before it are on disk only, or deleted.
    pub(crate) fn first_in_memory(&self) -> Option<u64> {
        self.shared.cache.read().first_from(0)
    }

    /// Whether there was a vote or an entry.
    pub fn has_log(&self) -> bool {
        let summary = self.shared.summary.lock();
        summary.vote.is_some() || summary.last.is_some()
    }

    /// Assigns the store to a node of a cluster. It is on disk when this returns.
    pub async fn set_identity(&self, identity: StoreIdentity) -> Result<(), Error> {
        let message = pb::StoreIdentity {
            format: FORMAT,
            cluster_id: identity.cluster_id.clone(),
            node_id: identity.node_id,
            store_uuid: identity.store_uuid.clone(),
        };
        let value = Bytes::from(message.encode_to_vec());

        self.put_meta(keys::IDENTITY.to_vec(), value).await.map_err(Error::Write)?;
        self.shared.summary.lock().identity = Some(identity);

        Ok(())
    }

    /// The last entry that was removed because a snapshot covers it.
    pub fn purged(&self) -> Option<LogId> {
        self.shared.summary.lock().purged
    }

    /// The store with which a peer was first seen.
    pub fn peer_store(&self, node: u64) -> Option<String> {
        self.shared.summary.lock().peers.get(&node).cloned()
    }

    /// Remembers the store of a peer that was not seen before, on disk. Returns the known store,
    /// which is another one when two stores use the same node id.
    pub async fn remember_peer(&self, node: u64, store_uuid: &str) -> Result<String, Error> {
        if let Some(known) = self.peer_store(node) {
            return Ok(known);
        }

        let value = Bytes::copy_from_slice(store_uuid.as_bytes());
        self.put_meta(keys::peer(node), value).await.map_err(Error::Write)?;

        let mut summary = self.shared.summary.lock();
        let known = summary.peers.entry(node).or_insert_with(|| store_uuid.to_owned());
        Ok(known.clone())
    }

    /// Records on disk that the log lacks entries that this master has acknowledged. Only the
    /// present leader can detect that, so without this record the master would vote again after a
    /// restart.
    pub(crate) async fn mark_reverted(&self) -> io::Result<()> {
        self.put_meta(keys::REVERTED.to_vec(), Bytes::from_static(b"1")).await
    }

    /// Whether [`LogStore::mark_reverted`] was ever called. Blocks.
    pub(crate) fn is_marked_reverted(&self) -> Result<bool, Error> {
        let database = self.database().map_err(Error::ReadLog)?;
        Ok(database::get_meta(&database, keys::REVERTED)?.is_some())
    }

    /// The number of writes, and the latency of synced writes.
    pub fn stats(&self) -> WriteStats {
        let open = self.shared.open.read();
        open.as_ref().map(|open| open.writer.stats()).unwrap_or_default()
    }

    /// Whether the recent synced writes were fast or slow, or one of them hangs. Does not wait for
    /// the disk.
    pub(crate) fn health(&self) -> Health {
        self.write_times().health(writer::now())
    }

    /// Makes a small synced write unless there was a recent one, so that [`LogStore::health`] stays
    /// current while Raft writes nothing.
    pub(crate) async fn probe_if_idle(&self) -> io::Result<()> {
        if !self.write_times().needs_probe(writer::now()) {
            return Ok(());
        }
        self.put_meta(keys::PROBE.to_vec(), Bytes::new()).await
    }

    fn write_times(&self) -> WriteTimes {
        let open = self.shared.open.read();
        open.as_ref().map(|open| open.writer.times()).unwrap_or_default()
    }

    /// See [`PreVoteDelay::allows_pre_vote`].
    pub(crate) fn allows_pre_vote(&self) -> bool {
        self.shared.pre_vote_delay.lock().allows_pre_vote(TypeConfig::now())
    }

    async fn put_meta(&self, key: Vec<u8>, value: Bytes) -> io::Result<()> {
        let (done, waiter) = tokio::sync::oneshot::channel();
        self.send(WriteJob::PutMeta { key, value, done: Some(done) })?;
        waiter.await.map_err(|_| writer::stopped())?
    }

    /// The entries of `[start, end)`, from memory where possible. At most `max_bytes`, but always
    /// the first entry.
    async fn entries(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        let (start, end) = {
            let summary = self.shared.summary.lock();
            let first = summary.purged.map_or(0, |id| id.index + 1);
            let after_last = summary.last.map_or(0, |id| id.index + 1);
            (start.max(first), end.min(after_last))
        };
        if start >= end {
            return Ok(Vec::new());
        }

        // Each iteration reads one run of entries, from the cache or from disk. A limited read ends
        // after its first run, because `max_bytes` is counted for each run separately.
        let is_limited = max_bytes < usize::MAX;
        let mut found = Vec::new();
        let mut next = start;
        while next < end {
            let on_disk_until = {
                let cache = self.shared.cache.read();
                let cached = cache.run(next, end, max_bytes);
                if let Some(last) = cached.last() {
                    next = last.log_id.index + 1;
                    found.extend(cached);
                    if is_limited {
                        break;
                    }
                    continue;
                }

                cache.first_from(next).map_or(end, |first| first.min(end))
            };

            let database = self.database()?;
            let read = move || database::read_entries(&database, next, on_disk_until, max_bytes);
            let stored = tokio::task::spawn_blocking(read).await.map_err(io::Error::other)??;

            // If the disk has none of these entries, they were purged in the meantime.
            next = stored.last().map_or(on_disk_until, |last| last.log_id.index + 1);
            found.extend(stored);
            if is_limited && !found.is_empty() {
                break;
            }
        }

        Ok(found)
    }
}

/// The identity of the store in `directory`, which no process may have open; `None` when there is
/// none.
pub(crate) fn read_identity(directory: &Path) -> Result<Option<StoreIdentity>, Error> {
    let path = directory.join("db");
    if path.exists() { identity_in(&database::open(&path)?) } else { Ok(None) }
}

fn identity_in(database: &rocksdb::DB) -> Result<Option<StoreIdentity>, Error> {
    let Some(bytes) = database::get_meta(database, keys::IDENTITY)? else { return Ok(None) };

    let identity = pb::StoreIdentity::decode(&*bytes).map_err(damaged("identity"))?;
    if identity.format != FORMAT {
        let source = Corrupt::Version(u8::try_from(identity.format).unwrap_or(u8::MAX));
        return Err(Error::IncompatibleStore(source));
    }

    Ok(Some(StoreIdentity {
        cluster_id: identity.cluster_id,
        node_id: identity.node_id,
        store_uuid: identity.store_uuid,
    }))
}

fn damaged(what: &'static str) -> impl Fn(prost::DecodeError) -> Error {
    move |source| Error::Damaged { what, source: source.into() }
}

fn read_summary(database: &rocksdb::DB) -> Result<LogSummary, Error> {
    let mut summary = LogSummary { identity: identity_in(database)?, ..LogSummary::default() };

    if let Some(bytes) = database::get_meta(database, keys::VOTE)? {
        let vote = pb::Vote::decode(&*bytes).map_err(damaged("vote"))?;
        summary.vote = Some(wire::vote_of(&vote));
    }

    if let Some(bytes) = database::get_meta(database, keys::COMMITTED)? {
        let committed = pb::LogId::decode(&*bytes).map_err(damaged("commit index"))?;
        summary.committed = Some(wire::log_id_of(&committed));
    }

    if let Some(bytes) = database::get_meta(database, keys::PURGED)? {
        let purged = pb::LogId::decode(&*bytes).map_err(damaged("purge index"))?;
        summary.purged = Some(wire::log_id_of(&purged));
    }

    summary.peers = database::read_peers(database)?;
    summary.last = summary.purged;

    Ok(summary)
}

/// Creates a directory and its missing parents with mode 0700: the log and the snapshots hold
/// database passwords.
pub(crate) fn create_private_directory(directory: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Reads and verifies the whole log. The cache gets the newest entries, as many as fit.
fn read_log(
    database: &rocksdb::DB,
    summary: &mut LogSummary,
    mut cache: Cache,
) -> Result<Cache, Error> {
    let mut expected = summary.purged.map_or(0, |id| id.index + 1);
    database::for_each_entry(database, expected, |index, bytes| {
        if index != expected {
            return Err(Error::Hole { expected, found: index });
        }

        let entry = entry_codec::decode(&bytes)
            .map_err(|source| Error::DamagedEntry { index, source }.or_incompatible())?;
        if entry.log_id.index != index {
            return Err(Error::DamagedEntry { index, source: Corrupt::Missing("own index") });
        }

        summary.last = Some(entry.log_id);
        cache.load(entry, bytes.len());
        expected += 1;

        Ok(())
    })?;

    Ok(cache)
}

/// The first index of a range, and the index after its last one.
pub fn bounds(range: impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };

    (start, end.max(start))
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<LogEntry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + openraft::OptionalSend,
    {
        let (start, end) = bounds(range);
        self.entries(start, end, usize::MAX).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.summary.lock().vote)
    }

    /// Entries are read when they are needed: after a pause the whole log may have to be applied.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<LogEntry, io::Error>> + openraft::OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + openraft::OptionalSend,
    {
        let (start, end) = bounds(range);
        let store = self.clone();

        let parts = stream::try_unfold(start, move |next| {
            let store = store.clone();
            async move {
                let part = store.entries(next, end, READ_BYTES).await?;
                let next = part.last().map(|last| last.log_id.index + 1);
                let entries = stream::iter(part.into_iter().map(Ok));
                Ok::<_, io::Error>(next.map(|next| (entries, next)))
            }
        });

        parts.try_flatten()
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<LogEntry>, io::Error> {
        self.entries(start, end, READ_BYTES).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let summary = self.shared.summary.lock();
        Ok(LogState { last_purged_log_id: summary.purged, last_log_id: summary.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let started = TypeConfig::now();
        let (done, waiter) = tokio::sync::oneshot::channel();
        self.send(WriteJob::SaveVote { vote: *vote, done })?;
        waiter.await.map_err(|_| writer::stopped())??;

        self.shared.summary.lock().vote = Some(*vote);
        self.shared.pre_vote_delay.lock().on_vote_saved(vote, started, TypeConfig::now());

        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let value = committed.map(|id| wire::log_id_to(&id).encode_to_vec()).unwrap_or_default();
        self.shared.summary.lock().committed = committed;
        self.shared.pre_vote_delay.lock().on_commit(committed);

        self.send(WriteJob::PutMeta {
            key: keys::COMMITTED.to_vec(),
            value: value.into(),
            done: None,
        })
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.summary.lock().committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + openraft::OptionalSend,
        I::IntoIter: openraft::OptionalSend,
    {
        let mut encoded = Vec::new();
        let mut last = None;
        {
            let mut cache = self.shared.cache.write();
            for entry in entries {
                let bytes = entry_codec::encode(&entry);
                let id = entry.log_id;
                cache.insert(entry, bytes.len());
                encoded.push((id.index, bytes));
                last = Some(id);
            }
        }

        if last.is_some() {
            self.shared.summary.lock().last = last;
        }

        self.send(WriteJob::Append { entries: encoded, callback })
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        if last_log_id >= self.shared.summary.lock().last {
            return Ok(());
        }

        let from = last_log_id.map_or(0, |id| id.index + 1);
        let until = {
            let mut summary = self.shared.summary.lock();
            let until = summary.last.map_or(0, |id| id.index + 1);
            summary.last = last_log_id.or(summary.purged);
            until
        };
        self.shared.cache.write().truncate(from);

        let (done, waiter) = tokio::sync::oneshot::channel();
        self.send(WriteJob::Truncate { from, until, done })?;
        waiter.await.map_err(|_| writer::stopped())?
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let from = {
            let mut summary = self.shared.summary.lock();
            let from = summary.purged.map_or(0, |id| id.index + 1);
            summary.purged = Some(log_id);
            if summary.last < Some(log_id) {
                summary.last = Some(log_id);
            }
            from
        };
        self.shared.cache.write().purge(log_id.index);

        self.send(WriteJob::Purge { from, upto: log_id })
    }
}
