//! The three logins of a session: the client's own, its repetition on the other server, and
//! `COM_CHANGE_USER`. Every step has a time limit. A login that is cancelled instead counts towards
//! the server's `max_connect_errors` (MySQL manual, "The host_cache Table").
//!
//! A proof is a plugin's nonce with the client's answer to it. A *feature* is a protocol capability
//! that clients are not offered if one of the servers lacks it.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use dm_proxy_protocol::handshake::{
    CapabilityFlags, Feature, Greeting, HandshakeResponse, Proof, Secret,
};
use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::login::{
    ClientTls, Connection, Error, Identity, Peer, Result, Server, Stream,
    challenge::Challenge,
    keys::Keys,
    packets::{Packets, limited},
    relay::{self, Relay},
    server::Greeted,
    stream, tls,
};

/// A proxy's keys and the passwords that it knows. Clones share them.
#[derive(Clone)]
pub struct Authenticator(Arc<Shared>);

struct Shared {
    certificate: Option<Arc<ServerConfig>>,
    is_self_signed: bool,
    keys: Keys,
    /// The name and the value of the connection attribute that every login gets.
    mark: OnceLock<(&'static str, String)>,
    /// The features that clients are not offered. Set once both servers have sent a greeting.
    withheld: OnceLock<Vec<Feature>>,
}

impl Authenticator {
    /// # Errors
    /// The self-signed certificate cannot be generated.
    pub fn new(tls: ClientTls) -> Result<Self> {
        let is_self_signed = matches!(tls, ClientTls::SelfSigned);
        let certificate = match tls {
            ClientTls::Off => None,
            ClientTls::SelfSigned => Some(tls::self_signed()?),
            ClientTls::Certificate(config) => Some(config),
        };

        let mark = OnceLock::new();
        let withheld = OnceLock::new();

        Ok(Self(Arc::new(Shared {
            certificate,
            is_self_signed,
            keys: Keys::new(),
            mark,
            withheld,
        })))
    }

    /// Adds this connection attribute to all later logins. Only the first call has an effect.
    pub fn mark_logins(&self, name: &'static str, value: String) {
        self.0.mark.get_or_init(|| (name, value));
    }

    /// Replaces the `(user, password)` pairs of the password file. Applies to open sessions too.
    pub fn set_passwords(&self, passwords: Vec<(String, String)>) {
        self.0.keys.keyring().set_passwords(passwords);
    }

    /// Adds `(user, authentication_string)` pairs of `mysql.user`. Applies to open sessions too.
    pub fn add_native_hashes(&self, hashes: Vec<(String, String)>) {
        self.0.keys.keyring().add_native_hashes(hashes);
    }

    /// For each user name, the newest `mysql_native_password` login that cannot be repeated without
    /// the account's hash.
    pub fn unknown_logins(&self) -> Vec<(Vec<u8>, Proof)> {
        self.0.keys.keyring().unknown_logins()
    }

    /// Keeps `features` from the clients that log in from now on. Only the first call counts.
    pub(super) fn withhold(&self, features: Vec<Feature>) {
        self.0.withheld.get_or_init(|| features);
    }

    /// Relays a new client's login to `server`. `announce` maps the server's connection id to the
    /// one that the client receives; `on_response` is called at the client's first packet. Returns
    /// the client's stream, after the OK.
    ///
    /// # Errors
    /// The server refused, or a peer failed. The client has been sent the error.
    pub async fn accept(
        &self,
        socket: TcpStream,
        server: &Server,
        announce: impl FnOnce(u32) -> u32,
        on_response: impl FnOnce(),
    ) -> Result<(Stream, Connection, Identity)> {
        // Boxed, so that a session's task does not keep the memory of its login.
        Box::pin(async move {
            let mut socket = socket;
            let peer = Peer::Client;
            stream::configure(&socket).map_err(|cause| Error::Connection(peer, cause))?;

            let greeted = Packets { stream: &mut socket, peer, sequence: 0 }
                .report(Greeted::open(server).await)
                .await?;
            let offer = Greeting {
                connection_id: announce(greeted.greeting.connection_id),
                ..greeted.greeting.clone()
            };

            let (mut stream, login) =
                match limited(peer, async { Ok(self.greet(socket, offer, on_response).await) })
                    .await
                {
                    Ok(Ok(responded)) => responded,
                    Ok(Err(error)) => return greeted.abandon(error).await,
                    Err(timeout) => return greeted.abandon(Error::Connection(peer, timeout)).await,
                };

            // The greeting and the response were packets 0 and 1; a TLS request adds one.
            let mut client =
                Packets { sequence: 2 + u8::from(stream.is_tls()), stream: &mut stream, peer };
            let tls = greeted.tls_for(login.capabilities).and_then(|tls| {
                relay::check(&login.proof)?;
                if client.stream.is_tls() && tls.is_none() {
                    relay::check_for_plaintext(&login.proof)?;
                }
                Ok(tls)
            });

            let mut connection = match client.report(tls).await {
                Ok(tls) => client.report(greeted.respond(&login, tls).await).await?,
                Err(error) => return greeted.abandon(error).await,
            };
            let server = Challenge::new(&mut connection.stream, &login.proof);
            let (identity, status) =
                Relay { keys: &self.0.keys, client, server, login }.run().await?;

            Ok((stream, Connection { status, ..connection }, identity))
        })
        .await
    }

