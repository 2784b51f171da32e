//! What a worker counts for the whole process: failed operations, and CPU time.

use std::collections::BTreeMap;

use dm_runtime::metrics::CpuUsage;
use dm_subtask::counters::MetricValue;
use parking_lot::Mutex;

/// The `type` label of `dm_worker_operate_error`, with the original DM's values. All are exported
/// from the start, even those that this worker never counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    BeforeAnyOp,
    SourceBound,
    RelaySource,
    Start,
    Pause,
    Resume,
    AutoResume,
    Update,
    Stop,
    Delete,
}

impl Operation {
    pub const ALL: [Self; 10] = [
        Self::BeforeAnyOp,
        Self::SourceBound,
        Self::RelaySource,
        Self::Start,
        Self::Pause,
        Self::Resume,
        Self::AutoResume,
        Self::Update,
        Self::Stop,
        Self::Delete,
    ];

    fn as_str(self) -> &'static str {
        match self {
            Self::BeforeAnyOp => "BeforeAnyOp",
            Self::SourceBound => "SourceBound",
            Self::RelaySource => "RelaySource",
            Self::Start => "Start",
            Self::Pause => "Pause",
            Self::Resume => "Resume",
            Self::AutoResume => "AutoResume",
            Self::Update => "Update",
            Self::Stop => "Stop",
            Self::Delete => "Delete",
        }
    }
}

/// Shared by all parts of the process.
#[derive(Debug)]
pub struct ProcessMetrics {
    failed: Mutex<BTreeMap<Operation, u64>>,
    cpu: CpuUsage,
}

impl Default for ProcessMetrics {
    fn default() -> Self {
        Self {
            failed: Mutex::new(
                Operation::ALL.into_iter().map(|operation| (operation, 0)).collect(),
            ),
            cpu: CpuUsage::default(),
        }
    }
}

impl ProcessMetrics {
    pub fn failed(&self, operation: Operation) {
        *self.failed.lock().entry(operation).or_default() += 1;
    }

    pub(super) fn operate_errors(&self) -> Vec<(Vec<String>, MetricValue)> {
        let failed = self.failed.lock();
        failed
            .iter()
            .map(|(operation, n)| (vec![operation.as_str().to_owned()], MetricValue::Counter(*n)))
            .collect()
    }

    pub(super) fn cpu_percent(&self) -> f64 {
        self.cpu.percent()
    }
}
