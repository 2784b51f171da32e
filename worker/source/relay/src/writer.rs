//! Copies the source's binlog into the relay store.
//!
//! Received events go to the shared tail, where readers get them at once. They are stored
//! concurrently, so the latency of the disk or bucket is not part of a task's lag. If the process
//! dies, its successor fetches them again.
//!
//! The catalog lists the subdirectories and files, including the part that is still in the tail.

mod batching;
mod start;

use std::time::{Instant, SystemTime};

use tokio::{sync::watch, time::timeout};
use tracing::info;

use self::batching::Batching;
use crate::{
    error::{Error, Result},
    rules::{
        events::Tracker,
        layout::{META, Meta, start_of},
    },
    state::{Settings, Shared, State},
    store::Store,
    upstream::{BinlogDump, Upstream},
};

/// A tail of this size is stored without waiting for the flush interval.
const FLUSH_BYTES: usize = 4 << 20;
/// The writer stops receiving while the tail has this size.
const MAX_TAIL_BYTES: usize = 16 << 20;

/// Runs until it fails or is dropped. The caller should [`flush`] afterwards.
pub(crate) async fn run(shared: &Shared, settings: &Settings, store: &Store) -> Result<!> {
    let upstream = Upstream::inspect(&settings.db).await?;
    let tracker = Box::pin(start::find(shared, settings, store, &upstream)).await?;
    let pull = upstream.pull(&tracker.end().position).await?;
    info!(position = %tracker.end().position, "writing the relay log");

    let tail_bytes = watch::Sender::new(0);
    tokio::select! {
        failed = receive(shared, pull, tracker, &tail_bytes) => failed,
        failed = keep_flushing(shared, store, &tail_bytes) => failed,
    }
}

async fn receive(
    shared: &Shared,
    mut pull: BinlogDump,
    mut tracker: Tracker,
    tail_bytes: &watch::Sender<usize>,
) -> Result<!> {
    let mut size = tail_bytes.subscribe();
    let mut batching = Batching::new();
    loop {
        drop(size.wait_for(|size| *size < MAX_TAIL_BYTES).await);
        let began = Instant::now();
        let Some(chunk) = batching.receive(&mut pull).await? else {
            shared.state.send_modify(on_heartbeat);
            continue;
        };

        let now = Instant::now();
        let n_bytes = chunk.bytes.len();
        tracker.pass_all(&chunk.bytes)?;

        // Positions with different base names cannot be compared. The writer then ends, and its
        // next attempt begins a new subdirectory.
        let is_renamed = chunk.start.try_cmp(&tracker.end().position).is_none();
        shared.counters.read_duration.observe((now - began).as_secs_f64());
        shared.counters.transform_duration.observe(now.elapsed().as_secs_f64());
        shared.state.send_modify(|state| {
            if let Some(last) = state.catalog.subdirs.last_mut() {
                last.extend(&chunk.start.file, chunk.end(), SystemTime::now());
                last.end.clone_from(tracker.end());
            }
            state.tail.push_back(chunk);
            state.heard_at = Some(now);
        });

        if is_renamed {
            return Err(Error::Interrupted("the source's binlog continues with another base name"));
        }

        // `keep_flushing` is woken only when the tail is large enough for an early flush.
        tail_bytes.send_if_modified(|size| {
            *size += n_bytes;
            *size >= FLUSH_BYTES
        });
    }
}

fn on_heartbeat(state: &mut State) {
    state.heard_at = Some(Instant::now());
    state.n_heartbeats += 1;

    // The last error may have come from the store, so with unstored events only a flush clears it.
    if state.tail.is_empty() {
        state.error = None;
    }
}

async fn keep_flushing(
    shared: &Shared,
    store: &Store,
    tail_bytes: &watch::Sender<usize>,
) -> Result<!> {
    let mut size = tail_bytes.subscribe();
    loop {
        drop(timeout(store.flush_interval(), size.wait_for(|size| *size >= FLUSH_BYTES)).await);
        let n_bytes = flush(shared, store).await?;
        if n_bytes > 0 {
            shared.update(|state| state.error = None);
            tail_bytes.send_modify(|size| *size -= n_bytes);
        }
    }
}

/// Stores the tail and then `relay.meta`, and returns the tail's size. Cancel safe: the tail is
/// kept until then.
pub(crate) async fn flush(shared: &Shared, store: &Store) -> Result<usize> {
    let (chunks, subdir, meta) = {
        let state = shared.state.borrow();
        if state.tail.is_empty() {
            return Ok(0);
        }
        let Some(last) = state.catalog.subdirs.last() else {
            return Ok(0);
        };

        (
            Vec::from(state.tail.clone()),
            last.name.clone(),
            Meta { stored: last.end.clone(), ..last.meta.clone() },
        )
    };

    let began = Instant::now();
    let n_bytes = chunks.iter().map(|it| it.bytes.len()).sum();
    let files: Vec<_> = chunks.chunk_by(|a, b| a.start.file == b.start.file).collect();
    for of_file in files {
        let start = &of_file[0].start;
        let parts = of_file.iter().map(|it| it.bytes.clone()).collect();
        let path = format!("{subdir}/{}", start.file);
        store.write(&path, start.offset, parts).await?;

        if start_of(&start.file).is_before(&start_of(&meta.stored.position.file)) {
            store.seal(&path, of_file[of_file.len() - 1].end()).await?;
        }
    }

    store.put(&format!("{subdir}/{META}"), meta.to_toml()).await?;
    shared.counters.write_size.observe(n_bytes as f64);
    shared.counters.write_duration.observe(began.elapsed().as_secs_f64());
    shared.update(|state| {
        state.tail.drain(..chunks.len());
        if let Some(last) = state.catalog.subdirs.last_mut() {
            last.meta = meta;
        }
    });

    Ok(n_bytes)
}
