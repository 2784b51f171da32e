//! Turns successive answers of `query-status` into what `migrate` shows: one status for all
//! sources, which is redrawn, and *news*, lines that are printed once. Pure.

use std::{collections::BTreeMap, time::Duration};

use dm_migration::{Migration, advice::Audience, start::Start};
use dm_model::{
    Argument, human,
    stage::progress::{self, Amount, Rate},
};
use dm_proto::{
    insight::Risk,
    pb::{
        DetachedState, LoadStatus, ProcessResult, QueryStatusListResponse, SubTaskStatus,
        SyncStatus, sub_task_status::Status,
    },
    state::State,
    validation::{SOURCE_BEHIND, pass_progress},
};

use super::{screen::Bar, validated::Validated};
use crate::{out, view};

/// The copy rate is the average over this many milliseconds.
const RATE_WINDOW_MS: u64 = 10_000;
const MAX_TABLE_BARS: usize = 6;

/// The master's phases, grouped by the line that is shown for them. A task is in the first phase
/// that one of its subtasks is in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Paused by an error that needs an operator.
    Failed,
    Retrying,
    Paused,
    Copying,
    Indexing,
    Waiting,
    Replicating,
    Finished,
}

/// A label and its text.
type Line = (&'static str, String);

#[derive(Debug)]
pub(super) struct Update {
    pub(super) news: Vec<Line>,
    pub(super) phase: Phase,
    pub(super) text: String,
    pub(super) bars: Vec<Bar>,
}

#[derive(Default)]
pub(super) struct Progress {
    task: String,
    /// The beginning of a command that reaches this cluster.
    dmctl: String,
    /// Who reads the problems.
    pub(super) audience: Audience,
    /// How to start a dm-proxy; shown once the task is in sync.
    pub(super) proxy_hint: Option<String>,
    /// The last copy status of each source, so that the totals do not shrink when one of them
    /// finishes.
    copies: BTreeMap<String, LoadStatus>,
    rate: Rate<RATE_WINDOW_MS>,
    /// The problems of the previous answer.
    problems: Vec<Line>,
    is_copying: bool,
    was_in_sync: bool,
    /// The application has moved, and the task keeps the former source current.
    is_reverse_task: bool,
    is_merge: bool,
    validated: Validated,
}

impl Phase {
    fn of(subtask: &SubTaskStatus) -> Self {
        match subtask.phase() {
            State::Error => Self::Failed,
            State::Retrying => Self::Retrying,
            State::Paused | State::Stopped => Self::Paused,
            State::CheckingDump | State::Copying => Self::Copying,
            State::Indexing => Self::Indexing,
            State::CatchingUp | State::Replicating => Self::Replicating,
            State::Finished => Self::Finished,
            _ => Self::Waiting,
        }
    }

    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Failed | Self::Paused => "Paused",
            Self::Retrying => "Retrying",
            Self::Copying => "Copy",
            Self::Indexing => "Indexes",
            Self::Waiting => "Waiting",
            Self::Replicating => "Replicating",
            Self::Finished => "Copied",
        }
    }
}

impl Progress {
    fn new(task: &str, dmctl: String, start: Start) -> Self {
        let is_copying = matches!(start, Start::Copy | Start::CopyAgain);
        Self { task: task.to_owned(), dmctl, is_copying, ..Self::default() }
    }

    /// For the task of `migration`.
    pub(super) fn of(migration: &Migration, dmctl: String, start: Start) -> Self {
        Self { is_merge: migration.is_merge(), ..Self::new(&migration.name, dmctl, start) }
    }

    /// For the reverse task, whose cutover must not look like the next step.
    pub(super) fn of_reverse_task(task: &str, dmctl: String) -> Self {
        Self { is_reverse_task: true, ..Self::new(task, dmctl, Start::Resume) }
    }

