//! Access tokens, their digests, and signatures. A *digest* here is the SHA-256 of a token, which
//! the masters store instead of the token.

use std::fmt;

use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Formats 256 random bits as a token. The prefix lets secret scanners recognise it.
pub fn new_token(random: [u8; 32]) -> String {
    format!("dm_{}", hex::encode(random))
}

/// The SHA-256 of a token. Comparing digests reveals nothing about the token through timing.
///
/// It is also a signing key, so it is never displayed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Digest([u8; 32]);

impl Digest {
    /// Hashes a token.
    pub fn of(token: &str) -> Self {
        Self(Sha256::digest(token).into())
    }

    /// HMAC-SHA-256 in hexadecimal. A signature for one `purpose` is invalid for any other.
    pub(crate) fn sign(&self, purpose: &str, text: &str) -> String {
        hex::encode(self.mac(purpose, text).finalize().into_bytes())
    }

    /// Compares in constant time.
    pub(crate) fn has_signed(&self, purpose: &str, text: &str, signature: &str) -> bool {
        hex::decode(signature)
            .is_ok_and(|signature| self.mac(purpose, text).verify_slice(&signature).is_ok())
    }

    fn mac(&self, purpose: &str, text: &str) -> Hmac<Sha256> {
        let mac = Hmac::<Sha256>::new_from_slice(&self.0)
            .expect("invariant: HMAC accepts any key length");
        mac.chain_update(purpose).chain_update([0]).chain_update(text)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Digest(..)")
    }
}
