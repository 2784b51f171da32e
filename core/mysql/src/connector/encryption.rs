//! Finds the servers whose rows would cross a network in plain text, although the user has not
//! chosen that. Connections do not check this, because a task that has begun must keep running.

use dm_config::db::DbConfig;
use dm_model::error::{Class, Code, Coded, Level, Scope};
use futures::future::join_all;
use tokio::{net::lookup_host, time::timeout};

use super::{Connector, background::Login};
use crate::wire::{handshake, proxy::CAPABILITIES};

/// A server on another host that offers no TLS which DM can negotiate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{address} offers no TLS 1.2 or newer, so its rows would cross the network unencrypted")]
pub struct Unencrypted {
    /// `host:port`.
    pub address: String,
}

impl Coded for Unencrypted {
    fn code(&self) -> Code {
        Code::new(
            61366,
            Class::Database,
            Scope::NotSet,
            Level::High,
            "If that is acceptable, add `ssl-mode: DISABLED` beside this server's `host` in the \
             source or task file.",
        )
    }
}

/// The first such server among the addresses of `db`. One that refuses the login or does not answer
/// is not reported: it gets no rows either, and other checks name it.
pub async fn find_unencrypted(db: &DbConfig) -> Option<Unencrypted> {
    if !db.prefers_tls() {
        return None;
    }

    let check = async |server: DbConfig| {
        let is_plain = timeout(Connector::CONNECT_TIMEOUT, is_remote_and_plain(&server)).await;
        (is_plain == Ok(Some(true))).then(|| Unencrypted { address: server.address() })
    };
    Box::pin(join_all(db.servers().into_iter().map(check))).await.into_iter().flatten().next()
}

async fn is_remote_and_plain(server: &DbConfig) -> Option<bool> {
    let mut resolved = lookup_host((server.host.as_str(), server.port)).await.ok()?;
    if resolved.all(|addr| addr.ip().to_canonical().is_loopback()) {
        return Some(false);
    }

    let login = Login::begin(server).await.ok()?;
    let silence = 2 * Connector::CONNECT_TIMEOUT;
    let answer = handshake::connect_with(&login.config, silence, CAPABILITIES).await;
    let session = login.end(answer).ok()?;
    let is_plain = !session.is_encrypted;
    session.quit().await;

    Some(is_plain)
}
