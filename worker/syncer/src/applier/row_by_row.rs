//! Writes a refused batch with one statement per change. After a duplicate key error, it also
//! deletes the target's row if an operator has requested that repair (ADR 75).

use std::collections::BTreeSet;

use dm_model::shell_word;
use dm_replication::apply::batch::Batch;
use dm_row::sqlgen::Dml;
use dm_store::fence::ApplierOutcome;
use dm_subtask::validation;
use dm_validator::{Blocker, Replication};

use super::{ApplierEnd, ApplierTask, DUPLICATE_KEY, NotCommitted, Shared};

pub(super) async fn write(task: &mut ApplierTask, batch: &Batch) -> Result<(), ApplierEnd> {
    let mut written = batch.single_statements();
    let mut tried = BTreeSet::new();
    task.spent.n_statements += written.len();

    loop {
        let Err(refused) = task.write(batch, written.clone()).await else { return Ok(()) };

        let (at, mut blockers) =
            blockers(&task.shared, batch, &written, &refused).await.unwrap_or_default();
        blockers.retain(|blocker| !tried.contains(&blocker.id));

        let (open, requested): (Vec<_>, Vec<_>) =
            blockers.into_iter().partition(|blocker| blocker.removal.is_empty());
        if requested.is_empty() {
            let end = refused.into_end_of(batch, &task.shared);
            return Err(with_command(end, &open, &task.shared));
        }

        tried.extend(requested.iter().map(|blocker| blocker.id));

        // An uncounted statement runs without foreign key checks, so the row's children stay.
        let removals = requested.into_iter().flat_map(|blocker| blocker.removal);
        written.splice(at..at, removals.map(|sql| Dml::uncounted(sql.into_bytes())));
    }
}

/// The index of the refused statement in `written`, and the rows that block it. `None` for other
/// errors.
async fn blockers(
    shared: &Shared,
    batch: &Batch,
    written: &[Dml],
    refused: &NotCommitted,
) -> Option<(usize, Vec<Blocker>)> {
    let NotCommitted::Refused { outcome: ApplierOutcome::Data { number: DUPLICATE_KEY, .. }, sql } =
        refused
    else {
        return None;
    };

    let at = written.iter().position(|statement| statement.sql == *sql)?;
    let change = batch.change_of(sql)?;
    let subtask = validation::subtask(&*shared.ownership.upgrade()?, Replication::Running);

    Some((at, Blocker::find(subtask, change).await))
}

/// Puts the command that repairs `blockers` at the start of the workaround.
fn with_command(mut end: ApplierEnd, blockers: &[Blocker], shared: &Shared) -> ApplierEnd {
    let ids: BTreeSet<String> = blockers.iter().map(|blocker| blocker.id.to_string()).collect();
    if let ApplierEnd::Refused { report, .. } = &mut end
        && !ids.is_empty()
    {
        let task = shell_word(shared.target.subtask.task.as_str());
        let ids = Vec::from_iter(ids).join(" ");
        report.workaround = format!(
            "To replace the target's row with the source's and continue, \
             run `dmctl validation repair {task} {ids}`. {}",
            report.workaround
        );
    }

    end
}
