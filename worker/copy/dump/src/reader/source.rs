//! Asks the source what its binlog has at each position of a dump. It only reads.
//!
//! A dump records the binlog position of the dumped server and, if that was a replica, those of its
//! primaries, but not which of them is the task's source. `dm_dumpfile::start::choose` decides that
//! from the `Evidence` that is collected here.

use std::collections::BTreeMap;

use dm_config::SubtaskConfig;
use dm_dumpfile::{
    positions::Positions,
    start::{Boundary, Evidence},
};
use dm_model::{BinlogPosition, Flavor, GtidSet, Location};
use dm_mysql::{
    Connector, Purpose, Result, facts,
    inquiry::{self, Following},
    replica_status::{self, Replication},
    schema::{self, BinlogFile},
};

pub(super) async fn evidence(
    subtask: &SubtaskConfig,
    flavor: Flavor,
    dump: &Positions,
) -> Result<Evidence> {
    let source = Connector::new(&subtask.from, Purpose::Check);
    let mut conn = source.connect().await?;
    let facts = facts(&mut conn).await?;
    let replication = replica_status::replication(&mut conn, &facts).await?;

    // Without a binlog, the second query fails and says so.
    let end = schema::binlog_status(&mut conn, &facts).await?.unwrap_or_default();
    let files = schema::binary_logs(&mut conn).await?;

    let boundaries = boundaries(&source, dump, &files, &end).await?;

    let mut executed = end.gtid;
    // MariaDB's position has one GTID for each domain. Its state adds the last one of every other
    // server id (MariaDB manual, "Global Transaction ID"), which shows whether the source has a
    // transaction of the dump.
    if let Some(position @ GtidSet::MariaDb(_)) = &mut executed {
        let mut state = schema::gtid_state(&mut conn, Flavor::MariaDb).await?;
        state.follow_all(position);
        *position = state;
    }
    let _closed = conn.disconnect().await;

    Ok(Evidence {
        flavor,
        by_gtid: subtask.enable_gtid,
        server_id: facts.server_id,
        server_uuid: facts.server_uuid,
        is_replica: replication != Replication::None,
        executed,
        oldest: files.first().map_or(end.position, start_of),
        boundaries,
    })
}

/// Those of the dump's positions that are between two transactions of the source's binlog, each
/// with what is known of the GTIDs there.
async fn boundaries(
    source: &Connector,
    dump: &Positions,
    files: &[BinlogFile],
    end: &Location,
) -> Result<BTreeMap<BinlogPosition, Boundary>> {
    let mut conn = source.connect().await?;
    let mut boundaries = BTreeMap::new();

    for position in dump.binlogs() {
        let mut files = files.iter().skip_while(|file| file.name != position.file);
        let Some(file) = files.next().filter(|it| position.offset <= it.n_bytes) else {
            continue;
        };

        let is_end = *position == end.position;
        let following = if is_end || position.offset == file.n_bytes {
            Some(Following::EndOfFile)
        } else {
            inquiry::following(&mut conn, position).await?
        };
        let Some(following) = following else { continue };

        // MariaDB can compute the GTIDs at any offset. MySQL shows them only at the start of a file
        // and at the end of the binlog; elsewhere, the next transaction's GTID has to do. See the
        // MariaDB manual, `BINLOG_GTID_POS`.
        let boundary = match (&end.gtid, following, files.next()) {
            (Some(GtidSet::MariaDb(_)), _, _) => {
                Boundary::After(inquiry::gtids_before(&mut conn, Flavor::MariaDb, position).await?)
            }
            (Some(executed), _, _) if is_end => Boundary::After(executed.clone()),
            (Some(_), Following::Transaction(Some(next)), _) => Boundary::Before(next),
            (Some(_), Following::EndOfFile, Some(next)) => {
                let mut gtids =
                    inquiry::gtids_before(&mut conn, Flavor::MySql, &start_of(next)).await?;
                gtids.union(&schema::gtid_purged(&mut conn, Flavor::MySql).await?);
                Boundary::After(gtids)
            }
            (Some(_) | None, _, _) => Boundary::Anonymous,
        };
        boundaries.insert(position.clone(), boundary);
    }

    let _closed = conn.disconnect().await;
    Ok(boundaries)
}

fn start_of(file: &BinlogFile) -> BinlogPosition {
    BinlogPosition::new(&file.name, BinlogPosition::FIRST_OFFSET)
}
