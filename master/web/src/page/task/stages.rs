//! Where a task is on the way from the precheck to the cutover.

use dm_model::human::{self, count, plural};
use dm_proto::pb::{AuditRecord, MirrorReport, Stage, UnitType};
use maud::Markup;

use super::{Past, Setup, mirror};
use crate::{
    status::{Look, State, Task, cutover::Cutover},
    ui::{self, Step, Tone},
};

pub(super) fn render(task: &Task, setup: &Setup, past: &Past) -> Markup {
    let current = Step::Current(task.state().look().0);
    let is_copied = !setup.copies
        || task.subtasks.iter().all(|it| it.status.unit() == UnitType::Sync || it.status.stage() == Stage::Finished);
    let active = past.cutover.as_deref().map(Cutover).filter(|it| !it.is_over());
    let is_cut_over = active.is_some_and(Cutover::is_in_force);
    let keeps_up = task.subtasks.iter().all(|it| it.status.is_caught_up());
    let copy = match (setup.copies, is_copied) {
        (false, _) => (Step::Done, "Not needed".into()),
        (true, true) => (Step::Done, "Complete".into()),
        (true, false) if !task.is_copying() || matches!(task.state(), State::CheckingDump | State::Indexing) => {
            (current, task.state().look().1.into())
        }
        (true, false) => (
            current,
            format!(
                "{} of {}",
                count(task.copied(|it| it.completed_tables)),
                plural(task.copied(|it| it.total_tables), "table")
            ),
        ),
    };
    let catch_up = match task.state() {
        _ if !is_copied && task.lag() >= 0 => {
            (Step::Pending, format!("Copied rows {} behind", human::seconds(task.lag())))
        }
        _ if !is_copied => (Step::Pending, "After the copy".into()),
        _ if keeps_up || is_cut_over => (Step::Done, "Caught up".into()),
        State::CatchingUp | State::Slow if task.lag() >= 0 => {
            (current, format!("{} behind", human::seconds(task.lag())))
        }
        state => (current, state.look().1.into()),
    };
    let validate = match task.n_differences() {
        0 if task.is_valid() || is_cut_over => (Step::Done, "No differences".into()),
        0 if task.has_stale_verdict() => (Step::Pending, "Stale".into()),
        0 if task.compared(|it| it.total_tables) == 0 => (Step::Pending, "No result yet".into()),
        0 => (Step::Current(Tone::Busy), compared_tables(task)),
        n_open => (Step::Current(Tone::Bad), plural(n_open, "difference")),
    };
    let cutover = if let Some((tone, state)) = active.map(Cutover::look) {
        (Step::Current(tone), state.into())
    } else if setup.is_reverse {
        (Step::Done, "Complete".into())
    } else if keeps_up && past.timeline.result && past.timeline.missing_for_cutover.is_empty() {
        (Step::Current(Tone::Good), "Run the checklist".into())
    } else {
        (Step::Pending, "Not ready".into())
    };
    let rollback = if setup.is_reverse { (current, "This task".into()) } else { (Step::Pending, "Optional".into()) };
    let optional = || (Step::Pending, "Optional".to_owned());
    let is_prepared = past.commands.iter().any(is_applied_preparation);
    let prepare = if is_prepared { (Step::Done, "Applied".into()) } else { optional() };
    let mirror = past.mirror.as_deref().map_or_else(optional, mirror_stage);
    let moves_forward = setup.replicates && !setup.is_reverse;
    let stages = [
        Some(("Check", (Step::Done, "Complete".to_owned()))),
        Some((if setup.dumps { "Dump" } else { "Copy" }, copy)),
        setup.replicates.then_some(("Catch up", catch_up)),
        (!setup.dumps).then_some(("Validate", validate)),
        moves_forward.then_some(("Prepare", prepare)),
        (moves_forward && !setup.merges_shards).then_some(("Mirror", mirror)),
        setup.replicates.then_some(("Cutover", cutover)),
        (setup.replicates && !setup.merges_shards).then_some(("Rollback", rollback)),
    ];
    ui::steps(&stages.into_iter().flatten().map(|(title, (step, note))| (title, step, note)).collect::<Vec<_>>())
}

fn is_applied_preparation(record: &AuditRecord) -> bool {
    let is_dry_run = record.command.split(' ').any(|word| word == "--dry-run");
    record.command.starts_with("prepare ") && !is_dry_run && record.outcome == "done"
}

fn mirror_stage(report: &MirrorReport) -> (Step, String) {
    match mirror::look(report) {
        (Tone::Good | Tone::Neutral, ..) if report.tried_calls > 0 => {
            (Step::Done, format!("{}% tried", report.tried_percent))
        }
        (tone, state, _) => (Step::Current(tone), state.into()),
    }
}

/// For example `3 of 4 tables`.
pub(super) fn compared_tables(task: &Task) -> String {
    let n_tables = task.compared(|it| it.total_tables);
    let n_done = n_tables.saturating_sub(task.compared(|it| it.pending_tables + it.not_compared_tables));
    format!("{} of {}", count(n_done), plural(n_tables, "table"))
}
