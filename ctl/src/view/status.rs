//! The answer of `query-status`: one line for each subtask, and below them the errors and what a
//! subtask waits for.

use dm_model::human;
use dm_proto::{
    convert::{stage_of, unit_of},
    pb::{
        IndexBuild, LoadStatus, ProcessResult, QueryStatusListResponse, RelayStatus, SourceStatus,
        Stage, SubTaskStatus, SyncStatus, sub_task_status::Status,
    },
    state::State,
};

use super::{
    error,
    layout::{bad, good, list, notable, page, table},
};

pub(crate) fn render(response: &QueryStatusListResponse) -> String {
    if !response.result && response.sources.is_empty() {
        return error::failure(&response.msg);
    }
    if response.sources.is_empty() && response.msg.is_empty() {
        return "There are no sources yet; `operate-source create` adds one.".to_owned();
    }

    let mut rows = Vec::new();
    let mut errors = Vec::new();
    let mut notes = Vec::new();
    let mut detached = Vec::new();

    for one in &response.sources {
        let source = one.source_status.clone().unwrap_or_default();
        errors.extend(errors_of(&source.source, source.result.as_ref()));
        notes.extend((!one.msg.is_empty()).then(|| format!("{}: {}", source.source, one.msg)));
        let remarks = source.move_reason.iter().chain(&source.password_warning);
        notes.extend(remarks.map(|why| format!("{}: {why}", source.source)));

        if let Some(relay) = &source.relay_status {
            errors.extend(errors_of(
                &format!("relay log of {}", source.source),
                relay.result.as_ref(),
            ));
            notes.push(format!("{}: {}", source.source, relay_note(relay)));
        }

        for subtask in &one.sub_task_status {
            let name = format!("{} on {}", subtask.name, source.source);
            rows.push(row(&source, subtask));
            errors.extend(errors_of(&name, subtask.result.as_ref()));
            let columns = subtask.missing_columns().iter();
            errors.extend(columns.map(|it| format!("{name}: {}", error::of_parts(it))));

            if let Some(Status::Load(LoadStatus { indexes: Some(indexes), .. })) = &subtask.status {
                notes.extend(
                    indexes.running.iter().map(|build| format!("{name}: {}", index_build(build))),
                );
            }

            if let Some(sync) = subtask.replication() {
                detached.extend(detached_tables(sync).map(|text| format!("{name}: {text}")));
            }
            notes.extend(notes_of(subtask).into_iter().map(|note| format!("{name}: {note}")));
        }
    }

    rows.sort();
    let rows =
        table(["TASK", "SOURCE", "WORKER", "STAGE", "UNIT", "STATE", "LAG", "PROGRESS"], rows);

    page([
        rows,
        list("Errors", errors),
        list("Lagging tables", detached),
        list("Notes", notes),
        response.msg.clone(),
    ])
}

fn row(source: &SourceStatus, subtask: &SubTaskStatus) -> [String; 8] {
    let condition = subtask.condition();
    let state = match condition {
        State::Paused | State::Stopped | State::Unknown => notable(condition.as_str()),
        _ if condition.needs_attention() => bad(condition.as_str()),
        _ => good(condition.as_str()),
    };

    let has_lag = subtask.replication().is_some() || subtask.lag_seconds() >= 0;
    let lag = if has_lag { seconds(subtask.lag_seconds()) } else { String::new() };
    let progress = match &subtask.status {
        Some(Status::Sync(sync)) => {
            let left = if sync.synced {
                "synced".to_owned()
            } else if sync.remaining_bytes == 0 && sync.pending_sweeps().next().is_some() {
                "deleting leftover rows".to_owned()
            } else {
                format!("{} left", bytes(sync.remaining_bytes))
            };
            let rate = match &sync.running_cascade {
                Some(cascade) => cascade.summary(),
                None => format!("{} rows/s", count(sync.recent_rps)),
            };
            format!("{left}, {rate}, at {}", sync.syncer_binlog)
        }
        Some(Status::Load(LoadStatus { indexes: Some(it), .. })) if it.is_current_stage => {
            format!("building indexes, {} of {} tables", it.completed_tables, it.total_tables)
        }
        Some(Status::Load(LoadStatus { dump_check: Some(it), .. })) => {
            let [checked, total] = [it.checked_bytes, it.total_bytes].map(bytes);
            format!("checking the dump, {checked} of {total}")
        }
        Some(Status::Load(load)) => {
            let tables = format!("{} of {} tables", load.completed_tables, load.total_tables);
            format!(
                "{}, {tables}, {}/s, {} left",
                load.progress,
                bytes(load.bps),
                seconds(load.eta_seconds)
            )
        }
        Some(Status::Dump(dump)) => dump.progress.clone(),
        Some(Status::Msg(text)) => text.clone(),
        Some(Status::Check(_)) | None => String::new(),
    };

    let stage = stage_of(subtask.stage()).map(|stage| stage.to_string()).unwrap_or_default();
    let unit = unit_of(subtask.unit()).map(|unit| unit.to_string()).unwrap_or_default();

    [
        subtask.name.clone(),
        source.source.clone(),
        source.worker.clone(),
        stage,
        unit,
        state,
        lag,
        progress,
    ]
}

