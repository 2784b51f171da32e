//! The pages behind a button: missing arguments, the confirmation, and the result.

use dm_model::human::count;
use dm_proto::{error_text::Parts, pb};
use maud::{Html, html};

use super::repair_plan;
use crate::{
    action::{Action, Outcome, verbs},
    format,
    frame::Frame,
    layout::{self, Kind},
    status::{Task, problem::TaskProblem},
    ui::{self, Tone, form},
    url::Url,
};

/// A repair can affect thousands of rows.
const MAX_DETAILS: usize = 100;

/// The failed statement that an action is about, from the status of its task.
pub fn failed_statement(action: &Action, status: &pb::QueryStatusListResponse) -> Option<String> {
    let is_same = |other: &Action| {
        ["source", "binlog-pos"]
            .iter()
            .all(|name| action.has(name) && other.get(name) == action.get(name))
    };
    let tasks = Task::all(status);
    let problem = tasks
        .iter()
        .flat_map(TaskProblem::all)
        .find(|problem| problem.actions.iter().any(is_same))?;

    Some(Parts::of(&problem.error).statement.to_owned()).filter(|it| !it.is_empty())
}

/// Asks for missing arguments and for options, and leads to [`confirm`]. `workers` are the choices
/// for a worker.
pub fn edit(frame: &Frame, action: &Action, statement: Option<&str>, workers: &[String]) -> String {
    let statements = action.has("statements").then_some("statements");
    let asked: Vec<&str> = action.missing().chain(statements).collect();
    // A parameter without a visible control in this form is passed on as a hidden field.
    let is_kept = |name: &str| {
        !asked.contains(&name)
            && choices(action)
                .map(|(choice, _)| choice)
                .chain(action.verb.inputs())
                .all(|input| input != name)
    };

    let url = action.url();
    // For `binlog replace`, the user starts from the text of the failed statement.
    let needs_draft = action.verb.name == verbs::REPLACE.name && !action.has("statements");
    let value = |name: &str| match statement {
        Some(draft) if needs_draft && name == "statements" => draft,
        Some(_) | None => action.get(name),
    };
    let body = html! {
        form.card.pad.stack action=(Url::new("action")) {
            (form::hidden(url.params.iter().filter(|(name, _)| is_kept(name))))
            p { (action.verb.effect) }
            (subject(action, statement))
            @for name in &asked { (input(name, value(name), workers)) }
            @for row in action.verb.inputs().collect::<Vec<_>>().chunks(2) {
                div.fields { @for name in row { (limit_input(name, action.get(name))) } }
            }
            @for (name, text) in choices(action) {
                (form::checkbox(
                    name,
                    action.has(name),
                    html! { (text) small.mono { "--" (name) } },
                ))
            }
            div.buttons {
                button.button.primary data-review { "Review" }
                a.button href=(action.origin()) { "Cancel" }
            }
        }
    };

    document(frame, action, "Nothing changes until you confirm on the next page.", body)
}

/// Says what will happen, with the result of a dry run if there is one, and has the button that
/// executes the action.
pub fn confirm(
    frame: &Frame,
    action: &Action,
    statement: Option<&str>,
    preview: Option<&Outcome>,
) -> String {
    let verb = action.verb;
    let url = action.url();
    let is_possible = frame.offers(action) && preview.is_none_or(|it| it.errors.is_empty());
    let body = html! {
        form.card.pad.stack method="post" action=(Url::new("action")) {
            (form::hidden(url.params.iter()))
            (subject(action, statement))
            h2 { "What will happen" }
            p data-effect { (verb.effect) }
            ul.lines {
                @for (_, text) in choices(action).filter(|(name, _)| action.has(name)) {
                    li { (text) }
                }
            }
            @if let Some(preview) = preview { (details(action, preview)) }
            @if let Some(plan) = preview.and_then(|it| it.plan.as_deref()) {
                (prepare_fields(plan))
            }
            @if let Some(checked) = preview.and_then(|shown| shown.comparison.as_deref()) {
                (repair_plan::consent(action.get("task"), checked))
            }
            @if let Some(loss) = preview.and_then(|shown| shown.loss.as_deref()) {
                (repair_plan::loss(loss))
            }
            @if !verb.risk.is_empty() {
                (ui::notice(Tone::Warn, html! { p data-risk { (verb.risk) } }))
            }
            @if !(frame.allows)(&action.request()) {
                (ui::notice(Tone::Bad, "Your role does not allow this command."))
            }
            h2 { "The same in a terminal" }
            (ui::command(&action.command_line()))
            div.buttons {
                @if is_possible {
                    button.button.primary.danger[!verb.risk.is_empty()] data-confirm {
                        (verb.label)
                    }
                }
                (edit_button(action))
                a.button href=(action.origin()) { "Cancel" }
            }
        }
    };

    document(frame, action, "Nothing has changed yet.", body)
}

