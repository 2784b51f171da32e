//! Who may do what in a cluster, and the record of who did what.
//!
//! Passwords leave a master through exports, backups, the workers' assignments and Raft
//! replication. Roles for clients protect only exports and backups, so members have roles too:
//! `worker` and `master`, which they hold through a certificate or `DM_CLUSTER_TOKEN`. A worker's
//! own port accepts only the UUID of its process as a token, which only the masters know.
//! `DM_ADMIN_TOKEN` serves the first start, and the recovery from a lock-out. The [`owner`]'s token
//! file stands in for both variables, so that a cluster is closed without any setting.
//!
//! Each master decides from its own copy of the state, so logins and reads work without a leader. A
//! follower forwards a request with the client's signed identity, to which the leader applies its
//! own rules. A command waits until its audit record is committed, unless it repairs the masters.
//!
//! The design has these limits:
//!
//! - A partitioned follower still answers reads for a token that was revoked meanwhile.
//! - Logging out does not invalidate a stolen cookie; revoking the token does.
//! - Without a cluster token, a joining master accepts any certificate of the certificate authority
//!   until it has received the rules.
//! - In an open cluster, audit records can be forged.
//!
//! ```
//! use dm_access::{Change, Digest, Identity, Policy, Role, Rules, Settings};
//!
//! let first =
//!     Change::Grant { name: "ada".into(), role: Role::Admin, token: Some(Digest::of("secret")) };
//! let rules = Rules::default().changed(&[first], Digest::of("random"))?;
//! let policy = Policy { rules: &rules, settings: Settings::default() };
//! assert!(policy.allows(&policy.identify("secret").unwrap(), Role::Operator));
//! assert!(!policy.allows(&Identity::Anonymous, Role::Viewer));
//! # Ok::<(), dm_access::RuleError>(())
//! ```

pub mod audit;
pub mod browser;
mod digest;
mod error;
pub mod forwarded;
pub mod members;
pub mod owner;
mod policy;
mod role;
mod rules;
pub mod session;

pub use digest::{Digest, new_token};
pub use error::{Denial, Exposed, RuleError};
pub use policy::{Identity, Policy, Settings};
pub use role::Role;
pub use rules::{Change, Grant, Rules};

#[cfg(test)]
mod tests;
