//! What the checklist and the report say about the tables that a cutover scans again, and about
//! those that it leaves out.

use std::collections::BTreeMap;

use dm_cutover_machine::checklist::{Finding, Severity};
use dm_model::{UnixMillis, human};
use dm_proto::pb::ComparedTable;
use dm_runtime::clock;
use dm_validation::{
    record::TargetWatch,
    rescan_plan::{Objection, Plan, Sign, Table},
};

use crate::{
    Migration,
    proof::{
        problem::{ProofProblem, list},
        results,
        validator::Validator,
    },
};

/// The findings of the item Data, and the age of the oldest scan on which the cutover will rely.
pub(in crate::proof) fn findings(
    migration: &Migration,
    plan: &Plan,
    validators: &[Validator],
) -> (Vec<Finding>, Option<String>) {
    let mut findings = Vec::new();
    if migration.options.rollback.is_none() {
        findings = objections(migration, &plan.left_out);
    } else if validators.iter().all(|it| it.status.target_watch == TargetWatch::On)
        && plan.left_out.iter().all(|table| table.sign().is_none())
    {
        // A rollback leaves out every table, which is worth a line only if there is a doubt.
        return (findings, None);
    }

    findings.extend(left_out(migration, &plan.left_out, Severity::NotChecked));
    (findings, oldest_scan(&plan.left_out).map(age))
}

/// A sentence for the item Data, without its final dot, if a cutover has tables to scan.
pub(in crate::proof) fn announcement(plan: &Plan) -> Option<String> {
    let n_tables = plan.rescanned.len();
    (n_tables > 0).then(|| {
        format!(
            "A cutover compares {} again before it blocks writes, which takes about {}",
            human::plural(n_tables, "table"),
            human::seconds(plan.duration().as_millis().div_ceil(1000).max(1))
        )
    })
}

/// Notes in the result of each table that a cutover leaves out when it was last compared.
pub(in crate::proof) fn add_notes(migration: &Migration, plan: &Plan, all: &mut [ComparedTable]) {
    if migration.options.rollback.is_some() {
        return;
    }

    let scans: BTreeMap<_, _> =
        plan.left_out.iter().map(|table| (table.name.to_string(), table.compared_at())).collect();
    for compared in all {
        if let Some(Some(time)) = scans.get(&compared.table) {
            let clause = results::last_compared(*time);
            compared.notes.push(format!("too large for the cutover to scan again ({clause})"));
        }
    }
}

/// The one line about all tables that are left out, the oldest scan first.
pub(super) fn left_out(
    migration: &Migration,
    tables: &[Table],
    severity: Severity,
) -> Option<Finding> {
    if migration.options.recompares {
        return None;
    }

    let mut sorted: Vec<_> = tables.iter().collect();
    sorted.sort_by_key(|table| table.compared_at());

    let problem = ProofProblem::NotRescanned {
        tables: list(sorted.iter().map(|table| &table.name))?,
        age: age(oldest_scan(tables)?),
    };
    Some(problem.to_finding(severity))
}

/// The findings that block if these tables are left out. Each sign has its own, so that its
/// acceptance outlasts the signs of other tables.
pub(super) fn objections(migration: &Migration, left_out: &[Table]) -> Vec<Finding> {
    if migration.options.recompares {
        return Vec::new();
    }

    let recompare = migration.recompare_command();
    let mut findings = Vec::new();
    let mut old = Vec::new();
    for table in left_out {
        match table.objection(migration.began_at) {
            Some(Objection::Sign(sign)) => {
                let problem = ProofProblem::Unexplained { table: table.name.clone(), sign };
                let finding = problem.to_finding(Severity::Blocks);
                // The application's next cascade would outdate the scan of a dry run.
                let is_recurring = sign == Sign::Cascade;
                findings.push(if is_recurring {
                    finding
                } else {
                    finding.with_command(&recompare)
                });
            }
            Some(Objection::Age) => old.push(&table.name),
            None => {}
        }
    }

    // Which tables fit depends on the last measurements, so the id must not depend on them.
    findings.extend(list(old).map(|tables| {
        let finding = ProofProblem::OldScans { tables }.to_finding(Severity::Blocks);
        finding.about([&migration.task]).with_command(recompare)
    }));

    findings
}

fn oldest_scan(tables: &[Table]) -> Option<UnixMillis> {
    tables.iter().filter_map(Table::compared_at).min()
}

fn age(time: UnixMillis) -> String {
    human::seconds(clock::wall().0.saturating_sub(time.0).max(0) / 1000)
}
