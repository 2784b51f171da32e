//! `validation report`: collects the results of all sources of a task. dmctl renders them.
//!
//! The records are read while validation continues, so the verdict is the worst that any of them
//! supports.
//!
//! A *caveat* names something that the verdict does not cover. A valid verdict is shown as *stale*
//! if it does not include the latest changes of some source. `Verdict` is ordered from best to
//! worst.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{Stage, TableName};
use dm_proto::{
    pb,
    validation::{ReportedState, ShownVerdict},
};
use dm_runtime::clock;
use dm_store::validation::Selection;
use dm_validation::record::{
    DifferenceCounts, DifferenceState, Leftovers, Mode, Shortfall, TableState, TableStatus, Verdict,
};

use super::{
    differences::DECLARED_RESOLVED,
    listing::{Listing, describe, time_text},
    records::Records,
};
use crate::{api::ApiError, context::Context, leader_state::LeaderState};

const GENERAL_CAVEATS: [&str; 2] = [
    "Changes after a table's last scan that are not in the source's binlog: \
     writes to the target by others, unlogged writes to the source, and foreign-key cascades.",
    "Tables that the task excludes, indexes, views, triggers, routines, events and users.",
];

pub(crate) async fn create(
    context: &Context,
    leading: &LeaderState,
    request: pb::ValidationReportRequest,
) -> Result<pb::ValidationReportResponse, ApiError> {
    let mut report = pb::ValidationReportResponse::default();
    let mut listing = Listing::<pb::ValidationError>::default();
    let mut verdict = Verdict::Valid;
    let mut is_stale = false;

    for mut records in Records::of_task(context, leading, &request.task_name, &[]).await? {
        if let Some(reason) = records.to_message().stale_reason() {
            is_stale = true;
            report.caveats.push(format!(
                "{}: its latest changes, because {reason}.",
                records.config.id.source
            ));
        }
        verdict = verdict.max(add_subtask(&mut report, &mut listing, &mut records).await?);
    }

    report.caveats.extend(GENERAL_CAVEATS.map(str::to_owned));

    Ok(pb::ValidationReportResponse {
        result: true,
        msg: listing.note(),
        task: request.task_name,
        verdict: if is_stale && verdict == Verdict::Valid {
            ShownVerdict::Stale
        } else {
            verdict.into()
        }
        .into(),
        created_at: time_text(clock::wall()),
        differences: listing.items,
        ..report
    })
}

async fn add_subtask(
    report: &mut pb::ValidationReportResponse,
    listing: &mut Listing<pb::ValidationError>,
    records: &mut Records,
) -> Result<Verdict, ApiError> {
    let tables = records.tables().await?;
    let mut counts = BTreeMap::<TableName, DifferenceCounts>::new();
    let mut selection = Selection::default();
    let mut n_accepted = 0;

    while let Some(page) = records.next_page(&mut selection).await? {
        for it in page {
            listing.push(describe(&records.config.id.source, &it));
            n_accepted +=
                u64::from(it.state == DifferenceState::Ignored || it.note == DECLARED_RESOLVED);
            counts.entry(it.difference.source).or_default().count(it.state, 1);
        }
    }

    let pb::ValidationStatus { source, mode, validator_binlog, validator_binlog_gtid, .. } =
        records.to_message();
    report
        .caveats
        .extend(caveats(records, n_accepted).iter().map(|text| format!("{source}: {text}.")));

    let from = &records.config.from;
    let target = &records.config.target;
    let address = from.address();
    report.target = target.address();

    let scans = tables.iter().filter(|it| it.compared_at.is_some());
    let scanned: BTreeSet<String> =
        scans.map(|it| it.replica.as_ref().unwrap_or(&address).clone()).collect();
    report.caveats.extend(scanned.iter().filter(|it| **it != address).map(|replica| {
        format!(
            "{source}: rows in which the replica {replica}, which was scanned, \
             differs from {address}."
        )
    }));

    let scanned: Vec<_> = scanned.into_iter().collect();
    let source = pb::ReportedSource {
        source,
        address,
        mode,
        validator_binlog,
        validator_binlog_gtid,
        scanned,
    };

    let mut verdict = records.status.verdict(None);
    for table in &tables {
        let counts = counts.get(&table.source).copied().unwrap_or_default();
        verdict = verdict.max(judge(table, counts).0);
        report.tables.push(reported(&source, table, counts));
    }

    for leftovers in &records.status.leftovers.abandoned {
        report.tables.push(pb::ReportedTable {
            source: source.source.clone(),
            dst_table: leftovers.omissions.target.to_string(),
            state: judge_leftovers(leftovers).1.into(),
            notes: vec!["no source has this table any more".to_owned(), leftovers.note()],
            ..pb::ReportedTable::default()
        });
    }

    report.sources.push(source);

    Ok(verdict)
}

