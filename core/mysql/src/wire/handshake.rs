//! Connects and logs in: greeting, TLS, password.
//!
//! Supports the methods of MySQL and MariaDB that only need a password; others are refused by name.
//! A password is sent only hashed, under TLS, or encrypted with the server's public key.
//! `mysql_clear_password` is refused unless [`DbConfig::allows_cleartext`].
//!
//! This login exists beside that of the client library, `mysql_async`, for two reasons. The binlog
//! reader and the table scanner need raw packets, which the library does not expose. And the
//! library lacks `sha256_password` and the check of `cert-allowed-cn`, and mishandles some nonces
//! of ed25519 and parsec. In those cases we log in here, and `proxy` hands the connection to the
//! library. `silence` is the timeout of each read and write.
//!
//! `tests/cases/servers/login.rs` logs in to real servers with these methods.

use std::{io, time::Duration};

use dm_config::db::{DbConfig, TlsConfig};
use futures::future::BoxFuture;
use mysql_async::DriverError;
use mysql_common::{
    constants::CapabilityFlags,
    io::ParseBuf,
    packets::{AuthPlugin, HandshakePacket, HandshakeResponse, SslRequest},
    proto::MySerialize,
};
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    END, MAX_PACKET_BYTES, OK, io_error,
    packets::{Duplex, PacketStream},
    server_key,
};
use crate::tls;

/// The limit for packets of a handshake.
pub(super) const MAX_HANDSHAKE_BYTES: usize = 1 << 16;
/// After this time without traffic, TCP asks whether the server is still there.
const KEEPALIVE: Duration = Duration::from_secs(10);
const NONCE_BYTES: usize = 20;
/// `utf8mb4_general_ci`.
const COLLATION: u8 = 45;
const MORE: u8 = 0x01;
const FAST_AUTH_OK: u8 = 0x03;
const FULL_AUTH: u8 = 0x04;
const ASK_FOR_KEY: &[u8] = &[0x02];
/// `sha256_password` requests the server's public key with another byte than
/// `caching_sha2_password`.
const ASK_FOR_KEY_SHA256: &[u8] = &[0x01];
/// More authentication messages than any server sends.
const MAX_ROUNDS: usize = 8;

/// A connection on which the server has accepted the login.
pub(crate) struct Login {
    pub(super) packets: PacketStream,
    /// The server's greeting, reduced to what both sides agreed on.
    pub(super) greeting: Vec<u8>,
    /// The client library handles the account's method and the server's certificate correctly.
    pub(crate) suits_library: bool,
    pub(crate) is_encrypted: bool,
}

impl Login {
    /// Waits until the server has closed the connection, so that it no longer counts against the
    /// account's limit.
    pub(crate) async fn quit(mut self) {
        const QUIT: u8 = 0x01;
        self.packets.begin_command();
        if self.packets.write(&[QUIT]).await.is_ok() {
            let _closed = self.packets.read().await;
        }
    }
}

/// Logs in for a binlog stream.
pub(crate) async fn connect(
    config: &DbConfig,
    silence: Duration,
) -> mysql_async::Result<PacketStream> {
    Ok(connect_with(config, silence, CapabilityFlags::empty()).await?.packets)
}

/// Logs in and asks for `more` capabilities.
pub(crate) async fn connect_with(
    config: &DbConfig,
    silence: Duration,
    more: CapabilityFlags,
) -> mysql_async::Result<Login> {
    let stream = TcpStream::connect((config.host.as_str(), config.port)).await.map_err(io_error)?;
    log_in_on(stream, config, silence, more).await
}

/// As [`connect_with`], on a connection from which nothing was read yet.
///
/// If TLS is only preferred, a server with which it cannot be negotiated gets a second connection
/// without it. A failure of the network does not have that effect.
pub(crate) fn log_in_on(
    stream: TcpStream,
    config: &DbConfig,
    silence: Duration,
    more: CapabilityFlags,
) -> BoxFuture<'_, mysql_async::Result<Login>> {
    // The box ends the compiler's proof that a caller's future is `Send`, whose depth is limited.
    Box::pin(async move {
        let server = stream.peer_addr().map_err(io_error)?;
        let linger = SockRef::from(&stream).linger().map_err(io_error)?;
        match log_in_once(stream, config, silence, more).await {
            Err(error) if config.prefers_tls() && tls::protocol_error(&error).is_some() => {
                let stream = TcpStream::connect(server).await.map_err(io_error)?;
                SockRef::from(&stream).set_linger(linger).map_err(io_error)?;
                let plain = DbConfig { disables_tls: true, ..config.clone() };
                log_in_once(stream, &plain, silence, more).await
            }
            answer => answer,
        }
    })
}

