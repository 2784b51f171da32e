//! Creates a bundle, and reads it with the system's `tar`.

use std::process::Command;

use anyhow::{Result, ensure};
use dm_tests::cluster::Dmctl;
use tempfile::TempDir;

pub(super) struct Unpacked {
    folder: TempDir,
    /// The paths that dmctl has reported as missing.
    pub(super) missing: Vec<String>,
}

impl Unpacked {
    pub(super) async fn create(dmctl: &Dmctl, flags: &[&str]) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let output = format!("--output={}/bundle.tar.gz", folder.path().display());
        let answer = dmctl.ok(&[&["support-bundle", &output], flags].concat()).await?;
        let lines: Vec<String> = serde_json::from_value(answer["missing"].clone())?;
        println!("missing: {lines:#?}");

        let missing =
            lines.iter().filter_map(|line| Some(line.split_once(": ")?.0.to_owned())).collect();
        Ok(Self { folder, missing })
    }

    /// The contents of the files that match a wildcard pattern; there must be one.
    pub(super) fn read(&self, pattern: &str) -> Result<String> {
        let args = ["-xOf", "bundle.tar.gz", "--wildcards", &format!("dm-support-*/{pattern}")];
        let output = Command::new("tar").args(args).current_dir(&self.folder).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    pub(super) fn expect(&self, pattern: &str, expected: &str) -> Result<()> {
        let text = self.read(pattern)?;
        ensure!(text.contains(expected), "{pattern} lacks {expected}:\n{text}");
        Ok(())
    }

    /// All four files of a member, such as `masters/master1`.
    pub(super) fn expect_member(&self, path: &str) -> Result<()> {
        let name = path.rsplit('/').next().unwrap_or_default();
        self.expect(&format!("{path}/version.txt"), "Release Version: v")?;
        self.expect(&format!("{path}/metrics.txt"), "process_cpu_seconds_total")?;
        self.expect(&format!("{path}/settings.toml"), &format!("name = \"{name}\""))?;
        self.expect(&format!("{path}/log.txt"), &format!("[name={name}]"))
    }
}
