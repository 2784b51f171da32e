//! Stores the binlog events of undecided XA transactions in the target (`dm_prepared_transaction`).
//! Their rows are logged at `XA PREPARE` but applied at `XA COMMIT`, and a restart in between does
//! not reread them.
//!
//! The events are written atomically with the progress past the PREPARE, and deleted with the
//! commit or rollback. While tables are detached from the main stream to catch up later, the events
//! of committed transactions are *archived* for them. An archive name is `@`, the transaction's
//! number in binlog order, and a checksum of its XID.
//!
//! The events of one transaction are split over several rows, which the column `piece` numbers. It
//! has nothing to do with the pieces of a DDL.

use dm_fence::SequenceNumber;
use dm_model::quoting::{binary, literal};
use dm_mysql::{Error, Reader, Result, query::typed};
use mysql_async::{Conn, Row};

use crate::fence::{FenceTarget, SqlWrite, row::column, tables};

/// A row has at most so many bytes of events, which take twice as many in its statement: every
/// target takes a packet of that size.
const PIECE_BYTES: usize = 400_000;

/// Stores the events of a transaction. One without events is stored, too: its decision will come.
pub fn put(target: &FenceTarget, xid: &str, events: &[u8]) -> Vec<SqlWrite> {
    let table = target.table(tables::PREPARED);
    let insert = |(piece, events): (usize, &[u8])| {
        SqlWrite::new(format!(
            "INSERT INTO {table} (task, source, xid, piece, events) VALUES ({}, {}, {piece}, {})",
            target.key(),
            literal(xid),
            binary(events)
        ))
    };

    let pieces: Vec<&[u8]> =
        if events.is_empty() { vec![events] } else { events.chunks(PIECE_BYTES).collect() };
    pieces.into_iter().enumerate().map(insert).collect()
}

/// Deletes the events of a transaction once it is committed or rolled back.
pub fn delete(target: &FenceTarget, xid: &str) -> SqlWrite {
    let table = target.table(tables::PREPARED);
    let condition = target.condition();
    SqlWrite::new(format!("DELETE FROM {table} WHERE {condition} AND xid = {}", literal(xid)))
}

/// Deletes all events of the subtask, for when replication begins again at another position.
pub fn clear(target: &FenceTarget) -> SqlWrite {
    SqlWrite::new(format!(
        "DELETE FROM {} WHERE {}",
        target.table(tables::PREPARED),
        target.condition()
    ))
}

/// Keeps the events of a transaction that is committed under this number.
pub fn archive(
    target: &FenceTarget,
    number: SequenceNumber,
    xid: &str,
    events: &[u8],
) -> Vec<SqlWrite> {
    put(target, &archive_name(number, xid), events)
}

/// Removes what was archived for transactions up to this one.
pub fn prune_archive(target: &FenceTarget, last: SequenceNumber) -> SqlWrite {
    let table = target.table(tables::PREPARED);
    let condition = target.condition();
    SqlWrite::new(format!(
        "DELETE FROM {table} WHERE {condition} AND xid >= '@' AND xid < '@{:020}'",
        last.next().0
    ))
}

/// What the archive has of a transaction.
#[derive(Debug)]
pub enum Archived {
    Events(Vec<u8>),
    /// The main stream has not committed it yet.
    NotYet,
    /// The main stream has passed the transaction, and the archive has no events of it.
    Never,
}

/// Looks up the events of the transaction that the main stream commits under `number`.
pub async fn archived(
    conn: &mut Conn,
    target: &FenceTarget,
    number: SequenceNumber,
    xid: &str,
) -> Result<Archived> {
    // Read before the events. Otherwise a commit between the two reads would look like `Never`.
    let is_passed = crate::fence::row::low_watermark(conn, target).await? >= number;
    let has_name = format!("xid = {}", literal(&archive_name(number, xid)));

    Ok(match select(conn, target, &has_name).await?.pop() {
        Some((_, events)) => Archived::Events(events),
        None if is_passed => Archived::Never,
        None => Archived::NotYet,
    })
}

/// The number is padded with zeros, so that names sort by it, as `prune_archive` requires.
fn archive_name(number: SequenceNumber, xid: &str) -> String {
    format!("@{:020} {:08x}", number.0, crc32fast::hash(xid.as_bytes()))
}

/// The subtask's undecided transactions with their events.
pub async fn load(conn: &mut impl Reader, target: &FenceTarget) -> Result<Vec<(String, Vec<u8>)>> {
    select(conn, target, "xid NOT LIKE '@%'").await
}

async fn select(
    conn: &mut impl Reader,
    target: &FenceTarget,
    which: &str,
) -> Result<Vec<(String, Vec<u8>)>> {
    const TABLE: &str = tables::PREPARED;

    let sql = format!(
        "SELECT xid, events FROM {} WHERE {} AND {which} ORDER BY xid, piece",
        target.table(TABLE),
        target.condition()
    );
    let rows: Vec<Row> =
        typed::rows(conn, &sql).await.map_err(Error::query("read the prepared transactions"))?;
    let mut transactions: Vec<(String, Vec<u8>)> = Vec::new();

    for row in &rows {
        let xid: String = column(row, TABLE, 0, "xid")?;
        let piece: Vec<u8> = column(row, TABLE, 1, "events")?;
        match transactions.last_mut() {
            Some((last, events)) if *last == xid => events.extend(piece),
            Some(_) | None => transactions.push((xid, piece)),
        }
    }

    Ok(transactions)
}
