//! Divides the subtasks of a worker that shuts down into waves, which it ends one after the other.
//!
//! The leader moves a source as soon as its subtasks have ended. If hundreds ended at once, each would stall until the
//! other workers had taken over all those before it. In waves, a subtask replicates until its own turn comes.

use std::{collections::BTreeMap, time::Duration};

use dm_model::{SourceId, SubtaskId};

/// The time between two waves.
pub(super) const PAUSE: Duration = Duration::from_millis(100);
/// The last wave begins within 5 s, which leaves it 3 s of [`dm_runtime::shutdown::DRAIN_LIMIT`].
const MAX_WAVES: usize = 50;
/// Other workers take over so few sources without a queue, so a worker with no more ends them all at once.
const MIN_SOURCES: usize = 8;

/// The subtasks of one source are in the same wave, because they move together.
pub(super) fn divide<'a>(subtasks: impl IntoIterator<Item = &'a SubtaskId>) -> Vec<Vec<SubtaskId>> {
    let mut by_source: BTreeMap<&SourceId, Vec<SubtaskId>> = BTreeMap::new();
    for id in subtasks {
        by_source.entry(&id.source).or_default().push(id.clone());
    }
    let sources: Vec<Vec<SubtaskId>> = by_source.into_values().collect();
    let n_sources_per_wave = sources.len().div_ceil(MAX_WAVES).max(MIN_SOURCES);
    sources.chunks(n_sources_per_wave).map(|wave| wave.concat()).collect()
}

#[cfg(test)]
mod tests {
    use dm_model::TaskName;

    use super::*;

    /// The sizes of the waves if each of two tasks runs on `n_sources` sources.
    fn sizes(n_sources: usize) -> Vec<usize> {
        let id = |task: &str, idx: usize| {
            SubtaskId::new(TaskName::parse(task).unwrap(), SourceId::parse(format!("s{idx}")).unwrap())
        };
        let mut subtasks: Vec<SubtaskId> = (0..n_sources).flat_map(|idx| [id("a", idx), id("b", idx)]).collect();
        subtasks.sort();
        divide(&subtasks).iter().map(Vec::len).collect()
    }

    #[test]
    fn few_sources_end_at_once_and_many_in_a_limited_number_of_waves() {
        assert!(sizes(0).is_empty());
        assert_eq!(sizes(8), [16]);
        assert_eq!(sizes(9), [16, 2]);
        assert_eq!(sizes(1000), [40; MAX_WAVES]);
    }
}
