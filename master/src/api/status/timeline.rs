//! A task's lag samples and events. They are in the replicated state, so any master can answer
//! without a leader.

use std::collections::BTreeMap;

use dm_insight::{
    samples::{self, SeriesId},
    timeline::{Event, Timeline},
};
use dm_model::TaskName;
use dm_proto::pb;
use dm_state::State;

use crate::{
    api::{ApiError, StateView},
    cluster::history,
    context::Context,
    leader_state::observation::observe,
};

pub(crate) fn get(
    _context: &Context,
    view: &StateView,
    request: pb::GetTimelineRequest,
) -> Result<pb::GetTimelineResponse, ApiError> {
    let state = view.state();
    let task = TaskName::parse(request.task.as_str()).ok().and_then(|name| state.task(&name));
    let task = task.ok_or_else(|| ApiError::task_not_found(&request.task))?;
    let timeline = history::timeline(state, &history::timeline_key(task));
    let events =
        timeline.iter().flat_map(Timeline::events).filter(|event| event.time.0 > request.since_ms);
    let mut events: Vec<_> = events.map(event).collect();
    events.sort_by_key(|event| event.time_ms);

    let missing = state.subtasks_of_task(&task.name).filter_map(|subtask| {
        let (seen, _) = observe(state, subtask, view.leading().map(|leader| &leader.statuses));
        Some(format!("{}: {}", seen.source, seen.missing_for_cutover()?))
    });

    Ok(pb::GetTimelineResponse {
        result: true,
        msg: view.note(),
        series: series(state, &task.name, request.since_ms),
        events,
        interval_ms: samples::interval_ms(state.subtasks().len()).cast_signed(),
        missing_for_cutover: missing.collect(),
    })
}

fn event(event: &Event) -> pb::TimelineEvent {
    pb::TimelineEvent {
        time_ms: event.time.0,
        kind: event.kind.as_str().to_owned(),
        source: event.source.as_ref().map(ToString::to_string).unwrap_or_default(),
        text: event.text.clone(),
    }
}

fn series(state: &State, task: &TaskName, since_ms: i64) -> Vec<pb::LagSeries> {
    let mut series = Vec::new();
    let mut indexes = BTreeMap::new();
    for subtask in state.subtasks_of_task(task) {
        indexes.insert(SeriesId::new(&subtask.id, subtask.created), series.len());
        series.push(pb::LagSeries { source: subtask.id.source.to_string(), samples: Vec::new() });
    }

    for frame in history::frames(state).iter().filter(|it| it.end_ms > since_ms) {
        for (id, sample) in frame.samples() {
            let Some(&series_idx) = indexes.get(&id) else { continue };
            series[series_idx].samples.push(pb::LagSample {
                time_ms: frame.end_ms,
                span_ms: frame.span_ms(),
                lag_seconds: sample.lag_seconds.map_or(-1, i64::from),
                rows_per_second: sample.rows_per_second.into(),
                bytes_per_second: sample.bytes_per_second.into(),
            });
        }
    }

    series
}
