//! Orders a batch's statements by table, and the rows of an upsert by key.
//!
//! Concurrent batches then visit the same pages at about the same time, so a target whose data
//! exceeds its buffer pool reads and flushes each page less often (ADR 0056). Changes that share a
//! conflict key keep their order.

use super::{
    compact::{RowOperation, StepEdit},
    group::{StatementGroup, StatementShape},
};

pub(super) fn sort(groups: &mut [StatementGroup<'_, '_>]) {
    let scope = |group: &StatementGroup<'_, '_>| {
        group.steps.first().and_then(|step| step.mapping.conflict_scope())
    };
    if groups.iter().all(|group| scope(group).is_some()) {
        // The sort is stable, which keeps the order of each table's statements.
        groups.sort_by_key(scope);
    }

    // The rows of an upsert never conflict. Those of an INSERT may, and the server sorts the keys
    // of a DELETE itself.
    for group in groups.iter_mut().filter(|group| group.shape == StatementShape::Upsert) {
        group.steps.sort_by_cached_key(|step| rank(step));
    }
}

/// Approximates the index order by the literal of the first key column: a longer number is a larger
/// one.
fn rank<'a>(step: &RowOperation<'a>) -> (usize, &'a [u8]) {
    let literal = match step.edit {
        StepEdit::Update { before, .. } | StepEdit::Replace { before, .. } => {
            before.literals.get(0)
        }
        StepEdit::Insert { .. } | StepEdit::Delete { .. } => &[],
    };
    (if literal.ends_with(b"'") { 0 } else { literal.len() }, literal)
}
