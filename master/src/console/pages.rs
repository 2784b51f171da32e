//! The web console's pages about the whole cluster: the list of tasks, the members, the history of
//! commands (the audit log), and the manual.

use std::path::Path;

use axum::{
    http::Uri,
    response::{Html, IntoResponse, Response},
};
use dm_model::TaskName;
use dm_proto::pb::{self, master_server::Master};
use dm_web::{
    frame::Frame,
    page,
    ui::listing::{Listing, PAGE_SIZE},
    url::Url,
};

use super::{cutover, failure::Failure, visit::ConsoleRequest};

/// The path below `docs/` and the text of each page and script; see build.rs.
static MANUAL: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/manual.rs"));

pub(super) async fn overview(visit: ConsoleRequest) -> Response {
    let both = tokio::try_join!(visit.status(""), cutover::list(&visit, ""));
    let render = |(status, cutovers): (pb::QueryStatusListResponse, Vec<_>)| {
        Html(page::overview::render(&visit.frame_after(&status.msg), &status, &cutovers))
    };
    visit.respond(both.map(render))
}

pub(super) async fn cluster(visit: ConsoleRequest) -> Response {
    let both = tokio::try_join!(visit.members(), visit.status(""));
    visit.respond(both.map(|(members, status)| {
        Html(page::cluster::render(&visit.frame_after(&status.msg), &members, &status))
    }))
}

pub(super) async fn history(visit: ConsoleRequest) -> Response {
    // The number of records is not known yet. If the page in the URL turns out to be beyond the
    // last one, the second request gets the last page.
    let audit = match audit_page(&visit, u32::MAX).await {
        Ok(beyond) if beyond.records.is_empty() && beyond.total > 0 => {
            audit_page(&visit, beyond.total).await
        }
        audit => audit,
    };

    let state = visit.context().cluster.local();
    let has_page = |name: &str| {
        TaskName::parse(name)
            .is_ok_and(|task| state.task(&task).is_some() || state.last_move(&task).is_some())
    };
    visit.respond(audit.map(|audit| {
        Html(page::history::render(&visit.frame_after(&audit.msg), &audit, &has_page))
    }))
}

pub(super) async fn manual(visit: ConsoleRequest, uri: Uri) -> Response {
    let path = uri
        .path()
        .strip_prefix("/dashboard/manual/")
        .filter(|it| !it.is_empty())
        .unwrap_or("SUMMARY.md");
    let page = MANUAL
        .iter()
        .find(|it| it.0 == path)
        .ok_or_else(|| Failure::not_found("this page of the manual"));
    if let Ok((path, script)) = page
        && Path::new(path).extension().is_some_and(|it| it == "sh")
    {
        return (*script).into_response();
    }

    let frame = Frame { url: Url::new("manual/"), ..visit.frame() };

    // The table of contents ends where the developers' pages begin.
    let markdown = page.map(|(_, text)| {
        text.split_once("<!-- book.css").map_or(*text, |(for_users, _)| for_users)
    });

    visit.respond(markdown.map(|markdown| Html(dm_web::manual::render(&frame, markdown))))
}

pub(super) async fn unknown(visit: ConsoleRequest) -> Response {
    visit.respond(Err::<(), _>(Failure::not_found("this page")))
}

async fn audit_page(
    visit: &ConsoleRequest,
    n_records: u32,
) -> Result<pb::ListAuditResponse, Failure> {
    let request = pb::ListAuditRequest {
        search: visit.url.params.get("q").to_owned(),
        offset: Listing::new(&visit.url).offset(n_records as usize) as u32,
        limit: PAGE_SIZE as u32,
        ..Default::default()
    };
    Ok(visit.api().list_audit(visit.caller.request(request)).await?.into_inner())
}
