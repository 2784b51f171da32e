//! An operator who does what the status says, and nothing else. It knows no error codes.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_proto::pb::Stage;
use dm_tests::cluster::Dmctl;
use tokio::time::Instant;

use super::{
    deployment::{REVERSE_TASK, TASK, TASK_FILE},
    script::Side,
};
use crate::data::shop::USER;

/// The status may show an error for this long after its fix.
const FIX_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct Operator<'a> {
    dmctl: Dmctl,
    /// When each fix was run since the last revert.
    fixes: BTreeMap<Vec<String>, Instant>,
    n_fixes: usize,
    has_seen_revert: bool,
    has_ended_replication: bool,
    say: &'a (dyn Fn(&str) + Sync),
}

impl<'a> Operator<'a> {
    pub(super) fn new(dmctl: Dmctl, say: &'a (dyn Fn(&str) + Sync)) -> Self {
        Self {
            dmctl,
            fixes: BTreeMap::new(),
            n_fixes: 0,
            has_seen_revert: false,
            has_ended_replication: false,
            say,
        }
    }

    pub(super) fn n_fixes(&self) -> usize {
        self.n_fixes
    }

    /// Whether a fix was `cutover forget`, after which no task replicates.
    pub(super) fn has_ended_replication(&self) -> bool {
        self.has_ended_replication
    }

    /// After another revert, the same fix may be needed again.
    pub(super) fn note_revert(&mut self) {
        self.has_seen_revert = true;
        self.fixes.clear();
    }

    /// Cuts over or rolls back, and returns the primary. Reverted masters may refuse with a fix.
    pub(super) async fn leave(&mut self, primary: Side) -> Result<Side> {
        let command: &[&str] = match primary {
            Side::Source => &["cutover", TASK],
            Side::Target => &["rollback", TASK, "--method=reverse"],
        };
        let flags = ["--reverse", "--block=accounts", "--accounts", USER, "--output=table"];

        let output = self.dmctl.run(&[command, &flags].concat()).await?;
        if output.code == Some(0) {
            return Ok(primary.other());
        }

        let text = format!("{}{}", output.stdout, output.stderr);
        ensure!(self.has_seen_revert, "{text}");
        self.fix(&text, primary).await.with_context(|| text.clone())?;
        ensure!(self.has_ended_replication, "{text}");

        Ok(primary)
    }

    /// A task may be unknown or refuse. The status then has to say what to do.
    pub(super) async fn resume_all(&self) -> Result<()> {
        for task in [TASK, REVERSE_TASK] {
            self.dmctl.json(&["resume-task", task]).await?;
        }
        Ok(())
    }

    /// Runs the fix of the first error that DM does not retry by itself. Returns why the task that
    /// reads `primary` does not run yet, or `None` if it does and no task has an error.
    ///
    /// # Errors
    /// An error has no command as its fix, or the fix does not work.
    pub(super) async fn attend(&mut self, primary: Side) -> Result<Option<String>> {
        let wanted = match primary {
            _ if self.has_ended_replication => None,
            Side::Source => Some(TASK),
            Side::Target => Some(REVERSE_TASK),
        };

        let mut obstacle = None;
        for task in [TASK, REVERSE_TASK] {
            let status = self.dmctl.status(task).await?;
            if Some(task) == wanted && status.subtasks().next().is_none() {
                obstacle = Some(format!("{task}: {}", status.msg));
            }

            for subtask in status.subtasks() {
                if let Some(error) = subtask.result.iter().flat_map(|it| &it.errors).next() {
                    let text = format!("{task}: {} {}", error.err_code, error.message);
                    if subtask.resumes_in_seconds < 0 {
                        let fixed = self.fix(&error.workaround, primary).await;
                        fixed.with_context(|| format!("{text}. {}", error.workaround))?;
                        return Ok(Some(text));
                    }
                    obstacle = Some(text);
                } else if let Some(table) = subtask.failed_tables().next() {
                    obstacle = Some(format!("{task}: {}", table.reason));
                } else if Some(task) == wanted
                    && (subtask.stage() != Stage::Running || subtask.sync().is_none())
                {
                    obstacle = Some(format!("{task} is {}", subtask.condition().as_str()));
                }
            }
        }

        Ok(obstacle)
    }

    async fn fix(&mut self, workaround: &str, primary: Side) -> Result<()> {
        let commands = commands_in(workaround).context("it has no command as its fix")?;
        if let Some(run_at) = self.fixes.get(&commands) {
            ensure!(run_at.elapsed() < FIX_LIMIT, "the error has outlasted its fix");
            return Ok(());
        }

        for command in &commands {
            (self.say)(&format!("           fix: dmctl {command}"));
            let words: Vec<_> = command.split_whitespace().collect();
            if command.starts_with("cutover forget") {
                // Both servers answer, so DM has to know the primary.
                ensure!(words.contains(&primary.name()), "the primary is the {}", primary.name());
                self.has_ended_replication = true;
            }

            // A subtask may now refuse for a second reason, which the status then shows.
            let answer = self.dmctl.json(&words).await?;
            ensure!(answer["result"] == true, "{answer:#}");
        }

        self.n_fixes += 1;
        self.fixes.insert(commands, Instant::now());

        Ok(())
    }
}

/// The arguments of the dmctl commands in the first sentence that has any.
fn commands_in(workaround: &str) -> Option<Vec<String>> {
    let sentence = workaround.split(". ").find(|sentence| sentence.contains("`dmctl "))?;
    let commands = sentence.split('`').filter_map(|part| part.strip_prefix("dmctl "));
    Some(commands.map(|command| command.replace("FILE", TASK_FILE)).collect())
}
