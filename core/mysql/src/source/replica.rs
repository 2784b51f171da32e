//! Reads a source's binlog stream. Events are returned exactly as the server sent them.
//!
//! The connection acts as a replica. Events are not decoded here, so compressed transactions stay
//! compressed. The memory that is used depends on what has arrived, not on the length that a packet
//! claims. Every wait has a time limit, unless the source confirms that it has nothing to send.
//! After an error the connection cannot be used any more.

mod quiet;
mod skip;

use std::{collections::BTreeMap, time::Duration};

use dm_model::{gtid::mariadb, quoting::LARGE_ROW_BYTES};
use mysql_async::DriverError;
use mysql_common::{
    packets::{
        BinlogDumpFlags, ComBinlogDump, ComRegisterSlave, Sid, binlog_request::BinlogRequest,
    },
    proto::MySerialize,
};

use self::{
    quiet::QuietSource,
    skip::{FIRST_OFFSET, Skip},
};
use crate::{
    Connector, Error, Product, Purpose, Result, ServerIdentity,
    connector::{background::Login, spares::Stream},
    wire::{END, NULL, OK, QUERY, handshake, packets::PacketStream},
};

/// Where the stream shall begin.
#[derive(Debug, Clone)]
pub enum DumpStart {
    /// After all transactions of this set (MySQL).
    Gtids(Vec<Sid<'static>>),
    /// At an offset of a file; an empty name leaves it to the session's `@slave_connect_state`
    /// (MariaDB).
    Position { file: String, offset: u64 },
    /// At an offset of a file, including the ANNOTATE_ROWS events that MariaDB otherwise omits. See
    /// the MariaDB manual, "ANNOTATE_ROWS_EVENT".
    Annotated { file: String, offset: u32 },
}

/// A connection that may become a stream of events.
#[derive(Debug)]
pub struct Replica {
    packets: PacketStream,
    /// The server, if it is a MariaDB, whose heartbeats may be missing.
    mariadb: Option<Connector>,
    identity: Option<ServerIdentity>,
    /// The assignments that [`Self::dump`] will make, in one statement.
    assignments: Vec<String>,
}

impl Connector {
    /// Connects as a replica does; the server may be silent for `silence` at most. Fails after the
    /// connect timeout.
    pub async fn replica(&self, silence: Duration) -> Result<Replica> {
        let spare = self.spare_replica(silence).await;
        match spare.and_then(|it| it.downcast::<Replica>().ok()) {
            Some(spare) => Ok(*spare),
            None => self.connect_replica(silence).await,
        }
    }

    /// As [`Self::log_in_ahead`], for a later [`Self::replica`] with the same `silence`.
    pub fn log_in_replica_ahead(&self, silence: Duration) {
        let connector = self.for_purpose(Purpose::Replication);
        let login = Box::pin(async move {
            let mut replica = connector.connect_replica(silence).await?;
            replica.identity().await.map_err(Error::query("identify the source"))?;
            Ok(Box::new(replica) as Stream)
        });
        self.shelve_replica(silence, login);
    }

    async fn connect_replica(&self, silence: Duration) -> Result<Replica> {
        let located = self.located().await?;
        let host = located.config().host.clone();
        let port = located.config().port;
        let limit = self.connect_timeout();
        let connected = tokio::time::timeout(limit, Replica::connect(&located, silence)).await;
        match connected {
            Ok(connected) => connected,
            Err(_) => Err(Error::ConnectTimeout { host, port, seconds: limit.as_secs() }),
        }
    }
}

impl Replica {
    async fn connect(connector: &Connector, silence: Duration) -> Result<Self> {
        let config = connector.config();
        let failed =
            |source| Error::Connect { host: config.host.clone(), port: config.port, source };
        let login = Login::begin(config).await?;
        let answer = handshake::connect(&login.config, silence).await;
        let packets = login.end(answer)?;

        let mut replica = Self { packets, mariadb: None, identity: None, assignments: Vec::new() };
        let version = replica.ask("SELECT VERSION()").await.map_err(failed)?;
        let product = Product::of(&version.unwrap_or_default(), "");
        replica.mariadb = (product == Product::MariaDb).then(|| connector.clone());
        for sql in connector.session_setup(product) {
            replica.execute(&sql).await.map_err(Error::execute(&sql))?;
        }

        Ok(replica)
    }

