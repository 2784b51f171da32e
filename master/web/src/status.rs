//! `query-status` regrouped by task, with the states that the master has decided.

pub(crate) mod cutover;
mod last_known;
pub(crate) mod problem;

use std::collections::BTreeMap;

use dm_model::stage::progress::Progress;
pub(crate) use dm_proto::state::State;
use dm_proto::{
    pb::{self, Stage, sub_task_status::Status},
    state::SILENCE_MS,
    validation::ShownVerdict,
};

pub use self::last_known::LastKnown;
use crate::ui::{self, Tone};

/// How the console shows a state.
pub(crate) trait Appearance: Sized {
    fn appearance(self) -> (Tone, &'static str);

    fn badge(self) -> maud::Html {
        let (tone, text) = self.appearance();
        ui::badge(tone, text)
    }
}

impl Appearance for State {
    fn appearance(self) -> (Tone, &'static str) {
        match self {
            Self::Error => (Tone::Bad, "Error"),
            Self::NoWorker => (Tone::Bad, "No worker"),
            Self::Silent => (Tone::Warn, "Worker silent"),
            Self::Retrying => (Tone::Warn, "Retrying"),
            Self::BinlogAtRisk => (Tone::Bad, "Binlog at risk"),
            Self::Differences => (Tone::Bad, "Differences"),
            Self::TableStopped => (Tone::Warn, "Table suspended"),
            Self::ColumnMissing => (Tone::Bad, "Column missing"),
            Self::ValidationFailing => (Tone::Warn, "Validation failing"),
            Self::SourceBehind => (Tone::Warn, "Source behind"),
            Self::ShardDdl => (Tone::Warn, "Shard DDL"),
            Self::Slow => (Tone::Warn, "Slow"),
            Self::Unknown => (Tone::Neutral, "Unknown"),
            Self::Stopped => (Tone::Neutral, "Stopped"),
            Self::Paused => (Tone::Neutral, "Paused"),
            Self::CheckingDump => (Tone::Busy, "Checking the dump"),
            Self::Copying => (Tone::Busy, "Copying"),
            Self::Indexing => (Tone::Busy, "Building indexes"),
            Self::Starting => (Tone::Busy, "Starting"),
            Self::CatchingUp => (Tone::Busy, "Catching up"),
            Self::Replicating => (Tone::Good, "Replicating"),
            Self::Finished => (Tone::Good, "Finished"),
        }
    }
}

pub(crate) struct Subtask<'a> {
    pub(crate) source: &'a pb::SourceStatus,
    pub(crate) status: &'a pb::SubTaskStatus,
    pub(crate) has_worker: bool,
    pub(crate) state: State,
}

impl<'a> Subtask<'a> {
    /// The status of replication. Unlike `SubTaskStatus::sync`, it also exists during the full
    /// copy, after its first round.
    pub(crate) fn sync(&self) -> Option<&'a pb::SyncStatus> {
        self.status.replication()
    }

    pub(crate) fn indexes(&self) -> Option<&'a pb::DeferredIndexes> {
        self.load()?.indexes.as_ref()
    }

    pub(crate) fn load(&self) -> Option<&'a pb::LoadStatus> {
        if let Some(Status::Load(load)) = &self.status.status { Some(load) } else { None }
    }

    pub(crate) fn comparison(&self) -> Option<&'a pb::ValidationComparison> {
        self.status.validation.as_ref()?.comparison.as_ref()
    }

    pub(crate) fn detached(&self) -> &'a [pb::DetachedTable] {
        self.sync().map_or(&[], |sync| &sync.detached_tables)
    }

    /// The subtask's own errors, or else those of its source.
    pub(crate) fn errors(&self) -> &'a [pb::ProcessError] {
        let mut results = self.status.result.iter().chain(&self.source.result);
        results.find(|result| !result.errors.is_empty()).map_or(&[], |result| &result.errors)
    }

    pub(crate) fn validation_errors(&self) -> &'a [pb::ProcessError] {
        self.status
            .validation
            .as_ref()
            .and_then(|it| it.result.as_ref())
            .map_or(&[], |result| &result.errors)
    }

    pub(crate) fn binlog_at_risk(&self) -> Option<&'a pb::BinlogRetention> {
        self.status.binlog_retention.as_ref().filter(|it| !it.advice.is_empty())
    }

    /// The age of the statistics in seconds, if they are old.
    pub(crate) fn staleness(&self) -> Option<i64> {
        (self.status.report_age_ms > SILENCE_MS).then_some(self.status.report_age_ms / 1000)
    }

    pub(crate) fn is_paused(&self) -> bool {
        matches!(
            self.status.stage(),
            Stage::Paused | Stage::Pausing | Stage::Stopped | Stage::Stopping
        )
    }
}

pub(crate) struct Task<'a> {
    pub(crate) name: &'a str,
    /// Never empty; the most urgent first.
    pub(crate) subtasks: Vec<Subtask<'a>>,
}

