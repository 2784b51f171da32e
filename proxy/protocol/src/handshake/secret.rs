//! Authentication plugins, their challenges, and what answers them. `Debug` prints neither secrets
//! nor answers.

use std::fmt;

use mysql_common::scramble::{create_response_for_ed25519, scramble_native, scramble_sha256};
use sha1::{Digest, Sha1};

/// The length of `mysql.user.plugin`.
const MAX_PLUGIN_NAME_LEN: usize = 64;

/// A client-side authentication plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Plugin {
    Native,
    CachingSha2,
    Ed25519,
    /// The proxy relays it, but cannot repeat the login.
    Other(String),
}

/// A challenge and a client's answer to it.
#[derive(Clone, PartialEq, Eq)]
pub struct Proof {
    pub plugin: Plugin,
    pub nonce: Vec<u8>,
    pub answer: Vec<u8>,
}

/// What the proxy logs in with.
#[derive(Clone, PartialEq, Eq)]
pub enum Secret {
    Password(Vec<u8>),
    /// `SHA1(password)`, which is sufficient for `mysql_native_password`.
    FirstHash(Vec<u8>),
}

impl Plugin {
    pub(crate) fn decode(name: &[u8]) -> Self {
        match name {
            b"" | b"mysql_native_password" => Self::Native,
            b"caching_sha2_password" => Self::CachingSha2,
            b"client_ed25519" => Self::Ed25519,
            _ => {
                let printable =
                    |byte: &u8| if byte.is_ascii_graphic() { char::from(*byte) } else { '?' };
                Self::Other(name.iter().take(MAX_PLUGIN_NAME_LEN).map(printable).collect())
            }
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Self::Native => "mysql_native_password",
            Self::CachingSha2 => "caching_sha2_password",
            Self::Ed25519 => "client_ed25519",
            Self::Other(name) => name,
        }
    }

    pub(crate) fn nonce_len(&self) -> usize {
        match self {
            Self::Native | Self::CachingSha2 => 20,
            Self::Ed25519 => 32,
            Self::Other(_) => 0,
        }
    }

    /// The length of an answer for a password that is not empty; 0 if unknown.
    pub fn answer_len(&self) -> usize {
        match self {
            Self::Native => 20,
            Self::CachingSha2 => 32,
            Self::Ed25519 => 64,
            Self::Other(_) => 0,
        }
    }
}

impl Proof {
    /// Whether the answer has a length that its plugin can produce.
    pub fn is_well_formed(&self) -> bool {
        matches!(self.plugin, Plugin::Other(_))
            || self.is_empty()
            || self.answer.len() == self.plugin.answer_len()
    }

    /// Whether the client computed its answer from `secret`.
    pub fn is_of(&self, secret: &Secret) -> bool {
        let answer = if self.is_empty() { &[][..] } else { &self.answer };
        secret.answer(&self.plugin, &self.nonce).is_some_and(|expected| expected == answer)
    }

    /// Whether the client computed its answer from the password whose `mysql_native_password` hash,
    /// as in `mysql.user`, is `hash`.
    pub fn is_of_native_hash(&self, hash: &str) -> bool {
        decode_native_hash(hash).is_some_and(|stored| self.first_hash(&stored).is_some())
    }

    /// Recovers `SHA1(password)` as the server does, from `stored`, which is
    /// `SHA1(SHA1(password))`.
    pub(crate) fn first_hash(&self, stored: &[u8]) -> Option<Secret> {
        let hash = xor(&self.answer, &Sha1::digest([&self.nonce, stored].concat()));
        (self.plugin == Plugin::Native && Sha1::digest(&hash)[..] == *stored)
            .then_some(Secret::FirstHash(hash))
    }

    /// libmysqlclient sends a NUL for an empty `caching_sha2_password`.
    fn is_empty(&self) -> bool {
        self.answer.is_empty() || self.plugin == Plugin::CachingSha2 && self.answer == [0]
    }
}

impl Secret {
    /// The answer to a challenge, or `None` if this secret cannot give one.
    pub fn answer(&self, plugin: &Plugin, nonce: &[u8]) -> Option<Vec<u8>> {
        Some(match (self, plugin) {
            (Self::Password(text), Plugin::Native) => {
                scramble_native(nonce, text).map_or_else(Vec::new, Vec::from)
            }
            (Self::Password(text), Plugin::CachingSha2) => {
                scramble_sha256(nonce, text).map_or_else(Vec::new, Vec::from)
            }
            (Self::Password(text), Plugin::Ed25519) => {
                create_response_for_ed25519(text, nonce).into()
            }
            (Self::FirstHash(hash), Plugin::Native) => {
                xor(hash, &Sha1::digest([nonce, &Sha1::digest(hash)].concat()))
            }
            (Self::FirstHash(_), Plugin::CachingSha2 | Plugin::Ed25519) | (_, Plugin::Other(_)) => {
                return None;
            }
        })
    }
}

/// `None` for the formats of other plugins.
pub(super) fn decode_native_hash(hash: &str) -> Option<Vec<u8>> {
    hex::decode(hash.strip_prefix('*')?).ok()
}

/// `bytes` XOR the repeated `mask`.
pub fn xor(bytes: &[u8], mask: &[u8]) -> Vec<u8> {
    bytes.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect()
}

impl fmt::Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proof").field("plugin", &self.plugin).finish_non_exhaustive()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}
