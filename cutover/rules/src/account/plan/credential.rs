//! Compares how one account logs in on both sides, and writes the statements that create it or
//! align its password, its TLS requirement and its lock.
//!
//! An account is never unlocked before it has its password.
//!
//! If the target cannot use the source's hash, the password is set anew and the two hashes differ.
//! The account mark then records their fingerprints (short hashes), so that a later change on
//! either side is noticed. In a rollback, the copy is the account that DM has created at the
//! cutover, and the *original* the one on the former server.
//!
//! In this file, `own` is the source's login, and `other` the target's.

use dm_model::Product;

use super::{
    Change, Condition, Destination, PASSWORD, Request,
    wanted::{Wanted, is_listed},
};
use crate::account::{
    Account,
    login::{CACHING_SHA2, NATIVE},
    mark::Mark,
};

/// The hash of MySQL's own locked accounts, which no password matches. `validate_password` refuses
/// an account without a password, even a locked one (MySQL manual, "Account Locking").
const NO_PASSWORD: &str = "$A$005$THISISACOMBINATIONOFINVALIDSALTANDPASSWORDTHATMUSTNEVERBRBEUSED";

/// Whether an account has the same password on both sides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Password {
    Same,
    /// The passwords differ, or the target's password cannot be used.
    Differs,
    /// The hashes cannot be compared, and no mark proves that the passwords are equal.
    Unknown,
}

/// One account or role on both sides.
#[derive(Clone, Copy)]
pub(super) struct Credential<'a> {
    /// Quoted.
    pub(super) name: &'a str,
    pub(super) wanted: &'a Wanted<'a>,
    /// `None`: the target does not have it yet.
    pub(super) existing: Option<&'a Account>,
    pub(super) target: &'a Destination<'a>,
    pub(super) request: Request<'a>,
}

