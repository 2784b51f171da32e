//! One master and its workers, from any folder of programs. It uses only flags that the original DM has too.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};

use super::dmctl::run_program;
use crate::{
    process::{Process, free_port},
    wait,
};

const START_LIMIT: Duration = Duration::from_secs(120);

/// The folder with the original DM's programs, which `REAL_DM` names.
///
/// # Errors
/// The variable is not set, or a program is missing.
pub fn real_dm() -> Result<PathBuf> {
    let fix = "set REAL_DM to the folder with dm-master, dm-worker and dmctl of the original DM";
    let folder = std::path::absolute(std::env::var_os("REAL_DM").context(fix)?).context(fix)?;
    for program in ["dm-master", "dm-worker", "dmctl"] {
        ensure!(folder.join(program).is_file(), "{} has no {program}: {fix}", folder.display());
    }
    Ok(folder)
}

/// A running cluster with default settings. Dropping it kills its processes.
#[derive(Debug)]
pub struct MinimalCluster {
    /// The workers, in the order of their start.
    pub workers: Vec<Process>,
    master: Option<Process>,
    master_addr: String,
    programs: PathBuf,
    folder: PathBuf,
}

impl MinimalCluster {
    /// Starts a master and a worker from the absolute path `programs`, with their data and logs in `folder`.
    ///
    /// # Errors
    /// One of them does not come up.
    pub async fn start(programs: &Path, folder: &Path) -> Result<Self> {
        let master_addr = format!("127.0.0.1:{}", free_port()?);
        let args = [format!("--master-addr={master_addr}"), format!("--peer-urls=http://127.0.0.1:{}", free_port()?)];
        let (programs, folder) = (programs.to_owned(), folder.to_owned());
        let mut cluster = Self { workers: Vec::new(), master: None, master_addr, programs, folder };
        cluster.master = Some(cluster.start_member("dm-master", "minimal-master", &args).await?);
        cluster.add_worker().await?;
        Ok(cluster)
    }

    /// Starts another worker and waits until the master lists it.
    ///
    /// # Errors
    /// It does not come up.
    pub async fn add_worker(&mut self) -> Result<()> {
        let args = [format!("--join={}", self.master_addr), format!("--worker-addr=127.0.0.1:{}", free_port()?)];
        let worker = self.start_member("dm-worker", &format!("minimal-worker{}", self.workers.len()), &args).await?;
        self.workers.push(worker);
        Ok(())
    }

    /// Runs the cluster's own dmctl and returns its output.
    ///
    /// # Errors
    /// The command fails, or is refused for a source.
    pub async fn ok(&self, args: &[&str]) -> Result<String> {
        let addr = format!("--master-addr={}", self.master_addr);
        let out = run_program(&self.path("dmctl"), &[&[addr.as_str()], args].concat(), "", &self.folder).await?;
        let is_ok = out.code == Some(0) && !out.stdout.contains("\"result\": false");
        ensure!(is_ok, "dmctl {args:?} failed: {}{}", out.stdout, out.stderr);
        Ok(out.stdout)
    }

    async fn start_member(&self, program: &str, name: &str, args: &[String]) -> Result<Process> {
        let args = [args, &[format!("--name={name}")]].concat();
        let process = Process::start(&self.folder, name, &self.path(program), &args, &[])?;
        let listed = wait::until_every(Duration::from_millis(250), name, START_LIMIT, || async {
            let members = self.ok(&["list-member"]).await?;
            Ok((members.contains(name) && !members.contains("\"offline\"")).then_some(()))
        });
        listed.await.with_context(|| process.log_tail(20))?;
        Ok(process)
    }

    fn path(&self, program: &str) -> String {
        self.programs.join(program).display().to_string()
    }
}
