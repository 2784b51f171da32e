//! The checklist and the report of `cutover`. The verdict comes last, where it stays on the screen.
//!
//! Prose is wrapped to the terminal. Commands never are, so that they can be pasted.

mod brief;
pub(crate) mod preparation;
pub(crate) mod repair;
#[cfg(test)]
mod tests;

use console::Term;
use dm_model::{command, human};
use dm_proto::{
    cutover::{ItemState, StepState, UndoCause},
    pb::{
        CheckCutoverResponse, ComparedTable, CutoverFinding, CutoverItem, CutoverStage,
        CutoverStatus, CutoverStep, TableResult, TrafficCommand,
    },
};

use super::layout::{bad, bold, good, list, notable, one_line, page, table, wrap};

/// Longer lines of prose are hard to read.
const MAX_WIDTH: usize = 120;
/// The columns of an item's title and state, each with its gap.
const TITLE_WIDTH: usize = 12;
const STATE_WIDTH: usize = 13;
/// The number of compared tables that are shown. JSON has all.
const MAX_TABLES: usize = 20;
/// The number of findings that one item shows, unless more of them block. JSON has the others.
const MAX_FINDINGS: usize = 20;

/// Renders text about one task for the width of the terminal.
pub(crate) struct Page {
    /// The beginning of a command that reaches this cluster.
    dmctl: String,
    task: String,
    width: usize,
}

impl Page {
    pub(crate) fn new(dmctl: String, task: &str) -> Self {
        let columns =
            Term::stdout().size_checked().map(|(_, columns)| usize::from(columns).min(MAX_WIDTH));
        Self { dmctl, task: one_line(task), width: columns.unwrap_or(usize::MAX) }
    }

    /// `paths` are the files that dmctl has written.
    pub(crate) fn dry_run(&self, response: &CheckCutoverResponse, paths: &[String]) -> String {
        let checklist = response.checklist.clone().unwrap_or_default();
        let verdict = match (checklist.ready, checklist.may_start) {
            (true, _) => good(self.prose(
                0,
                &format!("{} To proceed, run this command without --dry-run.", checklist.verdict),
            )),
            (false, true) => notable(self.prose(
                0,
                &format!(
                    "{} The cutover takes care of that before the outage, so you can start it.",
                    checklist.verdict
                ),
            )),
            (false, false) => bad(self.prose(0, &checklist.verdict)),
        };

        page([
            self.checklist(&checklist.items),
            tables(&response.tables),
            self.repair_plan(response.repair_plan.as_ref()),
            list("Files", paths),
            self.acceptance(&checklist.items),
            verdict,
        ])
    }

    /// `commands` are the outstanding ones with their text, if the user may see it.
    pub(crate) fn report(
        &self,
        status: &CutoverStatus,
        commands: &[TrafficCommand],
        paths: &[String],
    ) -> String {
        let checklist = status.checklist.clone().unwrap_or_default();
        let findings = status.all_findings().map(|finding| self.finding(2, finding));
        let advice = status.next_steps.iter().map(|it| self.advice(&it.msg, &it.command));
        let colour = match status.stage() {
            _ if status.needs_decision || status.all_findings().any(CutoverFinding::blocks) => bad,
            CutoverStage::Done => good,
            CutoverStage::Undone if status.cause() == Some(UndoCause::Rehearsed) => good,
            CutoverStage::Undone => bad,
            CutoverStage::Preparing
            | CutoverStage::Blocking
            | CutoverStage::Committed
            | CutoverStage::Undoing => notable,
        };

        page([
            self.checklist(&checklist.items),
            if checklist.items.is_empty() {
                String::new()
            } else {
                self.prose(0, &checklist.verdict)
            },
            table(["STEP", "STATE", "TIME", ""], status.steps.iter().map(step)),
            self.pause(status),
            self.repair_report(status),
            list("Servers", servers(status)),
            super::members::proxies(&status.proxies),
            list("Files", paths),
            section("Findings", findings),
            self.acceptance(&checklist.items),
            section("Outstanding commands", self.outstanding(status, commands)),
            section("Next steps", advice),
            colour(self.prose(0, &status.summary)),
        ])
    }

    /// The report of the last committed cutover, and the heading for that of a later attempt.
    pub(crate) fn before_attempt(&self, committed: &CutoverStatus, paths: &[String]) -> String {
        let heading = bold("A later attempt, which has not moved the application:");
        page([self.report(committed, &[], paths), heading])
    }

    /// What the primary lacks since the `committed` cutover.
    pub(crate) fn late_writes(&self, committed: &CutoverStatus) -> String {
        let findings = committed.findings.iter().filter(|finding| finding.blocks());
        section("Since the application has moved", findings.map(|it| self.finding(2, it)))
    }

    fn checklist(&self, items: &[CutoverItem]) -> String {
        section(
            &format!("Checklist of task {}", self.task),
            items.iter().map(|item| self.item(item)),
        )
        .trim_end()
        .to_owned()
    }

