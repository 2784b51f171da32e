//! The result of a check.
//!
//! It contains counts of what was checked: if nothing was, that is a violation.

use std::fmt;

/// The outcome of a check.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProofResult {
    /// The number of progress rows of all subtasks.
    pub n_appliers: u64,
    /// The number of target transactions that changed a progress row.
    pub n_fenced: u64,
    /// The number of progress rows that a new owner has taken over.
    pub n_takeovers: u64,
    /// The number of transactions that are committed according to the progress rows.
    pub n_transactions: u64,
    /// The number of row changes in the sources that were found in the target. A changed key counts
    /// twice.
    pub n_changes: u64,
    /// The number of row changes in the sources whose keys were not covered.
    pub n_skipped_changes: u64,
    /// The number of row changes in the target that belong to transactions.
    pub n_target_changes: u64,
    /// The number of rows that were copied.
    pub n_copied: u64,
    /// The number of copied rows that agree with the source's binlog at the position of the copy.
    pub n_confirmed: u64,
    /// The number of chunks that were copied completely.
    pub n_chunks: u64,
    /// The number of positions at which chunks were read after replication had begun.
    pub n_later_rounds: u64,
    /// How often the copy of a table was finished outside of the main stream.
    pub n_table_copies: u64,
    /// The number of DDL pieces that are done.
    pub n_ddls: u64,
    /// The number of DDL pieces that the target executed more than once. If an answer was lost,
    /// harmless ones are repeated.
    pub n_ddls_repeated: u64,
    /// The number of DDL pieces that were executed on merged tables for the shard-DDL lock.
    pub n_merged_ddls: u64,
    /// The part of `n_changes` that catch-up streams have applied.
    pub n_caught_up: u64,
    /// The part of `n_changes` whose shard had other columns than the target.
    pub n_other_columns: u64,
    /// How often a table has returned to the main stream.
    pub n_returns: u64,
    /// The number of keys whose last row was compared with the source's last row.
    pub n_final_rows: u64,
    pub n_violations: u64,
    /// The first violations, in the order of the target's log.
    pub violations: Vec<String>,
}

impl ProofResult {
    /// The largest number of violations that are kept as text.
    pub const MAX_TEXTS: usize = 40;

    /// Returns true if enough was checked and nothing was wrong.
    pub fn is_proven(&self) -> bool {
        self.n_violations == 0 && self.n_fenced > 0
    }

    pub(crate) fn violation(&mut self, text: impl FnOnce() -> String) {
        self.n_violations += 1;
        if self.violations.len() < Self::MAX_TEXTS {
            self.violations.push(text());
        }
    }
}

/// One line of counts, then the violations.
impl fmt::Display for ProofResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} appliers, {} takeovers, {} fenced transactions, {} transactions, \
             {} row changes, {} DDLs",
            self.n_appliers,
            self.n_takeovers,
            self.n_fenced,
            self.n_transactions,
            self.n_changes,
            self.n_ddls
        )?;

        if self.n_chunks > 0 {
            write!(
                f,
                ", {} rows in {} chunks ({} confirmed)",
                self.n_copied, self.n_chunks, self.n_confirmed
            )?;
        }

        if self.n_later_rounds > 0 {
            write!(
                f,
                ", {} later rounds, {} changes skipped",
                self.n_later_rounds, self.n_skipped_changes
            )?;
        }

        if self.n_returns > 0 {
            write!(
                f,
                ", {} row changes in {} catch-ups of tables",
                self.n_caught_up, self.n_returns
            )?;
        }

        if self.n_violations > 0 {
            write!(f, "; {} violations", self.n_violations)?;
        }

        for text in &self.violations {
            write!(f, "\n  {text}")?;
        }

        Ok(())
    }
}
