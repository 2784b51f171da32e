//! `spirit sync` of block/spirit, with its secondary indexes deferred.

use std::{env, fs};

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, wait};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};

use super::{LIMIT, POLL, distance::Distance};
use crate::ratios::data::SCHEMA;

const VARIABLE: &str = "SPIRIT";

/// The process is killed when this is dropped.
pub(super) struct Spirit {
    child: Child,
    log: NamedTempFile,
}

impl Spirit {
    pub(super) fn is_available() -> bool {
        env::var_os(VARIABLE).is_some()
    }

    /// Copies the tables unless the target has a checkpoint, and then replicates.
    pub(super) fn start(source: &Server, target_port: u16, distance: Distance) -> Result<Self> {
        let log = NamedTempFile::new()?;
        let dsn = |port| format!("dm:dm@tcp(127.0.0.1:{port})/{SCHEMA}");
        let child = Command::new(env::var(VARIABLE)?)
            .args(["sync", "--source-dsn", &dsn(source.port()), "--target-dsn", &dsn(target_port)])
            .args(["--defer-secondary-indexes", "--flush-interval=500ms"])
            .arg(format!("--write-threads={}", distance.n_threads()))
            .stdout(log.as_file().try_clone()?)
            .stderr(log.as_file().try_clone()?)
            .kill_on_drop(true)
            .spawn()
            .context("start the program that SPIRIT names")?;

        Ok(Self { child, log })
    }

    pub(super) async fn copy_and_checkpoint(source: &Server, target: &Server) -> Result<()> {
        let mut spirit = Self::start(source, target.port(), Distance::Near)?;
        spirit.has_logged("Continuous sync running").await?;
        kill(Pid::from_raw(spirit.pid().try_into()?), Signal::SIGTERM)?;
        ensure!(
            spirit.child.wait().await?.success(),
            "spirit has failed: {}",
            fs::read_to_string(&spirit.log)?
        );

        Ok(())
    }

    /// Waits until all rows and indexes are in the target.
    pub(super) async fn copied(&mut self) -> Result<()> {
        self.has_logged("completed restoring secondary indexes").await
    }

    /// Reaps the process now, so that its CPU time is not counted for the next contender.
    pub(super) async fn kill(mut self) -> Result<()> {
        Ok(self.child.kill().await?)
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id().unwrap_or(u32::MAX)
    }

    pub(super) fn last_log_lines(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(8)..].join("\n")
    }

    async fn has_logged(&mut self, text: &str) -> Result<()> {
        let read = || fs::read_to_string(&self.log);
        tokio::select! {
            found = wait::until_every(POLL, text, LIMIT, || async {
                Ok(read()?.contains(text).then_some(()))
            }) => found,
            _ = self.child.wait() => anyhow::bail!("spirit has exited: {}", read()?),
        }
    }
}
