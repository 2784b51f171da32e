//! Lets a test's proxy read the packets of a client that would prefer TLS.

use std::io;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// `CLIENT_SSL`, in the second byte of the capability flags.
const SSL_FLAG: u8 = 0x08;
/// From the end of the server's version to that byte: its terminator, the connection ID, eight
/// bytes of the nonce, a filler and the first byte of the flags.
const FLAG_OFFSET: usize = 1 + 4 + 8 + 1 + 1;

/// Forwards the server's first packet, without its offer of TLS.
///
/// # Errors
/// One side has closed the connection.
pub async fn withhold_tls(server: &mut TcpStream, client: &mut TcpStream) -> io::Result<()> {
    let header = server.read_u32_le().await?;
    let mut greeting = vec![0; header as usize & 0xff_ffff];
    server.read_exact(&mut greeting).await?;

    // A refusal of the connection has another first byte than the protocol's version.
    if let [10, ..] = greeting[..]
        && let Some(version_end) = greeting.iter().position(|byte| *byte == 0)
    {
        greeting[version_end + FLAG_OFFSET] &= !SSL_FLAG;
    }

    client.write_all(&[&header.to_le_bytes()[..], &greeting].concat()).await
}
