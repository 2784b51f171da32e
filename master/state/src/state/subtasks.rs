//! The subtasks of the state, with an index by task and one by source.
//!
//! The indexes are derived: no snapshot and no digest contains them. A subtask's `id` never
//! changes, so only an insertion or a removal changes them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_model::{SourceId, SubtaskId, TaskName};

use crate::record::Subtask;

/// Cheap to clone. A change after a clone copies the map's keys, but only the record that is
/// changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Subtasks {
    records: Arc<BTreeMap<SubtaskId, Arc<Subtask>>>,
    by_task: Index<TaskName>,
    by_source: Index<SourceId>,
}

/// No set is empty, so that equal records have equal indexes.
type Index<K> = Arc<BTreeMap<K, Arc<BTreeSet<SubtaskId>>>>;

impl Subtasks {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn contains_key(&self, id: &SubtaskId) -> bool {
        self.records.contains_key(id)
    }

    pub(crate) fn get(&self, id: &SubtaskId) -> Option<&Subtask> {
        self.records.get(id).map(Arc::as_ref)
    }

    pub(crate) fn get_mut(&mut self, id: &SubtaskId) -> Option<&mut Subtask> {
        Arc::make_mut(&mut self.records).get_mut(id).map(Arc::make_mut)
    }

    /// Ordered by task, then by source, as are all other lists.
    pub(crate) fn values(&self) -> impl ExactSizeIterator<Item = &Subtask> {
        self.records.values().map(Arc::as_ref)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Subtask> {
        Arc::make_mut(&mut self.records).values_mut().map(Arc::make_mut)
    }

    pub(crate) fn of_task(&self, task: &TaskName) -> impl Iterator<Item = &Subtask> {
        self.look_up(self.by_task.get(task).map(Arc::as_ref))
    }

    pub(crate) fn of_source(&self, source: &SourceId) -> impl Iterator<Item = &Subtask> {
        self.look_up(self.by_source.get(source).map(Arc::as_ref))
    }

    /// Replaces a subtask of the same id.
    pub(crate) fn insert(&mut self, subtask: Subtask) {
        let id = subtask.id.clone();
        add_to(&mut self.by_task, &id.task, &id);
        add_to(&mut self.by_source, &id.source, &id);
        Arc::make_mut(&mut self.records).insert(id, Arc::new(subtask));
    }

    pub(crate) fn remove(&mut self, id: &SubtaskId) {
        remove_from(&mut self.by_task, &id.task, id);
        remove_from(&mut self.by_source, &id.source, id);
        Arc::make_mut(&mut self.records).remove(id);
    }

    fn look_up<'a>(
        &'a self,
        ids: Option<&'a BTreeSet<SubtaskId>>,
    ) -> impl Iterator<Item = &'a Subtask> {
        ids.into_iter().flatten().filter_map(move |id| self.get(id))
    }
}

impl FromIterator<Subtask> for Subtasks {
    fn from_iter<I: IntoIterator<Item = Subtask>>(records: I) -> Self {
        let mut subtasks = Self::default();
        for subtask in records {
            subtasks.insert(subtask);
        }
        subtasks
    }
}

fn add_to<K: Ord + Clone>(index: &mut Index<K>, key: &K, id: &SubtaskId) {
    Arc::make_mut(Arc::make_mut(index).entry(key.clone()).or_default()).insert(id.clone());
}

fn remove_from<K: Ord + Clone>(index: &mut Index<K>, key: &K, id: &SubtaskId) {
    let index = Arc::make_mut(index);
    let Some(ids) = index.get_mut(key).map(Arc::make_mut) else { return };
    ids.remove(id);
    if ids.is_empty() {
        index.remove(key);
    }
}
