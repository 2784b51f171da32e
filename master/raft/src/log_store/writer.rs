//! The only thread that writes the Raft log and the vote to RocksDB. It takes all waiting jobs up
//! to a limit, writes them in one synced batch, and then answers each. So when a job is answered,
//! all earlier jobs are on disk. Recovery relies on the sync of every batch (see `wal`).
//!
//! After the first failed write every job gets an error and nothing is written any more. After a
//! failed sync nobody knows what is on disk, and a second try might report success although data is
//! missing.
//!
//! After each batch, the last index and vote also go to `AckedMark`, a separate file that reveals
//! at startup whether RocksDB lost acknowledged writes. The mark must never be ahead of the
//! database, so it is lowered before a truncation.

use std::{
    io,
    sync::{Arc, LazyLock, mpsc},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use bytes::Bytes;
use dm_state::master_health::WriteTimes;
use openraft::storage::IOFlushed;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use rocksdb::{DB, WriteBatch, WriteOptions};
use tokio::sync::oneshot;

use super::{
    acked::{AckedMark, MarkedVote},
    cache::Cache,
    database,
};
use crate::{
    keys,
    types::{LogId, TypeConfig, Vote},
    wire,
};

/// Jobs in one batch.
const MAX_JOBS: usize = 1024;
/// How long a write of the commit index, which nobody awaits, waits for another job to share its
/// sync. Otherwise a client that proposes one command after the other would wait for two syncs each
/// time: that of the previous commit index, and that of its own entry.
const LINGER: Duration = Duration::from_millis(20);
/// Durations from which percentiles are computed.
const MAX_SAMPLES: usize = 1024;

pub(crate) type WriteCallback = oneshot::Sender<io::Result<()>>;

pub(crate) enum WriteJob {
    Append {
        entries: Vec<(u64, Bytes)>,
        callback: IOFlushed<TypeConfig>,
    },
    /// Deletes entries of `[from, until)`.
    Truncate {
        from: u64,
        until: u64,
        done: WriteCallback,
    },
    /// Deletes the entries from `from` to `upto`.
    Purge {
        from: u64,
        upto: LogId,
    },
    PutMeta {
        key: Vec<u8>,
        value: Bytes,
        done: Option<WriteCallback>,
    },
    SaveVote {
        vote: Vote,
        done: WriteCallback,
    },
}

/// Numbers and latencies of synced batches since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteStats {
    pub n_batches: u64,
    pub n_entries: u64,
    /// Percentiles over the last 1024 batches; zero before the first.
    pub p50: Duration,
    pub p99: Duration,
    pub max: Duration,
}

#[derive(Default)]
struct WriteSamples {
    n_batches: u64,
    n_entries: u64,
    recent: Vec<Duration>,
    next: usize,
    times: WriteTimes,
}

impl WriteSamples {
    fn add(&mut self, took: Duration, n_entries: u64) {
        self.n_batches += 1;
        self.n_entries += n_entries;

        if self.recent.len() < MAX_SAMPLES {
            self.recent.push(took);
        } else {
            self.recent[self.next] = took;
            self.next = (self.next + 1) % MAX_SAMPLES;
        }
    }
}

/// Where batches are written. Tests use one that fails.
pub(crate) trait BatchWriter: Send {
    /// `Ok` means that the batch is on disk.
    fn write_synced(&mut self, database: &DB, batch: WriteBatch) -> io::Result<()>;
}

/// The database itself.
pub(crate) struct RocksDbDisk;

impl BatchWriter for RocksDbDisk {
    fn write_synced(&mut self, database: &DB, batch: WriteBatch) -> io::Result<()> {
        let mut options = WriteOptions::default();
        options.set_sync(true);
        database.write_opt(batch, &options).map_err(io::Error::other)
    }
}

pub(crate) struct LogWriter {
    jobs: Option<mpsc::Sender<WriteJob>>,
    thread: Option<JoinHandle<()>>,
    samples: Arc<Mutex<WriteSamples>>,
}

impl LogWriter {
    pub(crate) fn start(
        database: Arc<DB>,
        batch_writer: Box<dyn BatchWriter>,
        acked: AckedMark,
        cache: Arc<RwLock<Cache>>,
    ) -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel();
        let samples = Arc::new(Mutex::new(WriteSamples::default()));
        let mut state = WriterState {
            database,
            batch_writer,
            acked,
            cache,
            samples: Arc::clone(&samples),
            failed: None,
        };

        let thread = std::thread::Builder::new().name("raft-wal".to_owned()).spawn(move || {
            dm_runtime::threads::priority::raise();

            while let Some(batch) = next_batch(&queue) {
                state.samples.lock().times.on_start(now());
                state.write(batch);
                state.samples.lock().times.on_finish(now());
            }

            if let Err(error) = state.acked.sync() {
                tracing::warn!(%error, "cannot sync the mark of acknowledged entries");
            }
        })?;