    /// The one command that accepts the open findings of all items. It is empty if only one item
    /// has any, because that item shows its own.
    fn acceptance(&self, items: &[CutoverItem]) -> String {
        let open: Vec<_> = items.iter().filter(|item| !item.accept_command.is_empty()).collect();
        let [first, others @ ..] = open.as_slice() else { return String::new() };
        if others.is_empty() {
            return String::new();
        }

        let ids: Vec<_> = others.iter().flat_map(|item| item.open_ids()).collect();
        let n_open = first.open_ids().len() + ids.len();
        let text = format!(
            "Fix what you can. If the application tolerates all {n_open} findings, accept them:"
        );

        let command = self.commands(2, &format!("{},{}", first.accept_command, ids.join(",")));
        [self.prose(0, &text)].into_iter().chain(command).collect::<Vec<_>>().join("\n")
    }

    fn item(&self, item: &CutoverItem) -> String {
        let title = one_line(&item.title);
        let state = format!("{:STATE_WIDTH$}", one_line(&item.state));
        let summary = self.prose(2 + TITLE_WIDTH + STATE_WIDTH, &item.summary);
        let state = match item.state() {
            Some(ItemState::Ok) => good(state),
            Some(ItemState::Blocks) => bad(state),
            Some(
                ItemState::Warning
                | ItemState::Partial
                | ItemState::NotChecked
                | ItemState::Accepted,
            )
            | None => notable(state),
        };

        // Those that block come first.
        let n_blocking = item.findings.iter().filter(|finding| finding.blocks()).count();
        let n_shown = n_blocking.max(MAX_FINDINGS).min(item.findings.len());
        let (shown, hidden) = item.findings.split_at(n_shown);

        let mut lines = vec![format!("  {title:TITLE_WIDTH$}{state}{summary}")];
        lines.extend(shown.iter().map(|finding| self.finding(4, finding)));
        if !hidden.is_empty() {
            lines.push(format!("    - and {} more, which `--output json` lists", hidden.len()));
        }
        if item.omitted_findings > 0 {
            lines.push(format!("    - and {} more", item.omitted_findings));
        }

        if let n_open @ 2.. = item.open_ids().len() {
            lines.push(if item.findings.iter().any(|finding| finding.loses_rows) {
                format!("    To accept the {n_open} findings that lose no data:")
            } else {
                format!("    To accept these {n_open} findings:")
            });
            lines.extend(self.commands(6, &item.accept_command));
        }

        lines.join("\n") + if item.findings.is_empty() { "" } else { "\n" }
    }

    fn finding(&self, indent: usize, finding: &CutoverFinding) -> String {
        let CutoverFinding { severity, code, msg, fix, command, id, accept_command, loses_rows } =
            finding;
        let severity = one_line(severity);
        let inner = indent + 2;

        // An id begins with the code.
        let label = if id.is_empty() { code.to_string() } else { id.clone() };
        let text = self.prose(inner, &format!("{severity}: {msg} ({label})"));
        let coloured = if finding.blocks() { bad(&severity) } else { notable(&severity) };
        let mut lines = vec![format!("{:indent$}- {}", "", text.replacen(&severity, &coloured, 1))];
        lines.extend(
            (!fix.is_empty())
                .then(|| format!("{:inner$}{}", "", self.prose(inner, &format!("Fix: {fix}")))),
        );
        lines.extend(self.commands(inner + 2, command));

        if !accept_command.is_empty() {
            let what = if *loses_rows { "the loss" } else { "it" };
            lines.push(format!("{:inner$}Or accept {what}:", ""));
            lines.extend(self.commands(inner + 2, accept_command));
        }

        lines.join("\n")
    }

