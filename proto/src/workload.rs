//! Everything that the leader assigns to one worker, and its two forms on the worker's stream.
//!
//! A worker whose hello has `takes_changes` gets only what has changed, in messages of a limited
//! size ([`Encoder`], [`Decoder`]). Earlier releases send and expect all of it in one `Assignments`
//! message, which must fit into [`crate::MAX_MESSAGE_BYTES`].

mod changes;

use std::{collections::BTreeMap, mem};

pub use self::changes::{Decoder, Encoder};
use crate::{
    session::{Assignment, Assignments, Ending, RelayAssignment, RelayConsumer},
    text::{Malformed, Text},
};

/// The complete list of what a worker shall run. The order within each list has no meaning.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Workload {
    pub revision: u64,
    pub raft_group: String,
    pub subtasks: Vec<Subtask>,
    pub ending: Vec<Ending>,
    /// The files of the other sources of the subtasks' tasks.
    pub peers: Vec<Text>,
    pub relays: Vec<Relay>,
}

/// A subtask that shall run or be paused.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Subtask {
    /// Its fields for the files and their numbers are not set.
    pub assignment: Assignment,
    pub task_file: Text,
    pub source_file: Text,
}

/// A source that has `enable-relay`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Relay {
    pub source_file: Text,
    pub is_paused: bool,
    /// Grows with every command about the source.
    pub revision: u64,
    pub consumers: Vec<Consumer>,
}

/// An unfinished subtask of a relay log's source, even if no worker runs it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Consumer {
    pub task: String,
    pub task_file: Text,
    pub has_start_time: bool,
}

impl Workload {
    /// The message for a worker of an earlier release.
    pub fn to_message(&self) -> Assignments {
        let mut texts = List::default();
        let mut relay_texts = List::default();
        let subtask = |subtask: &Subtask| subtask.to_message(|text| texts.index(text) + 1);
        let relay = |relay: &Relay| RelayAssignment {
            source_yaml: relay.source_file.to_string(),
            ..relay.to_message(|text| relay_texts.index(text))
        };

        Assignments {
            revision: self.revision,
            raft_group: self.raft_group.clone(),
            subtasks: self.subtasks.iter().map(subtask).collect(),
            ending: self.ending.clone(),
            peer_source_yamls: self.peers.iter().map(|text| text.to_string()).collect(),
            relays: self.relays.iter().map(relay).collect(),
            texts: texts.texts,
            relay_texts: relay_texts.texts,
        }
    }

    /// Reads the message of a leader of an earlier release.
    ///
    /// # Errors
    /// It refers to a text that it does not contain.
    pub fn of_message(message: Assignments) -> Result<Self, Malformed> {
        let [texts, relay_texts, peers] =
            [message.texts, message.relay_texts, message.peer_source_yamls]
                .map(|list| list.into_iter().map(Text::from).collect::<Vec<_>>());
        let get = |list: &[Text], idx: u32| list.get(idx as usize).cloned().ok_or(Malformed);
        let subtask = |one| Subtask::of_message(one, |number| get(&texts, number - 1));
        let relay = |mut one: RelayAssignment| {
            let source_file = mem::take(&mut one.source_yaml).into();
            Relay::of_message(one, source_file, |idx| get(&relay_texts, idx))
        };

        Ok(Self {
            revision: message.revision,
            raft_group: message.raft_group,
            subtasks: message.subtasks.into_iter().map(subtask).collect::<Result<_, _>>()?,
            ending: message.ending,
            peers,
            relays: message.relays.into_iter().map(relay).collect::<Result<_, _>>()?,
        })
    }
}

impl Subtask {
    fn to_message(&self, mut number_of: impl FnMut(&Text) -> u32) -> Assignment {
        Assignment {
            task_text: number_of(&self.task_file),
            source_text: number_of(&self.source_file),
            ..self.assignment.clone()
        }
    }

    /// `text_of` is not called for the number 0, which means that the message has the file itself.
    fn of_message(
        mut assignment: Assignment,
        text_of: impl Fn(u32) -> Result<Text, Malformed>,
    ) -> Result<Self, Malformed> {
        let take = |number: &mut u32, inline: &mut String| match mem::take(number) {
            0 => Ok(mem::take(inline).into()),
            number => text_of(number),
        };
        let task_file = take(&mut assignment.task_text, &mut assignment.task_yaml)?;
        let source_file = take(&mut assignment.source_text, &mut assignment.source_yaml)?;

        Ok(Self { assignment, task_file, source_file })
    }
}

impl Relay {
    /// Without the source's file.
    fn to_message(&self, mut number_of: impl FnMut(&Text) -> u32) -> RelayAssignment {
        let consumer = |consumer: &Consumer| RelayConsumer {
            task: consumer.task.clone(),
            task_text: number_of(&consumer.task_file),
            has_start_time: consumer.has_start_time,
        };

        RelayAssignment {
            paused: self.is_paused,
            revision: self.revision,
            consumers: self.consumers.iter().map(consumer).collect(),
            ..RelayAssignment::default()
        }
    }

    fn of_message(
        message: RelayAssignment,
        source_file: Text,
        text_of: impl Fn(u32) -> Result<Text, Malformed>,
    ) -> Result<Self, Malformed> {
        let consumer = |one: RelayConsumer| {
            let task_file = text_of(one.task_text)?;
            Ok(Consumer { task: one.task, task_file, has_start_time: one.has_start_time })
        };

        Ok(Self {
            source_file,
            is_paused: message.paused,
            revision: message.revision,
            consumers: message.consumers.into_iter().map(consumer).collect::<Result<_, _>>()?,
        })
    }
}

/// Distinct texts in the order of their first use.
#[derive(Default)]
struct List {
    texts: Vec<String>,
    indexes: BTreeMap<Text, u32>,
}

impl List {
    fn index(&mut self, text: &Text) -> u32 {
        *self.indexes.entry(text.clone()).or_insert_with(|| {
            self.texts.push(text.to_string());
            self.texts.len() as u32 - 1
        })
    }
}

#[cfg(test)]
mod tests;