fn index_build(build: &IndexBuild) -> String {
    let mut parts = vec![format!(
        "building the indexes of {} for {}",
        build.table,
        seconds(build.elapsed_seconds)
    )];
    parts.extend((build.percent >= 0).then(|| format!("{} % done", build.percent)));
    parts.extend(build.blockers.iter().map(|blocker| format!("may be blocked by {blocker}")));
    parts.join(", ")
}

fn relay_note(relay: &RelayStatus) -> String {
    let state = match relay.stage() {
        _ if relay.result.as_ref().is_some_and(|result| !result.errors.is_empty()) => {
            bad("failing")
        }
        Stage::Paused => notable("paused"),
        _ if relay.relay_catch_up_master => good("current"),
        _ => notable("catching up"),
    };

    let range = match relay.oldest_binlog.as_str() {
        "" => String::new(),
        oldest => format!(", from {oldest} to {}", relay.relay_binlog),
    };

    format!("the relay log is {state}{range}; {} in {}", bytes(relay.size_bytes), relay.storage)
}

fn errors_of(whose: &str, result: Option<&ProcessResult>) -> Vec<String> {
    let errors = result.into_iter().flat_map(|result| &result.errors);
    errors.map(|it| format!("{whose}: {}", error::of_parts(it))).collect()
}

fn detached_tables(sync: &SyncStatus) -> impl Iterator<Item = String> {
    let shown = sync.detached_tables.iter().map(|detached| {
        let first = format!(
            "{} is {} since {}",
            detached.table,
            notable(detached.state().as_str_name()),
            detached.since
        );
        let reason = error::render(&detached.reason);
        let lines = [&first].into_iter().chain(&detached.dd_ls).chain([&reason, &detached.command]);

        lines.filter(|line| !line.is_empty()).cloned().collect::<Vec<_>>().join("\n")
    });

    let n_more = usize::try_from(sync.detached_table_count)
        .unwrap_or(0)
        .saturating_sub(sync.detached_tables.len());
    shown.chain((n_more > 0).then(|| format!("{n_more} more")))
}

