//! Serves the wizard for a new migration. Every step needs the role that may create sources,
//! because the master connects to whatever address is entered.
//!
//! A job is the work with servers that a step starts: logging in, the precheck, or starting the
//! task.

mod jobs;

use std::time::Duration;

use axum::{
    body::Bytes,
    response::{Html, IntoResponse, Response},
};
use dm_web::{url::Params, wizard::Wizard};
use tokio::time::timeout;

use super::{
    failure::Failure,
    visit::{ConsoleRequest, redirect},
};
use crate::authorization::Rpc;

/// A job that takes longer gets a page that waits for it.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

pub(super) async fn show(visit: ConsoleRequest) -> Response {
    let page = |wizard: Wizard| match wizard.render(&visit.frame()) {
        Ok(page) => Html(page).into_response(),
        Err(url) => redirect(&url),
    };
    visit.respond(find(&visit).map(page))
}

pub(super) async fn submit(visit: ConsoleRequest, body: Bytes) -> Response {
    visit.respond(apply(&visit, &Params::parse(&body)).await)
}

fn find(visit: &ConsoleRequest) -> Result<Wizard, Failure> {
    visit.caller.require(visit.context(), Rpc::OperateSource)?;
    match visit.url.params.get("draft") {
        "" => Ok(Wizard::new(String::new())),
        id => visit.console.drafts.with(id, &visit.caller, |wizard| wizard.clone()),
    }
}

async fn apply(visit: &ConsoleRequest, form: &Params) -> Result<Response, Failure> {
    visit.caller.require(visit.context(), Rpc::OperateSource)?;
    let drafts = &visit.console.drafts;
    let id = match visit.url.params.get("draft") {
        "" => drafts.create(&visit.caller),
        id => id.to_owned(),
    };

    let ((next, job), mut wizard) =
        drafts.with(&id, &visit.caller, |it| (it.submit(&visit.url, form), it.clone()))?;
    if let Some(job) = job {
        // The job is spawned, so that closing the page cannot cancel it between creating the
        // sources and starting their task.
        let owned = visit.clone();
        let running = visit.context().tasks.spawn("wizard", async move {
            Box::pin(jobs::run(&owned, job, &mut wizard)).await;
            wizard.job = None;
            let _expired = owned.console.drafts.with(&id, &owned.caller, |stored| *stored = wizard);
        });
        let _continues = timeout(ANSWER_WITHIN, running).await;
    }

    Ok(redirect(&next))
}
