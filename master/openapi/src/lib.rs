//! The HTTP API of dm-master: DM's `/api/v1` and `/apis/v1alpha1`, and the OpenAPI document of
//! both.
//!
//! [`respond`] translates a request into commands of the gRPC service, which the caller executes as
//! a [`Master`], and their results into a response. The crate does no I/O. [`object`] converts DM's
//! JSON objects and configuration files:
//!
//! ```
//! let file = "{name: t, task-mode: all, target-database: {host: h}, \
//!             mysql-instances: [{source-id: s1}]}";
//! let (task, _warnings) = dm_config::TaskConfig::parse(file)?;
//! assert_eq!(dm_openapi::object::task::from_config(&task)["target_config"]["port"], 4000);
//! # Ok::<(), dm_config::Error>(())
//! ```

mod document;
mod error;
mod exchange;
mod gateway;
mod master;
pub mod object;
mod page;
mod schema;
pub mod subtask_toml;
mod v1;

pub use self::{
    error::Error,
    exchange::{Request, Response},
    master::{BoxFuture, Master, RpcError},
};

/// Answers a request for a path under `/api/` or `/apis/`. Every failure becomes a response in DM's
/// form.
pub fn respond<'a>(master: &'a dyn Master, request: Request<'a>) -> BoxFuture<'a, Response> {
    Box::pin(async move {
        match (request.method, request.path) {
            ("GET", "/api/v1/dm.json") => Response::json(200, &document::DOCUMENT),
            ("GET", "/api/v1/docs") => Response::html(page::render(&document::DOCUMENT)),
            (_, path) if path.starts_with("/apis/") => gateway::respond(master, request).await,
            _ => v1::respond(master, request).await,
        }
    })
}
