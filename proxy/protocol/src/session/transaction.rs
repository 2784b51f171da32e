//! Whether a session is in a transaction, and whether that transaction could begin again on another
//! server.
//!
//! Both follow from the status flags of the server's responses and from the scanned SQL. A
//! transaction that has neither written nor locked is idle, and need not pin its session.

use crate::Pin;
use crate::response::{Outcome, status};
use crate::sql::{Effects, Escapes};

/// What happens to a transaction that has neither written nor locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdleTransactions {
    /// It pins the session.
    Wait,
    /// It begins again on the other server, with a new read view.
    Move,
}

#[derive(Default)]
pub(super) struct Transaction {
    /// The `SERVER_STATUS_*` flags of the last response that had any.
    status: u16,
    /// `status` may be outdated, because the last response was an ERR packet, which has no flags. A
    /// deadlock ends the transaction, for example, and a duplicate key does not.
    is_uncertain: bool,
    /// The open transaction is not idle, so it cannot begin again elsewhere.
    has_written: bool,
    /// A `SET TRANSACTION` has set characteristics for a transaction that has not begun yet.
    is_next_configured: bool,
    has_table_lock: bool,
    /// Begins a moved transaction. It runs with the client's next command, when the server has all
    /// rows.
    pub(super) restart: Option<&'static str>,
}

impl Transaction {
    pub(super) fn is_open(&self) -> bool {
        self.status & status::IN_TRANSACTION != 0
    }

    pub(super) fn autocommits(&self) -> bool {
        self.status & status::AUTOCOMMIT != 0
    }

    pub(super) fn escapes(&self) -> Escapes {
        if self.status & status::NO_BACKSLASH_ESCAPES == 0 { Escapes::On } else { Escapes::Off }
    }

    pub(super) fn on_status(&mut self, flags: u16) {
        (self.status, self.is_uncertain) = (flags, false);
        // A transaction with characteristics of its own cannot begin again.
        self.has_written = self.is_open() && (self.has_written || self.is_next_configured);
        self.is_next_configured &= !self.is_open();
    }

    pub(super) fn on_command(&mut self, effects: &Effects, outcome: &Outcome) {
        let writes = effects.writes || effects.configures_transaction || self.is_next_configured;
        self.has_written |= writes;

        if outcome.error.is_none() {
            self.has_table_lock = effects.table_lock.unwrap_or(self.has_table_lock);
            self.is_next_configured =
                effects.next_transaction.unwrap_or(self.is_next_configured && !effects.uses_tables);
        }

        if let Some(flags) = outcome.status {
            self.on_status(flags);
        }

        if outcome.error.is_some() {
            // The flags, if any, are those of an earlier statement.
            let has_run_in_part = effects.n_statements > 1;
            self.has_table_lock |= has_run_in_part && effects.locks_tables;
            self.is_next_configured |= has_run_in_part && effects.configures_transaction;
            self.has_written |= writes;
            self.is_uncertain = true;
        }
    }

    /// The session has moved to a connection with these status flags.
    pub(super) fn on_switch(&mut self, flags: u16) {
        if self.is_open() {
            let is_read_only = self.status & status::READ_ONLY_TRANSACTION != 0;
            self.restart = Some(if is_read_only {
                "START TRANSACTION READ ONLY"
            } else {
                "START TRANSACTION"
            });
        }
        self.on_status(flags);
    }

    /// Why the session cannot move, as far as that is known without asking the server. While the
    /// flags are uncertain, the caller's capture has to decide.
    pub(super) fn pin(&self, idle_transactions: IdleTransactions) -> Option<Pin> {
        if self.has_table_lock {
            Some(Pin::TableLock)
        } else if self.is_next_configured {
            Some(Pin::NextTransaction)
        } else if self.is_uncertain || !self.is_open() {
            None
        } else if self.has_written {
            Some(Pin::Transaction)
        } else {
            (idle_transactions == IdleTransactions::Wait).then_some(Pin::IdleTransaction)
        }
    }
}
