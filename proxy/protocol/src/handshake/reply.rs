//! What a server sends during authentication.

use crate::handshake::{Plugin, fields::Fields};

/// First byte of `Protocol::AuthMoreData`.
pub const MORE_DATA: u8 = 1;
/// `caching_sha2_password`: the answer matched the server's cache. An OK or an error follows.
pub const FAST_AUTH: &[u8] = &[MORE_DATA, 3];
/// `caching_sha2_password`: the server needs the password itself.
pub const FULL_AUTH: &[u8] = &[MORE_DATA, 4];
/// `caching_sha2_password`: a client without TLS asks for the RSA public key.
pub const KEY_REQUEST: &[u8] = &[2];
/// `MYSQL_ERRMSG_SIZE`.
const MAX_MESSAGE_CHARS: usize = 512;

/// A server's packet after the handshake response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthReply {
    Accepted {
        status: u16,
    },
    Refused(ErrorPacket),
    /// `Protocol::AuthSwitchRequest`.
    Switch {
        plugin: Plugin,
        nonce: Vec<u8>,
    },
    FastAuth,
    FullAuth,
    /// Any other data of the plugin.
    Data,
}

/// An error packet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorPacket {
    pub code: u16,
    /// Absent in an error that replaces the greeting.
    pub state: Option<[u8; 5]>,
    /// Without control characters.
    pub message: String,
}

impl AuthReply {
    /// Decodes a packet that arrived while `current` was the plugin.
    pub fn decode(packet: &[u8], current: &Plugin) -> Option<Self> {
        let mut fields = Fields(packet);
        Some(match fields.u8()? {
            0x00 => {
                let _affected_rows = fields.lenenc_int()?;
                let _insert_id = fields.lenenc_int()?;
                Self::Accepted { status: fields.u16()? }
            }
            0xff => Self::Refused(ErrorPacket::decode(packet)?),
            0xfe => {
                let plugin = Plugin::decode(fields.string());
                Self::Switch { nonce: fields.bytes(plugin.nonce_len())?.to_vec(), plugin }
            }
            _ if *current == Plugin::CachingSha2 && packet == FAST_AUTH => Self::FastAuth,
            _ if *current == Plugin::CachingSha2 && packet == FULL_AUTH => Self::FullAuth,
            _ => Self::Data,
        })
    }
}

impl ErrorPacket {
    pub fn decode(packet: &[u8]) -> Option<Self> {
        let mut fields = Fields(packet.strip_prefix(&[0xff])?);
        let code = fields.u16()?;
        let state =
            if fields.0.starts_with(b"#") { fields.bytes(6)?.last_chunk().copied() } else { None };
        let text = String::from_utf8_lossy(fields.0);

        Some(Self {
            code,
            state,
            message: text.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS).collect(),
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let state = self.state.map(|state| [&b"#"[..], &state].concat()).unwrap_or_default();
        [&[0xff][..], &self.code.to_le_bytes(), &state, self.message.as_bytes()].concat()
    }
}