fn caveats(records: &Records, n_accepted: u64) -> Vec<String> {
    let status = &records.status;
    let scope = match status.mode {
        Mode::None => "validation is switched off",
        Mode::Once => "mode once does not compare the changes after a table's scan",
        Mode::Fast => "mode fast compares only rows that have changed",
        Mode::Full if status.is_stopped || records.stage != Stage::Running => {
            "changes after its position; validation is not running"
        }
        Mode::Full => "changes after its position",
    };

    let mut caveats = vec![scope.to_owned()];
    caveats.extend(
        status.error.iter().map(|error| format!("validation is failing: {}", error.message)),
    );

    for (table, n_changes) in status.postponed.iter().flat_map(|postponed| &postponed.changes) {
        caveats.push(format!(
            "the last row changes of {table}, which has no usable index: {n_changes}"
        ));
    }

    if n_accepted > 0 {
        caveats.push(format!(
            "differences that an operator has ignored or declared resolved: {n_accepted}"
        ));
    }

    caveats
}

/// A table's verdict, and its state in the report.
fn judge(table: &TableStatus, counts: DifferenceCounts) -> (Verdict, ReportedState) {
    if let (Some(leftovers), TableState::Compared, 0) =
        (&table.leftovers, &table.state, counts.n_open)
    {
        return judge_leftovers(leftovers);
    }

    match table.state {
        _ if counts.n_open > 0 => (Verdict::Different, ReportedState::Different),
        TableState::Different(_) => (Verdict::Different, ReportedState::Different),
        TableState::Pending => {
            (Verdict::Incomplete(Shortfall::TablesPending), ReportedState::Pending)
        }
        TableState::NotCompared(_) => {
            (Verdict::Incomplete(Shortfall::TablesNotCompared), ReportedState::NotCompared)
        }
        TableState::Compared if table.miscomputed().next().is_some() => {
            (Verdict::Incomplete(Shortfall::TablesNotCompared), ReportedState::NotCompared)
        }
        TableState::Compared if counts.n_ignored > 0 => (Verdict::Valid, ReportedState::Accepted),
        TableState::Compared => (Verdict::Valid, ReportedState::Equal),
    }
}

/// The verdict of a table with leftover rows. `n_rows` is `None` until a scan has counted them, and
/// they are intended if the task file asks to keep them.
fn judge_leftovers(leftovers: &Leftovers) -> (Verdict, ReportedState) {
    match leftovers.n_rows {
        None => (Verdict::Incomplete(Shortfall::TablesPending), ReportedState::Pending),
        Some(_) if leftovers.is_intended => (Verdict::Valid, ReportedState::Accepted),
        Some(_) => (Verdict::Different, ReportedState::Different),
    }
}

fn reported(
    source: &pb::ReportedSource,
    table: &TableStatus,
    counts: DifferenceCounts,
) -> pb::ReportedTable {
    let mut row = pb::ReportedTable {
        source: source.source.clone(),
        src_table: table.source.to_string(),
        dst_table: table.target.to_string(),
        state: judge(table, counts).1.into(),
        open: counts.n_open,
        ignored: counts.n_ignored,
        resolved: counts.n_resolved,
        repaired: counts.n_repaired,
        notes: table.notes.clone(),
        ..pb::ReportedTable::default()
    };

    match &table.state {
        TableState::Compared => {
            (row.rows, row.position) = (table.n_rows, source.validator_binlog.clone());
            row.compared_at = table.compared_at.map(time_text).unwrap_or_default();
        }
        TableState::Different(reason) | TableState::NotCompared(reason) => {
            row.notes.insert(0, reason.clone())
        }
        TableState::Pending => {}
    }

    row
}
