//! The checklist: whether the application can run on the target. The dry run, the console and the report show the same
//! one.

use std::collections::BTreeSet;

use dm_model::error::{Chain, Coded};
use serde::{Deserialize, Serialize};

/// Bounds of an item, which is stored in one log entry with the others.
const MAX_FINDINGS: usize = 20;
const MAX_TEXT_BYTES: usize = 2_000;

/// What an [`Item`] is about, in the order of the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Topic {
    Data,
    Schema,
    Objects,
    Accounts,
    Settings,
    Statements,
    Statistics,
    Writers,
    /// Only for a task with a dm-proxy.
    Proxies,
    /// The records of earlier versions lack it.
    Readers,
    #[serde(rename = "WayBack")]
    Rollback,
}

impl Topic {
    pub const ALL: [Self; 11] = [
        Self::Data,
        Self::Schema,
        Self::Objects,
        Self::Accounts,
        Self::Settings,
        Self::Statements,
        Self::Statistics,
        Self::Writers,
        Self::Proxies,
        Self::Readers,
        Self::Rollback,
    ];

    /// The heading of the item.
    pub fn title(self) -> &'static str {
        match self {
            Self::Data => "Data",
            Self::Schema => "Schema",
            Self::Objects => "Objects",
            Self::Accounts => "Accounts",
            Self::Settings => "Settings",
            Self::Statements => "Statements",
            Self::Statistics => "Statistics",
            Self::Writers => "Writers",
            Self::Proxies => "Proxies",
            Self::Readers => "Readers",
            Self::Rollback => "Rollback",
        }
    }

    /// The value of `--accept`.
    pub fn name(self) -> String {
        self.title().to_lowercase()
    }

    /// The inverse of [`name`](Self::name).
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|topic| topic.name() == text)
    }
}

/// What a [`Finding`] means for the cutover, from harmless to fatal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    Warning,
    /// DM could not determine it, for example for lack of a privilege.
    NotChecked,
    /// Not ready yet, but a cutover waits for it or does it itself before the outage.
    Pending,
    /// The application may break. The operator can accept that.
    Blocks,
    /// Writes may be lost, or the cutover cannot run. It cannot be accepted.
    Fatal,
}

/// One problem and its fix. It contains no row value and no password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub severity: Severity,
    /// As in the error reference.
    pub code: u32,
    pub text: String,
    /// What to do, as a sentence.
    pub fix: String,
    /// Shell commands or SQL statements that carry `fix` out, one per line; may be empty.
    pub command: String,
}

impl Finding {
    /// Takes the text from `problem` and its causes, and the fix from its code. Long texts are cut.
    pub fn new(severity: Severity, problem: &(impl Coded + 'static)) -> Self {
        let (code, mut text) = (problem.code(), Chain(problem).to_string());
        if let Some(end) = (0..=MAX_TEXT_BYTES).rfind(|end| text.is_char_boundary(*end)).filter(|end| *end < text.len())
        {
            text.replace_range(end.., "…");
        }
        Self { severity, code: code.number, text, fix: code.workaround.to_owned(), command: String::new() }
    }

    /// Adds the command that fixes the problem. A long one is left out, because a part of it could do harm.
    #[must_use]
    pub fn with_command(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()).filter(|it| it.len() <= MAX_TEXT_BYTES).unwrap_or_default(), ..self }
    }
}

/// One line of the checklist. Without findings it is `ok`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub topic: Topic,
    /// The evidence in one sentence: what was examined, and what the cutover will do.
    pub summary: String,
    /// The most severe first.
    pub findings: Vec<Finding>,
    /// Further findings, none of which is more severe than those listed.
    pub n_omitted: usize,
}

impl Item {
    /// Keeps the most severe findings.
    pub fn new(topic: Topic, summary: impl Into<String>, mut findings: Vec<Finding>) -> Self {
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        let n_omitted = findings.len().saturating_sub(MAX_FINDINGS);
        findings.truncate(MAX_FINDINGS);
        Self { topic, summary: summary.into(), findings, n_omitted }
    }

    /// `None`: the item is `ok`.
    pub fn severity(&self) -> Option<Severity> {
        self.findings.iter().map(|finding| finding.severity).max()
    }
}

/// All items, with the operator's decisions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checklist {
    pub items: Vec<Item>,
    pub accepted: BTreeSet<Topic>,
}

impl Checklist {
    /// Whether nothing blocks. A list that lacks an item is not ready.
    pub fn is_ready(&self) -> bool {
        self.remaining(Severity::Pending).is_empty()
    }

    /// Whether only findings block that a cutover resolves itself.
    pub fn may_start(&self) -> bool {
        self.remaining(Severity::Blocks).is_empty()
    }

    /// The verdict as a sentence, which names what remains, what was accepted, and what was not checked.
    pub fn verdict(&self) -> String {
        let names = |topics: Vec<Topic>| topics.iter().map(|it| it.title()).collect::<Vec<_>>().join(", ");
        let having = |severity| {
            let items = self.items.iter().filter(|item| item.findings.iter().any(|it| it.severity == severity));
            items.map(|item| item.topic).collect::<Vec<_>>()
        };
        let mut verdict = match self.remaining(Severity::Pending) {
            remaining if remaining.is_empty() => "Ready.".to_owned(),
            remaining => format!("Not ready. What remains: {}.", names(remaining)),
        };
        let accepted = having(Severity::Blocks).into_iter().filter(|it| self.accepted.contains(it)).collect();
        for (label, topics) in [("Accepted", accepted), ("Not checked", having(Severity::NotChecked))] {
            if !topics.is_empty() {
                verdict += &format!(" {label}: {}.", names(topics));
            }
        }
        verdict
    }

    /// The topics that are missing, or have an unaccepted finding of at least `severity`.
    fn remaining(&self, severity: Severity) -> Vec<Topic> {
        let blocks = |topic: &Topic| {
            let is_accepted = |it: &Finding| it.severity == Severity::Blocks && self.accepted.contains(topic);
            let item = self.items.iter().find(|item| item.topic == *topic);
            item.map_or(!matches!(topic, Topic::Proxies | Topic::Readers), |item| {
                item.findings.iter().any(|it| it.severity >= severity && !is_accepted(it))
            })
        };
        Topic::ALL.into_iter().filter(blocks).collect()
    }
}