impl Credential<'_> {
    /// The marks in the target, and in a rollback those of the copy that the application uses now.
    pub(super) fn marks(&self) -> Vec<Mark> {
        let holders =
            self.existing.into_iter().chain(self.request.is_return.then_some(self.wanted.account));
        holders.flat_map(|account| Mark::of(account, self.request.task)).collect()
    }

    /// Compares the passwords by their hashes, or else by the marks. The password of an account
    /// that does not log in does not matter.
    pub(super) fn password(&self) -> Password {
        if !self.wanted.logs_in {
            return Password::Same;
        }
        let Some(other) = self.existing.map(Account::login) else { return Password::Differs };

        let own = self.wanted.account.login();
        if other.is_expired || !self.target.plugins.contains(&other.plugin) {
            return Password::Differs;
        }

        let current = [own.fingerprint(), other.fingerprint()];
        let marks = self.marks();
        let is_current =
            |mark: &&Mark| mark.fingerprints.iter().all(|recorded| current.contains(recorded));
        let n_recorded =
            marks.iter().filter(is_current).map(|mark| mark.fingerprints.len()).max().unwrap_or(0);
        let is_comparable =
            own.has_empty_password() || own.native_hash().and(other.native_hash()).is_some();

        // `n_recorded` counts the fingerprints in a mark that still match. With 2, neither hash has
        // changed since DM has set the password. With 1, the source's has not changed, but DM has
        // not recorded the target's yet.
        match n_recorded {
            _ if current[0] == current[1] => Password::Same,
            _ if other.has_empty_password() || other.hash == NO_PASSWORD.as_bytes() => {
                Password::Differs
            }
            2 => Password::Same,
            _ if self.request.adopts && !self.request.verified.contains(self.name) => {
                Password::Differs
            }
            1 => Password::Unknown,
            _ if is_comparable || !marks.is_empty() => Password::Differs,
            _ => Password::Unknown,
        }
    }

    /// Whether this is a rollback, and the copy is still as DM has created it: locked, and without
    /// a password. Nobody has used it, so it says nothing about what the original should be.
    pub(super) fn is_unused_copy(&self) -> bool {
        let copy = self.wanted.account;
        let login = copy.login();

        self.request.is_return
            && self.existing.is_some()
            && !(self.wanted.is_role || self.wanted.is_blocked)
            && login.is_locked
            && (login.has_empty_password() || login.hash == NO_PASSWORD.as_bytes())
            && !Mark::of(copy, self.request.task).is_empty()
    }

    /// Whether a secondary password works on only one side. No statement sets one from its hash.
    pub(super) fn has_other_second_password(&self) -> bool {
        let own = self.wanted.source.catalog.second_passwords.get(&self.wanted.account.name());
        let other =
            self.existing.and_then(|other| self.target.catalog.second_passwords.get(&other.name()));
        self.wanted.logs_in && own != other && (own.is_some() || !self.request.is_return)
    }

    /// Whether the plan sets a password that the operator must give.
    pub(super) fn needs_password(&self) -> bool {
        self.password() == Password::Differs && self.identified().is_none()
    }

    /// A clause for each difference of an existing account.
    pub(super) fn differences(&self) -> Vec<String> {
        let Some(account) = self.existing else { return Vec::new() };
        if self.wanted.is_role {
            return Vec::new();
        }

        let is_open = account.can_log_in() || is_listed(self.target.own_locks, account);
        let clauses = [
            (self.password() == Password::Differs, self.password_fault(account)),
            (self.has_other_tls(account), "it has another REQUIRE clause"),
            (self.must_unlock(account), "it is locked"),
            (
                is_open && !self.wanted.logs_in,
                "it can log in, but is locked or expired in the source",
            ),
        ];

        clauses
            .into_iter()
            .filter(|(holds, _)| *holds)
            .map(|(_, clause)| clause.to_owned())
            .collect()
    }

    /// Creates or adopts the account, and marks it. It fails if somebody has taken the name
    /// meanwhile.
    pub(super) fn acquire(&self) -> Vec<Change> {
        let name = self.name;
        match self.existing {
            // It keeps its own password until `align` sets the source's.
            Some(_) if self.marks().is_empty() => {
                vec![Change::marking(name, &Mark::new(self.request.task, Vec::new()))]
            }
            Some(_) => Vec::new(),
            None if self.wanted.is_role => {
                vec![
                    self.change(format!("CREATE ROLE {name}")),
                    Change::marking(name, &self.new_mark()),
                ]
            }
            None => vec![self.creation(), Change::marking(name, &self.new_mark())],
        }
    }

    /// The statements after [`acquire`](Self::acquire).
    pub(super) fn align(&self) -> Vec<Change> {
        let name = self.name;
        let own = self.wanted.account.login();
        let mut changes = Vec::new();
        let needs_password = self.needs_password();
        let alter = |clause: &str| self.change(format!("ALTER USER {name} {clause}"));

        if let Some(account) = self.existing
            && !self.wanted.is_role
        {
            if self.has_other_tls(account) {
                changes.push(alter(if own.tls.is_empty() { "REQUIRE NONE" } else { own.tls }));
            }
            if account.can_log_in() && !self.wanted.logs_in {
                changes.push(alter("ACCOUNT LOCK"));
            }
        }

        // The statements that let the account log in. They wait together for a needed password.
        let mut opening = Vec::new();
        match self.identified() {
            None if needs_password => opening.push(alter(&self.identified_by(PASSWORD))),
            Some(clause) if self.existing.is_some() && self.password() == Password::Differs => {
                opening.push(
                    alter(&clause)
                        .shown_as(format!("ALTER USER {name} IDENTIFIED <as in the source>")),
                );
            }
            None | Some(_) => {}
        }

        if !opening.is_empty() && self.existing.is_some() {
            opening.extend(self.replace_marks(&self.new_mark()));
        }
        if self.existing.map_or(needs_password, |account| self.must_unlock(account)) {
            opening.push(alter("ACCOUNT UNLOCK"));
        }

        let condition = if needs_password { Condition::Password } else { Condition::None };
        changes.extend(opening.into_iter().map(|change| change.waiting_for(condition)));
        changes
    }

    /// Records the target's hash of a password that DM has just set, so that a later change on
    /// either side is noticed.
    pub(super) fn record_verified(&self) -> Vec<Change> {
        let is_due =
            self.request.verified.contains(self.name) && self.password() == Password::Unknown;
        if !is_due {
            return Vec::new();
        }

        let Some(account) = self.existing else { return Vec::new() };
        let fingerprints =
            [self.wanted.account, account].map(|account| account.login().fingerprint());
        self.replace_marks(&Mark::new(self.request.task, fingerprints.to_vec()))
    }

    /// The clause for the target's `account` if its password [differs](Password::Differs).
    fn password_fault(&self, account: &Account) -> &'static str {
        let login = account.login();
        if login.is_expired {
            "its password has expired"
        } else if !self.target.plugins.contains(&login.plugin) {
            "clients cannot log in with its authentication plugin"
        } else if login.has_empty_password() || login.hash == NO_PASSWORD.as_bytes() {
            "it has no password"
        } else if self.request.adopts {
            "its password may differ from the source's"
        } else {
            "its password differs from the source's"
        }
    }

    fn creation(&self) -> Change {
        let name = self.name;
        let own = self.wanted.account.login();
        let identified = if self.wanted.logs_in { self.identified() } else { None };
        let is_same_product =
            self.wanted.source.catalog.platform.product == self.target.catalog.platform.product;
        let limits = if is_same_product { own.limits.to_vec() } else { Vec::new() };

        let clauses = [own.tls]
            .into_iter()
            .chain(limits)
            .chain(identified.is_none().then_some("ACCOUNT LOCK"));
        let rest: String =
            clauses.filter(|clause| !clause.is_empty()).flat_map(|clause| [" ", clause]).collect();

        match identified {
            Some(clause) => self
                .change(format!("CREATE USER {name} {clause}{rest}"))
                .shown_as(format!("CREATE USER {name} IDENTIFIED <as in the source>{rest}")),
            None if self.has_caching_sha2() => self
                .change(format!(
                    "CREATE USER {name} IDENTIFIED WITH {CACHING_SHA2} AS '{NO_PASSWORD}'{rest}"
                ))
                .shown_as(format!("CREATE USER {name}{rest}")),
            None => self.change(format!("CREATE USER {name}{rest}")),
        }
    }

    fn new_mark(&self) -> Mark {
        let fingerprint = self.needs_password().then(|| self.wanted.account.login().fingerprint());
        Mark::new(self.request.task, fingerprint.into_iter().collect::<Vec<_>>())
    }

    /// The new mark comes first, so that the account is never without one.
    fn replace_marks(&self, new: &Mark) -> Vec<Change> {
        let name = self.name;
        let mut old =
            self.existing.map(|account| Mark::of(account, self.request.task)).unwrap_or_default();

        // An account without marks has just got one without fingerprints from `acquire`.
        old.extend(self.marks().is_empty().then(|| Mark::new(self.request.task, Vec::new())));
        let granted = (!old.contains(new)).then(|| Change::marking(name, new));
        let revoked =
            old.iter().filter(|mark| *mark != new).map(|mark| Change::unmarking(name, mark));
        granted.into_iter().chain(revoked).collect()
    }

    /// The clause that carries the source's password over, if the target can use its hash.
    fn identified(&self) -> Option<String> {
        let own = self.wanted.account.login();
        let is_mariadb = self.target.catalog.is_mariadb();
        if own.has_empty_password() {
            return Some(self.identified_by("''"));
        }

        let is_understood =
            self.wanted.source.catalog.is_mariadb() == is_mariadb || own.native_hash().is_some();
        (is_understood && self.target.plugins.contains(&own.plugin))
            .then(|| own.identified(is_mariadb))
    }

    fn identified_by(&self, literal: &str) -> String {
        match self.target.catalog.platform.product {
            // MariaDB has no WITH before BY, and switches to the native plugin. See
            // `identified_by_switches_plugin` in `tests/cases/servers/behaviour.txt`.
            Product::MariaDb => format!("IDENTIFIED BY {literal}"),
            Product::MySql if self.has_caching_sha2() => {
                format!("IDENTIFIED WITH {CACHING_SHA2} BY {literal}")
            }
            Product::MySql | Product::TiDb => format!("IDENTIFIED WITH {NATIVE} BY {literal}"),
        }
    }

    fn has_caching_sha2(&self) -> bool {
        self.target.catalog.platform.product == Product::MySql
            && self.target.plugins.contains(CACHING_SHA2)
    }

    fn has_other_tls(&self, account: &Account) -> bool {
        self.wanted.logs_in
            && self.wanted.account.login().tls_words() != account.login().tls_words()
    }

    fn must_unlock(&self, account: &Account) -> bool {
        self.wanted.logs_in
            && account.login().is_locked
            && !is_listed(self.target.own_locks, account)
    }

    fn change(&self, sql: String) -> Change {
        Change::new(self.name, sql)
    }
}
