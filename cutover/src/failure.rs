//! The error of a step, in the form in which the cutover stores and shows it.

use dm_cutover_machine::checklist::{Finding, Severity};
use dm_model::error::{Class, Code, Coded, Level, Report, Retry, Scope};

/// Why a step cannot complete: at least one finding. Any error with a code converts to it.
#[derive(Debug, Clone)]
pub struct Failure(pub Vec<Finding>);

pub type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    /// Succeeds if there are no findings.
    ///
    /// # Errors
    /// The findings.
    pub fn unless_empty(findings: Vec<Finding>) -> Result<()> {
        if findings.is_empty() { Ok(()) } else { Err(Self(findings)) }
    }

    /// In the form of every other error, with the code of the first finding.
    pub fn to_report(&self) -> Report {
        let (number, fix) = self.0.first().map(|it| (it.code, it.fix.as_str())).unwrap_or_default();
        let commands = self.0.iter().map(|it| it.command.as_str()).filter(|it| !it.is_empty());
        let workaround = [fix].into_iter().chain(commands).collect::<Vec<_>>().join("\n");
        let code = Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, "");
        Report::new(code, Retry::Never, self.to_string()).with_workaround(workaround)
    }
}

impl<E: Coded + 'static> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(vec![Finding::new(Severity::Fatal, &error)])
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            &self.0.iter().map(|finding| finding.text.as_str()).collect::<Vec<_>>().join("; "),
        )
    }
}
