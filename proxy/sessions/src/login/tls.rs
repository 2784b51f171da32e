//! When each of a session's connections is encrypted.

use std::{io, sync::Arc};

use rustls::{
    ClientConfig, ServerConfig, SignatureScheme,
    client::{ResolvesClientCert, Resumption},
    pki_types::{PrivatePkcs8KeyDer, ServerName},
    sign::CertifiedKey,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::login::{Error, Result, Stream};

/// The TLS that clients are offered.
#[derive(Debug, Clone)]
pub enum ClientTls {
    Off,
    /// A certificate that is generated at the start, as MySQL's own is. Offered if the server
    /// offers TLS.
    SelfSigned,
    Certificate(Arc<ServerConfig>),
}

/// The TLS towards a server. The configuration's client certificate is never presented: it is DM's,
/// not the session's.
#[derive(Debug, Clone)]
pub enum ServerTls {
    Off,
    /// For clients that use TLS, if the server offers it.
    Preferred(Arc<ClientConfig>),
    /// For clients that use TLS. The others stay in plaintext, so that the server can enforce
    /// `REQUIRE SSL`.
    Required(Arc<ClientConfig>),
    /// For all clients. This opens `REQUIRE SSL` accounts to plaintext clients.
    Always(Arc<ClientConfig>),
}

pub(crate) fn self_signed() -> Result<Arc<ServerConfig>> {
    let signed = rcgen::generate_simple_self_signed(["dm-proxy".to_owned()]).map_err(Error::key)?;
    let key = PrivatePkcs8KeyDer::from(signed.signing_key.serialize_der());

    #[expect(deprecated, reason = "ring, as in `dm_runtime::tls::crypto_provider`")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|builder| {
            builder.with_no_client_auth().with_single_cert(vec![signed.cert.into()], key.into())
        })
        .map(Arc::new)
        .map_err(Error::key)
}

pub(crate) async fn connect(
    config: &ClientConfig,
    address: &str,
    socket: TcpStream,
) -> io::Result<Stream> {
    let mut config = config.clone();
    config.client_auth_cert_resolver = Arc::new(NoCertificate);

    // A resumed TLS session would inherit the certificate of the original one.
    config.resumption = Resumption::disabled();
    let host =
        address.rsplit_once(':').map_or(address, |(host, _port)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;

    Ok(Stream::Tls(Box::new(
        TlsConnector::from(Arc::new(config)).connect(name, socket).await?.into(),
    )))
}

#[derive(Debug)]
struct NoCertificate;

impl ResolvesClientCert for NoCertificate {
    fn resolve(
        &self,
        _issuers: &[&[u8]],
        _schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}
