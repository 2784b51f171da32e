//! A client that sends raw commands through a `SessionTracker`, so that a test decides when the
//! session moves.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, ensure};
use dm_proxy_protocol::handshake::ExtendedFlags;
use dm_proxy_protocol::{
    Dialect, Error, IdleTransactions, Link, Pin, Programs, SessionTracker, Standby, Step,
};
use futures::FutureExt;

pub(super) const DEPRECATE_EOF: u32 = 1 << 24;
pub(super) const MAX_PAYLOAD_BYTES: usize = 0xff_ffff;
/// Protocol 4.1 with plugins, transactions, multi-statements and several results.
const CAPABILITIES: u32 = 0x000f_a205;
/// MariaDB reads its own capabilities only without this flag.
const LONG_PASSWORD: u32 = 1;

struct Socket(TcpStream);

impl Link for Socket {
    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }

    async fn receive(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let mut bytes = [0; 16 << 10];
        self.0.read(&mut bytes).inspect(|n_bytes| buffer.extend_from_slice(&bytes[..*n_bytes]))
    }
}

impl Socket {
    /// The account has no password.
    fn log_in(
        port: u16,
        user: &str,
        capabilities: u32,
        extended: ExtendedFlags,
    ) -> Result<(Self, Dialect)> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(Duration::from_secs(120)))?;

        let dialect = Dialect::of(&String::from_utf8_lossy(&read_packet(&mut stream)?.1[1..]));
        let extended = if dialect == Dialect::MariaDb { extended.bits() } else { 0 };
        let capabilities = if extended == 0 { capabilities } else { capabilities & !LONG_PASSWORD };
        let login = [
            &capabilities.to_le_bytes()[..],
            &[0, 0, 0, 64, 45],
            &[0; 19],
            &extended.to_le_bytes(),
            user.as_bytes(),
            b"\0\0mysql_native_password\0",
        ];
        stream.write_all(&frame(&login.concat(), 1))?;

        loop {
            let (sequence, reply) = read_packet(&mut stream)?;
            ensure!(reply[0] != 0xff, "{}", reply.escape_ascii());
            match reply[0] {
                0 => return Ok((Self(stream), dialect)),
                0xfe => stream.write_all(&frame(&[], sequence + 1))?,
                _ => {}
            }
        }
    }
}

pub(super) struct Client {
    pub(super) session: SessionTracker,
    pub(super) dialects: [Dialect; 2],
    sockets: [Socket; 2],
    standby: Standby,
}

impl Client {
    pub(super) fn connect(ports: [u16; 2], user: &str, more_capabilities: u32) -> Result<Self> {
        Self::connect_extended(ports, user, more_capabilities, ExtendedFlags::empty())
    }

    pub(super) fn connect_extended(
        ports: [u16; 2],
        user: &str,
        more_capabilities: u32,
        extended: ExtendedFlags,
    ) -> Result<Self> {
        let capabilities = CAPABILITIES | more_capabilities;
        let (active, from) = Socket::log_in(ports[0], user, capabilities, extended)?;
        let (other, to) = Socket::log_in(ports[1], user, capabilities, extended)?;

        Ok(Self {
            session: SessionTracker::new(capabilities, from, None).with_extended(extended),
            dialects: [from, to],
            sockets: [active, other],
            standby: Standby::new(to),
        })
    }

    /// Returns the packets of the response.
    pub(super) fn run(&mut self, payload: &[u8]) -> Result<Vec<Vec<u8>>> {
        let request = frame(payload, 0);
        let socket = &mut self.sockets[0];
        let mut input = &request[..];
        let mut output = Vec::new();
        let mut response = Vec::<u8>::new();

        while !input.is_empty() {
            if self.session.on_client(&mut input, &mut output, &|id| id)? == Step::Prelude {
                finish(self.session.prelude(socket, &mut output))?;
            }
        }

        socket.0.write_all(&output)?;
        while !self.session.is_idle() {
            let mut received = Vec::new();
            ensure!(finish(socket.receive(&mut received))? > 0, "the server closed the connection");
            let (front, last) =
                received.split_last_mut().map(|(last, front)| (front, last)).unwrap();
            response.extend_from_slice(&self.session.on_server(front)?);
            ensure!(!self.session.is_idle(), "the session is idle before the response has ended");
            response.extend_from_slice(&self.session.on_server(std::slice::from_mut(last))?);
        }

        let mut rest = &response[..];
        let mut packets = Vec::new();
        while !rest.is_empty() {
            let (sequence, packet) = read_packet(&mut rest)?;
            ensure!(
                sequence == (payload.len() / MAX_PAYLOAD_BYTES + 1 + packets.len()) as u8,
                "packets out of order"
            );
            packets.push(packet);
        }

        Ok(packets)
    }

    /// Captures and restores the session, as a dry run and a hold do.
    pub(super) fn hold(&mut self, programs: &Programs) -> Result<Option<Pin>> {
        let snapshot =
            finish(self.session.capture(&mut self.sockets[0], programs, IdleTransactions::Move));
        match snapshot
            .and_then(|snapshot| finish(self.standby.restore(&mut self.sockets[1], &snapshot)))
        {
            Ok(()) => Ok(None),
            Err(Error::Pinned(pin)) => Ok(Some(pin)),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn switch(mut self) -> Result<Self> {
        self.standby = self.session.switch(self.standby);
        self.sockets.reverse();
        finish(self.standby.reset(&mut self.sockets[1]))?;
        Ok(self)
    }
}

fn finish<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("invariant: the sockets block")
}

fn frame(payload: &[u8], first_sequence: u8) -> Vec<u8> {
    let last = (payload.len().is_multiple_of(MAX_PAYLOAD_BYTES)).then_some(&[][..]);
    let packets = payload.chunks(MAX_PAYLOAD_BYTES).chain(last).zip(first_sequence..);
    packets
        .map(|(part, sequence)| [&part.len().to_le_bytes()[..3], &[sequence], part].concat())
        .collect::<Vec<_>>()
        .concat()
}

fn read_packet(stream: &mut impl Read) -> Result<(u8, Vec<u8>)> {
    let mut header = [0; 4];
    stream.read_exact(&mut header)?;
    let mut payload = vec![0; u32::from_le_bytes(header) as usize & MAX_PAYLOAD_BYTES];
    stream.read_exact(&mut payload)?;
    Ok((header[3], payload))
}
