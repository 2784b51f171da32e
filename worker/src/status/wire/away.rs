//! The tables that are away, as a heartbeat names them. There may be thousands, with statements of any length, so lists
//! and texts are cut.

use dm_proto::{convert::position_text, pb};
use jiff::Timestamp;

use super::MAX_TABLES;
use crate::status::view::{AwayState, AwayTable, StatusView};

const MAX_DDLS: usize = 5;
const MAX_TEXT_CHARS: usize = 1_000;

pub(super) fn tables(away: &[AwayTable]) -> Vec<pb::AwayTable> {
    let mut sorted: Vec<&AwayTable> = away.iter().collect();
    sorted.sort_by_key(|table| (table.state, table.since.0));
    sorted.into_iter().take(MAX_TABLES).map(table).collect()
}

/// The leader adds who has come and who is missing.
pub(super) fn groups(view: &StatusView) -> Vec<pb::ShardingGroup> {
    let group = |tables: Vec<&AwayTable>| {
        let first = tables.into_iter().min_by(|a, b| a.position.cmp(&b.position))?;
        Some(pb::ShardingGroup {
            target: first.target.to_string(),
            dd_ls: ddls(first),
            first_location: position_text(&first.position),
            ..pb::ShardingGroup::default()
        })
    };
    view.waiting_by_target().into_values().take(MAX_TABLES).filter_map(group).collect()
}

fn table(table: &AwayTable) -> pb::AwayTable {
    let state = match table.state {
        AwayState::SetAside => pb::AwayState::SetAside,
        AwayState::Suspended => pb::AwayState::Suspended,
        AwayState::WaitingForLock => pb::AwayState::WaitingForLock,
        AwayState::WaitingForDdl => pb::AwayState::WaitingForDdl,
        AwayState::Copying => pb::AwayState::Copying,
        AwayState::CatchingUp => pb::AwayState::CatchingUp,
    };
    pb::AwayTable {
        table: table.table.to_string(),
        target: table.target.to_string(),
        state: state.into(),
        reason: cut(&table.reason),
        since: Timestamp::from_second(table.since.0 / 1_000).map(|time| time.to_string()).unwrap_or_default(),
        binlog: position_text(&table.position),
        dd_ls: ddls(table),
        command: table.command.clone(),
    }
}

fn ddls(table: &AwayTable) -> Vec<String> {
    let more = (table.ddls.len() > MAX_DDLS).then(|| "…".to_owned());
    table.ddls.iter().take(MAX_DDLS).map(|ddl| cut(ddl)).chain(more).collect()
}

fn cut(text: &str) -> String {
    text.char_indices().nth(MAX_TEXT_CHARS).map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}
