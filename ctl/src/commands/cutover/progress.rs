//! Turns successive statuses of a cutover into lines for standard error, each of which is printed once.

use std::time::{Duration, Instant};

use dm_proto::{
    cutover::StepState,
    pb::{CutoverStage, CutoverStatus},
};

use crate::out;

/// A shorter wait is not worth a line, and the text of a longer one may change with every status.
const WAIT_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Progress {
    /// The names and starts of the steps that were shown.
    steps: Vec<(String, i64)>,
    stage: Option<CutoverStage>,
    waiting_for: String,
    last_line_at: Option<Instant>,
}

impl Progress {
    pub(super) fn update(&mut self, status: &CutoverStatus) -> Vec<String> {
        let (mut lines, is_first) = (Vec::new(), self.stage.is_none());
        for step in status.steps.iter().filter(|step| step.has_begun()) {
            let key = (step.name.clone(), step.began_at);
            if !self.steps.contains(&key) {
                self.steps.push(key);
                lines.extend((!is_first || step.state() == Some(StepState::Running)).then(|| step.title.clone()));
            }
        }
        let is_new_stage = self.stage.replace(status.stage()) != Some(status.stage());
        if is_new_stage && matches!(status.stage(), CutoverStage::Committed | CutoverStage::Undoing) {
            lines.insert(0, status.summary.clone());
        }
        let is_quiet = lines.is_empty() && self.last_line_at.is_none_or(|at| at.elapsed() >= WAIT_INTERVAL);
        if is_quiet && !status.waiting_for.is_empty() && status.waiting_for != self.waiting_for {
            self.waiting_for.clone_from(&status.waiting_for);
            lines.push(format!("  waiting for {}", status.waiting_for));
        }
        if !lines.is_empty() {
            self.last_line_at = Some(Instant::now());
        }
        lines
    }
}

/// Prints one line of progress.
pub(super) fn say(line: &str) {
    out::complain(&format!("{}\n", printable(line)));
}

pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
