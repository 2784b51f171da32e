//! TLS for connections to databases: the same rules for every connection.
//!
//! The server's certificate must be signed by the given authority, or else by a public one. With an
//! authority of the user's own, the certificate may be for any name, as in the original DM, because
//! the certificates that MySQL and several clouds create contain no host name. Users can require
//! names (`cert-allowed-cn`) or the host's name (`ssl-verify-identity`). Public authorities sign
//! certificates for anybody, so with them the host's name is always checked. `ssl-skip-verify`
//! turns all of this off, as does the default, `PREFERRED`. For MySQL's certificates, see the MySQL
//! manual, "Configuring MySQL to Use Encrypted Connections".

use std::sync::Arc;

use dm_config::db::TlsConfig;
use dm_runtime::tls::crypto_provider;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
};

/// Why a description cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DatabaseTlsError {
    #[error("{part} is not readable as PEM")]
    Pem { part: &'static str },
    #[error("the certificates cannot be used")]
    Certificates(#[source] Error),
    #[error("`ssl-ca` cannot be used")]
    Authority(#[source] rustls::client::VerifierBuilderError),
}

/// The configuration of rustls that follows this module's rules.
///
/// # Errors
/// A certificate or the key cannot be used.
pub fn client_config(tls: &TlsConfig) -> Result<Arc<ClientConfig>, DatabaseTlsError> {
    let mut roots = RootCertStore::empty();
    match &tls.ca_pem {
        Some(pem) => {
            for certificate in certificates(pem, "`ssl-ca`")? {
                roots.add(certificate).map_err(DatabaseTlsError::Certificates)?;
            }
        }
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
    }

    let names = tls.cert_allowed_cn.clone();
    let host = tls.verify_identity || tls.ca_pem.is_none() && names.is_empty();
    let authority = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crypto_provider())
        .build()
        .map_err(DatabaseTlsError::Authority)?;
    let verifier = Arc::new(Verifier { authority, names, host, accepts_any: tls.skip_verify });

    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(DatabaseTlsError::Certificates)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let config = match (&tls.cert_pem, &tls.key_pem) {
        (Some(certificate), Some(key)) => {
            let key = PrivateKeyDer::from_pem_slice(&key.0)
                .map_err(|_| DatabaseTlsError::Pem { part: "`ssl-key`" })?;
            let chain = certificates(certificate, "`ssl-cert`")?;
            builder.with_client_auth_cert(chain, key).map_err(DatabaseTlsError::Certificates)?
        }
        _ => builder.with_no_client_auth(),
    };

    Ok(Arc::new(config))
}

fn certificates(
    pem: &[u8],
    part: &'static str,
) -> Result<Vec<CertificateDer<'static>>, DatabaseTlsError> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|_| DatabaseTlsError::Pem { part })?;
    if all.is_empty() { Err(DatabaseTlsError::Pem { part }) } else { Ok(all) }
}

/// Checks the authority first, then the names.
#[derive(Debug)]
struct Verifier {
    authority: Arc<WebPkiServerVerifier>,
    /// The certificate is for one of these; empty: for any name.
    names: Vec<String>,
    /// Whether the certificate must also be valid for the host name that was dialed.
    host: bool,
    /// `ssl-skip-verify`.
    accepts_any: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.accepts_any {
            return Ok(ServerCertVerified::assertion());
        }

        // The outer error means that the certificate is invalid, the inner one that it is valid for
        // other names only. webpki checks the name last, so an error about the name implies that
        // everything else is valid.
        let is_for = |name: &ServerName<'_>| match self.authority.verify_server_cert(
            end_entity,
            intermediates,
            name,
            ocsp_response,
            now,
        ) {
            Ok(_) => Ok(Ok(())),
            Err(
                error @ Error::InvalidCertificate(
                    CertificateError::NotValidForName
                    | CertificateError::NotValidForNameContext { .. },
                ),
            ) => Ok(Err(error)),
            Err(error) => Err(error),
        };

        let for_host = is_for(host)?;
        if self.host {
            for_host?;
        }

        let common_name = dm_runtime::tls::common_name(end_entity);
        let is_allowed = |name: &String| {
            common_name.as_ref() == Some(name)
                || ServerName::try_from(name.as_str())
                    .is_ok_and(|name| matches!(is_for(&name), Ok(Ok(()))))
        };
        if !self.names.is_empty() && !self.names.iter().any(is_allowed) {
            return Err(Error::General(format!(
                "the server's certificate is for none of {}",
                self.names.join(", ")
            )));
        }

        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.accepts_any && !is_parsable(cert) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        self.authority.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.accepts_any && !is_parsable(cert) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        self.authority.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authority.supported_verify_schemes()
    }
}

/// Whether rustls can read the key of a certificate. It cannot in X.509 version 1, which `openssl
/// x509 -req` writes unless it is given extensions. Where any certificate is accepted, a signature
/// by that key proves nothing anyway.
pub(crate) fn is_parsable(certificate: &CertificateDer<'_>) -> bool {
    rustls::server::ParsedCertificate::try_from(certificate).is_ok()
}

/// Whether the server only supports versions of TLS before 1.2, which are not safe.
pub(crate) fn is_too_old(error: &(dyn std::error::Error + 'static)) -> bool {
    matches!(
        protocol_error(error),
        Some(
            Error::AlertReceived(rustls::AlertDescription::ProtocolVersion)
                | Error::PeerIncompatible(
                    rustls::PeerIncompatible::ServerDoesNotSupportTls12Or13
                        | rustls::PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
                )
        )
    )
}

/// The cause of `error` within TLS, as opposed to a failure of the network.
pub(crate) fn protocol_error<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> Option<&'a Error> {
    std::iter::successors(Some(error), |error| error.source()).find_map(|error| {
        // An I/O error returns the cause of its inner error, not the inner error itself.
        let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        inner.and_then(|inner| inner.downcast_ref()).or_else(|| error.downcast_ref())
    })
}
