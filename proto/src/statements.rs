//! Typed access to the report of `check-statements`.

use crate::{pb, words::words};

words! {
    /// The progress or the verdict of a check.
    StatementCheckState {
        Running = "running",
        /// The check has ended without a result.
        Failed = "failed",
        Ok = "ok",
        Findings = "findings",
        /// There are no findings, but some or all statements were not checked.
        NotChecked = "not checked",
    }
}

words! {
    /// What the statements of a group have in common.
    StatementEffect {
        Refused = "refused",
        DifferentAnswer = "different answer",
        FullScan = "full scan",
        Schema = "schema",
        NotChecked = "not checked",
    }
}

impl pb::StatementCheck {
    /// The progress or the verdict.
    pub fn state(&self) -> Option<StatementCheckState> {
        StatementCheckState::parse(&self.state)
    }
}

impl pb::StatementGroup {
    /// What the statements have in common.
    pub fn effect(&self) -> Option<StatementEffect> {
        StatementEffect::parse(&self.effect)
    }
}
