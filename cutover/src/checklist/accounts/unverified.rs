//! An account's password that may differ between the servers, because their hashes cannot be
//! compared, for example because they have different salts. Its finding blocks the cutover until
//! the password is *proven* equal: the operator gives `dmctl prepare` a password that matches all
//! hashes, or a session of dm-proxy has logged in to both servers with it.
//!
//! The leader cannot prove it by logging in as the application, because it connects from another
//! host and may be matched to another account. Nor is the proof recorded in the account mark (ADR
//! 108): writing that needs an administrator, and would let DM change the account from then on.

use dm_cutover_machine::checklist::{Finding, FindingId};
use dm_cutover_rules::account::{Account, password_digest};

/// No `Debug`: it contains password hashes.
#[derive(Clone)]
pub(crate) struct UnverifiedPassword {
    /// The account in each server that has it, beginning with the first source.
    pub(crate) accounts: Vec<Account>,
    /// Its id changes with any of the passwords.
    pub(crate) finding: Finding,
}

impl UnverifiedPassword {
    pub(super) fn new(accounts: Vec<Account>, finding: Finding) -> Self {
        let values = [finding.text.clone(), password_digest(&accounts)];
        Self { accounts, finding: finding.about(values) }
    }

    /// The id that records a proof among the task's accepted findings. It is a hash of the
    /// finding's id, so a proof is distinct from `--accept`, and ends when a password changes.
    /// `None` if the finding does not block.
    pub(crate) fn proof(&self) -> Option<FindingId> {
        self.finding.clone().about(&self.finding.id).id
    }

    pub(crate) fn is_resolved_by(&self, password: &str) -> bool {
        self.accounts.iter().all(|account| account.has_password(password) == Some(true))
    }
}
