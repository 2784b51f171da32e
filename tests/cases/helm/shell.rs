//! Runs command lines in a temporary folder, with Helm and the Kubernetes programs on the path.

use std::{
    env,
    io::Write,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail, ensure};
use dm_tests::process::Process;
use tempfile::TempDir;

/// The folder of this test's files.
pub(crate) const CASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cases/helm");

pub(crate) struct Shell {
    folder: TempDir,
    env: Vec<(String, String)>,
}

impl Shell {
    /// Installs the programs if necessary.
    pub(crate) fn new() -> Result<Self> {
        let tools = output(
            Command::new("sh").arg(format!("{CASE}/../../servers/get.sh")).arg("kubernetes"),
            "",
        )?;
        let env = [
            ("PATH", format!("{}/root/bin:{}:/usr/sbin", tools.trim(), env::var("PATH")?)),
            ("KUBECONFIG", "kubeconfig".to_owned()),
            ("KUBECACHEDIR", "cache".to_owned()),
            ("CASE", CASE.to_owned()),
            ("CHART", format!("{CASE}/../../../deploy/helm/dm")),
        ];

        Ok(Self {
            folder: tempfile::tempdir()?,
            env: env.map(|(name, value)| (name.to_owned(), value)).to_vec(),
        })
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn run(&self, script: &str) -> Result<String> {
        output(
            Command::new("sh")
                .args(["-ec", script])
                .envs(self.env.clone())
                .current_dir(self.folder()),
            "",
        )
    }

    /// Succeeds if the script fails with `message`.
    pub(crate) fn fails(&self, script: &str, message: &str) -> Result<()> {
        match self.run(script) {
            Ok(_) => bail!("`{script}` has succeeded"),
            Err(error) if error.to_string().contains(message) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn spawn(&self, program: &str, args: &str) -> Result<Process> {
        Process::start(
            self.folder(),
            program,
            "/bin/sh",
            &["-c".to_owned(), format!("exec {program} {args}")],
            &self.env,
        )
    }
}

/// The standard output of a command that must succeed.
pub(crate) fn output(command: &mut Command, input: &str) -> Result<String> {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().context("open standard input")?.write_all(input.as_bytes())?;

    let output = child.wait_with_output()?;
    let stdout = String::from_utf8(output.stdout)?;
    let stderr = String::from_utf8(output.stderr)?;
    ensure!(
        output.status.success(),
        "{:?} failed: {stdout}{stderr}",
        command.get_args().collect::<Vec<_>>()
    );

    Ok(stdout)
}

/// Runs the current test again in new user, network, mount and PID namespaces, where it may use
/// fixed addresses and leaves no process behind. Returns false in that second run.
pub(crate) fn ran_in_namespaces(test: &str) -> Result<bool> {
    if env::var_os("DM_IN_NAMESPACES").is_some() {
        return Ok(false);
    }

    // Nothing can be downloaded inside.
    Shell::new()?.run("sh \"$CASE/../../servers/get.sh\" mariadb-10.11")?;
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    command.arg(env::current_exe()?).args(["--exact", test]).env("DM_IN_NAMESPACES", "1");
    let report = output(&mut command, "")?;
    ensure!(report.contains(" 1 passed"), "{report}");

    Ok(true)
}
