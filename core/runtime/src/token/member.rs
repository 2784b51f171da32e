//! The credentials of a master or worker process, which it reads once at its start.

use std::{io, net::SocketAddr, sync::OnceLock};

use dm_access::{
    Digest, Settings,
    owner::{Purpose, Start, TokenFile},
};
use tracing::info;

use super::{ADMIN_TOKEN_ENV, CLUSTER_TOKEN_ENV, Error, file, from_env, listener};

static MEMBER: OnceLock<Member> = OnceLock::new();

struct Member {
    cluster_token: Option<String>,
    /// The user who must hold a master's port, if the token comes from a local file.
    masters_uid: Option<u32>,
}

/// Reads the variables and the token file, which it creates if necessary. This function sets the
/// fields of `start` that describe the environment. Afterwards the process sends its token.
///
/// # Errors
/// A token is invalid, the file is unusable, or the process would be open to other hosts.
pub fn establish(start: Start<'_>) -> Result<Settings, Error> {
    let admin_token = if start.is_master { from_env(ADMIN_TOKEN_ENV)? } else { None };
    let cluster_token = from_env(CLUSTER_TOKEN_ENV)?;
    let start = Start {
        has_admin_token: admin_token.is_some(),
        has_cluster_token: cluster_token.is_some(),
        names_token_file: file::named().is_some(),
        ..start
    };

    let token_file = start.token_file()?;
    let path = match token_file {
        TokenFile::Unused => None,
        TokenFile::Named => file::named(),
        TokenFile::Local => Some(file::local().ok_or(Error::NoHome)?),
    };
    let stored = path.as_deref().map(file::read_or_create).transpose()?;
    if let Some(path) = path {
        info!(path = %path.display(), "using the token file");
    }

    let settings = Settings {
        admin_token: admin_token.as_deref().map(Digest::of),
        cluster_token: cluster_token.as_deref().map(Digest::of),
        owner_token: stored.as_ref().map(|stored| Digest::of(&stored.token)),
        has_tls: start.has_tls,
        trusts_network: start.trusts_network,
    };

    let is_guarded = token_file == TokenFile::Local && !start.trusts_network;
    MEMBER.get_or_init(|| match (cluster_token, stored) {
        (None, Some(stored)) => Member {
            cluster_token: Some(Purpose::Member.token(&stored.token)),
            masters_uid: is_guarded.then_some(stored.uid),
        },
        (cluster_token, _) => Member { cluster_token, masters_uid: None },
    });

    Ok(settings)
}

/// The token that this process sends to masters.
pub(super) fn cluster_token() -> Option<&'static str> {
    MEMBER.get()?.cluster_token.as_deref()
}

/// Whether connections to masters need [`check_master`].
pub(crate) fn checks_masters() -> bool {
    MEMBER.get().is_some_and(|member| member.masters_uid.is_some())
}

/// Decides whether the master at `addr`, which has just accepted a connection, may get the token.
///
/// # Errors
/// The token is a local one, and its owner does not hold that port.
pub(crate) fn check_master(addr: SocketAddr) -> io::Result<()> {
    match MEMBER.get().and_then(|member| member.masters_uid) {
        Some(uid) if !listener::is_of_user(addr, uid) => Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            "that port belongs to another user or host; \
             set DM_TOKEN_FILE to a copy of the token file of that cluster",
        )),
        Some(_) | None => Ok(()),
    }
}
