//! The answers of `validation status`, `show-error` and `repair`, and the summary that other
//! commands show.

use dm_model::{command, human, task_word};
use dm_proto::{
    pb::{self, ValidationComparison, ValidationStatus},
    validation::ShownVerdict,
};

use super::{
    error,
    layout::{bad, good, list, notable, one_line, page, table},
    outcome::DRY_RUN,
};

/// For example `17 of 17 tables, no differences`.
pub(crate) fn summary(validators: &[ValidationStatus]) -> String {
    let sum = |field: fn(&ValidationComparison) -> u64| -> u64 {
        validators.iter().filter_map(|validator| validator.comparison.as_ref()).map(field).sum()
    };
    let n_tables = sum(|it| it.total_tables);
    let n_done = n_tables.saturating_sub(sum(|it| it.pending_tables + it.not_compared_tables));
    let mut parts = vec![format!("{n_done} of {n_tables} tables")];

    for (count, one, many) in [
        (sum(|it| it.open_differences), "row differs", "rows differ"),
        (sum(|it| it.different_tables), "table differs as a whole", "tables differ as a whole"),
        (sum(|it| it.not_compared_tables), "table cannot be compared", "tables cannot be compared"),
        (
            sum(|it| it.leftover_rows),
            "row left by a DROP or TRUNCATE",
            "rows left by a DROP or TRUNCATE",
        ),
        (sum(|it| it.kept_rows), "row kept on purpose", "rows kept on purpose"),
        (sum(|it| it.ignored_differences), "difference ignored", "differences ignored"),
    ] {
        parts.extend((count > 0).then(|| human::inflected(count, one, many)));
    }

    if parts.len() == 1 {
        if n_tables == 0 {
            return "no table compared".to_owned();
        }
        parts.push(
            if n_done == n_tables { "no differences" } else { "no differences so far" }.to_owned(),
        );
    }

    parts.join(", ")
}

/// The summary of one subtask, and what needs attention.
pub(super) fn notes(validator: &ValidationStatus) -> Vec<String> {
    let mut text = format!("validation: {}", summary(std::slice::from_ref(validator)));
    if validator.verdict() == Some(ShownVerdict::Different) {
        text =
            bad(format!("{text}. Run: {}", command!("dmctl validation report {}", validator.task)));
    } else if let Some(reason) = validator.stale_reason() {
        text = format!("validation is stale, because {reason}");
    }

    let mut notes = vec![text];
    if validator.comparison.as_ref().is_some_and(|it| it.leftover_rows > 0) {
        notes.push(leftover_hint(&validator.task));
    }

    let waiting = validator.comparison.iter().filter(|it| !it.waiting.is_empty());
    notes.extend(waiting.map(|it| format!("validation waits for {}", one_line(&it.waiting))));

    // The position that `validation update` has asked the validator to reach. It is unrelated to
    // `dmctl cutover`.
    let cutover = [&validator.cutover_binlog_pos, &validator.cutover_binlog_gtid];
    notes.extend(
        cutover
            .iter()
            .filter(|it| !it.is_empty())
            .map(|it| format!("validation has not reached {it}")),
    );
    notes.extend(validator.result.iter().flat_map(|it| &it.errors).map(error::of_parts));

    notes
}

pub(super) fn leftover_hint(task: &str) -> String {
    format!(
        "to review the leftover rows, run: {}",
        command!("dmctl validation repair {} --dry-run", task)
    )
}

pub(crate) fn status(response: &pb::GetValidationStatusResponse) -> String {
    if !response.result {
        return error::failure(&response.msg);
    }

    let sources = response.validators.iter().map(|validator| {
        let scan = validator.comparison.clone().unwrap_or_default();
        let progress = dm_proto::validation::pass_progress([&scan])
            .map_or_else(String::new, |text| format!(" ({text})"));
        [
            validator.source.clone(),
            validator.mode.clone(),
            validator.stage().as_str_name().to_owned(),
            format!("{}%", scan.budget_percent),
            scan.round.to_string(),
            format!(
                "{} of about {}{progress}",
                human::count(scan.rows),
                human::count(scan.estimate_total_rows.max(scan.rows))
            ),
            validator.validator_binlog.clone(),
            coloured(scan.verdict(), &scan.verdict),
        ]
    });

    // DM's stage of a table is `Running` also after its comparison, so only tables with a note are
    // of interest.
    let tables = response.table_statuses.iter().filter(|it| !it.message.is_empty()).map(|status| {
        [
            status.source.as_str(),
            status.src_table.as_str(),
            status.stage().as_str_name(),
            status.message.as_str(),
        ]
        .map(one_line)
    });
    let remarks = response.validators.iter().flat_map(|validator| {
        notes(validator).into_iter().map(move |note| format!("{}: {note}", validator.source))
    });

    page([
        table(["SOURCE", "TABLE", "STAGE", "NOTE"], tables),
        table(
            ["SOURCE", "MODE", "STAGE", "BUDGET", "PASS", "ROWS", "POSITION", "VERDICT"],
            sources,
        ),
        list("Summary", remarks),
    ])
}

