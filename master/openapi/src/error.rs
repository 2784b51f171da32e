//! The errors that only the HTTP API and its commands have.

use dm_model::error::{Class, Code, Coded, Level, Report, Retry, Scope};

/// Why a request of the HTTP API is refused.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Config(#[from] dm_config::Error),
    #[error("{0}")]
    Invalid(String),
    #[error("task {task} is running")]
    TaskRunning { task: String },
    #[error("task template {name} already exists")]
    TemplateExists { name: String },
    #[error("task template {name} does not exist")]
    TemplateUnknown { name: String },
    #[error("cannot start task {task}: source {source_id} is not enabled")]
    SourceDisabled { task: String, source_id: String },
    #[error(
        "the task has settings that a task object cannot express, and would lose them: {settings}"
    )]
    OmittedSettings { settings: String },
    #[error(
        "a password or private key is given as ******, but none is stored for this name, address, \
         user and TLS setup"
    )]
    MaskedSecret,
    #[error("the request body is larger than {max_bytes} bytes")]
    BodyTooLarge { max_bytes: usize },
    #[error("the request body did not arrive completely within {seconds} s")]
    BodyIncomplete { seconds: u64 },
    #[error("this dm-master is handling too many HTTP requests")]
    Overloaded,
    #[error("the task templates would exceed {max_bytes} bytes")]
    TemplatesFull { max_bytes: usize },
}

impl Error {
    /// The form that clients see: `[code=…], Message: …`.
    pub fn text(&self) -> String {
        Report::of(self, Retry::Never).to_string()
    }
}

impl Coded for Error {
    fn code(&self) -> Code {
        let of = |number, class, workaround| {
            Code::new(number, class, Scope::Internal, Level::Medium, workaround)
        };
        let api = |number, workaround| of(number, Class::Openapi, workaround);

        match self {
            Self::Config(error) => error.code(),
            Self::Invalid(_) => api(49001, "Correct the request; `/api/v1/docs` describes it."),
            Self::TaskRunning { .. } => {
                api(49001, "Stop the task first with `POST /api/v1/tasks/NAME/stop`.")
            }
            Self::TemplateExists { .. } => {
                of(20050, Class::Config, "Replace it with PUT, or import with `overwrite`.")
            }
            Self::TemplateUnknown { .. } => {
                of(20051, Class::Config, "`GET /api/v1/tasks/templates` lists them.")
            }
            Self::SourceDisabled { .. } => {
                of(38058, Class::DmMaster, "Call `POST /api/v1/sources/NAME/enable`.")
            }
            Self::OmittedSettings { .. } => api(
                61001,
                "Use the task file with `dmctl start-task` or `dmctl config task update`.",
            ),
            Self::MaskedSecret => api(61002, "Send the password or key itself."),
            Self::BodyTooLarge { .. } => {
                api(61003, "Select tables by patterns, or split the task.")
            }
            Self::BodyIncomplete { .. } => {
                api(61004, "Check `Content-Length`, and repeat the request.")
            }
            Self::Overloaded => {
                api(61005, "Repeat the request later, or send it to another dm-master.")
            }
            Self::TemplatesFull { .. } => api(61006, "Delete templates that are no longer needed."),
        }
    }
}
