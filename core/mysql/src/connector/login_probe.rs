//! Determines whether this process can log in to a server and exchange large packets with it (see
//! `dm_state::scheduler::reach`).
//!
//! The login is complete, because a bare TCP connection counts towards `max_connect_errors`. See
//! the MySQL manual, "DNS Lookups and the Host Cache".
//!

use dm_config::db::DbConfig;
use dm_model::error::Chain;
use mysql_common::constants::CapabilityFlags;
use tokio::{
    net::TcpStream,
    time::{Instant, timeout_at},
};

use super::{addresses, attempts::HOST_REFUSED, background::Login};
use crate::{
    Connector, Error, Result,
    wire::{handshake, io_error, large_packets::Exchange},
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

/// Logs in, sends a large request with a large response, and disconnects, all within
/// [`Connector::CONNECT_TIMEOUT`].
pub async fn probe(db: &DbConfig) -> Outcome {
    let limit = Connector::CONNECT_TIMEOUT;
    let deadline = Instant::now() + limit;

    let silent = Error::Timeout { seconds: limit.as_secs() };
    let (mut login, exchange) = match timeout_at(deadline, Box::pin(log_in(db))).await {
        Ok(Ok(logged_in)) => logged_in,
        Ok(Err(error)) => return failed_login(db, &error),
        Err(_) => return failed_login(db, &silent),
    };

    let cause = match timeout_at(deadline, exchange.run(&mut login)).await {
        Ok(Ok(())) => {
            let _closed = timeout_at(deadline, login.quit()).await;
            return Outcome::Reached;
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s; check the network's MTU", limit.as_secs()),
    };

    Outcome::Unreachable(format!(
        "can log in to {}, but cannot exchange {} bytes with it: {cause}",
        db.address(),
        exchange.size_bytes
    ))
}

async fn log_in(db: &DbConfig) -> Result<(handshake::Login, Exchange)> {
    let login = Login::begin(&addresses::locate(db).await?).await?;
    let config = &login.config;
    let silence = 2 * Connector::CONNECT_TIMEOUT;

    let attempt = async {
        let server = (config.host.as_str(), config.port);
        let stream = TcpStream::connect(server).await.map_err(io_error)?;
        let exchange = Exchange::prepare(&stream).map_err(io_error)?;
        let accepted = handshake::log_in_on(stream, config, silence, CapabilityFlags::empty());

        Ok((accepted.await?, exchange))
    };

    let answer = attempt.await;
    login.end(answer)
}

fn failed_login(db: &DbConfig, error: &Error) -> Outcome {
    let reason = |cause: &str| format!("cannot log in to {} as {}: {cause}", db.address(), db.user);
    if error.is_refused_password() {
        return Outcome::Denied(reason("access denied"));
    }

    match error.number() {
        Some(number) if !HOST_REFUSED.contains(&number) => Outcome::Inconclusive,
        Some(_) | None => Outcome::Unreachable(reason(&cause(error))),
    }
}

fn cause(error: &Error) -> String {
    use mysql_async::{Error::Io, IoError};

    if let Error::Connect { source: Io(IoError::Io(cause)), .. } = error {
        return cause.to_string();
    }
    Chain(error).to_string()
}
