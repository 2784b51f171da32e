//! Which variables a client session has set by itself, so that the server's global values do not
//! apply to it.
//!
//! If every session sets a variable, it does not matter that its global value differs between
//! source and target.

use serde::{Deserialize, Serialize};

/// The session variables whose global values a cutover compares. A position is a bit in messages
/// between programs, so a new name goes at the end.
const NAMES: [&str; 21] = [
    "sql_mode",
    "time_zone",
    "collation_connection",
    "transaction_isolation",
    "autocommit",
    "auto_increment_increment",
    "auto_increment_offset",
    "block_encryption_mode",
    "default_week_format",
    "div_precision_increment",
    "foreign_key_checks",
    "lc_time_names",
    "sql_auto_is_null",
    "sql_safe_updates",
    "group_concat_max_len",
    "max_sp_recursion_depth",
    "wait_timeout",
    "innodb_lock_wait_timeout",
    "sql_select_limit",
    "max_execution_time",
    "max_statement_time",
];

/// A set of session variables. The default is empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Variables(pub(crate) u32);

impl Variables {
    /// `name` is in lower case.
    pub fn contains(self, name: &str) -> bool {
        self.0 & bit(name) != 0
    }

    /// The names of the members, including the older name of the isolation level.
    pub fn names(self) -> Vec<&'static str> {
        NAMES.into_iter().chain(["tx_isolation"]).filter(|name| self.contains(name)).collect()
    }

    /// The variables that both sets have.
    #[must_use]
    pub fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Ignores a variable that no cutover compares.
    pub(crate) fn set(&mut self, name: &str, is_member: bool) {
        self.0 = if is_member { self.0 | bit(name) } else { self.0 & !bit(name) };
    }
}

/// Whether a cutover compares the variable. `name` is in lower case.
pub(crate) fn is_compared(name: &str) -> bool {
    bit(name) != 0
}

fn bit(name: &str) -> u32 {
    let name = if name == "tx_isolation" { "transaction_isolation" } else { name };
    NAMES.iter().position(|known| *known == name).map_or(0, |idx| 1 << idx)
}
