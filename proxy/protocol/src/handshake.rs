//! The packets of MySQL's connection phase, and the rules by which dm-proxy obtains and uses a
//! client's password. Packets are payloads without their header. The decoders accept hostile input,
//! and return `None` if it is malformed.
//!
//! ```
//! use dm_proxy_protocol::handshake::{Keyring, Plugin, Proof, Secret};
//!
//! let nonce = vec![7; 20];
//! let answer = Secret::Password(b"secret".to_vec()).answer(&Plugin::Native, &nonce).unwrap();
//! let proof = Proof { plugin: Plugin::Native, nonce, answer };
//!
//! let mut keyring = Keyring::default();
//! assert!(keyring.find(b"app", &proof).is_none());
//! keyring.set_passwords(vec![("app".into(), "secret".into())]);
//! assert!(keyring.find(b"app", &proof).is_some());
//! ```

mod feature;
mod fields;
mod greeting;
mod keyring;
mod reply;
mod response;
mod secret;
#[cfg(test)]
mod tests;

pub use feature::Feature;
pub use greeting::Greeting;
pub use keyring::Keyring;
pub use mysql_common::constants::{CapabilityFlags, MariadbCapabilities as ExtendedFlags};
pub use reply::{AuthReply, ErrorPacket, FAST_AUTH, FULL_AUTH, KEY_REQUEST, MORE_DATA};
pub use response::HandshakeResponse;
pub use secret::{Plugin, Proof, Secret, xor};
