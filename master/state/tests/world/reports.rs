//! Reports for the shard-DDL lock.

use dm_ddl::{SqlMode, table::parse_create};
use dm_model::{Epoch, SubtaskId, TableName, UnixMillis};
use dm_shard::{Announcement, Member, MemberState, ShardReport};
use dm_state::{Command, command::ReportShards};

pub(crate) fn table() -> TableName {
    TableName::new("db", "t")
}

/// The subtask's only shard waits at a DDL.
pub(crate) fn waiting(subtask: SubtaskId, epoch: Epoch, version: u64) -> Command {
    let [before, after] = ["CREATE TABLE t (a INT)", "CREATE TABLE t (a INT, b INT)"]
        .map(|sql| parse_create(sql, SqlMode::default()).unwrap().2);
    let statements = vec!["ALTER TABLE `db`.`t` ADD b INT".to_owned()];
    let announcement = Announcement {
        number: 1,
        statements,
        sql_mode: 0,
        after: after.hash(),
        since: UnixMillis(0),
        positions: Vec::new(),
    };

    let member = Member {
        table: table(),
        target: table(),
        table_def: Some(before.hash()),
        state: MemberState::Waiting(announcement),
    };

    let table_defs = [before, after].map(|table| (table.hash(), table)).into();
    let report =
        ShardReport { version, members: vec![member], table_defs, ..ShardReport::default() };

    Command::ReportShards(ReportShards { subtask, epoch, report })
}
