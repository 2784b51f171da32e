//! A connection to a server, from its greeting to the handshake response.

use dm_proxy_protocol::handshake::{CapabilityFlags, ErrorPacket, Greeting, HandshakeResponse};
use rustls::ClientConfig;
use tokio::net::TcpStream;

use crate::login::{
    Error, Peer, Result, ServerTls, Stream,
    challenge::Challenge,
    packets::{Packets, limited},
    stream, tls,
};

/// The source or the target.
#[derive(Debug, Clone)]
pub struct Server {
    /// `host:port`.
    pub address: String,
    pub tls: ServerTls,
}

/// An authenticated connection to a server, before its first command.
#[derive(Debug)]
pub struct Connection {
    pub stream: Stream,
    /// The connection id in the server's greeting.
    pub id: u32,
    pub version: String,
    /// The status flags of the OK packet.
    pub status: u16,
}

/// A connection on which the server waits for the handshake response.
pub(crate) struct Greeted<'a> {
    server: &'a Server,
    socket: TcpStream,
    pub(crate) greeting: Greeting,
}

impl<'a> Greeted<'a> {
    pub(crate) async fn open(server: &'a Server) -> Result<Self> {
        let failed = |cause| Error::Connection(Peer::Server, cause);
        let mut socket =
            limited(Peer::Server, TcpStream::connect(&server.address)).await.map_err(failed)?;
        stream::configure(&socket).map_err(failed)?;

        let packet =
            Packets { stream: &mut socket, peer: Peer::Server, sequence: 0 }.read().await?;
        let refused =
            || ErrorPacket::decode(&packet).map_or(Error::Protocol(Peer::Server), Error::Refused);
        Ok(Self { server, socket, greeting: Greeting::decode(&packet).ok_or_else(refused)? })
    }

    /// The TLS for a client with these capabilities.
    pub(crate) fn tls_for(&self, client: CapabilityFlags) -> Result<Option<&'a ClientConfig>> {
        let is_offered = self.greeting.capabilities.contains(CapabilityFlags::CLIENT_SSL);
        let is_wanted = client.contains(CapabilityFlags::CLIENT_SSL);
        let config = match &self.server.tls {
            ServerTls::Off => None,
            ServerTls::Preferred(config) => (is_wanted && is_offered).then_some(&**config),
            ServerTls::Required(config) => is_wanted.then_some(&**config),
            ServerTls::Always(config) => Some(&**config),
        };

        if config.is_some() && !is_offered { Err(Error::NoTls) } else { Ok(config) }
    }

    /// Sends `login`. The caller authenticates the connection.
    pub(crate) async fn respond(
        mut self,
        login: &HandshakeResponse,
        tls: Option<&ClientConfig>,
    ) -> Result<Connection> {
        let mut login = login.clone();
        login.capabilities.set(CapabilityFlags::CLIENT_SSL, tls.is_some());

        let peer = Peer::Server;
        let (mut stream, sequence) = match tls {
            Some(config) => {
                Packets { stream: &mut self.socket, peer, sequence: 1 }
                    .write(&login.encode_preamble())
                    .await?;

                let stream = limited(
                    peer,
                    Box::pin(tls::connect(config, &self.server.address, self.socket)),
                )
                .await;

                (stream.map_err(|cause| Error::Tls(peer, cause))?, 2)
            }
            None => (Stream::Plain(self.socket), 1),
        };

        Packets { stream: &mut stream, peer, sequence }.write(&login.encode()).await?;
        let Greeting { connection_id: id, version, status, .. } = self.greeting;

        Ok(Connection { stream, id, version, status })
    }

    /// Fails with `error`, after completing the handshake: see [`Challenge::finish`].
    pub(crate) async fn abandon<T>(self, error: Error) -> Result<T> {
        self.decline().await;
        Err(error)
    }

    /// Completes the handshake with a login that the server denies.
    pub(crate) async fn decline(self) {
        let login = HandshakeResponse::placeholder(&self.greeting);
        let tls = self.tls_for(login.capabilities).unwrap_or_default();
        if let Ok(mut connection) = self.respond(&login, tls).await {
            Challenge::new(&mut connection.stream, &login.proof).finish().await;
        }
    }
}
