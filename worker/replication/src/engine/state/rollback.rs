//! Transactions, or parts of them, that the source rolled back but logged nevertheless.
//!
//! Servers do so when the transaction contains something that cannot be rolled back, for example a temporary table: the
//! log contains the rows, and then ROLLBACK or ROLLBACK TO SAVEPOINT. In tables with transactions, nothing of such rows
//! remains.
//!
//! A slice cannot be undone once it is cut. So before a transaction's first cut, the driver looks ahead for its rollbacks, and each
//! slice loses the rows that they undo. No event says this earlier: MariaDB flags such a transaction like any other.

use dm_binlog::Rows;
use dm_model::BinlogPosition;

use super::{Blocked, Command, Error, Reader, RunError};
use crate::{source::savepoints::Rollback, transaction::Savepoint};

/// The rollbacks of the last transaction that had several slices. They are kept if the source sends it again.
#[derive(Debug)]
pub(super) struct RollbacksAhead {
    server_uuid: String,
    start: BinlogPosition,
    /// `None` until the answer comes.
    found: Option<Vec<Rollback>>,
}

impl Reader {
    /// What a rows event has to wait for if a slice ends before one of its rows.
    pub(super) fn look_for_rollbacks(&mut self, rows: &Rows<'_>) -> Option<Blocked> {
        if self.rollbacks_of_transaction().is_some() || !self.cuts_slice(rows) {
            return self.waits_for_rollbacks().then_some(Blocked::Rollbacks);
        }
        let (server_uuid, start) = (self.stream.server_uuid().to_owned(), self.stream.transaction_start().clone());
        self.ask(Command::ReadRollbacks { start: start.clone(), server_uuid: server_uuid.clone() });
        self.rollbacks = Some(RollbacksAhead { server_uuid, start, found: None });
        Some(Blocked::Rollbacks)
    }

    pub(super) fn waits_for_rollbacks(&self) -> bool {
        self.rollbacks_of_transaction().is_some_and(|it| it.found.is_none())
    }

    pub(in crate::engine) fn rollbacks_told(
        &mut self,
        start: &BinlogPosition,
        server_uuid: &str,
        found: Vec<Rollback>,
    ) {
        if let Some(ahead) = self.rollbacks.as_mut().filter(|it| it.start == *start && it.server_uuid == server_uuid) {
            ahead.found = Some(found);
        }
    }

    /// A slice ends: removes the rows that a later statement undoes. Returns that rollback.
    pub(super) fn roll_back_ahead(&mut self) -> Result<Option<Rollback>, RunError> {
        let found = self.rollbacks_of_transaction().and_then(|it| it.found.as_deref());
        let coming = found.filter(|_| self.are_savepoints_counted).and_then(|all| self.savepoints.coming(all));
        coming.map(|rollback| self.roll_back(self.savepoints.point_of(rollback)).map(|()| rollback)).transpose()
    }

    fn rollbacks_of_transaction(&self) -> Option<&RollbacksAhead> {
        let (server_uuid, start) = (self.stream.server_uuid(), self.stream.transaction_start());
        self.rollbacks.as_ref().filter(|it| it.start == *start && it.server_uuid == server_uuid)
    }

    /// Removes what was read after the savepoint.
    ///
    /// # Errors
    /// 60028: some of it remains in the source, or is already being written to the target.
    pub(super) fn roll_back(&mut self, savepoint: Savepoint) -> Result<(), RunError> {
        let Some(mut changed) = self.intake.changed_since(savepoint) else {
            return Err(self.error(&Error::RolledBackTooLate));
        };
        // Rows of tables without transactions are logged in separate transactions, unless one statement changes both
        // kinds.
        let remains = changed.find(|table| {
            let engine = self.structures.table(table).and_then(|structure| structure.engine.as_deref());
            engine.is_some_and(|engine| !is_transactional(engine))
        });
        if let Some(table) = remains.cloned() {
            return Err(self.error(&Error::RolledBack { table }));
        }
        drop(changed);
        self.intake.roll_back(savepoint);
        Ok(())
    }

    /// `SAVEPOINT`, `RELEASE SAVEPOINT` or `ROLLBACK TO SAVEPOINT`.
    pub(super) fn savepoint(&mut self, sql: &str) -> Result<(), RunError> {
        let rollback = self.savepoints.read(sql, self.intake.savepoint());
        rollback.map_or(Ok(()), |rollback| self.roll_back(self.savepoints.point_of(rollback)))
    }
}

fn is_transactional(engine: &str) -> bool {
    ["InnoDB", "RocksDB", "TokuDB", "NDB", "NDBCLUSTER"].iter().any(|known| known.eq_ignore_ascii_case(engine))
}