impl<'a> Task<'a> {
    /// Paused by an operator, whether or not its binlog is at risk.
    pub(crate) fn is_paused(&self) -> bool {
        matches!(self.state(), State::Paused | State::BinlogAtRisk)
            && self.subtasks.iter().any(Subtask::is_paused)
    }

    /// The tasks that need attention come first. The others are in the order of their names, which
    /// is stable.
    pub(crate) fn all(response: &'a pb::QueryStatusListResponse) -> Vec<Self> {
        let mut by_name = BTreeMap::<&str, Vec<Subtask>>::new();
        for one in &response.sources {
            let Some(source) = &one.source_status else { continue };
            for status in &one.sub_task_status {
                let subtask =
                    Subtask { source, status, has_worker: one.result, state: status.condition() };
                by_name.entry(&status.name).or_default().push(subtask);
            }
        }

        let mut tasks: Vec<Self> =
            by_name.into_iter().map(|(name, subtasks)| Self { name, subtasks }).collect();
        tasks.iter_mut().for_each(|task| task.subtasks.sort_by_key(|subtask| subtask.state));
        // States are ordered by urgency, and all from `Unknown` on need no attention. `min` makes
        // those equal, so that the stable sort leaves them in the order of their names.
        tasks.sort_by_key(|task| task.state().min(State::Unknown));

        tasks
    }

    pub(crate) fn state(&self) -> State {
        self.subtasks[0].state
    }

    /// The highest lag in seconds; -1 unless that of every source is known.
    pub(crate) fn lag(&self) -> i64 {
        self.highest(|it| it.status.lag_seconds())
    }

    /// Seconds until the copy ends or replication has caught up; -1 if that is unknown or has
    /// happened.
    pub(crate) fn time_left(&self) -> i64 {
        let seconds = self.highest(|subtask| match (subtask.load(), subtask.sync()) {
            (Some(load), _) => load.eta_seconds,
            (_, Some(sync)) if !subtask.status.is_caught_up() => sync.remaining_seconds,
            _ => 0,
        });
        if seconds == 0 { -1 } else { seconds }
    }

    /// Replicated rows per second; -1 if no source replicates.
    pub(crate) fn rate(&self) -> i64 {
        self.subtasks
            .iter()
            .filter_map(Subtask::sync)
            .map(|it| it.recent_rps)
            .reduce(i64::saturating_add)
            .unwrap_or(-1)
    }

    pub(crate) fn is_copying(&self) -> bool {
        self.subtasks.iter().any(|it| it.load().is_some() && it.status.stage() != Stage::Finished)
    }

    /// The sum over all subtasks of one counter of the full copy.
    pub(crate) fn copied(&self, field: fn(&pb::LoadStatus) -> i64) -> i64 {
        self.subtasks.iter().filter_map(Subtask::load).map(field).sum()
    }

    pub(crate) fn copy_progress(&self) -> maud::Html {
        let loads = self.subtasks.iter().filter_map(Subtask::load);
        let progress: Progress = loads.map(pb::LoadStatus::copied).sum();
        ui::progress(progress.percent().into(), 100)
    }

    /// How far validation's pass has come; `None` if no table is being scanned.
    pub(crate) fn pass_progress(&self) -> Option<String> {
        dm_proto::validation::pass_progress(self.subtasks.iter().filter_map(Subtask::comparison))
    }

    /// The sum over all subtasks of one counter of validation.
    pub(crate) fn compared(&self, field: fn(&pb::ValidationComparison) -> u64) -> u64 {
        self.subtasks.iter().filter_map(Subtask::comparison).map(field).sum()
    }

    pub(crate) fn n_differences(&self) -> u64 {
        self.compared(|it| it.open_differences + it.different_tables)
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.subtasks.iter().all(|subtask| {
            subtask
                .comparison()
                .is_some_and(|comparison| comparison.verdict() == Some(ShownVerdict::Valid))
        })
    }

    /// The verdict would be `valid` if it were current.
    pub(crate) fn has_stale_verdict(&self) -> bool {
        let was_valid = |subtask: &Subtask| {
            subtask.comparison().is_some_and(|comparison| {
                matches!(comparison.verdict(), Some(ShownVerdict::Valid | ShownVerdict::Stale))
            })
        };
        !self.is_valid() && self.subtasks.iter().all(was_valid)
    }

    pub(crate) fn staleness(&self) -> Option<i64> {
        self.subtasks.iter().filter_map(Subtask::staleness).max()
    }

    /// The maximum over all subtasks; -1 if any value is negative, which means unknown.
    fn highest(&self, value: fn(&Subtask) -> i64) -> i64 {
        self.subtasks
            .iter()
            .map(value)
            .try_fold(0, |max, value| (value >= 0).then(|| value.max(max)))
            .unwrap_or(-1)
    }
}
