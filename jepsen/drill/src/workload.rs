//! The load during faults: registers at the masters, and accounts, rows without a key and small
//! transactions at the sources.
//!
//! All clients share the record of operations and process numbers. Each client continues after
//! every error; an operation with an unknown result is `info`. When clients are stopped, they
//! finish their current operation.

pub mod alters;
pub mod backlog;
pub mod prober;
pub mod register;
pub mod shards;
pub mod shop;
pub mod source;
pub mod source_moves;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::history::{Asked, Completion, Operation};

/// The record of a run, shared by all clients.
#[derive(Debug, Clone)]
pub struct Record {
    begun: Instant,
    slowdown: u32,
    operations: Arc<Mutex<Vec<Operation>>>,
    n_processes: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
}

impl Record {
    pub fn new(begun: Instant, slowdown: u32) -> Self {
        Self {
            begun,
            slowdown,
            operations: Arc::default(),
            n_processes: Arc::default(),
            stop: Arc::default(),
        }
    }

    /// The interval in this run of something that a short run does every `interval`.
    pub fn pace(&self, interval: Duration) -> Duration {
        interval * self.slowdown
    }

    /// Nanoseconds since the run began.
    pub fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// A process number that was not used before.
    pub fn process(&self) -> u64 {
        self.n_processes.fetch_add(1, Ordering::Relaxed)
    }

    /// Records that an operation has ended now. Returns the process number with which the client
    /// continues.
    pub fn done(&self, process: u64, asked: Asked, invoked: u64, completion: Completion) -> u64 {
        let is_open = matches!(completion, Completion::Info { .. });
        let operation = Operation { process, asked, invoked, completion, completed: self.now() };
        self.operations.lock().push(operation);
        if is_open { self.process() } else { process }
    }

    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// All operations so far, in the order in which they ended.
    pub fn operations(&self) -> Vec<Operation> {
        self.operations.lock().clone()
    }
}