fn notes_of(subtask: &SubTaskStatus) -> Vec<String> {
    let mut notes: Vec<_> =
        subtask.explanation.as_ref().and_then(super::explain::note).into_iter().collect();
    // The explanation has the delay only if that is the bottleneck.
    if let Some(delay) = &subtask.source_delay
        && !delay.summary.is_empty()
        && !notes.iter().any(|note| note.contains(&delay.summary))
    {
        notes.push(format!("{}\n{}", delay.summary, delay.advice).trim_end().to_owned());
    }

    for it in &subtask.duplicate_rows {
        notes.push(notable(format!(
            "rows replaced or ignored by the full copy of {}: {}",
            it.table,
            count(it.rows)
        )));
    }

    notes.extend(
        subtask
            .copy_restarts
            .iter()
            .chain(&subtask.reference_conflicts)
            .flat_map(|it| it.lines())
            .map(|line| notable(line.to_owned())),
    );
    notes.extend(
        subtask
            .copy_blocked_on
            .iter()
            .map(|whom| format!("the copy waits in the source for {whom}")),
    );

    notes.extend(subtask.source_address.iter().map(|address| format!("reads from {address}")));
    notes.extend(subtask.target_address.iter().map(|address| format!("writes to {address}")));
    notes.extend(subtask.throttle_notes());
    notes.extend(subtask.validation.iter().flat_map(super::validation::notes));
    notes.extend(subtask.binlog_retention.iter().map(
        |retention| match retention.advice.as_str() {
            "" => retention.summary.clone(),
            advice => format!("{}\n{advice}", bad(&retention.summary)),
        },
    ));

    if subtask.resumes_in_seconds > 0 {
        notes.push(format!("tries again in {}", seconds(subtask.resumes_in_seconds)));
    }

    if let Some(sync) = subtask.replication() {
        // The note names replication if that is not the subtask's current unit.
        let subject = if subtask.sync().is_some() { "" } else { "replication " };
        notes.extend(
            (!sync.blocked_on.is_empty())
                .then(|| format!("{subject}waits for {}", sync.blocked_on)),
        );

        notes.extend(sync.sweep_notes());
        let hint = super::validation::leftover_hint(&subtask.name);
        if sync.pending_sweeps().count() < sync.sweeps.len() && !notes.contains(&hint) {
            notes.push(hint);
        }

        let n_pending = sync.pending_table_commands;
        notes.extend((n_pending > 0).then(|| format!("pending table commands: {n_pending}")));

        // A DDL that waits for a shard-DDL lock is not under way, and one that the explanation
        // names is not repeated.
        let runs =
            |ddl: &&String| sync.unresolved_groups.iter().all(|group| !group.dd_ls.contains(ddl));
        let is_new = |ddl: &&String| {
            subtask
                .explanation
                .as_ref()
                .is_none_or(|explanation| !explanation.summary.contains(ddl.as_str()))
        };
        notes.extend(
            sync.blocking_dd_ls
                .iter()
                .filter(runs)
                .filter(is_new)
                .map(|ddl| format!("DDL under way: {ddl}")),
        );

        notes.extend(
            sync.prepared_transactions.iter().map(|xid| format!("prepared XA transaction {xid}")),
        );
        notes.extend((sync.diverged_rows > 0).then(|| {
            bad(format!(
                "rows that were missing or different in the target: {}",
                count(sync.diverged_rows)
            ))
        }));
    }

    notes
}

/// A negative number means that the value is not known.
fn known(value: i64, show: impl Fn(u64) -> String) -> String {
    u64::try_from(value).map_or_else(|_| "?".to_owned(), show)
}

fn seconds(value: i64) -> String {
    known(value, human::seconds)
}

fn bytes(value: i64) -> String {
    known(value, human::bytes)
}

fn count(value: i64) -> String {
    known(value, human::count)
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::{ProcessError, QueryStatusResponse, TaskState, UnitType};
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_subtask_is_one_line_with_units_and_its_error_is_below() {
        let sync = SyncStatus {
            remaining_bytes: 3 << 20,
            recent_rps: 12_000,
            syncer_binlog: "(bin.000001, 4)".into(),
            ..SyncStatus::default()
        };

        let error = ProcessError {
            err_code: 7,
            message: "it broke".into(),
            workaround: "Repair it.".into(),
            ..Default::default()
        };
        let subtask = SubTaskStatus {
            name: "shop".into(),
            stage: Stage::Paused.into(),
            state: Some(TaskState {
                condition: "error".into(),
                lag_seconds: 600,
                ..Default::default()
            }),
            unit: UnitType::Sync.into(),
            result: Some(ProcessResult { errors: vec![error], ..Default::default() }),
            status: Some(Status::Sync(sync)),
            ..Default::default()
        };

        let source_status = Some(SourceStatus {
            source: "mysql-01".into(),
            worker: "w1".into(),
            ..Default::default()
        });
        let sources = vec![QueryStatusResponse {
            source_status,
            sub_task_status: vec![subtask],
            ..Default::default()
        }];

        expect![[r#"
            TASK  SOURCE    WORKER  STAGE   UNIT  STATE  LAG     PROGRESS
            shop  mysql-01  w1      Paused  Sync  error  10 min  3.0 MiB left, 12,000 rows/s, at (bin.000001, 4)

            Errors
              - shop on mysql-01: it broke (error 7)
                Fix: Repair it."#]]
        .assert_eq(&console::strip_ansi_codes(&render(&QueryStatusListResponse {
            sources,
            ..Default::default()
        })));
    }
}