    /// `elapsed` counts from the start or resumption of the task.
    pub(super) fn update(&mut self, status: &QueryStatusListResponse, elapsed: Duration) -> Update {
        let mut phases = Vec::new();
        let mut syncs = Vec::new();
        let mut problems = Vec::new();

        for one in &status.sources {
            let source = one.source_status.as_ref().map_or("", |it| it.source.as_str());

            // While a source is unreachable, its subtask keeps running without an error of its own.
            let results = one.source_status.iter().flat_map(|status| &status.result);
            let of_source = results.flat_map(errors_of);
            let lines = of_source.chain(one.sub_task_status.iter().flat_map(problems_of));
            problems.extend(lines.map(|line| self.for_user(source, line)));

            for subtask in &one.sub_task_status {
                phases.push(Phase::of(subtask));

                match &subtask.status {
                    Some(Status::Load(load)) => {
                        // The rows that a source has copied in earlier runs must not count towards
                        // the rate.
                        if !self.copies.contains_key(source) {
                            self.rate = Rate::default();
                        }
                        self.copies.insert(source.to_owned(), load.clone());
                    }
                    Some(Status::Sync(_)) => {
                        self.copies.entry(source.to_owned()).and_modify(complete);
                        syncs.push(subtask);
                    }
                    _ => {}
                }
            }
        }

        let phase = phases.into_iter().min().unwrap_or(Phase::Waiting);
        let mut news: Vec<Line> =
            problems.iter().filter(|it| !self.problems.contains(it)).cloned().collect();
        self.problems = problems;
        self.is_copying |= matches!(phase, Phase::Copying | Phase::Indexing);

        if phase == Phase::Replicating {
            news.extend(self.milestones(&syncs, elapsed));
            let report = self.command("validation report");
            news.extend(self.validated.news(status, &report));
        }

        let text = match phase {
            Phase::Failed => {
                format!("by an error. When it is fixed: {}", self.command("resume-task"))
            }
            Phase::Retrying => {
                format!("automatically. To retry now: {}", self.command("resume-task"))
            }
            Phase::Paused => {
                format!("by an operator. To continue: {}", self.command("resume-task"))
            }
            Phase::Copying => self.copy_text(elapsed),
            Phase::Indexing => self.index_text(),
            Phase::Waiting => "for the dm-worker".to_owned(),
            Phase::Replicating => replication_text(&syncs),
            Phase::Finished if self.is_copying => copied(elapsed),
            Phase::Finished => {
                "all tables, continuing the earlier run. What that run had copied was not copied \
                 again; for a new copy, drop the tables and add --start-over."
                    .to_owned()
            }
        };

        Update {
            news,
            phase,
            text,
            bars: if phase == Phase::Copying { self.bars() } else { Vec::new() },
        }
    }

    /// Names the source of a problem, and words its advice and its commands for this migration.
    fn for_user(&self, source: &str, (label, text): Line) -> Line {
        let text = self.audience.reword(&text);
        let text = text.replace("\ndmctl ", &format!("\n{} ", self.dmctl));
        let text = text.replace("`dmctl ", &format!("`{} ", self.dmctl));
        (label, out::printable(&format!("{source}: {text}")))
    }

    /// The lines for the end of the copy and for the first time in sync, each returned once.
    fn milestones(&mut self, syncs: &[&SubTaskStatus], elapsed: Duration) -> Vec<Line> {
        let mut lines: Vec<_> = std::mem::take(&mut self.is_copying)
            .then(|| ("Copied", copied(elapsed)))
            .into_iter()
            .collect();

        if !self.was_in_sync && self.problems.is_empty() && syncs.iter().all(|it| it.is_caught_up())
        {
            self.was_in_sync = true;
            let [prepare, mirror, check, cutover, rollback] =
                ["prepare", "mirror", "check-statements", "cutover", "rollback"]
                    .map(|name| self.command(name));

            // Only a task that can have a proxy can be mirrored.
            let trial = match self.proxy_hint {
                Some(_) => format!("{mirror}    # with the proxy below; without it:\n{check}"),
                None => check,
            };
            let back = if self.is_merge {
                "A rollback cannot split merged tables, so with them it loses the writes to the \
                 target"
            } else {
                "To move it back"
            };
            let text = if self.is_reverse_task {
                "the former source has the target's changes".to_owned()
            } else {
                format!(
                    "In a second terminal, run the checks, and then move the application:\n\
                     {prepare}\n{trial}\n\
                     {cutover} --dry-run\n{cutover}\n{back}: {rollback}"
                )
            };

            lines.push(("In sync", text));
            lines.extend(self.proxy_hint.take().map(|hint| ("Optional", hint)));
        }

        lines
    }

