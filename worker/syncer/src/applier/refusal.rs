//! Handles an error of a batch that no fallback can avoid. Usually that ends the applier, with a
//! report that blames a row only if that is certain.
//!
//! To identify the row, the batch has already been repeated with one statement per row. The
//! `at row N` of the server's message does not help, because errors about duplicate keys and CHECK
//! constraints lack it. See MySQL's "Server Error Message Reference".
//!
//! A duplicate key can be repaired. A blocker is a row in the target that has the key which the
//! refused change needs. The report gives its id for `dmctl validation repair`. Once an operator
//! has run that command, the next refusal finds the request, and the batch is repeated with a
//! DELETE of the blocker directly before the refused statement.

use std::collections::BTreeSet;

use dm_fence::SequenceNumber;
use dm_model::{ShellCommand, command, error::Report, task_word};
use dm_replication::{
    apply::{batch::Batch, fallback::Cause},
    coordinator::RefusalKind,
};
use dm_row::{
    change::RowChange,
    sqlgen::{Dml, Shape, Statement},
};
use dm_store::fence::ApplierOutcome;
use dm_subtask::{
    status::refused_row::RefusedRow,
    target::{
        invalid_text::{self, Origin},
        refused_insert::with_hint,
        writer::cause_of,
    },
    validation,
};
use dm_validator::{Blocker, Replication};

use super::{
    ApplierEnd, Shared, cascade, duplicate_key, report_of,
    statements::{RowStatement, is_refused_commit},
};

/// The failure of a batch that was written row by row.
#[derive(Debug)]
pub(super) struct Refusal<'a> {
    pub(super) batch: &'a Batch,
    pub(super) outcome: ApplierOutcome,
    pub(super) cause: Cause,
    /// `None` if the target has refused metadata or the COMMIT.
    pub(super) statement: Option<RowStatement<'a>>,
}

/// The requested repairs that the next attempt includes. They are valid only while the batch's
/// statements stay the same.
#[derive(Default)]
pub(super) struct Repairs {
    /// Each with the index of the statement that it has blocked, in the order of their discovery.
    blockers: Vec<(usize, Blocker)>,
}

impl Repairs {
    /// Puts each repair's DELETEs before the statement that it has blocked.
    pub(super) fn insert_into<'a>(&self, mut dmls: Vec<Dml<'a>>) -> Vec<Dml<'a>> {
        for (dml_idx, blocker) in &self.blockers {
            let origin = dmls[*dml_idx].origin();
            let removals = blocker.removal.iter().map(|sql| {
                Statement::uncounted(Shape::Replace, sql.clone().into_bytes()).with_origin(origin)
            });
            dmls.splice(*dml_idx..*dml_idx, removals);
        }

        dmls
    }

    /// Adds the requested repairs of the rows that have caused `refusal`.
    ///
    /// # Errors
    /// The refusal's report, if there is no repair that has not been tried.
    pub(super) async fn find(
        &mut self,
        refusal: &Refusal<'_>,
        shared: &Shared,
    ) -> Result<(), ApplierEnd> {
        let (Cause::DuplicateKey, Some(change), Some(ownership)) =
            (refusal.cause, refusal.change(), shared.ownership.upgrade())
        else {
            return Err(refusal.end(shared));
        };

        let subtask = validation::subtask(&ownership, Replication::Running);
        drop(ownership);
        let mut blockers = Blocker::find(subtask, change).await;
        blockers.retain(|new| self.blockers.iter().all(|(_, tried)| tried.id != new.id));

        // A blocker has DELETE statements only if an operator has requested its repair.
        let (open, requested): (Vec<_>, Vec<_>) =
            blockers.into_iter().partition(|blocker| blocker.removal.is_empty());
        if requested.is_empty() {
            return Err(with_command(refusal.end(shared), &open, shared));
        }

        // Without a statement, the change is the only one of its batch.
        let dml_idx = refusal.statement.map_or(0, |statement| statement.dml_idx);
        self.blockers.extend(requested.into_iter().map(|blocker| (dml_idx, blocker)));

        Ok(())
    }
}

