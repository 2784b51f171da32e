//! Observes all subtasks once a second, and writes their timelines and lag samples to the
//! replicated state.
//!
//! If a write fails, the next round derives the same events again.
//!
//! It writes timelines and frames. Both are values in the key-value space (`meta`). An event is
//! *unsent* until the webhook has had it. A round here is one observation of all subtasks.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::resume_unwind,
    sync::Arc,
    time::Duration,
};

use dm_insight::{
    samples::{self, Sampler, SeriesId},
    timeline::{Debounce, EventKind, Observation, Timeline},
};
use dm_model::{Revision, TaskName, error::Chain};
use dm_runtime::clock;
use dm_state::{Command, Rejection, State, command::DeleteMeta};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior, interval_at},
};
use tracing::warn;

use crate::{
    cluster::history,
    error::Error,
    leader_state::{LeaderState, observation::observe},
};

const PERIOD: Duration = Duration::from_secs(1);
/// The size of all events together, because every snapshot contains them, and the bounds of one
/// task's share.
const TOTAL_EVENT_BYTES: usize = 4 << 20;
const MIN_EVENT_BYTES: usize = 2 << 10;
const MAX_EVENT_BYTES: usize = 24 << 10;

struct Recorder {
    /// The kinds of event that go to the webhook.
    notified: Vec<EventKind>,
    sampler: Sampler,
    /// By their key in the key-value space.
    timelines: BTreeMap<String, TrackedTimeline>,
}

#[derive(Default)]
struct TrackedTimeline {
    /// The stored value, which is decoded again only when its revision changes.
    stored: Option<Timeline>,
    revision: Option<Revision>,
    debounce: Debounce,
}