    fn command(&self, name: &str) -> String {
        format!("{} {name} {}", self.dmctl, self.task.quoted())
    }

    fn sum(&self, field: fn(&LoadStatus) -> i64) -> i64 {
        self.copies.values().map(field).fold(0, i64::saturating_add)
    }

    fn copied(&self) -> progress::Progress {
        self.copies.values().map(LoadStatus::copied).sum()
    }

    fn copy_text(&mut self, elapsed: Duration) -> String {
        // Until a resumed copy has read its plan, it does not report the rows of earlier runs.
        if self.copies.values().any(|it| it.total_tables == 0 && it.eta_seconds < 0) {
            self.rate = Rate::default();
            return "creating tables and taking a snapshot".to_owned();
        }
        if self.copies.values().all(LoadStatus::is_complete) {
            return "complete, running the final checks".to_owned();
        }

        let copied = self.copied();
        let mut parts =
            vec![format!("{}%", copied.percent()), human::plural(copied.done.n_rows, "row")];

        let (Amount { n_rows, n_bytes }, window_ms) =
            self.rate.record(elapsed.as_millis() as u64, copied.done);
        if window_ms > 0 {
            let per_second = |count| progress::scale(count, 1_000, window_ms);
            parts.push(format!("{}/s", human::plural(per_second(n_rows), "row")));
            parts.extend((n_bytes > 0).then(|| format!("{}/s", human::bytes(per_second(n_bytes)))));
        }

        // A source whose copy is complete may be building indexes, and then reports no time.
        let copying = self.copies.values().filter(|it| it.completed_tables < it.total_tables);
        let left = longest(copying.map(|it| it.eta_seconds));
        parts.extend(
            left.filter(|seconds| *seconds > 0)
                .map(|seconds| format!("{} left", human::seconds(seconds))),
        );
        parts.extend(self.lag_text());

        parts.join(", ")
    }

    /// The lag of the rows that are copied so far.
    fn lag_text(&self) -> Option<String> {
        let lag = self
            .copies
            .values()
            .flat_map(|it| &it.replication)
            .map(|it| it.seconds_behind_master)
            .max()?;
        Some(format!("lag {}", human::seconds(u64::try_from(lag).ok()?)))
    }

    fn index_text(&self) -> String {
        let all = || self.copies.values().flat_map(|load| &load.indexes);
        let n_done: i64 = all().map(|it| it.completed_tables).sum();
        let n_tables: i64 = all().map(|it| it.total_tables).sum();
        let mut parts = vec![format!("{n_done} of {}", human::plural(n_tables, "table"))];

        if let Some(build) = all().flat_map(|it| &it.running).max_by_key(|it| it.elapsed_seconds) {
            parts.push(format!(
                "{} for {}",
                build.table.replace('`', ""),
                human::seconds(build.elapsed_seconds.unsigned_abs())
            ));
            parts.extend((build.percent >= 0).then(|| format!("{}%", build.percent)));
            parts.extend(
                build.blockers.first().map(|blocker| format!("may be blocked by {blocker}")),
            );
        }

        parts.extend(self.lag_text());
        out::printable(&parts.join(", "))
    }

    fn bars(&self) -> Vec<Bar> {
        let name = format!(
            "{} of {}",
            self.sum(|it| it.completed_tables),
            human::plural(self.sum(|it| it.total_tables), "table")
        );
        let tables = self.copies.values().flat_map(|load| &load.tables);
        let running = tables
            .filter(|it| it.finished_rows > 0 && it.finished_chunks < it.total_chunks)
            .map(|table| Bar {
                name: out::printable(&table.table.replace('`', "")),
                percent: table.copied().percent().into(),
            });

        std::iter::once(Bar { name, percent: self.copied().percent().into() })
            .chain(running.take(MAX_TABLE_BARS))
            .collect()
    }
}

