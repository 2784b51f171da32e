//! Reads the source's binlog as raw events, with header and checksum, and sends them through a
//! channel. The events come from the relay log if that has the requested location, and otherwise
//! from the source.
//!
//! The receiver is the stream's driver. It passes the events to the engine, which decodes them and
//! decompresses transactions. If the stream breaks, the driver calls [`read`] again with the
//! location that the engine names. If the stream cannot be opened and only an operator can help,
//! for example because the binlog was purged or a privilege is missing, the subtask stops with the
//! error.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dm_model::{
    Flavor, GtidSet, Location,
    error::{Report, Retry},
    gtid::mysql,
};
use dm_mysql::{Connector, Purpose, ServerFacts, gtid_check, schema};
use futures::future::BoxFuture;
use mysql_async::{GnoInterval, Sid};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::timeout,
};
use tracing::info;

use crate::{
    direct::{Dump, DumpStart, Events, OpenError},
    log_error::{failed, of_library, of_ours},
    relayed::{RelayLog, RelayReader, Stream},
    replica_id::ReplicaId,
    row_permits::{Holder, Permit, RowPermits},
};

/// The source sends a heartbeat when nothing happens for so long.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// After this long without any message, the connection counts as lost.
const SILENCE: Duration = Duration::from_secs(15);
const OPEN_LIMIT: Duration = Duration::from_secs(30);
/// The events that are read but not yet taken by the engine have at most this many bytes. A single
/// larger event is let through alone.
const QUEUE_BYTES: u32 = 8 << 20;
/// Events that have arrived together share a message up to about this size, because a message costs
/// more CPU time than a small event. The reader never waits to fill one.
const MESSAGE_BYTES: usize = 64 << 10;

/// A message from the binlog reader to the driver.
#[derive(Debug)]
pub enum FromSource {
    Started {
        location: Location,
        server_uuid: String,
    },
    /// Consecutive events of the binlog.
    Events(Vec<Vec<u8>>, QueuePermit),
    /// The stream has ended.
    Ended(Report),
}

/// A message's share of `QUEUE_BYTES`. The receiver drops it when it wants the next message.
#[derive(Debug)]
pub struct QueuePermit {
    _share: OwnedSemaphorePermit,
    /// The permit from `RowPermits` for a large event in the *previous* message. It is held this
    /// long because only the events after the large one end its transaction or slice, and the
    /// appliers cannot write the row before that.
    _row_permit: Option<Permit>,
}

/// Which stream to open, and under which ids.
#[derive(Debug, Clone)]
pub struct BinlogRequest {
    pub source: Connector,
    pub flavor: Flavor,
    pub location: Location,
    /// Whether to open the stream by the GTID set of `location`, or else by its file and offset.
    pub by_gtid: bool,
    pub replica_id: ReplicaId,
    /// The GTIDs of transactions after `location` that the target has already committed. The source
    /// must have them, too.
    pub above: Vec<GtidSet>,
    /// The UUID of the only server that may be read. It is set if `location` omits errant GTIDs
    /// because this server lacks them. Another server might have these transactions, and would send
    /// them.
    pub only_server: Option<String>,
    pub relay: Option<Arc<dyn RelayLog>>,
    /// The UUID of the server to whose binlog the position in `location` refers; `None` for the
    /// server that is the source now.
    pub server: Option<String>,
    /// Set while the events come from the relay log.
    pub is_relayed: Arc<AtomicBool>,
    /// Shared with the readers whose large rows must not be in memory at the same time.
    pub row_permits: RowPermits,
}

impl BinlogRequest {
    /// `None` if the stream is opened by position.
    pub fn gtids(&self) -> Option<&GtidSet> {
        if self.by_gtid { self.location.gtid.as_ref() } else { None }
    }
}

/// Logs in now for a later [`read`]; see [`Connector::log_in_ahead`].
pub fn log_in_ahead(source: &Connector) {
    source.log_in_replica_ahead(SILENCE);
}

/// Reads until the stream ends or the driver has ended. The last message is `Ended`.
// With the box, the loop is compiled once, here, and not in each crate that awaits it.
pub fn read(request: BinlogRequest, events: mpsc::Sender<FromSource>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut relay_error = None;
        let stream = async {
            let (stream, server_uuid) = Box::pin(open(&request, &mut relay_error)).await?;
            let _closed = events
                .send(FromSource::Started { location: request.location.clone(), server_uuid })
                .await;
            forward(stream, &request, &events).await
        };

        let ended = tokio::select! {
            biased;
            () = events.closed() => return,
            ended = stream => ended,
        };
        let Err(report) = ended else { return };
        // The source may still have the dump thread of the broken connection. Under the same server
        // ID, MariaDB would send nothing until that thread has ended (see `ReplicaId`).
        request.replica_id.renew();

        // If the source lacks the location for good, the relay log may still have it. The operator
        // then needs to know why the relay log could not be read.
        let is_permanent = report.retry == Retry::Never;
        let report = if is_permanent { relay_error.unwrap_or(report) } else { report };

        // the driver may have ended already
        let _ = events.send(FromSource::Ended(report)).await;
    })
}

