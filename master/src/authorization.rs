//! Applies the access rules of `dm-access` to requests.
//!
//! The [`guard`] identifies the caller of every request, and each method of each service then
//! requires a role. Both use this master's own state, so they work without a leader. The leader
//! checks a forwarded request again.

pub mod guard;
pub mod login;
pub(crate) mod members;

pub use dm_access::Role;
use dm_access::{Grant, Identity, Policy, forwarded::Client};
use dm_cutover_rules::rollback_plan::reverse_name;
use tonic::{Extensions, Request};

use crate::{context::Context, error::Error};

/// The header in which a master that forwards a request names the original client, with a
/// signature.
pub(crate) const CALLER_HEADER: &str = "dm-caller";

/// Something that can be asked of a master. The table in `grpc::commands` has a constant for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rpc {
    pub name: &'static str,
    pub role: Role,
}

/// Who has sent a request. The default has no role, even without rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    pub(crate) client: Client,
    name: Option<String>,
    role: Option<Role>,
    /// The rule when the request arrived.
    grant: Option<Grant>,
    has_session: bool,
}

impl Caller {
    fn new(policy: &Policy<'_>, client: Client) -> Self {
        let name = policy.name(&client.identity).map(str::to_owned);
        let grant = policy.grant(&client.identity).cloned();
        Self { name, role: policy.role(&client.identity), grant, client, has_session: false }
    }

    /// The caller that the guard has identified.
    pub fn of(extensions: &Extensions) -> Self {
        extensions.get().cloned().unwrap_or_default()
    }

    /// This master on its own behalf, with the admin role.
    pub fn master(context: &Context) -> Self {
        let client =
            Client { identity: Identity::Master(context.name.to_string()), ..Client::default() };
        Self::new(&context.access.policy(&context.cluster.local()), client)
    }

    /// A request of this caller to a service in this process.
    pub fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(self.clone());
        request
    }

    /// Whether to offer a command. Only [`Self::require`] authorizes it.
    pub fn may(&self, rpc: Rpc) -> bool {
        self.role.is_some_and(|role| role.includes(rpc.role))
    }

    /// Checks the current rules, which may have changed since the request arrived.
    ///
    /// # Errors
    /// The caller lacks the role of `rpc`.
    pub fn require(&self, context: &Context, rpc: Rpc) -> Result<(), Error> {
        let decision = context
            .access
            .policy(&context.cluster.local())
            .require(&self.client.identity, rpc.role);
        Ok(decision.inspect_err(|_| context.metrics.access_denied())?)
    }

    /// Checks the current rules for a proxy's stream, at its start and whenever they may have
    /// changed.
    ///
    /// # Errors
    /// The caller may not, or no longer, be a proxy of `task`.
    pub(crate) fn require_proxy(&self, context: &Context, task: &str) -> Result<(), Error> {
        let state = context.cluster.local();
        // A proxy's rule for a task also covers that task's reverse task.
        let opposite = reverse_name(task);
        let decision = context.access.policy(&state).require_proxy(
            &self.client.identity,
            self.grant.as_ref(),
            [task, &opposite],
        );

        Ok(decision.inspect_err(|_| context.metrics.access_denied())?)
    }

    /// The role when the request arrived; admin in an open cluster.
    pub fn role(&self) -> Option<Role> {
        self.role
    }

    /// The name of the token or certificate.
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Whether the caller was identified by the session cookie.
    pub fn has_session(&self) -> bool {
        self.has_session
    }
}
