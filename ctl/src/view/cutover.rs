//! The report of `cutover`. The verdict comes last, where it stays on the screen.

use dm_proto::pb::{ComparedTable, CutoverObstacle, CutoverReport, TableResult};
use indicatif::HumanCount;

use super::layout::{bad, good, list, notable, one_line, page, table};

/// The obstacle that quotes the reverse task's precheck, which is JSON on many lines.
const NOT_REVERSED: u32 = 60963;

pub(crate) fn render(report: &CutoverReport) -> String {
    let rollback_plan = report.rollback_plan.clone().unwrap_or_default();
    let sources = report.sources.iter().map(|it| format!("source {}: {} {}", it.source, it.binlog, it.binlog_gtid));
    let target = Some(&rollback_plan.target_position).filter(|it| !it.is_empty()).map(|it| format!("target: {it}"));
    let duration = format!("Ready {} ms after the source became read-only.", report.read_only_ms);
    page([
        table(["TABLE", "RESULT", "ROWS SCANNED", "NOTE"], report.tables.iter().map(row)),
        if report.read_only_ms == 0 { String::new() } else { duration },
        list("Positions", sources.chain(target)),
        list(
            if report.dry_run { "Counters to raise" } else { "Counters raised" },
            report.counters.iter().map(one_line),
        ),
        list("Files", &report.scripts),
        list("Created objects", report.created_objects.iter().map(one_line)),
        list("Missing objects", report.missing_objects.iter().map(one_line)),
        list("Warnings", report.warnings.iter().map(one_line).map(notable)),
        list("Next steps", &report.next_steps),
        list("Rollback", &rollback_plan.steps),
        rollback_plan.task_file.clone(),
        list("Obstacles", report.obstacles.iter().map(obstacle)),
        if report.result { good(&report.msg) } else { String::new() },
    ])
}

fn obstacle(CutoverObstacle { code, msg, workaround }: &CutoverObstacle) -> String {
    let msg = if *code == NOT_REVERSED { msg.clone() } else { one_line(msg) };
    format!("{} ({code})\n{workaround}", bad(msg))
}

fn row(table: &ComparedTable) -> [String; 4] {
    let result = match table.result() {
        TableResult::Equal => good("equal"),
        TableResult::Different => bad("different"),
        TableResult::NotCompared => notable("not compared"),
    };
    let notes = [
        (!table.msg.is_empty()).then(|| table.msg.clone()),
        (table.source_tables.len() > 1).then(|| format!("{} shards", table.source_tables.len())),
        (!table.notes.is_empty()).then(|| table.notes.join("; ")),
    ];
    let notes = notes.into_iter().flatten().collect::<Vec<_>>().join("; ");
    [one_line(&table.table), result, HumanCount(table.source_rows).to_string(), one_line(notes)]
}
