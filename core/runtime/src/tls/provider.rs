//! The cryptography of TLS.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};

/// That of ring, which mysql_async, tonic and object_store are built with, too. It has no
/// post-quantum key exchange; rustls offers one only with aws-lc, a large C library.
#[expect(deprecated, reason = "rustls prefers aws-lc")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
