//! Decides when a change of the source must be in the target.
//!
//! It is due in the transaction in which the stream of its table commits it. If that stream passes it in any other way,
//! it is lost, unless the copy contains it.

use std::collections::BTreeMap;

use dm_fence::StreamId;

use crate::{
    apply::{Ground, fate, image_of},
    overlap::Fate,
    source::ExpectedChange,
    streams::Moves,
    subtask::Subtask,
    text,
};

/// The changes that a stream must make when it commits a transaction. `moves` are committed together with it.
pub(crate) fn commit(
    subtask: &mut Subtask,
    stream: StreamId,
    number: u64,
    moves: &Moves,
    ground: &mut Ground<'_>,
) -> Result<Vec<ExpectedChange>, text::Error> {
    let at = ground.at;
    ground.verdict.n_transactions += u64::from(stream == StreamId::MAIN);
    if !subtask.source.reach(number, ground.tables)? {
        ground
            .verdict
            .violation(|| format!("{at}: {}: transaction {number} is not in the source's binlog", subtask.name));
        return Ok(Vec::new());
    }
    if subtask.is_committed(stream, number) {
        ground.verdict.violation(|| format!("{at}: {}: transaction {number} is committed twice", subtask.name));
        return Ok(Vec::new());
    }
    subtask.streams.commit(stream, number);
    // A batch may contain the DDL at which a table leaves, and transactions from before and after it.
    let due = subtask.source.take_changes(number..=number, |_, table| {
        subtask.streams.of(table) == Some(stream)
            && moves.get(table).is_none_or(|it| it.to == Some(stream) || number < it.since)
    });
    subtask.n_changes += due.len() as u64;
    ground.verdict.n_changes += due.len() as u64;
    if stream != StreamId::MAIN {
        ground.verdict.n_caught_up += due.len() as u64;
    }
    Ok(due)
}

/// Tables get another stream, or none. They must have all changes that they will not get there.
pub(crate) fn move_tables(subtask: &mut Subtask, moves: &Moves, ground: &mut Ground<'_>) -> Result<(), text::Error> {
    let Some(newest) = moves.values().map(|it| it.since).max() else { return Ok(()) };
    subtask.source.reach(newest.saturating_sub(1), ground.tables)?;
    let passed = subtask.source.take_changes(0..=u64::MAX, |number, table| {
        let is_passed = |stream| subtask.streams.has_passed(stream, number);
        moves.get(table).is_some_and(|it| number < it.since || it.to.is_some_and(is_passed))
    });
    missing(subtask, passed, "its table moves to a place after it", ground);
    for (table, it) in moves {
        ground.verdict.n_returns += u64::from(it.to == Some(StreamId::MAIN) && subtask.streams.of(table) != it.to);
        subtask.streams.assign(table.clone(), it.to);
    }
    Ok(())
}

/// All changes of a stream's tables up to its `low_watermark` must be in the target.
pub(crate) fn cover(
    subtask: &mut Subtask,
    stream: StreamId,
    low_watermark: u64,
    ground: &mut Ground<'_>,
) -> Result<(), text::Error> {
    let (at, before) = (ground.at, subtask.streams.low_watermark(stream));
    if !subtask.source.reach(low_watermark, ground.tables)? {
        ground.verdict.violation(|| {
            format!("{at}: {}: low_watermark is {low_watermark}, the source's binlog ends before", subtask.name)
        });
    }
    if low_watermark > before {
        let covered = subtask
            .source
            .take_changes(before + 1..=low_watermark, |_, table| subtask.streams.of(table) == Some(stream));
        missing(subtask, covered, "low_watermark covers it", ground);
        subtask.streams.advance(stream, low_watermark);
    }
    Ok(())
}

/// Reports changes that should be in the target, but that no target transaction has committed.
pub(crate) fn missing(subtask: &Subtask, changes: Vec<ExpectedChange>, why: &str, ground: &mut Ground<'_>) {
    let mut lost = BTreeMap::new();
    for change in changes.into_iter().filter(|it| !subtask.earlier.contains(&it.transaction)) {
        let entry = change.step.key.and_then(|key| ground.rows.get(change.step.table, key));
        match fate(subtask, &change, entry, ground) {
            Fate::Left | Fate::Either => ground.verdict.n_skipped_changes += 1,
            Fate::Again | Fate::Made => drop(lost.insert(change.transaction, change)),
        }
    }
    for (number, ExpectedChange { step, end, .. }) in lost {
        let (at, name, what) = (ground.at, &subtask.name, ground.tables.describe(step.table, image_of(&step)));
        ground.verdict.violation(|| {
            format!("{at}: {name}: transaction {number} (source {end}) with a change of {what} was never committed, but {why}")
        });
    }
}
