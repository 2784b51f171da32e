//! The checklist's item Mirror. It goes into the Raft log and to viewers, so it has causes and counts, and no statement.

use dm_cutover_machine::checklist::{Finding, Item, Severity, Topic};
use dm_model::{
    TaskName, UnixMillis,
    error::{Class, Code, Coded, Level, Scope},
    human::{self, plural},
    shell_word,
};
use dm_proto::{pb, statements::StatementEffect};

use super::Mirror;
use crate::message::Detail;

/// `dmctl mirror` lists all gaps.
const MAX_GAPS: usize = 3;

#[derive(Debug, thiserror::Error)]
enum MirrorProblem {
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Slower(String),
    #[error("{0}")]
    NotTried(String),
}

impl Coded for MirrorProblem {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::Refused(_) => (63500, "Apply the fix that `dmctl mirror TASK --stop` prints, and mirror again."),
            Self::Slower(_) => {
                (63501, "`dmctl mirror TASK --stop` prints the queries, and their plans on both servers.")
            }
            Self::NotTried(_) => (63502, "Repeat `dmctl mirror TASK` while the application uses dm-proxy."),
        };
        Code::new(number, Class::DmMaster, Scope::NotSet, Level::Medium, workaround)
    }
}

impl Mirror {
    /// A refused statement blocks, and a slower query is a warning. A running mirror gives its results so far.
    pub fn checklist_item(&self, task: &TaskName, now: UnixMillis) -> Item {
        let report = self.to_message(Detail::Causes);
        let command = format!("dmctl mirror {}", shell_word(task.as_str()));
        let mut findings = Vec::from_iter(report.findings.iter().map(|group| finding(group, &command)));
        findings.extend(report.gaps.iter().take(MAX_GAPS).map(|group| Finding {
            fix: group.fix.clone(),
            ..Finding::new(Severity::NotChecked, &MirrorProblem::NotTried(with_calls(group)))
        }));
        let age = human::seconds(now.0.saturating_sub(report.began_at).max(0) / 1000);
        if report.tried_calls == 0 {
            findings.push(Finding::new(Severity::NotChecked, &MirrorProblem::NotTried(report.summary)));
            return Item::new(Topic::Mirror, format!("The mirror that began {age} ago has tried nothing."), findings);
        }
        let evidence = format!("{}% of {}", report.tried_percent, plural(report.calls, "mirrored call"));
        let summary = format!("The mirror began {age} ago. {}", super::report::coverage(&report));
        Item::new(Topic::Mirror, summary, findings).with_evidence(evidence)
    }
}

fn finding(group: &pb::StatementGroup, command: &str) -> Finding {
    let finding = if group.effect() == Some(StatementEffect::Slower) {
        Finding::new(Severity::Warning, &MirrorProblem::Slower(with_calls(group)))
    } else {
        Finding::new(Severity::Blocks, &MirrorProblem::Refused(with_calls(group))).about([&group.msg])
    };
    let fix = format!("{} `{command} --stop` prints the details. After the fix, repeat `{command}`.", group.fix);
    Finding { fix, ..finding }
}

fn with_calls(group: &pb::StatementGroup) -> String {
    match group.count.unwrap_or_default().calls {
        0 => group.msg.clone(),
        n_calls => format!("{}; {}", group.msg, plural(n_calls, "call")),
    }
}