    /// Logs in to `server` with the account, capabilities, collation and attributes of `identity`,
    /// and no database.
    ///
    /// # Errors
    /// The password is unknown, the server refuses it, or the server lacks what the session uses.
    pub async fn connect(&self, identity: &Identity, server: &Server) -> Result<Connection> {
        let (connection, status) = self.attempt(identity, server).await?;
        Ok(Connection { status: status?, ..connection })
    }

    /// As [`Self::connect`], but also returns a connection on which the server has refused the
    /// login. The second value has the status flags, or the refusal.
    pub(crate) async fn attempt(
        &self,
        identity: &Identity,
        server: &Server,
    ) -> Result<(Connection, Result<u16>)> {
        let secret = self
            .secret(identity)
            .ok_or_else(|| Error::cannot_answer(&identity.login.proof.plugin))?;
        Box::pin(repeat(&identity.login, &secret, server)).await
    }

    /// The best that is known of the password of `identity`.
    pub(crate) fn secret(&self, identity: &Identity) -> Option<Secret> {
        let Identity { login, secret } = identity;
        match secret {
            Some(Secret::Password(_)) => secret.clone(),
            Some(Secret::FirstHash(_)) | None => {
                self.0.keys.keyring().find(&login.user, &login.proof).or_else(|| secret.clone())
            }
        }
    }

    /// Relays a `COM_CHANGE_USER`, whose `payload` the caller has read and not forwarded. Returns
    /// the status flags.
    ///
    /// # Errors
    /// As [`accept`](Self::accept). The caller must close the session, unless MariaDB has refused
    /// the login.
    pub async fn change_user(
        &self,
        client: &mut Stream,
        server: &mut Stream,
        identity: &mut Identity,
        payload: &[u8],
    ) -> Result<u16> {
        let mut client = Packets { stream: client, peer: Peer::Client, sequence: 1 };
        let login = identity.login.decode_change_user(payload).ok_or(Error::Protocol(Peer::Client));
        let mut login = client.report(login).await?;
        if let Some((name, value)) = self.0.mark.get() {
            login.add_attribute(name, value);
        }

        let mut server = Challenge::new(server, &login.proof);
        client.report(server.send(&login.encode_change_user()).await).await?;

        let (changed, status) =
            Box::pin(Relay { keys: &self.0.keys, client, server, login }.run()).await?;
        *identity = changed;

        Ok(status)
    }

    /// Sends `offer` and reads the response, whose `CLIENT_SSL` then says whether the client really
    /// uses TLS.
    async fn greet(
        &self,
        mut socket: TcpStream,
        mut offer: Greeting,
        on_response: impl FnOnce(),
    ) -> Result<(Stream, HandshakeResponse)> {
        let peer = Peer::Client;
        for feature in self.0.withheld.get().into_iter().flatten() {
            feature.withhold(&mut offer);
        }

        let server_has_tls = offer.capabilities.contains(CapabilityFlags::CLIENT_SSL);
        let certificate = if server_has_tls || !self.0.is_self_signed {
            self.0.certificate.clone()
        } else {
            None
        };
        offer.capabilities.set(CapabilityFlags::CLIENT_SSL, certificate.is_some());

        let first = Packets { stream: &mut socket, peer, sequence: 0 }.ask(&offer.encode()).await?;
        on_response();

        let mut stream = match certificate {
            Some(config) if HandshakeResponse::is_tls_request(&first) => {
                let stream = Box::pin(TlsAcceptor::from(config).accept(socket)).await;
                Stream::Tls(Box::new(stream.map_err(|cause| Error::Tls(peer, cause))?.into()))
            }
            Some(_) | None => Stream::Plain(socket),
        };

        let mut client = Packets { stream: &mut stream, peer, sequence: 2 };
        let packet = if client.stream.is_tls() { client.read().await? } else { first };
        let mut login = client
            .report(HandshakeResponse::decode(&packet, &offer).ok_or(Error::Protocol(peer)))
            .await?;
        login.capabilities.set(CapabilityFlags::CLIENT_SSL, stream.is_tls());

        if let Some((name, value)) = self.0.mark.get() {
            // No answer of the server depends on this capability, so the client need not have it.
            login.capabilities |= offer.capabilities & CapabilityFlags::CLIENT_CONNECT_ATTRS;
            login.add_attribute(name, value);
        }

        Ok((stream, login))
    }
}

/// Repeats the client's `original` login on `server`. The inner result is that of the
/// authentication.
async fn repeat(
    original: &HandshakeResponse,
    secret: &Secret,
    server: &Server,
) -> Result<(Connection, Result<u16>)> {
    let greeted = Greeted::open(server).await?;
    if let Some(feature) = Feature::obstacle(original, &greeted.greeting) {
        return greeted.abandon(Error::Feature(feature)).await;
    }

    let lacking = greeted.greeting.lacks(original.capabilities);
    let tls = if lacking.is_empty() {
        greeted.tls_for(original.capabilities)
    } else {
        Err(Error::Capabilities(lacking))
    };

    let login = original.repeat(&greeted.greeting, secret);
    let mut connection = match tls {
        Ok(tls) => greeted.respond(&login, tls).await?,
        Err(error) => return greeted.abandon(error).await,
    };
    let mut challenge = Challenge::new(&mut connection.stream, &login.proof);
    let status = challenge.pass(secret).await;
    challenge.finish().await;

    Ok((connection, status))
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authenticator").finish_non_exhaustive()
    }
}
