//! Which requests of clients were carried out, and their answers. So a repeated request changes
//! nothing.
//!
//! The last [`MAX_ANSWERS`] answers of each client are kept, for the last [`MAX_CLIENTS`] clients.
//! An older request is refused, so that it is not carried out twice. If a client is removed because
//! there are too many, its repeated requests are not recognized any more. So between two tries of
//! one request there must not be 1024 other new clients.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::Revision;
use serde::{Deserialize, Serialize};

use crate::{
    Rejection, Reply,
    entry_metadata::{ClientId, ClientSeq},
};

pub const MAX_CLIENTS: usize = 1024;
pub const MAX_ANSWERS: usize = 32;
pub const MAX_CLIENT_ID_BYTES: usize = 128;

/// A client's recent requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRequests {
    pub id: ClientId,
    /// The index of its last request.
    pub last_seen: Revision,
    /// Requests up to this number are not remembered one by one.
    pub forgotten: u64,
    /// Sequence number and answer, ascending.
    pub answers: Vec<(u64, Reply)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Clients {
    by_id: BTreeMap<ClientId, ClientRequests>,
    /// The same clients, sorted by when they were last seen.
    by_age: BTreeSet<(Revision, ClientId)>,
}

impl Clients {
    /// The answer to a repeated request; `None` for a new one.
    pub(crate) fn known(&self, request: &ClientSeq) -> Option<Reply> {
        let n_bytes = request.client.0.len();
        if n_bytes > MAX_CLIENT_ID_BYTES {
            return Some(Reply::Rejected(Rejection::TooLarge {
                what: "client id".to_owned(),
                n_bytes: n_bytes as u64,
                max_bytes: MAX_CLIENT_ID_BYTES as u64,
            }));
        }

        let client = self.by_id.get(&request.client)?;
        if let Ok(at) = client.answers.binary_search_by_key(&request.seq, |(seq, _)| *seq) {
            return Some(client.answers[at].1.clone());
        }

        (request.seq <= client.forgotten).then(|| {
            Reply::Rejected(Rejection::RequestForgotten {
                client: request.client.0.clone(),
                seq: request.seq,
            })
        })
    }

    pub(crate) fn remember(&mut self, request: &ClientSeq, index: Revision, reply: Reply) {
        let id = &request.client;
        let client = self.by_id.entry(id.clone()).or_insert_with(|| ClientRequests {
            id: id.clone(),
            last_seen: index,
            forgotten: 0,
            answers: Vec::new(),
        });

        self.by_age.remove(&(client.last_seen, id.clone()));
        client.last_seen = index;
        self.by_age.insert((index, id.clone()));

        match client.answers.binary_search_by_key(&request.seq, |(seq, _)| *seq) {
            Ok(at) => client.answers[at].1 = reply,
            Err(at) => client.answers.insert(at, (request.seq, reply)),
        }

        if client.answers.len() > MAX_ANSWERS {
            let (seq, _) = client.answers.remove(0);
            client.forgotten = client.forgotten.max(seq);
        }

        while self.by_id.len() > MAX_CLIENTS {
            let Some((_, oldest)) = self.by_age.pop_first() else { break };
            self.by_id.remove(&oldest);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &ClientRequests> {
        self.by_id.values()
    }

    pub(crate) fn to_list(&self) -> Vec<ClientRequests> {
        self.by_id.values().cloned().collect()
    }

    pub(crate) fn of_list(list: Vec<ClientRequests>) -> Self {
        let by_age = list.iter().map(|client| (client.last_seen, client.id.clone())).collect();
        Self { by_age, by_id: list.into_iter().map(|client| (client.id.clone(), client)).collect() }
    }
}