impl Refusal<'_> {
    /// The change at which the error occurred, if that is known.
    fn change(&self) -> Option<&RowChange> {
        if is_refused_commit(&self.outcome) && self.batch.n_rows == 1 {
            return self.batch.changes().next();
        }

        self.statement?.origin.only_change()
    }

    fn number(&self) -> Option<u16> {
        if let ApplierOutcome::Data { number, .. } = self.outcome { Some(number) } else { None }
    }

    /// If a row is the cause, names its source table and keeps the row for `show-refused-row`.
    fn end(&self, shared: &Shared) -> ApplierEnd {
        let task = &shared.target.subtask.task;
        let batch = self.batch.id;
        let mut report = report_of(&self.outcome);

        // Only `max_allowed_packet` limits each statement. The others limit the transaction, and
        // the statement that crosses them is no more at fault than those before it.
        if self.cause == Cause::TooLarge && self.number() != Some(dm_mysql::error::TOO_LARGE) {
            return ApplierEnd::Failed { batch: Some(batch), report: self.too_large(report) };
        }

        let is_about_rows = self.statement.is_some() || is_refused_commit(&self.outcome);
        let change = match self.change().or(self.batch.changes().next()) {
            Some(change) if is_about_rows => change,
            Some(_) | None => return ApplierEnd::Failed { batch: Some(batch), report },
        };

        let table = change.source().clone();
        let mut kind = RefusalKind::Row;
        if self.cause == Cause::DuplicateKey {
            kind = RefusalKind::DuplicateKey(SequenceNumber(change.transaction));
            report.workaround = duplicate_key::of_row(change.mapping(), &report.workaround, shared);
        } else if self.number() == Some(dm_translate::VALUE_FOUND) && change.children().is_some() {
            report.workaround = cascade::workaround_of_check(task, &table);
        }

        if self.change().is_some() {
            let row = RefusedRow::of_change(change, cause_of(&report));
            report.message = format!("the target refused a row of {table}: {}", report.message);
            report.workaround = with_hint(&report.workaround, task);
            if let Some(number) = self.number() {
                let named =
                    invalid_text::report(change.mapping(), &row, number, Origin::Binlog, task);
                report = named.unwrap_or(report);
            }
            shared.refused_rows.record(row);
        } else {
            report.message = format!(
                "the target refused a transaction with rows of {}: {}",
                self.tables(),
                report.message
            );
        }

        ApplierEnd::Refused { batch, report, table, kind }
    }

    fn too_large(&self, report: Report) -> Report {
        let changes = match self.batch.n_rows {
            0 => "only DM's meta tables".to_owned(),
            1 => format!("1 row of {}", self.tables()),
            n_rows => format!("{n_rows} rows of {}", self.tables()),
        };
        let has_cascades = self.batch.contents().has_cascades;
        let children = if has_cascades { ", and child rows through foreign keys" } else { "" };

        let message = format!(
            "a single transaction is too large for the target, and DM cannot split it further: \
             it changes {changes}{children}"
        );
        Report { message, ..report }
    }

    fn tables(&self) -> String {
        let tables: BTreeSet<_> = self.batch.changes().map(RowChange::source).collect();
        let names: Vec<String> = tables.iter().map(ToString::to_string).collect();
        names.join(", ")
    }
}

/// Puts the command that repairs `blockers` at the start of the workaround.
fn with_command(mut end: ApplierEnd, blockers: &[Blocker], shared: &Shared) -> ApplierEnd {
    let ids: BTreeSet<String> = blockers.iter().map(|blocker| blocker.id.to_string()).collect();
    if let ApplierEnd::Refused { report, .. } = &mut end
        && !ids.is_empty()
    {
        let task = task_word(shared.target.subtask.task.as_str());
        let ids = ShellCommand::join(ids, " ");
        report.workaround = format!(
            "To replace the target's row with the source's and continue, run `{}`. {}",
            command!("dmctl validation repair {} {}", task, ids),
            report.workaround
        );
    }

    end
}