pub(crate) fn differences(task: &str, response: &pb::GetValidationErrorResponse) -> String {
    if !response.result {
        return error::failure(&response.msg);
    }

    let task = task_word(task);
    if response.error.is_empty() {
        return page([format!(
            "No such differences are recorded. For the verdict, run: {}",
            command!("dmctl validation status {}", task)
        )]);
    }

    let items = response.error.iter().map(|difference| {
        let pb::ValidationError { id, source, src_table, key, src_data, dst_data, .. } = difference;
        let [src_table, key, src_data, dst_data] =
            [src_table, key, src_data, dst_data].map(one_line);
        let [finding, state] = [finding(difference), state(difference)].map(one_line);

        format!(
            "ID {id}: {src_table} on {source}, {key}: {finding}; {state}\nSource: {src_data}\n\
             Target: {dst_data}"
        )
    });

    let next = format!(
        "To preview the repairs, run: {}",
        command!("dmctl validation repair {} --all --dry-run", task)
    );
    let is_open = response.error.iter().any(|it| it.status() == pb::ValidateErrorState::NewErr);

    page(
        [list("Differences", items), response.msg.clone()]
            .into_iter()
            .chain(is_open.then_some(next)),
    )
}

pub(crate) fn repairs(
    request: &pb::RepairValidationRequest,
    response: &pb::RepairValidationResponse,
) -> String {
    if !response.result {
        return with_loss(response.loss.as_ref(), response.result, error::failure(&response.msg));
    }

    let task = task_word(&request.task_name);
    let rows = response
        .repairs
        .iter()
        .map(|it| [&it.id, &it.table, &it.key, &it.action, &it.columns.join(", ")].map(one_line));

    let copies = response.table_copies.iter().map(|copy| {
        let command = command!("dmctl table copy {} {} -s {}", task, copy.table, copy.source);
        format!(
            "{}: {}\n{}",
            one_line(&copy.table),
            one_line(&copy.reason),
            one_line(command.to_string())
        )
    });

    let leftovers = response.leftovers.iter().map(|it| one_line(it.describe()));
    let deletion = match response.leftover_command.as_str() {
        "" => String::new(),
        command => format!("To delete them, run:\n{}", one_line(command)),
    };

    let deletes = !request.delete_leftovers.is_empty();
    let outcome = if deletes && !request.dry_run {
        format!(
            "Deletion requested. It runs while the task replicates. Check with: {}",
            command!("dmctl query-status {}", task)
        )
    } else if !deletes && response.repairs.is_empty() {
        "There are no single rows to repair.".to_owned()
    } else if request.dry_run {
        with_loss(response.loss.as_ref(), response.result, DRY_RUN.to_owned())
    } else {
        format!(
            "Repairs requested. They run while the task replicates. Check with: {}",
            command!("dmctl validation show-error {}", task)
        )
    };

    page([
        table(["ID", "TARGET TABLE", "KEY", "ACTION", "COLUMNS"], rows),
        response.msg.clone(),
        list("Rows left by a DROP or TRUNCATE", leftovers),
        response.leftover_warning.clone(),
        deletion,
        outcome,
        list("Tables that need a new copy", copies),
    ])
}

/// The rows that a request would destroy in a former primary, followed by its `outcome`. After a
/// dry run, which `has_succeeded`, no error has the command that gives the consent.
pub(crate) fn with_loss(
    loss: Option<&pb::RowLoss>,
    has_succeeded: bool,
    outcome: String,
) -> String {
    let Some(loss) = loss else { return outcome };
    let rows =
        loss.rows.iter().map(|it| [&it.table, &it.key, &it.action, &it.values].map(one_line));
    let consent = format!("To accept that loss, run:\n{}", one_line(&loss.command));

    let parts = [
        notable(one_line(&loss.warning)),
        table(["TARGET TABLE", "KEY", "ACTION", "LOST VALUES"], rows),
        loss.note.clone(),
        outcome,
    ];
    page(parts.into_iter().chain(has_succeeded.then_some(consent)))
}

pub(super) fn finding(difference: &pb::ValidationError) -> String {
    let pb::ValidationError { kind, columns, src_data, dst_data, .. } = difference;
    if !columns.is_empty() {
        format!("differs in {}", columns.join(", "))
    } else if !src_data.is_empty() && src_data == dst_data {
        // A table without a unique key has this row on both sides, but not equally often.
        format!("a duplicate is {kind} in the target")
    } else {
        format!("{kind} in the target")
    }
}

pub(super) fn state(difference: &pb::ValidationError) -> String {
    let pb::ValidationError { state, message, .. } = difference;
    if message.is_empty() { state.clone() } else { format!("{state} ({message})") }
}

pub(super) fn coloured(verdict: Option<ShownVerdict>, text: &str) -> String {
    match verdict {
        Some(ShownVerdict::Valid) => good(text),
        Some(ShownVerdict::Different) => bad(text),
        Some(ShownVerdict::Stale | ShownVerdict::Incomplete) | None => notable(text),
    }
}
