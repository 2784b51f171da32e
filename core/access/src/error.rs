//! Why a request, or a change of the rules, is refused.

use dm_model::{
    TaskName,
    error::{Class, Code, Coded, Level, Scope},
};
use serde::{Deserialize, Serialize};

use crate::role::Role;

/// A request that was refused before it had any effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    #[error("the token is missing, wrong or revoked")]
    Unauthenticated,
    #[error("this dm-master admits no client, because it has neither a token nor a rule for one")]
    NoAdmin,
    #[error("the session has expired")]
    Expired,
    #[error("{caller} does not have the {needed} role, which this request needs")]
    Role { caller: String, needed: Role },
    #[error("this process may not join the cluster as a {needed}")]
    NotMember { needed: Role },
    #[error("a page of another site may not send this request")]
    CrossSite,
    #[error("this dm-master does not answer under the host name {host:?}")]
    UnknownHost { host: String },
    #[error("the leader cannot verify the dm-master that forwarded the request")]
    Forwarder,
    #[error("this dm-proxy has no token or certificate with the proxy role")]
    NotProxy,
    #[error("this token or certificate can only attach a dm-proxy to task {task}")]
    OnlyProxy { task: TaskName },
}

/// A change of the rules that was not made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RuleError {
    #[error("the access rules would have no admin")]
    NoAdmin,
    #[error("a rule for {name:?} already exists")]
    Exists { name: String },
    #[error("there is no rule for {name:?}")]
    Unknown { name: String },
    #[error("invalid access rule: {reason}")]
    Invalid { reason: String },
    #[error("the change would lock out {member}, which uses the certificate {name:?}")]
    LocksOut { member: String, name: String },
    #[error("cannot read the certificate name of {member}, so the change might lock it out")]
    MemberUnreachable { member: String },
    #[error("the change would lock out the workers and masters, which have no credential")]
    NoMemberCredential,
}

/// A master or worker does not start, because it could not tell other members from strangers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{addr} is not a loopback address, and this process has no token or certificate for its cluster"
)]
pub struct Exposed {
    pub addr: String,
}

const fn code(number: u32, workaround: &'static str) -> Code {
    Code::new(number, Class::DmMaster, Scope::Internal, Level::Medium, workaround)
}

impl Coded for Denial {
    fn code(&self) -> Code {
        match self {
            Self::Unauthenticated => code(
                61030,
                "Run dmctl as a user who has dm-master's token file: ~/.local/state/dm/token, or \
                 with the packages /var/lib/dm/token, which the group `dm-admin` can read. \
                 Otherwise pass a token: to dmctl in DM_TOKEN or --token-file, over HTTP as \
                 `Authorization: Bearer`. An admin creates one with `dmctl access create-token`.",
            ),
            Self::NoAdmin => code(
                61048,
                "Restart the masters with the same output of `openssl rand -hex 32` in \
                 DM_ADMIN_TOKEN, and pass it to dmctl in DM_TOKEN.",
            ),
            Self::Expired => code(61031, "Log in again."),
            Self::Role { .. } => code(
                60315,
                "Use a token or certificate with that role; an admin grants it with \
                 `dmctl access`.",
            ),
            Self::NotMember { .. } => code(
                61032,
                "Start it with a copy of the masters' token file in DM_TOKEN_FILE, or with their \
                 DM_CLUSTER_TOKEN, or give its certificate the role with `dmctl access grant`.",
            ),
            Self::CrossSite => code(
                61033,
                "Open the console directly. A reverse proxy must preserve the Host header.",
            ),
            Self::UnknownHost { .. } => {
                code(61034, "Use the IP address, or add the name to dm-master's `allowed-hosts`.")
            }
            Self::Forwarder => code(
                61035,
                "Send the request to the leader. Give all masters the same DM_CLUSTER_TOKEN and \
                 DM_ADMIN_TOKEN, and their certificates the master role.",
            ),
            Self::NotProxy => code(
                61038,
                "Run `dmctl access create-token NAME --role proxy --task TASK`, \
                 and pass the token to dm-proxy in --token-file or DM_PROXY_TOKEN.",
            ),
            Self::OnlyProxy { .. } => code(
                61039,
                "Use another token or certificate. The proxies of each task need their own.",
            ),
        }
    }
}

impl Coded for RuleError {
    fn code(&self) -> Code {
        match self {
            Self::NoAdmin => code(
                61040,
                "Run `dmctl access create-token NAME --role admin` first, then repeat this \
                 command. DM_ADMIN_TOKEN and the token file do not count.",
            ),
            Self::Exists { .. } => {
                code(61041, "Choose another name, or run `dmctl access revoke` first.")
            }
            Self::Unknown { .. } => code(61042, "Take the name from `dmctl access list`."),
            Self::Invalid { .. } => {
                code(61043, "Correct the command; `dmctl access --help` has examples.")
            }
            Self::LocksOut { .. } => code(
                61044,
                "Give people their own certificates or tokens, or replace the member's \
                 certificate first.",
            ),
            Self::MemberUnreachable { .. } => {
                code(61045, "Start that master, or remove it with `dmctl offline-member`.")
            }
            Self::NoMemberCredential => code(
                61046,
                "Restart each master and worker with a copy of one token file in DM_TOKEN_FILE, \
                 and repeat this command.",
            ),
        }
    }
}

impl Coded for Exposed {
    fn code(&self) -> Code {
        code(
            61047,
            "Run `export DM_TOKEN_FILE=~/dm-token`, and start again. The first master creates that \
             file; copy it to the other hosts before you start DM there. Where everybody who can \
             connect may have the database passwords, set DM_TRUSTED_NETWORK=true instead, and no \
             DM_ADMIN_TOKEN.",
        )
    }
}