/// Makes the last copy status of a source that now replicates read as finished.
fn complete(load: &mut LoadStatus) {
    (load.estimate_total_rows, load.completed_tables, load.eta_seconds) =
        (load.finished_rows, load.total_tables, 0);
    load.total_bytes = load.finished_bytes;
    load.tables.clear();
    load.replication = None;

    if let Some(indexes) = &mut load.indexes {
        indexes.completed_tables = indexes.total_tables;
        indexes.running.clear();
    }
}

fn copied(elapsed: Duration) -> String {
    format!("all tables in {}", human::seconds(elapsed.as_secs_f64().ceil().max(1.0) as u64))
}

/// `None` if a value is unknown, which the status reports as -1.
fn longest(mut seconds: impl Iterator<Item = i64>) -> Option<u64> {
    seconds.try_fold(0, |longest, one| Some(u64::try_from(one).ok()?.max(longest)))
}

fn replication_text(syncs: &[&SubTaskStatus]) -> String {
    let sum = |field: fn(&SyncStatus) -> i64| {
        syncs
            .iter()
            .filter_map(|subtask| subtask.sync())
            .map(|sync| field(sync).max(0).unsigned_abs())
            .sum::<u64>()
    };

    let rate = match syncs.iter().find_map(|it| it.sync()?.running_cascade.as_ref()) {
        Some(cascade) => cascade.summary(),
        None => format!("{}/s", human::plural(sum(|it| it.recent_rps), "row")),
    };

    let lag = longest(syncs.iter().map(|it| it.lag_seconds()));
    let mut parts =
        vec![format!("lag {}", lag.map_or_else(|| "unknown".to_owned(), human::seconds)), rate];
    if syncs.iter().any(|it| it.lagging_source().is_some()) {
        parts.push(SOURCE_BEHIND.to_owned());
    } else if lag > Some(1) {
        parts.push(format!("{} of binlog left", human::bytes(sum(|it| it.remaining_bytes))));
    }

    let mut delays = syncs.iter().flat_map(|it| &it.source_delay);
    if delays.any(|it| !it.lagging && it.seconds < 0 && !it.summary.is_empty()) {
        parts.push("the source's own delay is not checked".to_owned());
    }

    for (count, noun) in [
        (sum(|it| it.detached_table_count), "lagging table"),
        (sum(|sync| sync.pending_sweeps().map(|_| 1).sum()), "pending deletion"),
        (sum(|it| it.diverged_rows), "diverged row"),
        (sum(|it| i64::from(!it.blocking_dd_ls.is_empty())), "pending DDL statement"),
    ] {
        parts.extend((count > 0).then(|| human::plural(count, noun)));
    }

    let comparisons = syncs.iter().filter_map(|it| it.validation.as_ref()?.comparison.as_ref());
    let first_pass = pass_progress(comparisons.filter(|it| it.finished_round == 0));
    parts.extend(first_pass.map(|progress| format!("validation {progress}")));

    parts.join(", ")
}

/// Ends the reason of a table that waits for another shard's key. The advice that follows it is not
/// needed before the table is suspended.
const KEY_WAIT_END: &str = "when the key is free";

