//! Decides who may do what.
//!
//! Every method of every service asks here before it reads the request. At present everybody who could connect may do
//! everything; certificates decide who can connect (`cert-allowed-cn`). To add roles, write another [`Authority`]. The
//! master to which the client speaks decides; a master that gets a forwarded request sees the certificate of the first
//! master.

use std::{fmt, net::SocketAddr};

use axum::extract::ConnectInfo;
use dm_runtime::serve::PeerName;
use tonic::Extensions;

/// Who may ask for something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Those who may only look: it changes nothing and hands out no password.
    Reader,
    Operator,
}

/// Something that can be asked of a master. The table in `grpc::commands` has a constant for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rpc {
    pub name: &'static str,
    pub role: Role,
}

/// The client's identity, as far as the connection reveals it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    pub addr: Option<SocketAddr>,
    /// The common name of its certificate. `None` without TLS.
    pub name: Option<String>,
}

impl Caller {
    pub fn of(extensions: &Extensions) -> Self {
        Self {
            addr: extensions.get::<ConnectInfo<SocketAddr>>().map(|info| info.0),
            name: extensions.get::<PeerName>().map(|name| name.0.clone()),
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.name, &self.addr) {
            (Some(name), Some(addr)) => write!(f, "{name} at {addr}"),
            (Some(name), None) => f.write_str(name),
            (None, Some(addr)) => write!(f, "{addr}"),
            (None, None) => f.write_str("somebody"),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiAccess {
    Granted,
    Denied,
}

pub trait Authority: fmt::Debug + Send + Sync {
    fn decide(&self, caller: &Caller, rpc: Rpc) -> ApiAccess;
}

/// Everybody who could connect may do everything.
#[derive(Debug, Clone, Copy, Default)]
pub struct EveryoneAdmitted;

impl Authority for EveryoneAdmitted {
    fn decide(&self, _: &Caller, _: Rpc) -> ApiAccess {
        ApiAccess::Granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_holds_passwords_is_not_for_readers() {
        for rpc in [Rpc::QueryStatus, Rpc::GetCfg] {
            assert_eq!(rpc.role, Role::Reader, "{}", rpc.name);
        }
        for rpc in [Rpc::Backup, Rpc::ListConfigs, Rpc::Encrypt, Rpc::StartTask, Rpc::Attach] {
            assert_eq!(rpc.role, Role::Operator, "{}", rpc.name);
        }
    }
}
