//! A connection, with the bytes that its peer has not taken yet. An idle one has no buffer.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use dm_proxy_protocol::{Link, packet};
use futures::FutureExt as _;
use tokio::{
    io::{AsyncRead as _, AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _, ReadBuf},
    task::coop::unconstrained,
};

use crate::login::Stream;

pub(crate) const COM_QUIT: [u8; 5] = [1, 0, 0, 0, 0x01];
const COM_PING: [u8; 5] = [1, 0, 0, 0, 0x0e];
/// Drivers and pools discard a connection after this error.
const ER_SERVER_SHUTDOWN: u16 = 1053;
/// Holds the usual response to one of the proxy's own queries.
const REPLY_BYTES: usize = 4 << 10;

pub(crate) struct Socket {
    pub(crate) stream: Stream,
    /// Empty, but present, while only the TLS layer has bytes left.
    unsent: Option<Vec<u8>>,
}

/// The last packet for a client that the proxy cannot serve.
pub(crate) fn error_packet(sequence: u8, reason: &str) -> Vec<u8> {
    packet::error(sequence, ER_SERVER_SHUTDOWN, &format!("dm-proxy: {reason}"))
}

impl Socket {
    pub(crate) fn new(stream: Stream) -> Self {
        Self { stream, unsent: None }
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.unsent.is_none()
    }

    /// Returns the length of what it has read. The end of the stream is an error.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(buffer);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer))?;
        Poll::Ready(match buffer.filled().len() {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            n_bytes => Ok(n_bytes),
        })
    }

    /// Writes what the peer takes now, and copies the rest for [`Self::poll_flush`]. The socket
    /// must be flushed.
    pub(crate) fn write(&mut self, cx: &mut Context<'_>, mut bytes: &[u8]) -> io::Result<()> {
        debug_assert!(self.is_flushed());
        while !bytes.is_empty() {
            match Pin::new(&mut self.stream).poll_write(cx, bytes)? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(n_bytes) => bytes = &bytes[n_bytes..],
                Poll::Pending => break,
            }
        }

        if !bytes.is_empty() || Pin::new(&mut self.stream).poll_flush(cx)?.is_pending() {
            self.unsent = Some(bytes.to_vec());
        }

        Ok(())
    }

    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(unsent) = self.unsent.take() {
            self.write(cx, &unsent)?;
        }
        if self.is_flushed() { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Sends a last packet, if that is possible without waiting.
    pub(crate) fn send_last(&mut self, packet: &[u8]) {
        let _ = unconstrained(self.send(packet)).now_or_never();
    }

    /// Whether an idle server is known to have closed the connection, or announced that it will.
    pub(crate) fn is_closed(&mut self) -> bool {
        self.poll_read(&mut Context::from_waker(Waker::noop()), &mut [0]).is_ready()
    }

    /// Proves that an idle server still has the connection, and restarts its `wait_timeout`.
    pub(crate) async fn ping(&mut self) -> io::Result<()> {
        self.send(&COM_PING).await?;
        // With session tracking, the OK packet may also report changes of state.
        let mut ok = vec![0; self.stream.read_u32_le().await? as usize & 0xff_ffff];
        self.stream.read_exact(&mut ok).await?;
        if ok.starts_with(&[0]) { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
    }
}

impl Link for Socket {
    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        std::future::poll_fn(|cx| self.poll_flush(cx)).await?;
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    async fn receive(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        buffer.reserve(REPLY_BYTES);
        self.stream.read_buf(buffer).await
    }
}