/// The errors and warnings of a subtask. The texts contain no counters, because a changed text is
/// printed again.
fn problems_of(subtask: &SubTaskStatus) -> Vec<Line> {
    let mut lines: Vec<Line> = subtask.result.iter().flat_map(errors_of).collect();

    // Without the remaining time, so that the line is printed once.
    if let Some(it) =
        subtask.binlog_retention.as_ref().filter(|it| it.state() == Some(Risk::Expiring))
    {
        lines.push((
            "Warning",
            format!("the source may purge binlogs that are still needed\n{}", it.advice),
        ));
    }

    if let Some(delay) = subtask.lagging_source() {
        lines.push(("Warning", format!("{SOURCE_BEHIND}\n{}", delay.advice)));
    }

    if subtask.copy_blocked_on.is_some() {
        lines.push((
            "Warning",
            "the snapshot waits for other sessions or a replica; see query-status".to_owned(),
        ));
    }

    for it in subtask.throttle.iter().filter(|it| it.limiting && !it.is_rate_limit()) {
        lines.push((
            "Throttled",
            format!("the copy is backing off because of --{}; explain has the details", it.key),
        ));
    }

    lines.extend(
        subtask
            .copy_restarts
            .iter()
            .chain(&subtask.reference_conflicts)
            .flat_map(|it| it.lines())
            .map(|line| ("Warning", line.to_owned())),
    );

    for it in &subtask.duplicate_rows {
        lines.push((
            "Warning",
            format!("the copy of {} has replaced rows with duplicate keys", it.table),
        ));
    }

    lines.extend(subtask.missing_columns().iter().map(|it| ("Table", view::error::of_parts(it))));

    if let Some(sync) = subtask.replication() {
        // With no sweep pending, the notes are only about sweeps that DM refuses to make.
        if sync.pending_sweeps().next().is_none() {
            lines.extend(sync.sweep_notes().into_iter().map(|note| ("Warning", note)));
        }

        // The tables that wait together have the same reason and the same fix.
        let groups = sync.detached_tables.chunk_by(|one, next| {
            (one.state, &one.command) == (next.state, &next.command)
                && key_wait(&one.reason) == key_wait(&next.reason)
                && (one.state() != DetachedState::Suspended || !one.command.is_empty())
        });

        for group in groups {
            // Tables that are being copied or catch up without a problem get no line, because the
            // status line counts them, and each table of a new tenant passes through both states.
            let first = &group[0];
            let has_error =
                first.state() == DetachedState::Suspended || first.reason.starts_with("[code=");
            let is_advancing = !has_error
                && matches!(first.state(), DetachedState::Copying | DetachedState::CatchingUp);
            if is_advancing && first.command.is_empty() && key_wait(&first.reason).is_none() {
                continue;
            }

            let names = human::short_list(group.iter().map(|detached| &detached.table));
            let verb = if group.len() == 1 { "is" } else { "are" };
            let heading = format!("{names} {verb} {}\n", first.state().as_str_name());

            let text = if has_error {
                format!("{heading}{}\n", view::error::render(&first.reason))
            } else {
                // The state alternates with each retry, which is no news.
                key_wait(&first.reason).map_or(heading, |wait| format!("{wait}{KEY_WAIT_END}\n"))
            };
            lines.push(("Table", text + &first.command));
        }
    }

    lines
}

fn errors_of(result: &ProcessResult) -> impl Iterator<Item = Line> {
    result.errors.iter().map(|error| ("Error", view::error::of_parts(error)))
}