async fn log_in_once(
    stream: TcpStream,
    config: &DbConfig,
    silence: Duration,
    more: CapabilityFlags,
) -> mysql_async::Result<Login> {
    stream.set_nodelay(true).map_err(io_error)?;
    SockRef::from(&stream)
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))
        .map_err(io_error)?;

    let mut packets = PacketStream::new(Box::new(stream), silence, MAX_HANDSHAKE_BYTES);
    let greeting = packets.read().await?;
    let greeting: HandshakePacket<'_> = ParseBuf(&greeting).parse(()).map_err(io_error)?;
    let mut nonce = greeting.scramble_1_ref().to_vec();
    nonce.extend_from_slice(greeting.scramble_2_ref().unwrap_or_default());

    // For any other default method, the first response uses `mysql_native_password`. The server
    // then requests the account's method, which `log_in` handles.
    let plugin = match greeting.auth_plugin() {
        Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
        _ => AuthPlugin::MysqlNativePassword,
    };

    let mut wanted = more
        | CapabilityFlags::CLIENT_PROTOCOL_41
        | CapabilityFlags::CLIENT_SECURE_CONNECTION
        | CapabilityFlags::CLIENT_LONG_PASSWORD
        | CapabilityFlags::CLIENT_TRANSACTIONS
        | CapabilityFlags::CLIENT_PLUGIN_AUTH;
    let is_offered = greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL);
    let preferred = (config.prefers_tls() && is_offered).then(TlsConfig::unverified);
    let tls = config.tls.as_ref().or(preferred.as_ref());
    if tls.is_some() {
        wanted |= CapabilityFlags::CLIENT_SSL;
    }

    let capabilities = greeting.capabilities() & wanted;
    let max_packet = MAX_PACKET_BYTES as u32;
    let mut has_parsable_certificate = true;
    if let Some(given) = tls {
        if !is_offered {
            return Err(DriverError::NoClientSslFlagFromServer.into());
        }

        packets.write(&bytes_of(&SslRequest::new(capabilities, max_packet, COLLATION))).await?;
        let Some((stream, go_on)) = packets.replace_stream() else {
            return Err(DriverError::PacketOutOfOrder.into());
        };

        let stream = secure(stream, &config.host, given).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        has_parsable_certificate = certificate.is_some_and(tls::is_parsable);
        packets = go_on(Box::new(stream));
    }

    let password = config.password.0.as_str();
    nonce.resize(NONCE_BYTES, 0);

    let proof = plugin.gen_data(Some(password), &nonce);
    let response = HandshakeResponse::new(
        proof.as_deref(),
        (8, 0, 0),
        Some(config.user.as_bytes()),
        None::<&[u8]>,
        Some(plugin.clone()),
        capabilities,
        None,
        max_packet,
    );

    packets.write(&bytes_of(&response)).await?;
    let method = log_in(&mut packets, plugin, nonce, config, capabilities).await?;
    packets.allow_large();

    // The greeting that `proxy` sends to the library, so that it uses the capabilities negotiated
    // here. The proxy accepts any response, so the nonce and the method are placeholders.
    let agreed = HandshakePacket::new(
        greeting.protocol_version(),
        greeting.server_version_ref(),
        greeting.connection_id(),
        [1; 8],
        Some(&[1_u8; 13][..]),
        capabilities,
        COLLATION,
        greeting.status_flags(),
        Some(&b"mysql_native_password"[..]),
    );

    let has_library_method = matches!(
        method,
        AuthPlugin::MysqlNativePassword
            | AuthPlugin::CachingSha2Password
            | AuthPlugin::MysqlClearPassword
    );

    Ok(Login {
        packets,
        greeting: bytes_of(&agreed),
        suits_library: has_library_method && has_parsable_certificate,
        is_encrypted: tls.is_some(),
    })
}

