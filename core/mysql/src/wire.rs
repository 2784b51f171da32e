//! The parts of MySQL's client protocol that we need and the client library lacks: raw packets for
//! the binlog stream and for table scans, and more ways to log in.

pub(crate) mod greeting;
pub(crate) mod handshake;
pub(crate) mod large_packets;
pub(crate) mod packets;
pub(crate) mod proxy;
mod server_key;

use std::io;

use mysql_async::ServerError;

/// The protocol's limit.
pub(crate) const MAX_PACKET_BYTES: usize = 1 << 30;
pub(crate) const OK: u8 = 0x00;
pub(crate) const END: u8 = 0xfe;
pub(crate) const NULL: u8 = 0xfb;
pub(crate) const QUERY: u8 = 0x03;
const ERROR: u8 = 0xff;

/// The server's error; `None` when the packet is no error. Before the end of the handshake it has
/// no SQL state.
pub(crate) fn refusal(packet: &[u8]) -> Option<mysql_async::Error> {
    let [ERROR, low, high, rest @ ..] = packet else { return None };
    let (state, message) = match rest {
        [b'#', rest @ ..] => rest.split_at_checked(5).unwrap_or((b"HY000", rest)),
        _ => (&b"HY000"[..], rest),
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let error = ServerError {
        code: u16::from_le_bytes([*low, *high]),
        state: text(state),
        message: text(message),
    };

    Some(mysql_async::Error::Server(error))
}

pub(crate) fn io_error(error: io::Error) -> mysql_async::Error {
    mysql_async::Error::Io(mysql_async::IoError::Io(error))
}
