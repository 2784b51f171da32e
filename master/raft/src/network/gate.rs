//! Admits only masters to the peer port, because whoever joins receives the whole state with its
//! passwords.

use std::sync::Arc;

use dm_access::{Denial, Identity, Policy, Role, Settings};
use dm_model::error::{Report, Retry};
use dm_runtime::{serve::PeerNames, token};
use tonic::{Request, Status, service::Interceptor};

use crate::state_machine::AppliedState;

#[derive(Clone)]
pub(crate) struct Gate {
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) settings: Settings,
}

impl Gate {
    fn check(&self, request: &Request<()>) -> Result<(), Denial> {
        // tonic ignores the content type, so any web page could otherwise post a message.
        if request.metadata().contains_key("origin") {
            return Err(Denial::CrossSite);
        }

        let state = self.applied.state();
        let policy = Policy { rules: state.access_rules(), settings: self.settings };

        let identity = token::of_request(request.metadata())
            .and_then(|token| policy.identify(token))
            .or_else(|| {
                request
                    .extensions()
                    .get::<PeerNames>()
                    .map(|names| Identity::Certificate(names.0.clone()))
            });

        policy.require(&identity.unwrap_or(Identity::Anonymous), Role::Master)
    }
}

impl Interceptor for Gate {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.check(&request).map_err(|denial| {
            Status::permission_denied(Report::of(&denial, Retry::Never).to_string())
        })?;
        Ok(request)
    }
}
