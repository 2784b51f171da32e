//! The two reasons why handling an event ends early, as one error type so that `?` propagates both.
//!
//! The binlog reader does no I/O, so it must often wait: `Blocked` names what for, such as a table
//! definition from a server or a running DDL. A `RunError` stops the reader; the tables that it
//! names may then be suspended instead of the whole task.

use dm_model::TableName;

use super::{Blocked, RunError};

/// Why an event was not handled.
#[derive(Debug)]
pub(super) enum Interrupt {
    /// The event is handled again from its beginning once the wait is over.
    Wait(Blocked),
    /// The event cannot be replicated.
    Fail(Box<RunError>),
}

impl Interrupt {
    /// Attributes a failure to these source tables.
    pub(super) fn about(self, tables: impl IntoIterator<Item = TableName>) -> Self {
        match self {
            Self::Wait(_) => self,
            Self::Fail(error) => error.about(tables).into(),
        }
    }
}

impl From<Blocked> for Interrupt {
    fn from(blocked: Blocked) -> Self {
        Self::Wait(blocked)
    }
}

impl From<RunError> for Interrupt {
    fn from(error: RunError) -> Self {
        Self::Fail(Box::new(error))
    }
}
