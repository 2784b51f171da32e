//! The installed programs, without the build cache and without flags.

use anyhow::{Context, Result, ensure};
use dm_tests::process::binary;
use tokio::{process::Command, time::timeout};

use crate::migrate::fixture::LIMIT;

/// Runs in namespaces of its own, which free the default ports and end the processes.
const SCRIPT: &str = r#"
    "$1" "$2" prefix
    PATH=$PWD/prefix/bin:$PATH:/usr/sbin
    ip link set lo up
    mount -t tmpfs empty "${DM_CACHE:-$HOME/.cache/dm}"
    for program in dmctl dm-master dm-worker dm-proxy; do $program --version; done
    dmctl list-member 2>&1 | grep 'no dm-master answers at 127.0.0.1:8261'
    dm-master >master.log 2>&1 &
    dm-worker >worker.log 2>&1 &
    until dmctl list-member --worker | grep 127.0.0.1:8262; do sleep 0.2; done
"#;

#[tokio::test]
async fn installed_programs_form_a_cluster_without_flags() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let dmctl = binary("dmctl")?;
    let run = Command::new("unshare")
        .args([
            "--map-root-user",
            "--net",
            "--mount",
            "--pid",
            "--kill-child",
            "sh",
            "-ec",
            SCRIPT,
            "sh",
        ])
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/install.sh"))
        .arg(dmctl.parent().context("the build folder")?)
        .env_remove("DM_MASTER_ADDR")
        .env("XDG_STATE_HOME", folder.path())
        .current_dir(folder.path())
        .kill_on_drop(true)
        .output();

    let output = timeout(LIMIT, run).await??;
    let commit =
        option_env!("DM_GIT_COMMIT").filter(|commit| !commit.is_empty()).unwrap_or("unknown");
    let n_versions = String::from_utf8_lossy(&output.stdout)
        .matches(&format!("Git Commit Hash: {commit}\n"))
        .count();
    ensure!(output.status.success() && n_versions == 4, "{output:?}");

    Ok(())
}
