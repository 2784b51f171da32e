//! Why the console cannot answer a request.

use axum::http::StatusCode;
use dm_model::error::{Class, Code, Level, Report, Retry, Scope};

/// An HTTP status with an error in DM's text form.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) status: StatusCode,
    pub(super) text: String,
}

impl Failure {
    pub(super) fn not_found(what: &str) -> Self {
        let code = Code::new(
            61080,
            Class::DmMaster,
            Scope::Internal,
            Level::Low,
            "Follow the links from the list of tasks.",
        );
        Self::new(StatusCode::NOT_FOUND, code, format!("{what} does not exist"))
    }

    pub(super) fn unknown_draft() -> Self {
        let code = Code::new(
            61100,
            Class::DmMaster,
            Scope::Internal,
            Level::Low,
            "Choose New migration in the list of tasks. Behind a load balancer, \
             use sticky sessions.",
        );

        Self::new(
            StatusCode::NOT_FOUND,
            code,
            "this draft has expired, or belongs to another user or master".to_owned(),
        )
    }

    fn new(status: StatusCode, code: Code, message: String) -> Self {
        Self { status, text: Report::new(code, Retry::Never, message).to_string() }
    }
}

impl From<tonic::Status> for Failure {
    fn from(error: tonic::Status) -> Self {
        let status = match error.code() {
            tonic::Code::PermissionDenied | tonic::Code::Unauthenticated => StatusCode::FORBIDDEN,
            tonic::Code::NotFound => StatusCode::NOT_FOUND,
            tonic::Code::InvalidArgument => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self { status, text: error.message().to_owned() }
    }
}

impl From<crate::error::Error> for Failure {
    fn from(error: crate::error::Error) -> Self {
        tonic::Status::from(error).into()
    }
}