    /// A statement without rows.
    pub async fn execute(&mut self, sql: &str) -> mysql_async::Result<()> {
        self.command(QUERY, sql.as_bytes()).await?;
        match self.packets.read().await?.first() {
            Some(&OK) => Ok(()),
            _ => Err(DriverError::PacketOutOfOrder.into()),
        }
    }

    /// A query for one short text.
    async fn ask(&mut self, sql: &str) -> mysql_async::Result<Option<String>> {
        self.command(QUERY, sql.as_bytes()).await?;
        // A result set begins with the number of its columns.
        if self.packets.read().await?.as_slice() != [1] {
            return Err(DriverError::PacketOutOfOrder.into());
        }

        let _column = self.packets.read().await?;
        let _end_of_columns = self.packets.read().await?;
        let mut answer = None;

        loop {
            let row = self.packets.read().await?;
            if is_end(&row) {
                return Ok(answer);
            }

            answer = match row.split_first() {
                Some((&length, text)) if length < NULL => text
                    .get(..usize::from(length))
                    .map(|text| String::from_utf8_lossy(text).into_owned()),
                Some(_) | None => None,
            };
        }
    }

    /// The global variables with these names, except those that the server lacks.
    pub async fn variables(
        &mut self,
        names: &[&str],
    ) -> mysql_async::Result<BTreeMap<String, String>> {
        let sql = format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ('{}')", names.join("','"));
        self.command(QUERY, sql.as_bytes()).await?;
        if self.packets.read().await?.as_slice() != [2] {
            return Err(DriverError::PacketOutOfOrder.into());
        }

        let _name_column = self.packets.read().await?;
        let _value_column = self.packets.read().await?;
        let _end_of_columns = self.packets.read().await?;
        let mut variables = BTreeMap::new();

        loop {
            let row = self.packets.read().await?;
            if is_end(&row) {
                return Ok(variables);
            }

            let mut fields = mysql_common::io::ParseBuf(&row);
            let mut text = || {
                fields
                    .checked_eat_lenenc_str()
                    .map(|text| String::from_utf8_lossy(text).into_owned())
            };

            if let (Some(name), Some(value)) = (text(), text()) {
                variables.insert(name.to_ascii_lowercase(), value);
            }
        }
    }

    /// The server that answers on this connection. It is asked only once.
    ///
    /// # Errors
    /// The query fails.
    pub async fn identity(&mut self) -> mysql_async::Result<ServerIdentity> {
        if let Some(known) = &self.identity {
            return Ok(known.clone());
        }

        let found = ServerIdentity::of(&self.variables(&ServerIdentity::VARIABLES).await?);
        Ok(self.identity.insert(found).clone())
    }

    /// Sets user variables for the stream, such as `@a = 1, @b = 2`.
    pub fn set(&mut self, assignments: impl Into<String>) {
        self.assignments.push(assignments.into());
    }

    /// Prepares a stream of MariaDB, which begins after `position` if that is given.
    pub fn prepare_mariadb(&mut self, position: Option<&mariadb::Set>) {
        // Without this capability, the server rewrites GTID events (`send_event_to_slave` in
        // `sql/sql_repl.cc`), and stops at XA transactions, because `Query_log_event::begin_event`
        // cannot rewrite a GTID event of their length.
        self.set("@mariadb_slave_capability = 4");
        if let Some(position) = position {
            self.set(format!("@slave_connect_state = '{position}'"));
            // Otherwise a server that lacks this very GTID silently begins at the next higher
            // number. See the MariaDB manual, "Global Transaction ID", on strict mode.
            self.set("@slave_gtid_strict_mode = 1, @slave_gtid_ignore_duplicates = 0");
        }
    }

