//! Gives a test a network and a process table of its own, where it may use fixed ports and
//! addresses, and leaves no process behind.

use std::env;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

/// An address of the test's network that DM takes for another host.
pub const OTHER_HOST: &str = "192.0.2.1";

const IS_INSIDE: &str = "DM_IN_NAMESPACES";

/// Runs the current test again in new namespaces, and `test` there.
///
/// # Errors
/// The namespaces cannot be created, or the test fails.
pub async fn isolated(test: impl AsyncFnOnce() -> Result<()>) -> Result<()> {
    if env::var_os(IS_INSIDE).is_some() {
        return test().await;
    }

    let name = std::thread::current().name().context("find the name of the test")?.to_owned();
    let script = format!(
        r#"PATH=$PATH:/usr/sbin; ip link set lo up; ip address add {OTHER_HOST} dev lo; "$@""#
    );
    let output = Command::new("unshare")
        .args(["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"])
        .args(["sh", "-ec", &script, "sh"])
        .arg(env::current_exe()?)
        .args(["--exact", &name, "--nocapture", "--color=never"])
        .env(IS_INSIDE, "1")
        .output()
        .await?;

    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{text}");
    ensure!(
        output.status.success() && text.contains(" 1 passed"),
        "{name} failed in its namespace"
    );

    Ok(())
}
