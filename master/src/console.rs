//! Serves the web console: asks the master's own API on behalf of the caller, and lets `dm-web`
//! render the answers.
//!
//! The guard has authenticated the caller and refused cross-site writes. A GET changes nothing, and
//! no page waits long for a leader, a worker or a database: it shows the last known state with its
//! age instead (ADR 51).

mod action;
mod cache;
mod cutover;
mod drafts;
mod dry_runs;
mod failure;
mod login;
mod pages;
mod servers;
mod state;
mod task;
mod visit;
mod wizard;

use axum::{
    Router,
    extract::Path,
    http::{HeaderValue, StatusCode, header},
    middleware::map_response,
    response::{IntoResponse, Redirect, Response},
    routing::{get, post},
};

use self::state::Console;
use crate::context::Context;

/// The routes `/` and `/dashboard/…`. The last known state is refreshed until the router is
/// dropped.
pub(crate) fn routes(context: &Context) -> Router {
    let home = || get(|| async { Redirect::to("/dashboard/") });
    Router::new()
        .route("/", home())
        .route("/dashboard", home())
        .route("/dashboard/", get(pages::overview))
        .route("/dashboard/task", get(task::show))
        .route("/dashboard/new", get(wizard::show).post(wizard::submit))
        .route("/dashboard/cluster", get(pages::cluster))
        .route("/dashboard/history", get(pages::history))
        .route("/dashboard/manual/", get(pages::manual))
        .route("/dashboard/manual/{*page}", get(pages::manual))
        .route("/dashboard/action", get(action::confirm).post(action::execute))
        .route("/dashboard/cutover/script", get(cutover::script))
        .route("/dashboard/cutover/validation", get(cutover::validation))
        .route("/dashboard/login", get(login::form).post(login::log_in))
        .route("/dashboard/logout", post(login::log_out))
        .route("/dashboard/assets/{*name}", get(asset))
        .route("/dashboard/{*unknown}", get(pages::unknown))
        .route_layer(map_response(add_headers))
        .with_state(Console::start(context))
}

async fn asset(Path(name): Path<String>) -> Response {
    match dm_web::ASSETS.into_iter().find(|(known, ..)| *known == name) {
        Some((_, kind, text)) => {
            ([(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "max-age=3600")], text)
                .into_response()
        }
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

async fn add_headers(mut response: Response) -> Response {
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, dm_web::CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer`, forms would send `Origin: null`, which the guard refuses.
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}
