//! What the writer, the readers and the purge of one relay log share.
//!
//! A `Chunk` is a series of complete events of one file.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use dm_config::{SourceConfig, db::DbConfig, storage::Address};
use dm_model::{BinlogPosition, Location, error::Report};
use prometheus_client::metrics::{
    counter::Counter,
    histogram::{Histogram, exponential_buckets},
};
use tokio::sync::{Mutex, watch};

use crate::{
    needs::Consumer,
    rules::{catalog::Catalog, mirror::Chunk},
    store::{Space, Store},
};

/// Readers stop waiting for a writer that has received neither an event nor a heartbeat for this
/// long.
pub(crate) const STALL: Duration = Duration::from_secs(5);
/// Readers wait for a writer that is at most this far behind them.
const NEAR_BYTES: u64 = 1 << 20;

/// The desired state of an enabled relay log. Any change restarts its writer.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    pub source: SourceConfig,
    /// With the decrypted password.
    pub db: DbConfig,
    /// The relay log is in a folder below it, named after the source.
    pub address: Address,
    pub is_paused: bool,
    /// Identifies the operator's last command.
    pub revision: u64,
}

/// The state of a relay log, for `query-status` and metrics.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// Of the settings that have taken effect or failed; 0 while the writer starts.
    pub revision: u64,
    pub is_paused: bool,
    /// Why the writer is waiting for its next attempt.
    pub error: Option<Report>,
    /// The path or URL, without credentials.
    pub storage: String,
    /// The subdirectory that is being written.
    pub subdir: String,
    /// The first file from which the relay log has no gap.
    pub oldest_file: String,
    /// Everything before it is durable.
    pub stored: Location,
    /// Empty while the source does not answer.
    pub source_end: Location,
    /// The writer has received everything before `source_end`.
    pub is_caught_up: bool,
    pub size_bytes: u64,
    pub space: Option<Space>,
}

/// Counts since the worker's start. Durations are in seconds, sizes in bytes.
#[derive(Debug)]
pub struct Counters {
    pub corruptions: Counter,
    pub read_errors: Counter,
    pub write_errors: Counter,
    pub transient_exits: Counter,
    pub permanent_exits: Counter,
    pub write_size: Histogram,
    pub write_duration: Histogram,
    pub read_duration: Histogram,
    pub transform_duration: Histogram,
}

impl Default for Counters {
    fn default() -> Self {
        let durations = || Histogram::new(exponential_buckets(0.000_005, 2.0, 25));
        Self {
            corruptions: Counter::default(),
            read_errors: Counter::default(),
            write_errors: Counter::default(),
            transient_exits: Counter::default(),
            permanent_exits: Counter::default(),
            write_size: Histogram::new(exponential_buckets(16.0, 2.0, 20)),
            write_duration: durations(),
            read_duration: durations(),
            transform_duration: durations(),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub(crate) desired: watch::Sender<Option<Arc<Settings>>>,
    /// The tasks that read this source. The purge keeps the files that they need.
    pub(crate) consumers: watch::Sender<Vec<Consumer>>,
    pub(crate) state: watch::Sender<State>,
    /// Held while the catalog is loaded, or a purge removes a file from it.
    pub(crate) maintenance: Mutex<()>,
    /// Held during a whole purge. It is taken before `maintenance`.
    pub(crate) purging: Mutex<()>,
    pub(crate) counters: Counters,
}

impl Shared {
    /// Changes the state without waking the readers.
    pub(crate) fn update(&self, change: impl FnOnce(&mut State)) {
        self.state.send_if_modified(|state| {
            change(state);
            false
        });
    }
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// The settings under which the catalog was loaded, or failed to load.
    pub(crate) settings: Option<Arc<Settings>>,
    /// `None` unless the catalog is loaded.
    pub(crate) store: Option<Store>,
    pub(crate) catalog: Catalog,
    /// The events of the last subdirectory that are not stored yet.
    pub(crate) tail: VecDeque<Chunk>,
    /// When the writer last received something; `None` while it is not connected.
    pub(crate) heard_at: Option<Instant>,
    pub(crate) n_heartbeats: u64,
    pub(crate) error: Option<Report>,
    pub(crate) source_end: Location,
    pub(crate) space: Option<Space>,
}

impl State {
    pub(crate) fn is_writing(&self) -> bool {
        self.error.is_none() && self.heard_at.is_some_and(|at| at.elapsed() < STALL)
    }

    /// Whether the writer is about to receive the event at this position, once the source has
    /// logged it.
    pub(crate) fn expects(&self, server: &str, at: &BinlogPosition) -> bool {
        let Some(last) = self.catalog.subdirs.last() else { return false };
        let end = last.file(&at.file).map_or(0, |file| file.end);
        self.is_writing()
            && last.meta.server == server
            && last.end.position.file == at.file
            && at.offset <= end + NEAR_BYTES
    }

    /// The received but unstored bytes from `at` to the end of their chunk, if there are any.
    pub(crate) fn in_tail(&self, server: &str, at: &BinlogPosition) -> Option<Bytes> {
        self.catalog.subdirs.last().filter(|last| last.meta.server == server)?;

        let search = || {
            self.tail
                .get(self.tail.partition_point(|chunk| chunk.start <= *at).checked_sub(1)?)?
                .bytes_from(at)
        };

        let newest = self.tail.back()?;
        let is_newest = newest.start.file == at.file && newest.start.offset <= at.offset;
        if is_newest { newest.bytes_from(at) } else { search() }
    }

    pub(crate) fn status(&self, settings: &Settings) -> Status {
        // A new storage may take long to answer. Until then, the catalog is that of the previous
        // one.
        if self.settings.as_ref().is_some_and(|loaded| loaded.address != settings.address) {
            return Self::default().status(settings);
        }

        // The revision is reported only once the writer has paused, failed or received something.
        let has_effect = settings.is_paused || self.error.is_some() || self.heard_at.is_some();
        let revision = self.settings.as_ref().map_or(0, |it| it.revision);
        let mut status = Status {
            revision: if has_effect { revision } else { 0 },
            is_paused: settings.is_paused,
            error: self.error.clone(),
            storage: self
                .store
                .as_ref()
                .map_or_else(|| settings.address.to_string(), |store| store.describe("")),
            source_end: self.source_end.clone(),
            size_bytes: self.catalog.files().map(|(_, file)| file.end).sum(),
            space: self.space,
            ..Status::default()
        };

        if let Some(last) = self.catalog.subdirs.last() {
            (status.subdir, status.stored) = (last.name.clone(), last.meta.stored.clone());
            status.oldest_file =
                last.files.first().map(|file| file.name.clone()).unwrap_or_default();
            status.is_caught_up = self.error.is_none()
                && !self.source_end.is_empty()
                && last.end.position.has_reached(&self.source_end.position);
        }

        status
    }
}
