//! What the program provides to the sessions: the servers, the authenticator, and the recorder of the workload.

use std::sync::Arc;

use dm_proxy_gate::Side;

use crate::login::{Authenticator, Server};

pub struct Options {
    pub source: Server,
    pub target: Server,
    pub authenticator: Authenticator,
    /// Creates the recorder of each session.
    pub recorder: Option<Arc<dyn Fn() -> Box<dyn Recorder> + Send + Sync>>,
}

/// Observes the commands of one session.
pub trait Recorder: Send {
    /// Called after every response, before the next command is read. It must not block.
    fn record(&mut self, session: &dm_proxy_protocol::SessionTracker);
}

impl Options {
    pub(crate) fn server(&self, side: Side) -> &Server {
        match side {
            Side::Source => &self.source,
            Side::Target => &self.target,
        }
    }
}
