//! What a record says about late writes.

use crate::{
    Cutover, Step,
    checklist::{Finding, Severity},
};

/// The error code of a late write.
const LATE_WRITE: u32 = 60970;
/// The code with which a discard names the tidb-servers that it could not reach. The late writes
/// that follow it went to those servers, which are the former primary by then.
const ABSENT_SERVERS: u32 = 63480;

/// What is known of a cutover's late writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LateWrites {
    /// None so far.
    Watching,
    NoneSeen,
    /// The former primary could not be watched to the end.
    Unknown,
    /// The primary lacks one.
    Found,
    /// There was one, but the application has moved back to that server since.
    Obsolete,
}

impl Cutover {
    /// `None` before the former primary is watched. The record does not know of a later rollback,
    /// unless that was a discard.
    pub fn late_writes(&self) -> Option<LateWrites> {
        let (obsolete, lasting) = self.findings.split_at(self.n_obsolete_findings());
        let is_unchecked = |finding: &Finding| finding.severity == Severity::NotChecked;

        if lasting.iter().any(Finding::is_late_write) {
            Some(LateWrites::Found)
        } else if obsolete.iter().any(Finding::is_late_write) {
            Some(LateWrites::Obsolete)
        } else if !self.has_entered(Step::Watch) {
            None
        } else if self.step == Some(Step::Watch) {
            Some(LateWrites::Watching)
        } else if self.findings.iter().any(is_unchecked) {
            Some(LateWrites::Unknown)
        } else {
            Some(LateWrites::NoneSeen)
        }
    }

    /// How many of the first findings date from before a discard.
    pub fn n_obsolete_findings(&self) -> usize {
        if !self.is_discarded() {
            return 0;
        }

        self.findings.iter().take_while(|finding| finding.code != ABSENT_SERVERS).count()
    }
}

impl Finding {
    /// Whether it reports a write to the former primary after the commit point.
    pub fn is_late_write(&self) -> bool {
        self.code == LATE_WRITE
    }
}