/// Passes events on until the driver has ended.
async fn forward(
    mut stream: Stream,
    request: &BinlogRequest,
    events: &mpsc::Sender<FromSource>,
) -> Result<(), Report> {
    let capacity = Arc::new(Semaphore::new(QUEUE_BYTES as usize));
    let mut row_permit = None;

    loop {
        let mut previous_row_permit = row_permit.take();

        // A large event is not read ahead. Acquiring the whole capacity of the queue waits until
        // the receiver is done with all earlier events.
        if stream.is_next_large().await? {
            drop(capacity.acquire_many(QUEUE_BYTES).await);
            drop(previous_row_permit.take());
            row_permit = Some(request.row_permits.acquire(Holder::Replication).await);
        }

        let raw = stream.next().await?;
        request.is_relayed.store(stream.is_relayed(), Ordering::Relaxed);

        let mut n_bytes = raw.len();
        let mut arrived = vec![raw];
        while n_bytes < MESSAGE_BYTES
            && let Some(raw) = stream.try_next()
        {
            n_bytes += raw.len();
            arrived.push(raw);
        }

        let share = u32::try_from(n_bytes).unwrap_or(QUEUE_BYTES).min(QUEUE_BYTES);

        // the semaphore is never closed
        let Ok(permit) = Arc::clone(&capacity).acquire_many_owned(share).await else {
            return Ok(());
        };
        let taken = QueuePermit { _share: permit, _row_permit: previous_row_permit };
        if events.send(FromSource::Events(arrived, taken)).await.is_err() {
            return Ok(());
        }
    }
}

/// Returns the events and the UUID of their server. A failure of the relay log goes to
/// `relay_error`.
async fn open(
    request: &BinlogRequest,
    relay_error: &mut Option<Report>,
) -> Result<(Stream, String), Report> {
    let late = |_| {
        failed("the source does not open its binlog stream in time", String::new(), Retry::Backoff)
    };
    let found = timeout(OPEN_LIMIT, check(request)).await.map_err(late)??;
    match open_relay(request, &found.server_uuid).await {
        Ok(Some(reader)) => {
            let server = reader.server().to_owned();
            let by_gtid = request.gtids().is_some();
            info!(location = %request.location, by_gtid, server, "opening the relay log");
            return Ok((Stream::Relayed { reader, by_gtid }, server));
        }
        opened => *relay_error = opened.err(),
    }

    if request.server.as_ref().is_some_and(|server| *server != found.server_uuid) {
        return Err(failed(
            "the source is another server than before",
            String::new(),
            Retry::Backoff,
        ));
    }

    timeout(OPEN_LIMIT, check_own_binlog(request)).await.map_err(late)??;
    let events = timeout(OPEN_LIMIT, dump(request, &found)).await.map_err(late)??;
    Ok((Stream::Direct(events), found.server_uuid))
}

/// Opens the relay log if it has the requested location. `current` is the UUID of the server that
/// is the source now. By GTID, the files of a former source, from before a failover, are tried
/// first.
async fn open_relay(
    request: &BinlogRequest,
    current: &str,
) -> Result<Option<Box<dyn RelayReader>>, Report> {
    let Some(relay) = &request.relay else { return Ok(None) };
    let Some(gtids) = request.gtids() else {
        return relay
            .open_at(request.server.as_deref().unwrap_or(current), &request.location.position)
            .await;
    };

    // The relay log follows the source to any Galera node, in whose files the same GTIDs denote
    // other transactions.
    if request.source.only_node().is_some() {
        return relay.open_after(current, gtids).await;
    }

    match relay.open_former(current, gtids).await? {
        Some(reader) => Ok(Some(reader)),
        None => relay.open_after(current, gtids).await,
    }
}

/// Checks that the source has all GTIDs that were already applied.
async fn check(request: &BinlogRequest) -> Result<ServerFacts, Report> {
    let mut conn = request.source.for_purpose(Purpose::Check).borrow().await.map_err(of_ours)?;
    let found = conn.facts().await.map_err(of_ours)?;
    if let Some(read) = request.gtids() {
        let known: Vec<GtidSet> = [read].into_iter().chain(&request.above).cloned().collect();
        gtid_check::check(&mut conn, &found, &known).await?;
    }

    conn.give_back().await;
    if request.only_server.as_ref().is_some_and(|server| *server != found.server_uuid) {
        let message = "the source is another server, so its errant GTIDs must be checked again";
        return Err(Report::new(gtid_check::MISSING, Retry::Backoff, message)
            .with_workaround("Run `resume-task`, unless the task resumes by itself."));
    }

    Ok(found)
}

