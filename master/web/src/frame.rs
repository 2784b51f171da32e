//! What every page knows about its request: who asks, for which address, when, and whether the
//! cluster has a leader.

use std::sync::Arc;

use dm_model::human;

use crate::{
    action::{Action, Request},
    url::Url,
};

/// The circumstances of one request.
pub struct Frame {
    pub url: Url,
    /// Unix time.
    pub now_ms: i64,
    /// The master that serves the page.
    pub master: String,
    /// `None` for an anonymous caller.
    pub user: Option<User>,
    /// A problem with the cluster's access rules.
    pub warning: Option<&'static str>,
    /// If no leader answers: when one last did.
    pub leaderless_since_ms: Option<i64>,
    /// Whether the caller's role allows the wizard.
    pub may_migrate: bool,
    /// Whether the caller's role allows a request. This only hides buttons; the API enforces roles.
    pub allows: Box<dyn Fn(&Request) -> bool + Send + Sync>,
}

/// An authenticated caller.
#[derive(Debug, Clone)]
pub struct User {
    pub name: String,
    pub role: String,
    /// Has logged in with a token, and can log out.
    pub has_session: bool,
}

impl Frame {
    /// A query parameter; empty if it is absent.
    pub fn param(&self, name: &str) -> &str {
        self.url.params.get(name)
    }

    /// Whether the caller can execute an action now.
    pub fn offers(&self, action: &Action) -> bool {
        self.leaderless_since_ms.is_none() && (self.allows)(&action.request())
    }

    /// The time since a Unix timestamp, for example `2 min 5 s`.
    pub fn age(&self, time_ms: i64) -> String {
        human::seconds(self.now_ms.saturating_sub(time_ms).max(0) / 1000)
    }
}

/// The last answer to a query that may be slow or fail.
#[derive(Debug, Clone, Default)]
pub struct Fetched<T> {
    /// The default value until the query has succeeded once.
    pub value: Arc<T>,
    /// When it last succeeded.
    pub time_ms: Option<i64>,
    /// Why the last attempt failed.
    pub error: Option<String>,
}