/// Runs until the leadership ends. Publishes the keys of the timelines with unsent events to
/// `outbox`.
pub(super) async fn run(
    leading: Arc<LeaderState>,
    notified: Vec<EventKind>,
    outbox: watch::Sender<Vec<String>>,
) {
    // A new leader has no reports to observe until the workers have found it.
    let mut ticks = interval_at(Instant::now() + PERIOD, PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

    let mut was_failing = false;
    let rounds = async {
        let mut recorder =
            Recorder { notified, sampler: Sampler::default(), timelines: BTreeMap::new() };
        loop {
            ticks.tick().await;

            let Some((returned, commands)) =
                round_off_runtime(recorder, Arc::clone(&leading)).await
            else {
                return;
            };

            recorder = returned;
            let failure = propose_all(&leading, commands).await;
            if !was_failing && let Some(error) = &failure {
                warn!(error = %Chain(error), "cannot record the timeline");
            }

            was_failing = failure.is_some();
            outbox.send_replace(recorder.unsent_keys());
        }
    };

    leading.cancel.run_until_cancelled(rounds).await;
}

/// A round visits every subtask, so it must not hold up the threads that serve the ports. `None`:
/// the runtime is shutting down.
async fn round_off_runtime(
    mut recorder: Recorder,
    leading: Arc<LeaderState>,
) -> Option<(Recorder, Vec<Command>)> {
    let round = spawn_blocking(move || {
        let commands = recorder.round(&leading);
        (recorder, commands)
    });
    match round.await {
        Ok(done) => Some(done),
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}

/// Proposes `commands`, and returns the last error other than a lost compare-and-swap.
async fn propose_all(leading: &LeaderState, commands: Vec<Command>) -> Option<Error> {
    let mut failure = None;
    for result in leading.propose_all(commands).await {
        match result {
            // The webhook's sender has changed the timeline meanwhile.
            Ok(_) | Err(Error::Rejected(Rejection::MetaDiffers { .. })) => {}
            Err(error) => failure = Some(error),
        }
    }

    failure
}

impl Recorder {
    fn round(&mut self, leading: &LeaderState) -> Vec<Command> {
        let state = leading.cluster.local();
        let mut observations: BTreeMap<&TaskName, Vec<Observation>> = BTreeMap::new();
        for subtask in state.subtasks() {
            let (seen, throughput) = observe(&state, subtask, Some(&leading.statuses));
            if !subtask.finished {
                self.sampler.record(
                    SeriesId::new(&subtask.id, subtask.created),
                    seen.lag_seconds,
                    throughput,
                );
            }

            observations.entry(&subtask.id.task).or_default().push(seen);
        }

        let mut commands = self.update_timelines(&state, observations);
        commands.extend(self.update_samples(&state));
        commands
    }

    /// The commands that store the changed timelines. The timeline of a deleted task is kept until
    /// its last event has been sent, and is then deleted.
    fn update_timelines(
        &mut self,
        state: &State,
        mut observations: BTreeMap<&TaskName, Vec<Observation>>,
    ) -> Vec<Command> {
        let mut tasks: BTreeMap<_, _> =
            history::timeline_keys(state).map(|key| (key.clone(), None)).collect();
        tasks.extend(state.tasks().map(|task| (history::timeline_key(task), Some(task))));
        self.timelines.retain(|key, _| tasks.contains_key(key));

        let max_bytes =
            (TOTAL_EVENT_BYTES / tasks.len().max(1)).clamp(MIN_EVENT_BYTES, MAX_EVENT_BYTES);
        let mut commands = Vec::new();

        for (key, task) in tasks {
            let tracked = self.timelines.entry(key.clone()).or_default();
            let revision = state.meta(&key).map(|stored| stored.revision);
            if tracked.revision != revision {
                (tracked.stored, tracked.revision) = (history::timeline(state, &key), revision);
            }

            let mut timeline = tracked
                .stored
                .clone()
                .or_else(|| task.map(|task| Timeline::new(task.name.clone(), task.created_at)));
            if let Some(timeline) = &mut timeline {
                let subtasks =
                    task.and_then(|task| observations.remove(&task.name)).unwrap_or_default();
                timeline.observe(&subtasks, &mut tracked.debounce, clock::wall());
                // Events of a kind that the webhook does not want count as sent at once.
                timeline.mark_sent(|event| !self.notified.contains(&event.kind));
                timeline.prune(max_bytes);
            }

            match timeline.filter(|timeline| task.is_some() || timeline.next_unsent().is_some()) {
                None => commands.push(Command::DeleteMeta(DeleteMeta { key })),
                Some(timeline) if Some(&timeline) == tracked.stored.as_ref() => {}
                Some(timeline) => commands.push(history::replace_timeline(state, &key, &timeline)),
            }
        }

        commands
    }

    fn update_samples(&mut self, state: &State) -> Vec<Command> {
        let parts = self
            .sampler
            .take_frames(clock::monotonic_ms(), samples::interval_ms(state.subtasks().len()));
        let mut commands = history::replace_frame(state, clock::wall().0, parts);

        // Neighbouring frames are merged when all frames exceed their budget. One merge per round
        // suffices, because frames are added less often. It drops the samples of deleted subtasks.
        if let Some([older, newer]) = samples::next_merge(&history::frames(state)) {
            let series: BTreeSet<_> =
                state.subtasks().map(|it| SeriesId::new(&it.id, it.created)).collect();
            let merged = samples::merge([older, newer], |id| series.contains(&id));
            commands.extend(history::replace_frame(state, newer.end_ms, merged));
            commands.extend(history::replace_frame(state, older.end_ms, Vec::new()));
        }

        commands
    }

    /// The timeline with the oldest unsent event comes first.
    fn unsent_keys(&self) -> Vec<String> {
        let unsent = self
            .timelines
            .iter()
            .filter_map(|(key, it)| Some((it.stored.as_ref()?.next_unsent()?.time, key)));
        let mut unsent: Vec<_> = unsent.into_iter().collect();
        unsent.sort();
        unsent.into_iter().map(|(_, key)| key.clone()).collect()
    }
}
