//! Determines from a task's `query-status` what the target still lacks of a source. `dmctl cutover` polls this until no
//! `Obstacle` remains. The reported binlog position does not apply to a detached table.
//!
//! The check compares locations. The flag `synced` is not enough, because it may be about an earlier end of the binlog.

use dm_model::{BinlogPosition, GtidSet, Location};
use dm_proto::{
    pb::{self, sub_task_status::Status},
    state::State,
};

use super::{job::JobSource, obstacle::Obstacle};

/// `None`: the target has every transaction up to `end`, or the task only copies and is finished.
pub(super) fn of(source: &JobSource, end: &Location, task: &pb::QueryStatusListResponse) -> Option<Obstacle> {
    let id = source.id().clone();
    let Some(subtask) = subtask(source, task) else {
        return Some(Obstacle::Behind { id, missing: format!("its status is not known ({})", task.msg) });
    };
    let missing = match &subtask.status {
        _ if subtask.phase() == State::Finished => return None,
        Some(Status::Sync(sync)) => match missing(sync, end, end.gtid.as_ref().filter(|_| source.config.enable_gtid)) {
            Some(missing) => missing,
            None => {
                let whose = format!("prepared XA transaction {}", sync.prepared_transactions.first()?);
                return Some(Obstacle::Uncommitted { id, whose });
            }
        },
        Some(Status::Msg(text)) => text.clone(),
        Some(Status::Dump(_) | Status::Load(_)) => "the full copy is not complete".to_owned(),
        Some(Status::Check(_)) | None => "replication has not begun".to_owned(),
    };
    let needs_operator = matches!(subtask.phase(), State::Paused | State::Error);
    Some(if needs_operator { Obstacle::Paused { id, missing } } else { Obstacle::Behind { id, missing } })
}

/// Whether the subtask is finished, or paused until somebody resumes it.
pub(super) fn is_idle(source: &JobSource, task: &pb::QueryStatusListResponse) -> bool {
    subtask(source, task).is_some_and(|it| matches!(it.phase(), State::Finished | State::Paused | State::Error))
}

fn subtask<'a>(source: &JobSource, task: &'a pb::QueryStatusListResponse) -> Option<&'a pb::SubTaskStatus> {
    let id = source.id().as_str();
    task.sources
        .iter()
        .find(|one| one.source_status.as_ref().is_some_and(|it| it.source == id))?
        .sub_task_status
        .first()
}

/// `gtids`: the set at `end`, if the subtask replicates by GTID.
fn missing(sync: &pb::SyncStatus, end: &Location, gtids: Option<&GtidSet>) -> Option<String> {
    if let Some(first) = sync.detached_tables.first() {
        return Some(format!(
            "tables are detached ({}), such as {}: {}",
            sync.detached_table_count, first.table, first.reason
        ));
    }
    if sync.pending_table_commands > 0 {
        return Some("a command about a table is not carried out yet".to_owned());
    }
    if let Some(ddl) = sync.blocking_dd_ls.first() {
        return Some(format!("a DDL is under way: {ddl}"));
    }
    let position = BinlogPosition::parse(&sync.syncer_binlog).unwrap_or_default();
    let has_reached_by_gtid = |set: &GtidSet| {
        GtidSet::parse(set.flavor(), &sync.syncer_binlog_gtid)
            .is_ok_and(|has| Location::new(position.clone(), Some(has)).has_reached(end))
    };
    let mut text = match gtids.filter(|set| !set.is_empty()) {
        Some(set) if has_reached_by_gtid(set) => return None,
        Some(set) => format!("it has the GTIDs {} of {set}", sync.syncer_binlog_gtid),
        None if BinlogPosition::parse(&sync.syncer_binlog).is_some_and(|has| has.has_reached(&end.position)) => {
            return None;
        }
        None => format!("it is at {}, and the binlog ends at {}", sync.syncer_binlog, end.position),
    };
    if sync.remaining_seconds > 0 {
        text.push_str(&format!("; {} bytes are left, about {} s", sync.remaining_bytes, sync.remaining_seconds));
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use dm_model::Flavor;

    use super::*;

    #[test]
    fn an_old_report_that_says_synced_is_not_believed() {
        let sync = pb::SyncStatus {
            synced: true,
            syncer_binlog: "(bin.000002, 500)".into(),
            syncer_binlog_gtid: "0-1-7".into(),
            ..pb::SyncStatus::default()
        };
        for (offset, gtids, has_all) in
            [(500, "", true), (501, "", false), (900, "0-1-7", true), (4, "0-1-8", false), (900, "0-2-3", false)]
        {
            let end =
                Location::new(BinlogPosition::new("bin.000002", offset), GtidSet::parse(Flavor::MariaDb, gtids).ok());
            assert_eq!(missing(&sync, &end, end.gtid.as_ref()).is_none(), has_all, "{end}");
        }
    }
}
