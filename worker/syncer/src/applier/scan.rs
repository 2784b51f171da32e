//! Runs a [`Scan`] for rows without a usable key inside an applier's transaction.

use dm_mysql::script::{LiteralRows, Script};
use dm_row::sqlgen::{Affected, Scan};

use super::divergence;

/// Fails with error 1242, so that the batch is repeated row by row.
const REFUSAL: &[u8] = b"SET @dm_statement_too_large = (SELECT 1 UNION ALL SELECT 1)";

#[derive(Debug, Clone)]
pub(super) struct ScanScript {
    scan: Scan,
    expected: Vec<Affected>,
    max_allowed_packet: u64,
}

impl ScanScript {
    pub(super) fn new(scan: Scan, max_allowed_packet: u64) -> Self {
        Self { scan, expected: Vec::new(), max_allowed_packet }
    }

    /// A larger statement would end the connection on every try, often without an error number.
    fn refuse_too_large(&self, sql: Vec<u8>) -> Vec<u8> {
        if sql.len() as u64 + 1 < self.max_allowed_packet { sql } else { REFUSAL.to_vec() }
    }
}

impl Script for ScanScript {
    fn copy(&self) -> Box<dyn Script> {
        Box::new(self.clone())
    }

    fn next_statement(&mut self, rows: LiteralRows) -> Option<Vec<u8>> {
        self.scan.next_query(&rows).map(|sql| self.refuse_too_large(sql))
    }

    fn final_writes(&mut self) -> Vec<Vec<u8>> {
        let writes = self.scan.writes();
        self.expected = writes.iter().map(|write| write.affected).collect();
        writes.into_iter().map(|write| self.refuse_too_large(write.sql)).collect()
    }

    fn n_unexpected_rows(&self, affected: &[u64]) -> u64 {
        divergence::n_rows(&self.expected, affected)
    }
}