/// A Galera node that rejoins by a state transfer gets the binlog and the GTIDs of the donor. If
/// those hold on one node only, the file of the location must therefore still exist.
async fn check_own_binlog(request: &BinlogRequest) -> Result<(), Report> {
    let file = &request.location.position.file;
    if request.source.only_node().is_none() || request.gtids().is_none() || file.is_empty() {
        return Ok(());
    }

    let mut conn = request.source.for_purpose(Purpose::Check).connect().await.map_err(of_ours)?;
    let files = schema::binary_logs(&mut conn).await.map_err(of_ours)?;
    let _closed = conn.disconnect().await;
    if files.iter().any(|listed| listed.name == *file) {
        return Ok(());
    }

    let cause = "it was purged, or replaced in a state transfer; with wsrep_gtid_mode=OFF, the \
                 GTIDs in other files may be those of another Galera node";
    Err(failed(&format!("the source no longer has {file}"), cause.to_owned(), Retry::Never))
}

/// Requests the binlog from the server that [`check`] has found.
async fn dump(request: &BinlogRequest, found: &ServerFacts) -> Result<Events, Report> {
    let by_gtid = request.gtids().is_some();
    let server_id = request.replica_id.server_id(found.server_id);
    info!(
        location = %request.location,
        by_gtid,
        server_id,
        server = %found.server_uuid,
        "opening the binlog stream"
    );

    let position = &request.location.position;
    let begin = match (&request.location.gtid, by_gtid) {
        (Some(GtidSet::MySql(set)), true) => DumpStart::Gtids(sids(set)?),
        // MariaDB takes the GTID set from a session variable and no file (MariaDB manual,
        // "5-Replica Registration").
        (Some(GtidSet::MariaDb(_)), true) => DumpStart::Position {
            file: String::new(),
            offset: dm_model::BinlogPosition::FIRST_OFFSET,
        },
        (Some(_) | None, _) => {
            DumpStart::Position { file: position.file.clone(), offset: position.offset }
        }
    };

    let dump = Dump {
        flavor: request.flavor,
        heartbeat: HEARTBEAT,
        server_id,
        replica_uuid: request.replica_id.uuid(),
        mariadb_gtids: if by_gtid { request.location.mariadb_gtids() } else { None },
        ..Dump::new(&request.source, found, SILENCE)
    };

    dump.open(&begin).await.map_err(|error| match error {
        OpenError::Connect(error) => of_ours(error),
        OpenError::Request(error) => of_library(&error),
        OpenError::OtherServer => failed(
            "the source is another server from one connection to the next",
            String::new(),
            Retry::Backoff,
        ),
    })
}

/// The GTID set in the form of the dump request, where the end of an interval is not included.
fn sids(set: &mysql::Set) -> Result<Vec<Sid<'static>>, Report> {
    let bad = |what: &str| failed("cannot ask for a GTID set", what.to_owned(), Retry::Never);
    let mut all: Vec<(mysql::Sid, Vec<GnoInterval>)> = Vec::new();
    for (sid, first, last) in set.iter() {
        let interval = GnoInterval::new(first, last + 1);
        match all.last_mut() {
            Some((known, intervals)) if known == sid => intervals.push(interval),
            Some(_) | None => all.push((sid.clone(), vec![interval])),
        }
    }

    all.into_iter()
        .map(|(sid, intervals)| {
            let uuid =
                uuid::Uuid::parse_str(&sid.uuid).map_err(|_| bad("a source id is not a UUID"))?;
            let mut one = Sid::new(*uuid.as_bytes()).with_intervals(intervals);
            if !sid.tag.is_empty() {
                one = one.with_tag(
                    mysql_common::packets::Tag::new(sid.tag)
                        .map_err(|_| bad("a tag is not valid"))?,
                );
            }

            Ok(one)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn nobody_waits_for_a_source_that_does_not_answer_once_the_driver_is_gone() {
        let config = dm_config::db::DbConfig {
            host: "127.0.0.1".to_owned(),
            port: 1,
            user: String::new(),
            password: dm_config::db::Password::default(),
            ..Default::default()
        };

        let request = BinlogRequest {
            source: Connector::new(&config, Purpose::Check),
            flavor: Flavor::MySql,
            location: Location::default(),
            by_gtid: false,
            replica_id: crate::replica_id::tests::new_run("c", "t"),
            above: Vec::new(),
            only_server: None,
            relay: None,
            server: None,
            is_relayed: Arc::default(),
            row_permits: RowPermits::default(),
        };

        let (events, driver) = mpsc::channel(1);
        drop(driver);
        assert!(read(request, events).now_or_never().is_some());
    }

    #[test]
    fn intervals_of_a_dump_request_are_half_open_and_tagged() {
        let set = mysql::Set::parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5:9:tag:2").unwrap();
        let sids = sids(&set).unwrap();
        assert_eq!(sids.len(), 2);
        assert_eq!((sids[0].intervals()[0].start(), sids[0].intervals()[0].end()), (1, 6));
        assert_eq!(sids[0].intervals().len(), 2);
        assert_eq!(sids[1].tag().map(|t| t.as_str().to_owned()), Some("tag".to_owned()));
    }
}
