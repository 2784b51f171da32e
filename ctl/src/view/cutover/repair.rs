//! The plan of a rollback by comparison. Such a rollback has no reverse task: it compares the
//! former source with the target, and repairs it.

use dm_cutover_machine::checklist::Topic;
use dm_model::human::count;
use dm_proto::pb::{CheckCutoverResponse, CutoverStatus, RepairPlan};

use super::{Page, section};
use crate::view::layout::{bad, list, one_line, page, table};

impl Page {
    /// What the operator is asked to accept: the changes of rows and objects, and every finding.
    pub(crate) fn proposal(&self, checked: &CheckCutoverResponse) -> String {
        let items = checked.checklist.iter().flat_map(|checklist| &checklist.items);
        let shown = items.filter(|item| {
            item.name == Topic::Data.name()
                || item.name == Topic::Objects.name()
                || !item.findings.is_empty()
        });

        page(
            shown
                .map(|item| self.item(item))
                .chain([self.repair_plan(checked.repair_plan.as_ref())]),
        )
    }

    /// Empty if there is no plan, or it changes nothing.
    pub(super) fn repair_plan(&self, plan: Option<&RepairPlan>) -> String {
        let Some(plan) = plan else { return String::new() };
        let rows = plan.tables.iter().map(|changed| {
            let [rows, inserts, updates, deletes] =
                [changed.rows, changed.inserts, changed.updates, changed.deletes].map(count);
            let note = if changed.large_loss { bad("large loss") } else { String::new() };
            [one_line(&changed.table), rows, inserts, updates, deletes, note]
        });

        page([
            table(["FORMER SOURCE'S TABLE", "ROWS", "INSERTS", "UPDATES", "DELETES", ""], rows),
            list("Statements for the former source", plan.statements.iter().map(one_line)),
            misfits(plan),
            section(
                "To consent to all of these losses (add your traffic commands, if any):",
                self.commands(2, &plan.lose_command),
            ),
        ])
    }

    /// The plan, and the position from which the former source's binlog has the overwritten rows.
    pub(super) fn repair_report(&self, status: &CutoverStatus) -> String {
        let position = one_line(&status.position_before_repair);
        let position = (!position.is_empty())
            .then(|| format!("The former source's binlog position before the repair: {position}"));
        page([self.repair_plan(status.repair_plan.as_ref())].into_iter().chain(position))
    }
}

/// The rows that the former source cannot store.
pub(crate) fn misfits(plan: &RepairPlan) -> String {
    let rows = plan.misfits.iter().map(|misfit| {
        let columns = misfit.columns.join(", ");
        [&misfit.table, &misfit.key, &columns, &misfit.reason].map(one_line)
    });
    table(["DOES NOT FIT INTO", "KEY", "COLUMN", "REASON"], rows)
}