/// The errors or the output of an executed action.
pub fn result(frame: &Frame, action: &Action, outcome: &Outcome) -> String {
    let is_success = outcome.errors.is_empty();
    let body = html! {
        div.card.pad.stack data-done=[is_success.then_some(action.verb.name)] {
            (ui::command(&action.command_line()))
            (details(action, outcome))
            @if !outcome.sequels.is_empty() { (ui::fixes(frame, &outcome.sequels)) }
            div.buttons {
                @if is_success {
                    a.button.primary href=(action.destination()) data-continue { "Continue" }
                } @else {
                    a.button.primary href=(action.origin()) { "Back" } (edit_button(action))
                    @if outcome.loss.is_some() {
                        @let anew = action.clone().with("lose", "");
                        a.button href=(anew.url()) { "Review the rows" }
                    }
                }
            }
        }
    };

    document(
        frame,
        action,
        if is_success { action.verb.done } else { "The command has returned an error." },
        body,
    )
}

fn document(frame: &Frame, action: &Action, subtitle: &str, body: Html) -> String {
    let label = action.verb.label;
    layout::document(
        frame,
        Kind::Form,
        label,
        html! { (layout::heading(label, subtitle, "")) (body) },
    )
}

/// The switches that get a checkbox, with their descriptions.
fn choices(action: &Action) -> impl Iterator<Item = (&'static str, &'static str)> {
    action.verb.switches.iter().copied().filter(|(_, text)| !text.is_empty())
}

fn edit_button(action: &Action) -> Html {
    html! {
        @if action.has("statements") || choices(action).next().is_some()
            || action.verb.inputs().next().is_some()
        {
            a.button href=(action.url().with("edit", "on")) data-edit {
                @if action.has("statements") { "Edit" } @else { "Options" }
            }
        }
    }
}

/// Lists what the action applies to: its arguments and options, and the failed statement.
fn subject(action: &Action, statement: Option<&str>) -> Html {
    let label = |name: &str| match name {
        "binlog-pos" => "Position".to_owned(),
        "id" => "Difference".to_owned(),
        "statements" => "Your DDL".to_owned(),
        "max-downtime" => "Limit".to_owned(),
        _ => format::sentence(name),
    };

    html! {
        dl.facts {
            @for name in
                action.verb.arguments.iter().chain(action.verb.options).filter(|it| action.has(it))
            {
                dt { (label(name)) }
                dd.mono {
                    @if *name == "lock" {
                        (action.get(name).replace('`', ""))
                    } @else {
                        (format::table(action.get(name)))
                    }
                }
            }
            @if let Some(statement) = statement {
                dt { "Statement" }
                dd.mono data-statement { (statement) }
            }
        }
    }
}

/// The fields that the confirmation of a `plan` of `prepare` adds to its form.
fn prepare_fields(plan: &pb::PrepareResponse) -> Html {
    let secret = |name: &str| html! { input type="password" name=(name) autocomplete="off"; };
    let has_statements = !plan.account_changes.is_empty() || !plan.setting_changes.is_empty();
    html! {
        (form::hidden([("plan", plan.plan.as_str())]))
        @if plan.needs_administrator && has_statements {
            div.fields {
                (form::field(
                    &format!("Administrator of {}", plan.server),
                    "Or leave it empty, and download the accounts script from the checklist.",
                    html! { input name="administrator" autocomplete="off" spellcheck="false"; },
                ))
                (form::field("The administrator's password", "", secret("administrator-password")))
            }
        }
        @for account in &plan.needed_passwords {
            (form::field(
                &format!("Password of {account}"),
                "The target cannot use the source's hash.",
                secret(&format!("{}{account}", verbs::prepare::PASSWORD_FIELD)),
            ))
        }
    }
}

fn input(name: &str, value: &str, workers: &[String]) -> Html {
    let (hint, control) = match name {
        "statements" => (
            "DDL with qualified table names, separated by semicolons.",
            html! { textarea name=(name) rows="5" spellcheck="false" required { (value) } },
        ),
        "worker" => (
            "",
            html! {
                select name=(name) required { @for it in workers { option value=(it) { (it) } } }
            },
        ),
        "table" => (
            "As the source names it, with its database unless that is given above.",
            html! { input name=(name) required; },
        ),
        "max-downtime" => {
            ("Such as 500ms, 30s or 2m.", html! { input name=(name) value=(value) required; })
        }
        _ => ("", html! { input name=(name) required; }),
    };

    form::field(&format::sentence(&name.replace('-', " ")), hint, control)
}

fn limit_input(name: &str, value: &str) -> Html {
    let hint = match name {
        "max-threads-running" => "The copy backs off while the source's Threads_running is higher.",
        "max-replica-lag" => "Such as 30s, for the replicas that the task file names.",
        _ if name.contains("bytes") => "Such as 20MiB.",
        _ => "Such as 5000.",
    };
    form::field(
        &format::sentence(&name.replace('-', " ")),
        hint,
        html! { input name=(name) value=(value); },
    )
}

fn details(action: &Action, outcome: &Outcome) -> Html {
    html! {
        @for error in &outcome.errors { (ui::failure(error)) }
        @if let Some(warning) = &outcome.warning {
            (ui::notice(Tone::Warn, html! { p data-warning { (ui::prose(warning)) } }))
        }
        ul.lines data-details {
            @for line in outcome.details.iter().take(MAX_DETAILS) {
                // Row values must stay exact.
                @if action.verb.name == verbs::SHOW_ROW.name {
                    li.mono { (line) }
                } @else {
                    li { (ui::prose(line)) }
                }
            }
            @if outcome.details.len() > MAX_DETAILS {
                li { "… and " (count(outcome.details.len() - MAX_DETAILS)) " more" }
            }
        }
    }
}
