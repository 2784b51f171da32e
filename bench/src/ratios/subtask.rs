//! Our contender: one subtask in its own process. It runs the same units as `dm-worker`, without a
//! session to a master, so its CPU and memory usage are those of a worker.
//!
//! The process ends when the task does (a full copy), or when its handle is dropped, which kills
//! it.

use std::{
    fs,
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
};

use anyhow::{Context as _, Result, bail};
use dm_subtask::end::UnitEnd;
use dm_tests::{Server, config_text, subtask};

use super::data::SCHEMA;

/// A running subtask.
#[derive(Debug)]
pub struct Subtask {
    child: Child,
    folder: tempfile::TempDir,
}

impl Subtask {
    /// Starts it. `mode` and `sections` are lines of the task, `instance` further keys of its only
    /// instance.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start(
        source: &Server,
        target: &Server,
        mode: &str,
        instance: &str,
        sections: &str,
    ) -> Result<Self> {
        Self::start_program(
            &std::env::current_exe()?,
            (source.port(), target.port()),
            mode,
            instance,
            sections,
        )
    }

    /// As [`Self::start`], with any version of `dm-bench` and the ports of source and target.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start_program(
        program: &Path,
        (source, target): (u16, u16),
        mode: &str,
        instance: &str,
        sections: &str,
    ) -> Result<Self> {
        Self::start_validated(program, (source, target), (mode, "none"), instance, sections)
    }

    /// As [`Self::start_program`], with a validator in the mode `validation`.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn start_validated(
        program: &Path,
        (source, target): (u16, u16),
        (mode, validation): (&str, &str),
        instance: &str,
        sections: &str,
    ) -> Result<Self> {
        let folder =
            tempfile::Builder::new().prefix("dm-bench-").tempdir().context("make a folder")?;
        let head = config_text::task_head("bench", mode, &config_text::database(target));
        let task = format!(
            "{head}block-allow-list: {{only: {{do-dbs: [{SCHEMA}]}}}}\n\
             mysql-instances:\n  - {{source-id: one, block-allow-list: only, \
             validator-config-name: v{instance}}}\n\
             validators: {{v: {{mode: {validation}}}}}\n{sections}",
        );

        let from = config_text::source("one", &config_text::database(source), false);
        fs::write(folder.path().join("task.yaml"), task).context("write the task")?;
        fs::write(folder.path().join("source.yaml"), from).context("write the source")?;

        let log = fs::File::create(folder.path().join("log")).context("make a log file")?;
        let child = Command::new(program)
            .arg("subtask")
            .arg(folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .context("start a subtask")?;

        Ok(Self { child, folder })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// `None` while it runs.
    ///
    /// # Errors
    /// It failed; the text is its log.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        let status = self.child.try_wait().context("look at a subtask")?;
        if status.is_some_and(|status| !status.success()) {
            bail!(
                "the subtask failed:\n{}",
                fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
            );
        }

        Ok(status)
    }
}

impl Drop for Subtask {
    fn drop(&mut self) {
        // both fail only when it has ended already
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
    }
}

/// The process itself: runs the subtask that a folder describes.
///
/// # Errors
/// The subtask pauses or is fenced.
pub async fn run(folder: &Path) -> Result<()> {
    let read =
        |name: &str| fs::read_to_string(folder.join(name)).with_context(|| format!("read {name}"));
    match subtask::Subtask::new(read("task.yaml")?, read("source.yaml")?)
        .run(1)?
        .ended
        .await
        .context("the subtask panicked")?
    {
        UnitEnd::Finished | UnitEnd::Drained => Ok(()),
        UnitEnd::Fenced => bail!("fenced"),
        UnitEnd::Failed(failure) => bail!("{:?}", failure.report),
    }
}
