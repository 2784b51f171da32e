//! Counts the sequential round trips and the logins of a client, over all its connections.
//!
//! The *depth* of a request is one more than that of the deepest reply that the client had received
//! when it sent the request. That is the longest chain of round trips that can have led to it. A
//! pause of the client adds nothing, unless another counted connection is active meanwhile.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;

/// The traffic of some proxies, in the order in which their client has seen it. All clones are the
/// same trace.
#[derive(Debug, Clone, Default)]
pub struct Trace {
    /// With the number of their connection, which is the index of its first event.
    events: Arc<Mutex<Vec<(usize, Event)>>>,
    first_connection: usize,
}

/// What has preceded a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cost {
    pub n_round_trips: usize,
    pub n_logins: usize,
}

/// One connection's access to a trace, if its proxy has one.
#[derive(Debug, Default)]
pub(super) struct Tap(Option<(Trace, usize)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Request,
    Reply,
}

#[derive(Debug)]
enum Event {
    /// TCP's handshake is an empty request, which the greeting answers.
    Request(String),
    Reply,
}

impl Trace {
    /// The same trace without the connections that were opened until now.
    #[must_use]
    pub fn since_now(&self) -> Self {
        Self { events: Arc::clone(&self.events), first_connection: self.events.lock().len() }
    }

    /// The cost of the first request that contains `text`, which must travel without TLS.
    /// Connections that ever send one of the texts in `ignored` do not count.
    pub fn cost_of(&self, text: &str, ignored: &[&str]) -> Option<Cost> {
        let events = self.events.lock();
        let marked = events.iter().filter(|(_, event)| ignored.iter().any(|text| event.has(text)));
        let ignored: BTreeSet<usize> = marked.map(|(connection, _)| *connection).collect();

        let mut depth = 0;
        let mut last_requests = BTreeMap::new();
        let counts = |id: &usize| *id >= self.first_connection && !ignored.contains(id);
        for (connection, event) in events.iter().filter(|(id, _)| counts(id)) {
            if event.has(text) {
                return Some(Cost { n_round_trips: depth + 1, n_logins: last_requests.len() });
            }

            match event {
                Event::Request(_) => drop(last_requests.insert(connection, depth + 1)),
                Event::Reply => depth = depth.max(last_requests[connection]),
            }
        }

        None
    }

    pub(super) fn tap(&self) -> Tap {
        let mut events = self.events.lock();
        let connection = events.len();
        events.push((connection, Event::Request(String::new())));

        Tap(Some((self.clone(), connection)))
    }
}

impl Event {
    fn has(&self, text: &str) -> bool {
        matches!(self, Self::Request(request) if request.contains(text))
    }
}

impl Tap {
    pub(super) fn on_sent(&self, direction: Direction, bytes: &[u8]) {
        if let (Some((trace, connection)), Direction::Request) = (&self.0, direction) {
            let request = Event::Request(String::from_utf8_lossy(bytes).into_owned());
            trace.events.lock().push((*connection, request));
        }
    }

    pub(super) fn on_arrived(&self, direction: Direction) {
        if let (Some((trace, connection)), Direction::Reply) = (&self.0, direction) {
            trace.events.lock().push((*connection, Event::Reply));
        }
    }
}