        Ok(Self { jobs: Some(jobs), thread: Some(thread), samples })
    }

    /// Puts a job into the queue. The answer comes when it is on disk.
    pub(crate) fn send(&self, job: WriteJob) -> io::Result<()> {
        let jobs = self.jobs.as_ref().ok_or_else(stopped)?;
        jobs.send(job).map_err(|_| stopped())
    }

    /// The durations of the recent writes. Their timestamps are on the clock of [`now`].
    pub(crate) fn times(&self) -> WriteTimes {
        self.samples.lock().times
    }

    pub(crate) fn stats(&self) -> WriteStats {
        let samples = self.samples.lock();
        let mut sorted = samples.recent.clone();
        sorted.sort_unstable();

        let last_idx = sorted.len().saturating_sub(1);
        let percentile = |percent: usize| {
            let idx = (sorted.len() * percent / 100).min(last_idx);
            sorted.get(idx).copied().unwrap_or_default()
        };

        WriteStats {
            n_batches: samples.n_batches,
            n_entries: samples.n_entries,
            p50: percentile(50),
            p99: percentile(99),
            max: percentile(100),
        }
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the log writer panicked");
        }
    }
}

/// Waits for the jobs of the next batch. `None` when the store is closed and all are written.
fn next_batch(queue: &mpsc::Receiver<WriteJob>) -> Option<Vec<WriteJob>> {
    let mut batch = vec![queue.recv().ok()?];
    if matches!(batch[0], WriteJob::PutMeta { done: None, .. }) {
        batch.extend(queue.recv_timeout(LINGER));
    }

    batch.extend(queue.try_iter().take(MAX_JOBS - batch.len()));
    Some(batch)
}

/// The clock of [`LogWriter::times`].
pub(crate) fn now() -> Duration {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed()
}

pub(crate) fn stopped() -> io::Error {
    io::Error::other("the log writer has stopped")
}

struct WriterState {
    database: Arc<DB>,
    batch_writer: Box<dyn BatchWriter>,
    acked: AckedMark,
    cache: Arc<RwLock<Cache>>,
    samples: Arc<Mutex<WriteSamples>>,
    failed: Option<String>,
}

impl WriterState {
    fn write(&mut self, jobs: Vec<WriteJob>) {
        let result = match &self.failed {
            Some(reason) => Err(io::Error::other(reason.clone())),
            None => self.write_batch(&jobs),
        };
        if let Err(error) = &result
            && self.failed.is_none()
        {
            tracing::error!(%error, "a write to the log failed; this master stops");
            self.failed = Some(error.to_string());
        }

        for job in jobs {
            let answer = match &result {
                Ok(()) => Ok(()),
                Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
            };

            match job {
                WriteJob::Append { callback, .. } => callback.io_completed(answer),
                WriteJob::Truncate { done, .. }
                | WriteJob::SaveVote { done, .. }
                | WriteJob::PutMeta { done: Some(done), .. } => {
                    // Nobody waits for the answer any more: the node is shutting down.
                    let _ = done.send(answer);
                }
                WriteJob::Purge { .. } | WriteJob::PutMeta { done: None, .. } => {}
            }
        }
    }

    fn write_batch(&mut self, jobs: &[WriteJob]) -> io::Result<()> {
        let log = database::family(&self.database, keys::CF_LOG);
        let meta = database::family(&self.database, keys::CF_META);

        let mut batch = WriteBatch::default();
        let mut last = None;
        let mut vote = None;
        let mut n_entries = 0;
        for job in jobs {
            match job {
                WriteJob::Append { entries, .. } => {
                    for (index, bytes) in entries {
                        batch.put_cf(log, keys::entry(*index), bytes);
                        last = Some(*index);
                        n_entries += 1;
                    }
                }
                WriteJob::Truncate { from, until, .. } => {
                    let last_kept = from.saturating_sub(1);
                    self.acked.lower(last_kept)?;

                    if from < until {
                        batch.delete_range_cf(log, keys::entry(*from), keys::entry(*until));
                    }
                    last = last.map(|last: u64| last.min(last_kept));
                }
                WriteJob::Purge { from, upto } => {
                    batch.put_cf(meta, keys::PURGED, wire::log_id_to(upto).encode_to_vec());
                    if *from <= upto.index {
                        batch.delete_range_cf(log, keys::entry(*from), keys::entry(upto.index + 1));
                    }
                }
                WriteJob::PutMeta { key, value, .. } => batch.put_cf(meta, key, value),
                WriteJob::SaveVote { vote: saved, .. } => {
                    batch.put_cf(meta, keys::VOTE, wire::vote_to(saved).encode_to_vec());
                    vote = Some(*saved);
                }
            }
        }

        let started = Instant::now();
        self.batch_writer.write_synced(&self.database, batch)?;
        self.samples.lock().add(started.elapsed(), n_entries);

        if let Some(vote) = vote {
            tracing::info!(
                term = vote.leader_id.term,
                node = vote.leader_id.node_id,
                committed = vote.committed,
                "voted"
            );

            // Written before the answer, so that the mark has every vote that was given.
            self.acked.voted(to_marked_vote(&vote))?;
        }

        if let Some(last) = last {
            self.acked.raise(last)?;
            self.cache.write().flushed(last);
        }

        Ok(())
    }
}

pub(crate) fn to_marked_vote(vote: &Vote) -> MarkedVote {
    MarkedVote {
        term: vote.leader_id.term,
        node: vote.leader_id.node_id,
        committed: vote.committed,
    }
}
