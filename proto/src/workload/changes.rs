//! Sends a [`Workload`] as its changes since the previous one of the same stream.
//!
//! An entry is one subtask, ending subtask, peer or relay log. An entry that has changed is sent
//! under a new number, and the old number is dropped. The changes may take many messages. The
//! worker acts only after the last one, because it ends every subtask that the workload lacks.

use std::{collections::BTreeMap, mem};

use prost::Message;

use super::{Relay, Subtask, Workload};
use crate::{
    pb::SharedText,
    session::{
        AssignmentChanges, RelayAssignment,
        assignment_changes::{Completion, Entry, entry::Body},
    },
    text::{Malformed, Received, Sent, Text},
};

/// A message is closed when its entries and unpacked files reach this size. Each message renews the
/// worker's belief in the stream, so it must arrive within seconds even on a slow link.
const MESSAGE_BYTES: usize = 256 << 10;

/// The leader's end of one stream. All messages that it returns must be sent, in their order.
#[derive(Debug, Default)]
pub struct Encoder {
    texts: Sent,
    /// The numbers of the entries that the worker has, by their encoded bodies.
    entries: BTreeMap<Vec<u8>, u64>,
    last_number: u64,
}

/// The worker's end of its streams.
#[derive(Debug, Default)]
pub struct Decoder {
    texts: Received,
    entries: BTreeMap<u64, Body>,
}

impl Encoder {
    /// The messages that turn the previous workload into this one. There is at least one.
    pub fn encode(&mut self, workload: &Workload) -> Vec<AssignmentChanges> {
        let mut texts = Vec::new();
        let mut number_of = |text: &Text| self.texts.number(text, &mut texts);

        let mut bodies: Vec<_> = workload.ending.iter().cloned().map(Body::Ending).collect();
        for subtask in &workload.subtasks {
            bodies.push(Body::Subtask(subtask.to_message(&mut number_of)));
        }
        for peer in &workload.peers {
            bodies.push(Body::PeerText(number_of(peer)));
        }
        for relay in &workload.relays {
            let source_text = number_of(&relay.source_file);
            let relay = RelayAssignment { source_text, ..relay.to_message(&mut number_of) };
            bodies.push(Body::Relay(relay));
        }

        let mut former = mem::take(&mut self.entries);
        let entries = bodies.into_iter().filter_map(|body| self.keep(body, &mut former)).collect();
        let completion = Completion {
            revision: workload.revision,
            raft_group: workload.raft_group.clone(),
            dropped_entries: former.into_values().collect(),
            dropped_texts: self.texts.drop_unused(),
        };

        split(texts, entries, completion)
    }

    /// Notes that the workload has this entry. Returns it if the worker lacks it.
    fn keep(&mut self, body: Body, former: &mut BTreeMap<Vec<u8>, u64>) -> Option<Entry> {
        let mut encoded = Vec::new();
        body.encode(&mut encoded);
        if self.entries.contains_key(&encoded) {
            return None;
        }
        if let Some(number) = former.remove(&encoded) {
            self.entries.insert(encoded, number);
            return None;
        }

        self.last_number += 1;
        self.entries.insert(encoded, self.last_number);

        Some(Entry { number: self.last_number, body: Some(body) })
    }
}

impl Decoder {
    /// A new stream begins. Its first changes contain everything.
    pub fn restart(&mut self) {
        self.texts.restart();
        self.entries.clear();
    }

    /// Takes the next message of the stream. Returns the workload if the message completes it.
    ///
    /// # Errors
    /// The message does not fit the earlier ones. The stream must not be used any more.
    pub fn decode(&mut self, changes: AssignmentChanges) -> Result<Option<Workload>, Malformed> {
        for text in &changes.texts {
            self.texts.add(text)?;
        }

        // An entry without a body is of a kind that only a later release knows.
        let entries = changes.entries.into_iter();
        self.entries.extend(entries.filter_map(|it| Some((it.number, it.body?))));

        let Some(completion) = changes.completion else { return Ok(None) };
        self.texts.drop_unused(&completion.dropped_texts);
        for number in &completion.dropped_entries {
            self.entries.remove(number);
        }

        let Completion { revision, raft_group, .. } = completion;
        let mut workload = Workload { revision, raft_group, ..Workload::default() };
        let text_of = |number| self.texts.get(number);
        for body in self.entries.values().cloned() {
            match body {
                Body::Subtask(one) => workload.subtasks.push(Subtask::of_message(one, text_of)?),
                Body::Ending(one) => workload.ending.push(one),
                Body::PeerText(number) => workload.peers.push(text_of(number)?),
                Body::Relay(one) => {
                    let source_file = text_of(one.source_text)?;
                    workload.relays.push(Relay::of_message(one, source_file, text_of)?);
                }
            }
        }

        Ok(Some(workload))
    }
}

fn split(
    texts: Vec<SharedText>,
    entries: Vec<Entry>,
    completion: Completion,
) -> Vec<AssignmentChanges> {
    let mut messages = Vec::new();
    let mut open = AssignmentChanges::default();
    let mut n_bytes = 0;
    let mut close_if_full = |open: &mut AssignmentChanges, n_added: usize| {
        n_bytes += n_added;
        if n_bytes >= MESSAGE_BYTES {
            n_bytes = 0;
            messages.push(mem::take(open));
        }
    };

    for text in texts {
        let n_added = text.encoded_len() + text.base_length as usize;
        open.texts.push(text);
        close_if_full(&mut open, n_added);
    }
    for entry in entries {
        let n_added = entry.encoded_len();
        open.entries.push(entry);
        close_if_full(&mut open, n_added);
    }

    messages.push(AssignmentChanges { completion: Some(completion), ..open });
    messages
}
