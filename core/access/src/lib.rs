//! Who may do what in a cluster, and the record of who did what (ADR 49).
//!
//! ```
//! use dm_access::{Change, Digest, Identity, Policy, Role, Rules};
//!
//! let first =
//!     Change::Grant { name: "ada".into(), role: Role::Admin, token: Some(Digest::of("secret")) };
//! let rules = Rules::default().changed(&[first], Digest::of("random"))?;
//! let policy = Policy { rules: &rules, admin_token: None, cluster_token: None, has_tls: false };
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
mod policy;
mod role;
mod rules;
pub mod session;

pub use digest::{Digest, new_token};
pub use error::{Denial, RuleError};
pub use policy::{Identity, Policy};
pub use role::Role;
pub use rules::{Change, Grant, Rules};

#[cfg(test)]
mod tests;
