//! Determines whether this process can log in to a server (ADR 129).
//!
//! The login is complete, because a bare TCP connection counts towards `max_connect_errors`. A
//! password that any connection of this process had refused is not sent, because repeated refusals
//! can lock the account.

use dm_config::db::DbConfig;
use dm_model::error::Chain;
use tokio::time::timeout;

use super::{addresses, attempts::HOST_REFUSED, password};
use crate::{
    Connector, Error, Result, error::password::PasswordError, error_number, wire::handshake,
};

/// How a probe has ended. A text names the server, the user and the cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Reached,
    Unreachable(String),
    /// The server has refused the password, now or earlier.
    Denied(String),
    /// The server's error says nothing about this client, as at a connection limit.
    Inconclusive,
}

/// Logs in and disconnects, within [`Connector::CONNECT_TIMEOUT`].
pub async fn probe(db: &DbConfig) -> Outcome {
    let reason = |cause: &str| format!("cannot log in to {} as {}: {cause}", db.address(), db.user);
    let denied = || Outcome::Denied(reason("access denied"));

    let limit = Connector::CONNECT_TIMEOUT;
    let silent = Error::Timeout { seconds: limit.as_secs() };
    let error = match timeout(limit, Box::pin(log_in(db))).await.unwrap_or(Err(silent)) {
        Ok(true) => return Outcome::Reached,
        Ok(false) | Err(Error::Password(PasswordError::Denied { .. })) => return denied(),
        Err(error) => error,
    };

    match error.number() {
        Some(error_number::ACCESS_DENIED) => denied(),
        Some(number) if !HOST_REFUSED.contains(&number) => Outcome::Inconclusive,
        Some(_) | None => Outcome::Unreachable(reason(&cause(&error))),
    }
}

/// Lets the next probe send a refused password, because another process has logged in with it.
pub fn forget_refusal(db: &DbConfig) {
    db.servers().iter().for_each(password::forget_refusal);
}

/// False if the password was refused earlier.
async fn log_in(db: &DbConfig) -> Result<bool> {
    if password::current(db).await?.servers().iter().any(password::was_refused) {
        return Ok(false);
    }

    let server = addresses::locate(db).await?;
    let login = password::current(&server).await?;
    let silence = 2 * Connector::CONNECT_TIMEOUT;
    let session = handshake::connect_with(&login, silence, crate::wire::proxy::CAPABILITIES)
        .await
        .map_err(|error| password::login_failed(&login, error))?;
    session.quit().await;

    Ok(true)
}

fn cause(error: &Error) -> String {
    use mysql_async::{Error::Io, IoError};

    if let Error::Connect { source: Io(IoError::Io(cause)), .. } = error {
        return cause.to_string();
    }
    Chain(error).to_string()
}
