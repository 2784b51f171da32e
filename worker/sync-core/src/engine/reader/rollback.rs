//! Transactions, or parts of them, that the source rolled back but logged nevertheless.
//!
//! Servers do so when the transaction contains something that cannot be rolled back, for example a temporary table: the
//! log contains the rows, and then ROLLBACK or ROLLBACK TO SAVEPOINT. In tables with transactions, nothing of such rows
//! remains.

use super::{Error, Reader, RunError};
use crate::transaction::Savepoint;

impl Reader {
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
        if !dm_model::KnownFault::RollbackIgnored.is_back() {
            self.intake.roll_back(savepoint);
        }
        Ok(())
    }

    /// `SAVEPOINT`, `RELEASE SAVEPOINT` or `ROLLBACK TO SAVEPOINT`.
    pub(super) fn savepoint(&mut self, sql: &str) -> Result<(), RunError> {
        let Some((verb, name)) = words(sql) else { return Ok(()) };
        match verb.as_str() {
            "SAVEPOINT" => {
                let savepoint = self.intake.savepoint();
                self.savepoints.retain(|(known, _)| *known != name);
                self.savepoints.push((name, savepoint));
                Ok(())
            }
            "ROLLBACK" => {
                let known = self.savepoints.iter().position(|(known, _)| *known == name);
                // A savepoint that was set before the first change is not always logged.
                let savepoint = known.and_then(|at| self.savepoints.get(at)).map(|(_, savepoint)| *savepoint);
                self.savepoints.truncate(known.map_or(0, |at| at + 1));
                self.roll_back(savepoint.unwrap_or_else(|| self.intake.beginning()))
            }
            _ => Ok(()),
        }
    }
}

/// The first word in upper case, and the savepoint's name: names are compared without case.
fn words(sql: &str) -> Option<(String, String)> {
    let sql = sql.trim().trim_end_matches(';').trim_end();
    let verb = sql.split_whitespace().next()?.to_ascii_uppercase();
    let quoted = ['`', '"'].into_iter().find(|quote| sql.ends_with(*quote));
    let name = match quoted {
        Some(quote) => sql.split_once(quote)?.1.strip_suffix(quote)?,
        None => sql.split_whitespace().next_back()?,
    };
    Some((verb, name.to_lowercase()))
}

fn is_transactional(engine: &str) -> bool {
    ["InnoDB", "RocksDB", "TokuDB", "NDB", "NDBCLUSTER"].iter().any(|known| known.eq_ignore_ascii_case(engine))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_savepoint_is_named_with_and_without_quotes() {
        let named = |sql| words(sql).map(|(verb, name)| format!("{verb} {name}")).unwrap_or_default();
        assert_eq!(named("SAVEPOINT `My point`"), "SAVEPOINT my point");
        assert_eq!(named("rollback to savepoint A;"), "ROLLBACK a");
        assert_eq!(named("ROLLBACK TO `a`"), "ROLLBACK a");
    }
}
