//! Where timelines and lag samples are stored in the replicated key-value space (ADR 50).

use dm_insight::timeline::Timeline;
use dm_model::UnixMillis;
use dm_state::{Command, State, command::CasMeta, record::Task};

const TIMELINES: &str = "dm/timeline/";
const FRAMES: &str = "dm/samples/";

pub(crate) fn timeline_key(task: &Task) -> String {
    format!("{TIMELINES}{}/{}", task.created_at.0, task.name)
}

/// Includes those of removed tasks whose last events are not sent yet.
pub(crate) fn timeline_keys(state: &State) -> impl Iterator<Item = &String> {
    state.meta_keys().map(|(key, _)| key).filter(|key| key.starts_with(TIMELINES))
}

pub(crate) fn timeline(state: &State, key: &str) -> Option<Timeline> {
    Timeline::decode(&state.meta(key)?.value)
}

/// The command that stores a timeline, unless the stored one has changed since `state`.
pub(crate) fn replace_timeline(state: &State, key: &str, timeline: &Timeline) -> Command {
    let expect = state.meta(key).map(|stored| stored.value.clone());
    Command::CasMeta(CasMeta { key: key.to_owned(), expect, value: timeline.encode() })
}

pub(crate) fn frame_key(time: UnixMillis, part_idx: usize) -> String {
    format!("{FRAMES}{:013}/{part_idx}", time.0)
}

/// The key, time and bytes of each frame of samples, oldest first.
pub(crate) fn frames(state: &State) -> impl Iterator<Item = (&String, UnixMillis, &[u8])> {
    state.meta_keys().filter_map(|(key, stored)| {
        let (time, _) = key.strip_prefix(FRAMES)?.split_once('/')?;
        Some((key, UnixMillis(time.parse().ok()?), stored.value.as_slice()))
    })
}
