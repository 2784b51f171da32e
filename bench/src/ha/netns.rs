//! Our own network namespace, with a packet filter that distinguishes the workers by their groups.
//!
//! Nothing outside of it is changed; the namespace ends with its last process.

use std::{io::Write as _, os::unix::process::CommandExt, process::Command};

use anyhow::{Context, Result, ensure};

const INSIDE: &str = "DM_BENCH_HA_INSIDE";
/// The group of the first worker's process; the others follow.
pub const FIRST_GID: u32 = 70_001;

/// Starts this program again inside a namespace, in place of this process. Does nothing when it is
/// inside.
///
/// # Errors
/// It is not allowed: only root may.
pub fn enter() -> Result<()> {
    if std::env::var_os(INSIDE).is_some() {
        return run("ip", &["link", "set", "lo", "up"], "");
    }

    let own = std::env::current_exe().context("find own binary")?;
    let error = Command::new("unshare")
        .arg("--net")
        .arg("--")
        .arg(own)
        .args(std::env::args_os().skip(1))
        .env(INSIDE, "1")
        .exec();

    Err(error).context("make a network namespace (only root may)")
}

/// Marks all connections of workers to masters, so that both directions of them can be dropped
/// later.
///
/// # Errors
/// The packet filter is not there.
pub fn watch_workers(n_workers: u32, master_ports: &[u16]) -> Result<()> {
    let ports = master_ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
    let rules: String = (0..n_workers)
        .map(|at| FIRST_GID + at)
        .map(|gid| format!("meta skgid {gid} tcp dport {{ {ports} }} ct mark set {gid};\n"))
        .collect();

    run(
        "nft",
        &["-f", "-"],
        &format!(
            "table inet dm {{\n chain marks {{ type filter hook output priority -10;\n{rules} }}\n \
             chain cuts {{ type filter hook output priority 0; }}\n}}\n"
        ),
    )
}

/// No packet passes between a worker and masters any more.
///
/// # Errors
/// The packet filter refuses.
pub fn cut(worker_at: u32, worker_port: u16) -> Result<()> {
    let mark = FIRST_GID + worker_at;
    run(
        "nft",
        &["-f", "-"],
        &format!(
            "add rule inet dm cuts ct mark {mark} drop\n\
             add rule inet dm cuts tcp dport {worker_port} drop\n\
             add rule inet dm cuts tcp sport {worker_port} drop\n"
        ),
    )
}

/// Applies an nftables statement, such as `drop`, to the packets that are sent to these ports.
///
/// # Errors
/// The packet filter refuses.
pub fn filter(ports: &[u16], statement: &str) -> Result<()> {
    let rules: String = ports
        .iter()
        .map(|port| format!("add rule inet dm cuts tcp dport {port} {statement}\n"))
        .collect();
    run("nft", &["-f", "-"], &rules)
}

/// Everything passes again.
///
/// # Errors
/// The packet filter refuses.
pub fn heal() -> Result<()> {
    run("nft", &["flush", "chain", "inet", "dm", "cuts"], "")
}

fn run(program: &str, args: &[&str], input: &str) -> Result<()> {
    let mut child = Command::new(program)
        .args(args)
        .stdin(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .with_context(|| format!("start {program}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(input.as_bytes()).with_context(|| format!("speak with {program}"))?;
    }

    let output = child.wait_with_output().with_context(|| format!("wait for {program}"))?;
    ensure!(
        output.status.success(),
        "{program} {args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );

    Ok(())
}
