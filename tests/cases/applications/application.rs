//! Runs a driver of `tests/applications` with the arguments `FOLDER PORT STEP FIXES`.
//!
//! | Step | The driver |
//! |---|---|
//! | `install` | creates the old schema, and content |
//! | `upgrade` | runs the application's schema upgrade, and adds content |
//! | `use` | performs repeatable actions, and prints [`Outcomes`] as JSON |
//! | `try` | does the same, and rolls each action back |
//! | `page` | serves one request in a session of its own; only WordPress has this step |
//!
//! The driver runs `SET @action = 'name'` before each action.

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context, Result, ensure};
use dm_tests::Server;
use tokio::process::Command;

/// The result of each action, or `error: …`.
pub(crate) type Outcomes = BTreeMap<String, String>;

pub(crate) struct Application {
    /// Also the name of its database.
    pub(crate) name: &'static str,
    /// As DM has printed them. A driver changes the application only where one of them says so.
    pub(crate) fixes: Vec<String>,
    driver: [&'static str; 2],
    folder: String,
}

impl Application {
    pub(crate) async fn wordpress() -> Result<Self> {
        Self::download("wordpress", ["php", "wordpress.php"]).await
    }

    pub(crate) async fn django() -> Result<Self> {
        Self::download("django", ["python3", "django_site.py"]).await
    }

    async fn download(name: &'static str, driver: [&'static str; 2]) -> Result<Self> {
        Ok(Self {
            name,
            fixes: Vec::new(),
            driver,
            folder: output(["sh", "get.sh"], &[name]).await?,
        })
    }

    pub(crate) async fn run(&self, step: &str, server: &Server) -> Result<String> {
        self.run_at(step, server.port()).await
    }

    pub(crate) async fn run_at(&self, step: &str, port: u16) -> Result<String> {
        output(self.driver, &[&self.folder, &port.to_string(), step, &self.fixes.join("\n")]).await
    }

    pub(crate) async fn outcomes(&self, step: &str, server: &Server) -> Result<Outcomes> {
        let printed = self.run(step, server).await?;
        serde_json::from_str(&printed).context(printed)
    }
}

/// The part of a general log that sets up the connection, followed by the statements of one action.
pub(crate) fn log_of(action: &str, log: &str) -> Result<String> {
    const MARKER: &str = "SET @action = ";

    let mut parts = log.split(MARKER);
    let setup = parts.next().unwrap_or_default();
    let own = parts
        .find(|it| it.starts_with(&format!("'{action}'")))
        .context("find the action in the log")?;
    Ok(format!("{setup}{MARKER}{}\n", own.rsplit_once('\n').unwrap_or_default().0))
}

/// Runs a script of `tests/applications`, and returns what it prints.
pub(crate) async fn output([interpreter, script]: [&str; 2], arguments: &[&str]) -> Result<String> {
    // The folder's `.python-version` applies only there.
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("applications");
    let mut command = Command::new(interpreter);
    command.arg(folder.join(script)).args(arguments).current_dir(&folder);

    let output = command.kill_on_drop(true).output().await?;
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    ensure!(output.status.success(), "{script} {arguments:?} failed: {stdout}{stderr}");
    Ok(stdout.trim().to_owned())
}
