//! Opens a view on the source's `read-replica`, and gives it its location in the primary's binlog
//! (internals/table-copy.md, "Read views on a replica").
//!
//! The replica first executes everything before the primary's current position. The view's location
//! is therefore at or after that position, and is found by reading the primary's binlog from there.
//!
//! The location is the position in the primary's binlog that exactly the view's GTIDs precede, and
//! [`Prefix`] searches for it. If the replica has committed transactions in another order than the
//! primary, there may be no such position, and another view is opened.

use std::time::Duration;

use dm_binlog::{Body, Decoder, boundary::TransactionBoundary};
use dm_config::{SubtaskConfig, task::extra_args::SnapshotConsistency};
use dm_model::{BinlogPosition, Flavor, GtidSet, Location, error::Retry, quoting::literal};
use dm_mysql::{
    Connector,
    inspector::Inspector,
    read_replica::{Pair, Prefix, ReplicaProblem},
};
use tracing::info;

use super::{Error, ReadLock, ReadView, Wait};
use crate::{
    Source,
    direct::{Dump, DumpStart},
};

/// A replica that always lags by more cannot be used.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(300);
/// MariaDB's domains (MariaDB manual, "Global Transaction ID"), and the channels of a replica,
/// commit independently. Another view may find them in order.
const TRIES: u32 = 10;
const SILENCE_LIMIT: Duration = Duration::from_secs(30);
/// A heartbeat marks the end of an idle binlog.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// `None`: the replica is too busy to be locked.
pub(super) async fn try_open(
    source: &Source,
    subtask: &SubtaskConfig,
    n: usize,
    consistency: SnapshotConsistency,
    lock: &ReadLock<'_>,
) -> Result<Option<ReadView>, Error> {
    let config = source.rows.config();
    let mut primary = Box::pin(Inspector::connect(source.connector.config())).await?;
    source.connector.admit(primary.facts())?;
    let mut replica = Box::pin(Inspector::connect(config)).await?;
    let mut pair = Pair { primary: &mut primary, replica: &mut replica, config };
    pair.check().await?;

    // The caller lists the tables on the replica, so it would not notice a table that only the
    // primary has. `check_tables` looks for the primary's tables below.
    let listed =
        pair.primary.table_names().await?.into_iter().filter(|it| it.is_table()).map(|it| it.name);
    let tables: Vec<_> = subtask
        .taken_in(listed)
        .map_err(|it| dm_mysql::Error::caller(Retry::Never, it))?
        .into_iter()
        .collect();
    let mut gtids = GtidSet::empty(source.flavor);

    for _ in 0..TRIES {
        let start = start(&mut pair).await?;
        let show =
            || lock.show(Wait::Replica { address: format!("{}:{}", config.host, config.port) });
        pair.catch_up(CATCH_UP_LIMIT, show).await?;
        pair.check_tables(&tables).await?;

        let opened =
            Box::pin(super::try_open(&source.rows, pair.replica.facts(), n, consistency, lock))
                .await?;
        let Some(ReadView { mut readers, location, .. }) = opened else { return Ok(None) };
        if dm_mysql::facts(&mut readers[0]).await?.identity() != pair.replica.facts().identity() {
            return Err(Error::SeveralServers);
        }

        // The view must not contain what somebody has written to the replica during the wait.
        pair.check().await?;
        gtids = location.gtid.ok_or_else(|| pair.refusal(ReplicaProblem::NoGtids))?;
        let mut prefix = Prefix::new(&start, gtids.clone());
        Box::pin(read_binlog(&source.connector, &mut pair, start.position, &mut prefix)).await?;

        if let Some(location) = prefix.into_location() {
            info!(%location, "the replica's view was found in the primary's binlog");
            return Ok(Some(ReadView {
                readers,
                server: pair.primary.facts().server_uuid.clone(),
                location,
            }));
        }
    }

    Err(pair.refusal(ReplicaProblem::Reordered(gtids.to_string())).into())
}

/// The end of the primary's binlog, as [`Prefix::new`] needs it.
async fn start(pair: &mut Pair<'_>) -> Result<Location, Error> {
    let position = end(pair).await?;
    if pair.primary.facts().flavor == Flavor::MySql {
        return Ok(Location::new(position, None));
    }

    let sql = format!("SELECT BINLOG_GTID_POS({}, {})", literal(&position.file), position.offset);
    let text = pair.primary.query::<Option<String>>(&sql).await?.pop().flatten();
    Ok(Location::new(position, text.and_then(|text| GtidSet::parse(Flavor::MariaDb, &text).ok())))
}

async fn end(pair: &mut Pair<'_>) -> Result<BinlogPosition, Error> {
    Ok(pair
        .primary
        .binlog_end()
        .await?
        .ok_or_else(|| pair.refusal(ReplicaProblem::NoGtids))?
        .position)
}

/// Passes the primary's transactions from `start` to the current end of its binlog to `prefix`.
async fn read_binlog(
    primary: &Connector,
    pair: &mut Pair<'_>,
    start: BinlogPosition,
    prefix: &mut Prefix,
) -> Result<(), Error> {
    let end = end(pair).await?;
    if end == start {
        return Ok(());
    }

    let facts = pair.primary.facts();
    let dump = Dump { heartbeat: HEARTBEAT, ..Dump::new(primary, facts, SILENCE_LIMIT) };
    let opened =
        dump.open(&DumpStart::Position { file: start.file.clone(), offset: start.offset }).await;

    let mut events =
        opened.map_err(|error| error.into_cause().map_or(Error::SeveralServers, Error::from))?;
    let mut decoder = Decoder::new(facts.flavor);
    let mut boundary = TransactionBoundary::at(Location::new(start, None));
    while !boundary.end.position.has_reached(&end) {
        let closed = || Error::Read(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
        let raw = events.next().await.map_err(Error::Read)?.ok_or_else(closed)?;
        let event =
            decoder.decode(&raw).map_err(|error| dm_mysql::Error::caller(Retry::Never, error))?;

        // What the primary cannot send yet, the replica cannot have.
        if matches!(event.body, Body::Heartbeat(_)) {
            break;
        }

        let open = boundary.current.clone();
        boundary.pass(&event);
        if let Some(gtid) = open
            && boundary.current.is_none()
        {
            prefix.pass(&gtid, &boundary.end.position);
        }
    }

    Ok(())
}
