//! The answer of `shard-ddl-lock`: one line for each lock, and below them what each waits for.

use dm_model::human;
use dm_proto::pb::{DdlLock, DdlReversal, MissingSource, ShowDdlLocksResponse};

use super::{
    error,
    layout::{list, notable, page, table},
};

/// The JSON has all names.
const MAX_NAMES: usize = 8;

pub(crate) fn render(response: &ShowDdlLocksResponse) -> String {
    if !response.result {
        return error::failure(&response.msg);
    }
    let rows = table(["LOCK", "MODE", "KIND", "ARRIVED", "SINCE"], response.locks.iter().map(row));
    page([rows].into_iter().chain(response.locks.iter().map(details)).chain([response.msg.clone()]))
}

fn row(lock: &DdlLock) -> [String; 5] {
    let n_known =
        lock.arrived.len() + lock.missing.iter().map(|source| source.tables.len()).sum::<usize>();
    // A source without tables has not reported its shards, so the total is unknown.
    let is_complete = lock.missing.iter().all(|source| !source.tables.is_empty());
    let arrived = format!(
        "{} of {}",
        lock.arrived.len(),
        if is_complete { n_known.to_string() } else { "?".into() }
    );

    [lock.id.clone(), lock.mode.clone(), lock.kind.clone(), arrived, lock.since.clone()]
}

fn details(lock: &DdlLock) -> String {
    let mut lines = lock.dd_ls.clone();
    lines.push(notable(&lock.waits_for));
    lines.extend(
        (!lock.arrived.is_empty())
            .then(|| format!("arrived: {}", human::first_of(MAX_NAMES, &lock.arrived))),
    );
    lines.extend(lock.missing.iter().map(missing));
    lines.extend(lock.missing.iter().filter(|source| !source.statements.is_empty()).map(
        |source| {
            format!(
                "run on {} ({}), unless it has already run there:\n  {};",
                source.server,
                source.source,
                source.statements.join(";\n  ")
            )
        },
    ));
    lines.extend(lock.reversal.as_ref().map(reversal));

    lines.extend(lock.since.is_empty().then(|| "no shard is waiting for this lock".to_owned()));
    lines.push(format!("last resort, cannot be undone (try --dry-run first): {}", lock.command));
    list(&lock.id, lines)
}

fn reversal(reversal: &DdlReversal) -> String {
    let mut lines = vec!["if the rename was a mistake, rename back instead:".to_owned()];
    for source in &reversal.sources {
        lines.push(format!("on {} ({}), unless it has already run:", source.server, source.source));
        lines.extend(source.statements.iter().map(|sql| format!("  {sql};")));
    }

    lines.push(if reversal.commands.is_empty() {
        "DM then copies these shards again, and the lock ends".to_owned()
    } else {
        "then copy these shards again:".to_owned()
    });
    lines.extend(reversal.commands.iter().map(|command| format!("  {command}")));

    lines.join("\n  ")
}

fn missing(source: &MissingSource) -> String {
    let tables = if source.tables.is_empty() {
        "its list of tables".to_owned()
    } else {
        human::first_of(MAX_NAMES, &source.tables)
    };

    let mut text = format!("missing on {}: {tables}; {}", source.source, source.stage);
    if !source.syncer_binlog.is_empty() {
        text += &format!(", at {}", source.syncer_binlog);
    }
    if source.seconds_behind_master >= 0 {
        text += &format!(", {} behind", human::seconds(source.seconds_behind_master));
    }

    text
}
