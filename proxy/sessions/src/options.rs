//! What the program provides to the sessions: the servers, the authenticator, and the recorders of
//! statements.

use std::sync::Arc;

use dm_proxy_gate::Side;
use dm_proxy_protocol::SessionTracker;
use tokio::time::Instant;

use crate::login::{Authenticator, Identity, Server};

pub struct Options {
    pub source: Server,
    pub target: Server,
    pub authenticator: Authenticator,
    /// Creates the recorder of each session.
    pub recorder: Option<Arc<dyn Fn() -> Box<dyn Recorder> + Send + Sync>>,
}

/// Observes the commands of one session.
pub trait Recorder: Send {
    /// Called after every response, before the next command is read. The command was forwarded at
    /// `sent_at`. It must not block.
    fn record(&mut self, session: &SessionTracker, identity: &Identity, sent_at: Instant);
}

impl Recorder for Vec<Box<dyn Recorder>> {
    fn record(&mut self, session: &SessionTracker, identity: &Identity, sent_at: Instant) {
        for recorder in self {
            recorder.record(session, identity, sent_at);
        }
    }
}

impl Options {
    pub(crate) fn server(&self, side: Side) -> &Server {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }
}