    fn advice(&self, text: &str, command: &str) -> String {
        let lines = std::iter::once(format!("  - {}", self.prose(4, text)))
            .chain(self.commands(6, command));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// The lines about the outage: its duration, the number of holds, and what it waits for.
    fn pause(&self, status: &CutoverStatus) -> String {
        let pause = human::millis(status.downtime_ms);
        let limit = human::millis(status.max_downtime_ms);
        let pause = match (status.outage_began_at, status.in_outage) {
            (0, _) => None,
            (_, true) => {
                Some(format!("Writes have been paused for {} (limit: {limit}).", bold(&pause)))
            }
            (_, false) => {
                Some(format!("Writes were paused for {} (limit: {limit}).", bold(&pause)))
            }
        };

        let wait = (!status.waiting_for.is_empty())
            .then(|| self.prose(0, &format!("Waiting for {}", status.waiting_for)));
        let holds = (status.holds > 1).then(|| {
            format!(
                "That includes all {} attempts of the proxies to pause the sessions.",
                status.holds
            )
        });

        pause.into_iter().chain(holds).chain(wait).collect::<Vec<_>>().join("\n")
    }

    /// One entry for each outstanding traffic command. The section "Next steps" says what to do
    /// about them.
    fn outstanding(&self, status: &CutoverStatus, commands: &[TrafficCommand]) -> Vec<String> {
        let runner = if status.master_runs_commands { ", which the leader runs" } else { "" };
        let text = |name: &str| {
            commands
                .iter()
                .find(|command| command.name == name)
                .map_or("", |command| command.text.as_str())
        };

        status
            .outstanding_commands
            .iter()
            .map(|name| self.advice(&format!("{name}{runner}"), text(name)))
            .collect()
    }

    /// Text from a server, for a column that begins at `indent`. The first line is not indented.
    pub(super) fn prose(&self, indent: usize, text: &str) -> String {
        wrap(&self.line(text), self.width.saturating_sub(indent)).join(&format!("\n{:indent$}", ""))
    }

    /// Text from a server on one line. In each dmctl command in backticks, `dmctl` becomes the
    /// prefix that reaches this cluster, and `TASK` the name of this task.
    fn line(&self, text: &str) -> String {
        let complete = |part: &str| match part.strip_prefix("dmctl ") {
            Some(words) => {
                format!("{} {}", self.dmctl, words.replace(" TASK", &format!(" {}", self.task)))
            }
            None => part.to_owned(),
        };

        let text = one_line(text);
        let (head, quoted) = text.split_at(text.find('`').unwrap_or(text.len()));
        head.to_owned() + &quoted.split('`').map(complete).collect::<Vec<_>>().join("`")
    }

    /// One unwrapped line for each command in `text`. A dmctl command gets the prefix that reaches
    /// this cluster.
    pub(super) fn commands(&self, indent: usize, text: &str) -> Vec<String> {
        let render = |line: &str| match line.strip_prefix("dmctl ") {
            Some(rest) => format!("{:indent$}{} {}", "", self.dmctl, one_line(rest)),
            None => format!("{:indent$}{}", "", one_line(line)),
        };
        text.lines().filter(|line| !line.is_empty()).map(render).collect()
    }
}

/// The hint that other commands print for a task that no longer exists, but has a cutover.
pub(crate) fn pointer(dmctl: &str, task: &str) -> String {
    one_line(format!(
        "Task {task} no longer exists, but its cutover does: {dmctl} {}",
        command!("cutover status {}", task)
    ))
}

/// Without parts the text is empty.
fn section(title: &str, parts: impl IntoIterator<Item = String>) -> String {
    let parts: Vec<String> = parts.into_iter().collect();
    if parts.is_empty() { String::new() } else { format!("{}\n{}", bold(title), parts.join("\n")) }
}

fn step(step: &CutoverStep) -> [String; 4] {
    let state = one_line(&step.state);
    let state = match step.state() {
        Some(StepState::Done) => good(state),
        Some(StepState::Failed) => bad(state),
        Some(StepState::Waiting) => state,
        Some(StepState::Running) | None => notable(state),
    };

    let time = if step.has_begun() {
        format!("{:>7}", human::millis(step.duration_ms))
    } else {
        String::new()
    };
    let outage = if step.in_outage { "writes paused" } else { "" };
    [one_line(&step.title), state, time, outage.to_owned()]
}

/// Each server with its position at the commit point, and what the write block has changed while
/// that is in force.
fn servers(status: &CutoverStatus) -> Vec<String> {
    if status.outage_began_at == 0 || status.stage() == CutoverStage::Undone {
        return Vec::new();
    }

    let at = |position: &str| {
        if position.trim().is_empty() { String::new() } else { format!(" at {}", position.trim()) }
    };
    let sources = status.sources.iter().map(|source| {
        let first = format!(
            "from {}{}",
            source.side,
            at(&format!("{} {}", source.binlog, source.binlog_gtid))
        );
        std::iter::once(&first)
            .chain(&source.restrictions)
            .map(one_line)
            .collect::<Vec<_>>()
            .join("\n")
    });

    sources
        .chain([one_line(format!("to {}{}", status.target_side, at(&status.target_position)))])
        .collect()
}

/// The tables about which there is more to say than that they are equal.
fn tables(all: &[ComparedTable]) -> String {
    let mut shown: Vec<_> =
        all.iter().filter(|it| it.result() != TableResult::Equal || !it.notes.is_empty()).collect();
    // Different tables come first, and equal ones last.
    shown.sort_by_key(|table| {
        (table.result() != TableResult::Different, table.result() == TableResult::Equal)
    });

    let text = table(
        ["TABLE", "RESULT", "ROWS SCANNED", "NOTE"],
        shown.iter().take(MAX_TABLES).map(|it| row(it)),
    );
    match shown.len().saturating_sub(MAX_TABLES) {
        0 => text,
        n_more => format!("{text}\nand {n_more} more, which --output json lists"),
    }
}

fn row(table: &ComparedTable) -> [String; 4] {
    let result = match table.result() {
        TableResult::Equal => good("equal"),
        TableResult::Different => bad("different"),
        TableResult::HasLeftovers => notable("leftover rows"),
        TableResult::NotCompared => notable("not compared"),
    };
    let notes =
        std::iter::once(&table.msg).chain(&table.notes).filter(|it| !it.is_empty()).map(one_line);

    [
        one_line(&table.table),
        result,
        human::count(table.source_rows),
        notes.collect::<Vec<_>>().join("; "),
    ]
}
