//! The rows of the full copy: transactions that also write a chunk checkpoint.
//!
//! Checks that rows are written to the tables to which they are routed, as many as the checkpoint says, under its epoch,
//! and that a finished chunk is not copied again. If the source's binlog begins early enough, each row must be what the
//! source had at the position at which the chunk was read. Other rows are counted as not confirmed.

use std::collections::BTreeSet;

use crate::{
    apply::{Ground, observe},
    log::LogPosition,
    rows::{Entry, KnownRow},
    subtask::Subtask,
    tables::{Step, TableId, hash},
    text,
};

/// The chunk checkpoints in one transaction.
#[derive(Debug, Default)]
pub(crate) struct Marked {
    /// The target tables for which they allow rows.
    pub(crate) tables: BTreeSet<TableId>,
    pub(crate) n_rows: i128,
    pub(crate) epoch: Option<u64>,
    pub(crate) position: Option<LogPosition>,
}

pub(crate) fn copy(
    subtask: &mut Subtask,
    marked: &Marked,
    steps: Vec<Step>,
    copied: u32,
    ground: &mut Ground<'_>,
) -> Result<(), text::Error> {
    let at = ground.at;
    if let Some(position) = &marked.position {
        subtask.source.copied_at(position, ground.tables)?;
    }
    let is_at_position = marked.position.as_ref().is_some_and(|position| subtask.source.taken() <= position);
    // The log shows a REPLACE as a delete and an insert, or as an update. This update may be of another row that had a
    // value of the other key. So only the new rows are counted.
    let n_rows: i128 = steps.iter().map(|step| i128::from(step.after.is_some())).sum();
    let other_columns = subtask.source.differing_targets(ground.tables);
    let mut taken = BTreeSet::new();
    for step in steps {
        if !marked.tables.contains(&step.table) {
            let what = ground.tables.name(step.table).clone();
            ground
                .verdict
                .violation(|| format!("{at}: {}: rows of {what} come with a chunk of another table", subtask.name));
        }
        ground.verdict.n_copied += u64::from(step.after.is_some());
        let Some(key) = step.key else {
            if step.before.is_some() {
                let what = ground.tables.name(step.table).clone();
                ground
                    .verdict
                    .violation(|| format!("{at}: {}: rows of {what}, which has no key, go with a chunk", subtask.name));
            }
            continue;
        };
        observe(&step, ground);
        let Some(image) = &step.after else {
            let is_ours =
                ground.rows.get(step.table, key).is_some_and(|entry| entry.copied > 0 || entry.transaction > 0);
            ground.rows.follow(&step, 0);
            if is_ours {
                taken.insert((step.table, key));
            }
            continue;
        };
        taken.remove(&(step.table, key));
        ground.rows.settle(step.table, key);
        let row = hash(image);
        let there = subtask.source.rows.get(step.table, key).map(|entry| entry.row).filter(|_| is_at_position);
        match there {
            Some(KnownRow::Is(_)) if other_columns.contains(&step.table) => {}
            Some(KnownRow::Is(known)) if known == row => ground.verdict.n_confirmed += 1,
            Some(KnownRow::Is(_) | KnownRow::Absent) => {
                let what = ground.tables.describe(step.table, image);
                let position = marked.position.clone().unwrap_or_default();
                ground.verdict.violation(|| {
                    format!(
                        "{at}: {}: copied {what}, which the source did not have like this at {position}",
                        subtask.name
                    )
                });
            }
            Some(KnownRow::Present) | None => {}
        }
        let transaction = ground.rows.get(step.table, key).map_or(0, |entry| entry.transaction);
        ground.rows.put(step.table, key, Entry { row: KnownRow::Is(row), transaction, copied });
    }
    for (table, key) in taken {
        ground.rows.displace(table, key);
        if !subtask.is_mixed(table, ground.tables.facts(table).is_coupled) {
            let what = ground.tables.name(table).clone();
            ground.verdict.violation(|| format!("{at}: {}: a row of {what} goes with a chunk", subtask.name));
        }
    }
    if n_rows != marked.n_rows {
        ground.verdict.violation(|| {
            format!(
                "{at}: {}: the chunk's checkpoint counts {} rows more, the transaction has {n_rows}",
                subtask.name, marked.n_rows
            )
        });
    }
    Ok(())
}