    /// Registers as a replica and asks for events.
    pub async fn dump(mut self, server_id: u32, begin: &DumpStart) -> mysql_async::Result<Events> {
        // the server shall send checksums as they are in its files
        self.set("@master_binlog_checksum = 'ALL', @source_binlog_checksum = 'ALL'");
        self.execute(&format!("SET {}", self.assignments.join(", "))).await?;

        let mut register = Vec::new();
        ComRegisterSlave::new(server_id).serialize(&mut register);
        self.packets.begin_command();
        self.packets.write(&register).await?;
        self.packets.read().await?;

        // The request has 32 bits for the offset, but a large transaction can make a file longer
        // than that.
        let skip = match begin {
            DumpStart::Position { offset, .. } if *offset > u64::from(u32::MAX) => {
                Some(Skip::to(*offset))
            }
            DumpStart::Position { .. } | DumpStart::Annotated { .. } | DumpStart::Gtids(_) => None,
        };

        let request = BinlogRequest::new(server_id);
        let mut command = Vec::new();
        match begin {
            DumpStart::Gtids(sids) => request
                .with_use_gtid(true)
                .with_sids(sids.iter().cloned())
                .as_cmd()
                .serialize(&mut command),
            DumpStart::Position { file, offset } => {
                let offset = if skip.is_some() { FIRST_OFFSET } else { *offset };
                request
                    .with_filename(file.as_bytes())
                    .with_pos(offset)
                    .as_cmd()
                    .serialize(&mut command);
            }
            DumpStart::Annotated { file, offset } => {
                const SEND_ANNOTATE_ROWS: u16 = 2;
                let request =
                    ComBinlogDump::new(server_id).with_filename(file.as_bytes()).with_pos(*offset);
                request
                    .with_flags(BinlogDumpFlags::from_bits_truncate(SEND_ANNOTATE_ROWS))
                    .serialize(&mut command);
            }
        }

        self.packets.begin_command();
        self.packets.write(&command).await?;

        let offset = match begin {
            DumpStart::Position { offset, .. } => *offset,
            DumpStart::Annotated { offset, .. } => u64::from(*offset),
            DumpStart::Gtids(_) => FIRST_OFFSET,
        };
        let quiet = self.mariadb.map(|source| QuietSource::new(&source, offset));

        Ok(Events { packets: self.packets, skip, quiet })
    }

    pub(crate) fn into_packets(self) -> PacketStream {
        self.packets
    }

    async fn command(&mut self, command: u8, body: &[u8]) -> mysql_async::Result<()> {
        let mut packet = Vec::with_capacity(body.len() + 1);
        packet.push(command);
        packet.extend_from_slice(body);
        self.packets.begin_command();
        self.packets.write(&packet).await
    }
}

/// Events in the order of the source's binlog.
#[derive(Debug)]
pub struct Events {
    packets: PacketStream,
    /// Set while events are discarded, because the start offset did not fit into the request.
    skip: Option<Skip>,
    /// Set for MariaDB: decides whether a stream without heartbeats is idle or lost.
    quiet: Option<QuietSource>,
}

impl Events {
    /// The next event: header, body, and checksum if it has one. `None`: the server ended the
    /// stream. Do not call it again after an error or after the future was dropped.
    pub async fn next(&mut self) -> mysql_async::Result<Option<Vec<u8>>> {
        loop {
            if let Some(quiet) = &self.quiet {
                quiet.wait(&mut self.packets).await?;
            }

            let mut packet = self.packets.read().await?;
            if is_end(&packet) {
                return Ok(None);
            }
            if packet.first() != Some(&OK) {
                return Err(DriverError::PacketOutOfOrder.into());
            }

            packet.drain(..1);
            self.observe(&packet);

            match &mut self.skip {
                None => return Ok(Some(packet)),
                Some(skip) => {
                    let kept = skip.pass(packet)?;
                    if skip.is_over() {
                        self.skip = None;
                    }
                    if kept.is_some() {
                        return Ok(kept);
                    }
                }
            }
        }
    }

    /// Waits until the next event begins to arrive, and returns whether it exceeds
    /// [`LARGE_ROW_BYTES`]. It stays in the network until [`next`](Self::next). Not cancel safe.
    pub async fn is_next_large(&mut self) -> mysql_async::Result<bool> {
        if self.packets.buffered().next().is_some() {
            return Ok(false);
        }

        if let Some(quiet) = &self.quiet {
            quiet.wait(&mut self.packets).await?;
        }
        Ok(self.packets.next_len().await? > LARGE_ROW_BYTES)
    }

    /// The next event, if it has arrived completely. Errors and the end of the stream are left to
    /// [`next`](Self::next).
    pub fn try_next(&mut self) -> Option<Vec<u8>> {
        if self.skip.is_some() {
            return None;
        }

        let event = self.packets.buffered().next()?.strip_prefix(&[OK])?.to_vec();
        self.packets.consume(1, 1 + event.len());
        self.observe(&event);

        Some(event)
    }

    fn observe(&mut self, event: &[u8]) {
        if let Some(quiet) = &mut self.quiet {
            quiet.observe(event);
        }
    }
}

/// Whether this is an EOF packet. A row can begin with the same byte, as the prefix of an 8-byte
/// length, but then it has at least 9 bytes.
fn is_end(packet: &[u8]) -> bool {
    packet.first() == Some(&END) && packet.len() < 9
}

#[cfg(test)]
mod tests;
