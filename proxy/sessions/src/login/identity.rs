//! Who a session belongs to. `Debug` prints no secret.

use dm_proxy_protocol::handshake::{CapabilityFlags, HandshakeResponse, Secret};

/// A login that a server has accepted.
#[derive(Debug, Clone)]
pub struct Identity {
    pub(crate) login: HandshakeResponse,
    /// The password or a hash of it, if the proxy knew one at the login. Repeating the login on the
    /// other server needs it.
    pub(crate) secret: Option<Secret>,
}

impl Identity {
    /// The user name for display, without control characters.
    pub fn user(&self) -> String {
        String::from_utf8_lossy(&self.login.user).replace(char::is_control, "?")
    }

    /// The default database at the login.
    pub fn database(&self) -> Option<&[u8]> {
        Some(&self.login.database[..]).filter(|name| !name.is_empty())
    }

    /// The ID of the collation that the client has asked for. It determines the session's charset.
    pub fn collation(&self) -> u16 {
        self.login.collation
    }

    /// What the client has negotiated with the proxy.
    pub fn capabilities(&self) -> CapabilityFlags {
        self.login.capabilities
    }

    /// For a connection that only the proxy uses: see [`HandshakeResponse::plain`].
    #[must_use]
    pub fn plain(&self) -> Self {
        Self { login: self.login.plain(), secret: self.secret.clone() }
    }

    /// Whether both get the same session from a server. It sees the proxy's host for both, so one
    /// name is one account.
    pub fn is_like(&self, other: &Self) -> bool {
        let own = &self.login;
        let other = &other.login;
        own.user == other.user
            && own.collation == other.collation
            && own.capabilities == other.capabilities
    }
}
