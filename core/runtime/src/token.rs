//! Bearer tokens on gRPC requests, and the environment variables that hold them.
//!
//! Tokens are never flags: other users of a machine can read a command line, but not an
//! environment.

pub mod file;
mod listener;
pub mod member;

use std::{env, io, path::PathBuf};

use dm_access::Exposed;
use dm_model::error::{Class, Code, Coded, Level, Scope};
use tonic::{
    Request, Status,
    metadata::{AsciiMetadataValue, MetadataMap},
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

/// If this variable is set, a master refuses anonymous clients, and whoever presents its token is
/// an admin.
pub const ADMIN_TOKEN_ENV: &str = "DM_ADMIN_TOKEN";
/// Shared by the masters and workers of a cluster to prove their membership.
pub const CLUSTER_TOKEN_ENV: &str = "DM_CLUSTER_TOKEN";
/// Names the file of the [owner token](dm_access::owner), for a cluster on several hosts.
pub const TOKEN_FILE_ENV: &str = "DM_TOKEN_FILE";
/// Sets `trusted-network`, also for a release whose configuration file does not know that key.
pub const TRUSTED_NETWORK_ENV: &str = "DM_TRUSTED_NETWORK";
/// Attempts are not rate-limited, so a token must be too long to guess.
const MIN_LENGTH: usize = 32;

/// Why a process has no usable token.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Names the variable or the file.
    #[error("{0} must hold a token of at least {MIN_LENGTH} ASCII characters without spaces")]
    Invalid(String),
    #[error(transparent)]
    Exposed(#[from] Exposed),
    #[error("there is no home directory for the token file")]
    NoHome,
    #[error("cannot create or read the token file {}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("every user of this machine can read the token file {}", path.display())]
    Public { path: PathBuf },
}

impl Coded for Error {
    fn code(&self) -> Code {
        match self {
            Self::Invalid(_) => Code::new(
                61036,
                Class::DmMaster,
                Scope::Internal,
                Level::High,
                "Generate a token with `openssl rand -hex 32`, or unset the variable.",
            ),
            Self::Exposed(exposed) => exposed.code(),
            Self::NoHome | Self::File { .. } | Self::Public { .. } => Code::new(
                61049,
                Class::DmMaster,
                Scope::Internal,
                Level::High,
                "Run `chmod o= FILE`, or set DM_TOKEN_FILE to a file that this user can read or \
                 create.",
            ),
        }
    }
}

/// Trims and checks a token that was read from `source`.
///
/// # Errors
/// It is too short, or cannot be sent in a header.
pub fn parse(source: &str, text: &str) -> Result<String, Error> {
    let token = text.trim();
    let is_valid = token.len() >= MIN_LENGTH && token.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid { Ok(token.to_owned()) } else { Err(Error::Invalid(source.to_owned())) }
}

/// The token in a variable, if that is set.
///
/// # Errors
/// As [`parse`]. An empty value is an error, too: a missing secret must not open a cluster.
pub fn from_env(variable: &str) -> Result<Option<String>, Error> {
    env::var_os(variable).map(|text| parse(variable, &text.to_string_lossy())).transpose()
}

/// The token in the value of an `Authorization` header.
pub fn of_header(value: &str) -> Option<&str> {
    value
        .split_once(' ')
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        .map(|(_, token)| token.trim())
}

/// The token of a gRPC request.
pub fn of_request(metadata: &MetadataMap) -> Option<&str> {
    of_header(metadata.get("authorization")?.to_str().ok()?)
}

/// A channel that adds a token to each request.
pub type TokenChannel = InterceptedService<Channel, Bearer>;

/// A token to send, or none. `Debug` does not show it.
#[derive(Debug, Clone, Default)]
pub struct Bearer(Option<AsciiMetadataValue>);

impl Bearer {
    /// Sends `token`, unless it is not a valid header value.
    pub fn new(token: &str) -> Self {
        Self(format!("Bearer {token}").parse().ok().map(|mut value: AsciiMetadataValue| {
            value.set_sensitive(true);
            value
        }))
    }

    /// Sends the cluster token, if this process has one.
    pub fn of_cluster() -> Self {
        member::cluster_token().map(Self::new).unwrap_or_default()
    }

    /// Adds the token to one request.
    pub fn authorize<T>(&self, mut request: Request<T>) -> Request<T> {
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        request
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        Ok(self.authorize(request))
    }
}
