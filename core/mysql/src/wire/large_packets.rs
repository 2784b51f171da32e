//! Tests whether a connection passes network packets of full size in both directions.
//!
//! A tunnel whose MTU is too small drops them silently if ICMP is filtered (RFC 2923, section 2.1).
//! Logins and pings are small enough to pass, but binlog events and batches of rows are not.

use std::{io, time::Duration};

use socket2::SockRef;
use tokio::net::TcpStream;

use super::{END, OK, QUERY, handshake::Login};

/// More than a jumbo frame holds.
const MAX_BYTES: usize = 9_216;
/// A packet that begins with [`END`] and is at least this long is a row.
const MIN_ROW_BYTES: usize = 9;

/// One round trip whose request and response are each larger than a network packet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Exchange {
    pub(crate) size_bytes: usize,
}

impl Exchange {
    /// Call it before the login. From then on, closing `stream` resets the connection: a FIN would
    /// wait behind the lost request, and the server would keep each failed exchange's session until
    /// its `wait_timeout`.
    pub(crate) fn prepare(stream: &TcpStream) -> io::Result<Self> {
        let socket = SockRef::from(stream);
        socket.set_linger(Some(Duration::ZERO))?;

        // Two segments, because the server's may be somewhat larger than ours.
        Ok(Self { size_bytes: MAX_BYTES.min(2 * socket.tcp_mss()? as usize) })
    }

    /// Returns when the whole response has arrived. The login must not have asked for
    /// `CLIENT_DEPRECATE_EOF`. An error of the server, as for an expired password, is a response.
    pub(crate) async fn run(self, login: &mut Login) -> mysql_async::Result<()> {
        // The comment keeps `check-statements --log` from taking this for the application's
        // statement. The server removes the trailing spaces before it logs it.
        let mut request = vec![QUERY];
        request.extend(format!("SELECT REPEAT('x', {}) AS x /* dm */", self.size_bytes).bytes());
        request.resize(request.len().max(self.size_bytes), b' ');

        let packets = &mut login.packets;
        packets.begin_command();
        packets.write(&request).await?;

        // One EOF packet follows the columns, and another the rows.
        let mut n_ends = 0;
        while n_ends < 2 {
            let packet = match packets.read().await {
                Err(mysql_async::Error::Server(_)) => break,
                read => read?,
            };

            match packet.first() {
                Some(&OK) => break,
                Some(&END) if packet.len() < MIN_ROW_BYTES => n_ends += 1,
                _ => {}
            }
        }

        Ok(())
    }
}
