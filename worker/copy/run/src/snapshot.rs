//! Places a read view on the copy's timeline, and shows in the status what it waits for.

use dm_copy_plan::timeline::SnapshotPosition;
use dm_feed::{Source, read_view};
use dm_model::{Flavor, GtidSet, TableName};
use dm_mysql::schema;
use dm_subtask::status::StatusCell;
use mysql_async::Conn;

use crate::{error::Error, options::SnapshotConsistency};

/// Connections with one snapshot position.
#[derive(Debug)]
pub(super) struct ReadView {
    pub(super) readers: Vec<Conn>,
    pub(super) snapshot_position: SnapshotPosition,
}

/// See [`read_view::open`].
pub(super) async fn open(
    source: &Source,
    cell: &StatusCell,
    n: usize,
    consistency: SnapshotConsistency,
    tables: &[TableName],
) -> Result<ReadView, Error> {
    let show = |blocked_on: Option<String>| match blocked_on {
        Some(blockers) => cell.announce(|view| view.copy_blocked_on = Some(blockers)),
        None => cell.update(|view| view.copy_blocked_on = None),
    };
    let read_view::ReadView { readers, server, location } =
        read_view::open(source, n, consistency, tables, &show).await?;
    Ok(ReadView { readers, snapshot_position: SnapshotPosition { server, location } })
}

/// The server of this connection, if it has executed the MariaDB GTIDs of the snapshot position.
pub(super) async fn server_with(conn: &mut Conn, snapshot: Option<&SnapshotPosition>) -> Result<Option<String>, Error> {
    let Some(set @ GtidSet::MariaDb(_)) = snapshot.and_then(|it| it.location.gtid.as_ref()) else { return Ok(None) };
    let facts = dm_mysql::facts(conn).await?;
    Ok((facts.flavor == Flavor::MariaDb && schema::has_executed(conn, set).await?).then_some(facts.server_uuid))
}