/// The part of a detached table's `reason` that says which table waits for another shard's key;
/// `None` if none does. A table that is held back by the waiting one quotes its reason after ` is
/// detached: `, so both give the same text.
fn key_wait(reason: &str) -> Option<&str> {
    reason.split_once(KEY_WAIT_END)?.0.rsplit(" is detached: ").next()
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::{
        DeferredIndexes, IndexBuild, ProcessError, QueryStatusResponse, SourceStatus, TaskState,
    };

    use super::*;

    fn subtask(phase: State, lag_seconds: i64, status: Status) -> SubTaskStatus {
        let caught_up = phase == State::Replicating;
        let state = TaskState {
            phase: phase.as_str().to_owned(),
            lag_seconds,
            caught_up,
            ..Default::default()
        };

        SubTaskStatus { state: Some(state), status: Some(status), ..Default::default() }
    }

    fn copying(finished_rows: i64, eta_seconds: i64) -> SubTaskStatus {
        let load = LoadStatus { estimate_total_rows: 1_000, total_tables: 1, ..Default::default() };
        subtask(State::Copying, -1, Status::Load(LoadStatus { finished_rows, eta_seconds, ..load }))
    }

    fn indexing() -> SubTaskStatus {
        let build = IndexBuild {
            table: "`d`.`t`".to_owned(),
            elapsed_seconds: 7,
            percent: 40,
            ..Default::default()
        };

        let indexes = DeferredIndexes {
            completed_tables: 1,
            total_tables: 2,
            is_current_stage: true,
            running: vec![build],
        };

        subtask(
            State::Indexing,
            -1,
            Status::Load(LoadStatus { indexes: Some(indexes), ..Default::default() }),
        )
    }

    fn lagging(seconds: i64) -> SubTaskStatus {
        subtask(
            if seconds == 0 { State::Replicating } else { State::CatchingUp },
            seconds,
            Status::Sync(SyncStatus::default()),
        )
    }

    #[test]
    fn the_last_rows_count_by_their_size() {
        let load = LoadStatus {
            finished_rows: 990,
            estimate_total_rows: 1_000,
            finished_bytes: 1 << 30,
            total_bytes: 4 << 30,
            total_tables: 1,
            eta_seconds: 30,
            ..Default::default()
        };
        let mut progress =
            Progress { copies: [(String::new(), load)].into(), ..Progress::default() };
        assert_eq!(progress.copy_text(Duration::ZERO), "25%, 990 rows, 30 s left");
    }

    #[test]
    fn a_task_name_cannot_run_a_shell_command() {
        assert_eq!(
            Progress::new("x;id", "dmctl".to_owned(), Start::Copy).command("cutover"),
            "dmctl cutover 'x;id'"
        );
    }

    #[test]
    fn the_error_of_an_unreachable_source_is_printed_once() {
        let error = ProcessError { message: "no answer".to_owned(), ..Default::default() };
        let result = Some(ProcessResult { errors: vec![error], ..Default::default() });
        let source = SourceStatus { source: "a".to_owned(), result, ..Default::default() };
        let one = QueryStatusResponse {
            source_status: Some(source),
            sub_task_status: vec![lagging(9)],
            ..Default::default()
        };
        let status = QueryStatusListResponse { sources: vec![one], ..Default::default() };

        let mut progress = Progress::new("shop", "dmctl".to_owned(), Start::Resume);
        let news = progress.update(&status, Duration::ZERO).news;
        assert_eq!(news, [("Error", "a: no answer (error 0)".to_owned())]);
        assert!(progress.update(&status, Duration::ZERO).news.is_empty());
    }

    #[test]
    fn two_sources_share_one_status_and_news_comes_once() {
        let result =
            Some(ProcessResult { errors: vec![ProcessError::default()], ..Default::default() });
        let failed = SubTaskStatus {
            result,
            ..subtask(State::Error, 0, Status::Sync(SyncStatus::default()))
        };

        let paused = "by an error. When it is fixed: dmctl resume-task shop";
        let steps = [
            ([copying(0, -1), copying(0, -1)], "", "0%, 0 rows"),
            (
                [copying(1_000, 1), copying(200, 150)],
                "",
                "60%, 1,200 rows, 1,200 rows/s, 2 min 30 s left",
            ),
            ([lagging(0), copying(600, -1)], "", "80%, 1,600 rows, 800 rows/s"),
            ([lagging(0), indexing()], "", "1 of 2 tables, d.t for 7 s, 40%"),
            ([lagging(0), lagging(-1)], "Copied", "lag unknown, 0 rows/s"),
            ([lagging(0), lagging(0)], "In sync", "lag 0 s, 0 rows/s"),
            ([lagging(0), failed.clone()], "Error", paused),
            ([lagging(0), failed], "", paused),
            ([lagging(0), lagging(0)], "", "lag 0 s, 0 rows/s"),
        ];

        let mut progress = Progress::new("shop", "dmctl".to_owned(), Start::Copy);
        for (second, (subtasks, news, text)) in (0..).zip(steps) {
            let sources =
                subtasks.into_iter().zip(["a", "b"]).map(|(subtask, source)| QueryStatusResponse {
                    source_status: Some(SourceStatus {
                        source: source.to_owned(),
                        ..Default::default()
                    }),
                    sub_task_status: vec![subtask],
                    ..Default::default()
                });

            let status =
                QueryStatusListResponse { sources: sources.collect(), ..Default::default() };
            let update = progress.update(&status, Duration::from_secs(second));
            let labels: String = update.news.iter().map(|(label, _)| *label).collect();
            assert_eq!((labels.as_str(), update.text.as_str()), (news, text));
        }
    }
}
