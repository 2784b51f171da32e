//! Where timelines and lag samples are stored in the replicated key-value space (ADR 50).
//!
//! A frame is split into parts, with the keys `dm/samples/END_MS/PART`. `END_MS` is padded with
//! zeros, so that the keys sort by time.

use dm_insight::{samples::Frame, timeline::Timeline};
use dm_state::{
    Command, State,
    command::{CasMeta, DeleteMeta, PutMeta},
    record::Task,
};

const TIMELINES: &str = "dm/timeline/";
const FRAMES: &str = "dm/samples/";

/// The key includes the task's creation time, so that a later task of the same name has its own.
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

/// The commands that store the frame that ends at `end_ms`, in place of any other. Without `parts`,
/// they delete it.
pub(crate) fn replace_frame(state: &State, end_ms: i64, parts: Vec<Vec<u8>>) -> Vec<Command> {
    let prefix = format!("{FRAMES}{end_ms:013}/");
    let keys: Vec<String> =
        (0..parts.len()).map(|part_idx| format!("{prefix}{part_idx}")).collect();
    let surplus = state
        .meta_keys()
        .map(|(key, _)| key)
        .filter(|key| key.starts_with(&prefix) && !keys.contains(key));

    let puts = keys
        .iter()
        .cloned()
        .zip(parts)
        .map(|(key, value)| Command::PutMeta(PutMeta { key, value }));

    puts.chain(surplus.map(|key| Command::DeleteMeta(DeleteMeta { key: key.clone() }))).collect()
}

/// Oldest first.
pub(crate) fn frames(state: &State) -> Vec<Frame<'_>> {
    let parts = state.meta_keys().filter_map(|(key, stored)| {
        let (time, _) = key.strip_prefix(FRAMES)?.split_once('/')?;
        Some((time.parse::<i64>().ok()?, stored.value.as_slice()))
    });
    let parts: Vec<_> = parts.into_iter().collect();
    let by_time = parts.chunk_by(|a, b| a.0 == b.0);

    by_time
        .map(|parts| Frame { end_ms: parts[0].0, parts: parts.iter().map(|part| part.1).collect() })
        .collect()
}
