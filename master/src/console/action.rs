//! The buttons of the web console. A GET shows its confirmation page, with the result of a dry run
//! (the *preview*) if the command has one, and a POST executes it.

use axum::{
    body::Bytes,
    http::StatusCode,
    response::{Html, IntoResponse, Response},
};
use dm_model::{SourceId, TaskName, human};
use dm_web::{
    action::{
        Action, Outcome, Request,
        verbs::{self, prepare},
    },
    page,
    url::Params,
};

use super::{
    cutover::plan_rollback,
    failure::Failure,
    visit::{ConsoleRequest, redirect},
};

pub(super) async fn confirm(visit: ConsoleRequest) -> Response {
    visit.respond(explain(&visit).await.map(Html))
}

pub(super) async fn execute(visit: ConsoleRequest, body: Bytes) -> Response {
    // The button of an action that only reads has no form of its own.
    let form = if body.is_empty() { visit.url.params.clone() } else { Params::parse(&body) };
    visit.respond(run(&visit, &form).await)
}

fn parse(params: &Params) -> Result<Action, Failure> {
    Action::from_params(params).ok_or_else(|| Failure::not_found("this command"))
}

async fn explain(visit: &ConsoleRequest) -> Result<String, Failure> {
    let action = parse(&visit.url.params)?;
    let frame = visit.frame();
    let statement = if action.has("binlog-pos") {
        page::action::failed_statement(&action, &visit.status(action.get("task")).await?)
    } else {
        None
    };

    if !action.is_complete() || visit.url.params.has("edit") {
        let workers = visit.members().await?.workers_for(action.get("source"));
        return Ok(page::action::edit(&frame, &action, statement.as_deref(), &workers));
    }

    // The frame offers an action only if there is a leader, and the caller has the role for it.
    let preview_request = if frame.offers(&action) { action.preview() } else { None };
    let preview = match preview_request {
        Some(Request::Rollback(request)) => Some(Box::pin(plan_rollback(visit, request)).await?),
        Some(request) => Some(visit.send(&action, request).await?),
        None => forecast(visit, &action).await?,
    };

    Ok(page::action::confirm(&frame, &action, statement.as_deref(), preview.as_ref()))
}

/// The consequences of an action that has no dry run, from the state of the cluster.
async fn forecast(visit: &ConsoleRequest, action: &Action) -> Result<Option<Outcome>, Failure> {
    if action.verb.name == verbs::DRAIN.name {
        let worker = action.get("worker");
        let members = visit.members_named(vec![worker.to_owned()]).await?;
        let warning = members.drain_warning(worker).map(str::to_owned);
        return Ok(Some(Outcome { warning, ..Outcome::default() }));
    }

    let unused = left_unused(visit, action);
    Ok((!unused.is_empty()).then(|| {
        let sources = human::short_list(&unused);
        Outcome::new(
            true,
            format!("No other task uses {sources}. The next page offers the removal."),
        )
    }))
}

/// The sources that will have no task after `action`. Only a stop has any, and it never removes
/// them by itself.
fn left_unused(visit: &ConsoleRequest, action: &Action) -> Vec<SourceId> {
    let task = match TaskName::parse(action.get("task")) {
        Ok(task) if action.verb.name == verbs::STOP.name => task,
        Ok(_) | Err(_) => return Vec::new(),
    };

    let state = visit.context().cluster.local();
    let sources = state.subtasks_of_task(&task).map(|subtask| &subtask.id.source);
    sources
        .filter(|source| !action.has("source") || source.as_str() == action.get("source"))
        .filter(|source| state.subtasks_of_source(source).count() == 1)
        .cloned()
        .collect()
}

async fn run(visit: &ConsoleRequest, form: &Params) -> Result<Response, Failure> {
    let action = parse(form)?;

    // For some commands, an empty name would mean all tasks.
    if !action.is_complete() {
        return Ok(redirect(&action.url()));
    }

    let unused = left_unused(visit, &action);
    let (status, mut outcome) =
        match visit.send(&action, prepare::with_entries(action.request(), form)).await {
            Ok(outcome) => (
                if outcome.errors.is_empty() { StatusCode::OK } else { StatusCode::CONFLICT },
                outcome,
            ),
            Err(Failure { status, text }) => (status, Outcome::new(false, text)),
        };

    if status.is_success() {
        visit.console.tables.forget(action.get("task"));
        visit.console.differences.forget(action.get("task"));
        for source in &unused {
            outcome.details.push(format!("Source {source} has no task now. You can remove it."));
            let removal = Action::new(&verbs::REMOVE_SOURCE).with("source", source.as_str());
            outcome.sequels.push(removal);
        }

        // The confirmation has shown the details of an action with a preview.
        let is_silent = outcome.details.is_empty() && outcome.warning.is_none();
        if is_silent || action.preview().is_some() {
            return Ok(redirect(&action.destination().with("done", action.verb.name)));
        }
    }

    Ok((status, Html(page::action::result(&visit.frame(), &action, &outcome))).into_response())
}