/// Answers the server's requests until the login is accepted. Returns the method that was used.
async fn log_in(
    packets: &mut PacketStream,
    mut plugin: AuthPlugin<'static>,
    mut nonce: Vec<u8>,
    config: &DbConfig,
    agreed: CapabilityFlags,
) -> mysql_async::Result<AuthPlugin<'static>> {
    let password = config.password.0.as_str();
    let is_secure = agreed.contains(CapabilityFlags::CLIENT_SSL);
    let mut is_key_asked_for = false;

    for _ in 0..MAX_ROUNDS {
        let packet = packets.read().await?;
        match packet.as_slice() {
            [OK, ..] => return Ok(plugin),
            // AuthSwitchRequest: the account uses another method. Below, `Other` is always
            // `sha256_password`.
            [END, switch @ ..] => {
                let end = switch.iter().position(|byte| *byte == 0).unwrap_or(switch.len());
                let (name, data) = switch.split_at(end);
                plugin = method(name)?;
                nonce = data.get(1..).unwrap_or_default().to_vec();

                // MariaDB's methods have 32 random bytes, of which the last may be 0. The others
                // have 20 and a final 0.
                if !matches!(plugin, AuthPlugin::Ed25519 | AuthPlugin::MariadbParsec { .. }) {
                    nonce.resize(NONCE_BYTES, 0);
                }

                match &plugin {
                    AuthPlugin::MysqlClearPassword if config.allows_cleartext() => {
                        packets.write(&[password.as_bytes(), &[0]].concat()).await?;
                    }
                    AuthPlugin::MysqlClearPassword => {
                        return Err(DriverError::CleartextPluginDisabled.into());
                    }
                    AuthPlugin::Other(_) if is_secure || password.is_empty() => {
                        packets.write(&[password.as_bytes(), &[0]].concat()).await?;
                    }
                    AuthPlugin::Other(_) => {
                        is_key_asked_for = true;
                        packets.write(ASK_FOR_KEY_SHA256).await?;
                    }
                    // The server sends its salt first.
                    AuthPlugin::MariadbParsec { .. } => packets.write(&[]).await?,
                    _ => {
                        packets
                            .write(
                                plugin
                                    .gen_data(Some(password), &nonce)
                                    .as_deref()
                                    .unwrap_or_default(),
                            )
                            .await?
                    }
                }
            }
            salt if matches!(plugin, AuthPlugin::MariadbParsec { .. }) => {
                let salt = salt.strip_prefix(&[MORE]).unwrap_or(salt);
                let invalid = || {
                    io_error(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "the server's handshake has no authentication salt",
                    ))
                };

                plugin.read_add_data(salt).ok_or_else(invalid)?;
                packets
                    .write(&plugin.gen_data(Some(password), &nonce).ok_or_else(invalid)?)
                    .await?;
            }
            // `caching_sha2_password`: the server has found the password in its cache, and an OK
            // packet follows. Otherwise it asks for the password itself (`FULL_AUTH`).
            [MORE, FAST_AUTH_OK] => {}
            [MORE, FULL_AUTH] if is_secure => {
                packets.write(&[password.as_bytes(), &[0]].concat()).await?
            }
            [MORE, FULL_AUTH] => {
                is_key_asked_for = true;
                packets.write(ASK_FOR_KEY).await?;
            }
            [MORE, key @ ..] if is_key_asked_for => {
                is_key_asked_for = false;
                packets.write(&server_key::encrypt(password, &nonce, key)?).await?;
            }
            _ => return Err(DriverError::PacketOutOfOrder.into()),
        }
    }

    Err(DriverError::PacketOutOfOrder.into())
}

fn method(name: &[u8]) -> mysql_async::Result<AuthPlugin<'static>> {
    match AuthPlugin::from_bytes(name).into_owned() {
        known @ (AuthPlugin::CachingSha2Password
        | AuthPlugin::MysqlNativePassword
        | AuthPlugin::MysqlClearPassword
        | AuthPlugin::Ed25519
        | AuthPlugin::MariadbParsec { .. }) => Ok(known),
        AuthPlugin::Other(name) if name.as_ref() == b"sha256_password" => {
            Ok(AuthPlugin::Other(name))
        }
        _ => {
            Err(DriverError::UnknownAuthPlugin { name: String::from_utf8_lossy(name).into_owned() }
                .into())
        }
    }
}

async fn secure(
    stream: Box<dyn Duplex>,
    host: &str,
    given: &TlsConfig,
) -> mysql_async::Result<TlsStream<Box<dyn Duplex>>> {
    let invalid = |error: Box<dyn std::error::Error + Send + Sync>| {
        io_error(io::Error::new(io::ErrorKind::InvalidInput, error))
    };
    let client = tls::client_config(given).map_err(|error| invalid(error.into()))?;
    let name = ServerName::try_from(host.to_owned()).map_err(|error| invalid(error.into()))?;
    TlsConnector::from(client).connect(name, stream).await.map_err(io_error)
}

fn bytes_of(packet: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.serialize(&mut bytes);
    bytes
}
