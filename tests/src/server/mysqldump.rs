//! Runs the mysqldump or mariadb-dump that belongs to a server, and its command-line client.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use tokio::process::Command;

use super::{Server, ServerKind, Version};

/// Writes a consistent dump to `file`. `args` name the databases.
///
/// # Errors
/// The tool is missing or fails.
pub async fn run(server: &Server, file: &Path, args: &[&str]) -> Result<()> {
    let program = match server.kind() {
        ServerKind::MariaDb => PathBuf::from("mariadb-dump"),
        ServerKind::MySql => mysql_program(server, "mysqldump")?,
    };
    let mut command = Command::new(program);
    command.args(["--no-defaults", "-h127.0.0.1", "-udm", "-pdm", "--single-transaction"]);
    command.arg(format!("-P{}", server.port())).arg("--result-file").arg(file).args(args);

    let output = command.output().await?;
    ensure!(output.status.success(), "mysqldump: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Executes `file` with the command-line client, in a session with utf8mb4 and UTC. `args` may name
/// a database.
///
/// # Errors
/// The client is missing, or a statement fails.
pub async fn restore(server: &Server, file: &Path, args: &[&str]) -> Result<()> {
    let program = match server.kind() {
        ServerKind::MariaDb => PathBuf::from("mariadb"),
        ServerKind::MySql => mysql_program(server, "mysql")?,
    };

    let mut command = Command::new(program);
    command.args([
        "--no-defaults",
        "-h127.0.0.1",
        "-udm",
        "-pdm",
        "--default-character-set=utf8mb4",
    ]);
    command
        .arg("--init-command=SET time_zone = '+00:00', sql_mode = ''")
        .arg(format!("-P{}", server.port()));

    let output = command.args(args).stdin(std::fs::File::open(file)?).output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "mysql < {}: {}",
        file.display(),
        errors.lines().last().unwrap_or_default()
    );

    Ok(())
}

/// TiDB has no clients of its own.
fn mysql_program(server: &Server, name: &str) -> Result<PathBuf> {
    let binlog_tool = match server.version() {
        Version::TIDB => Version::MYSQL_8_4.get()?.binlog(),
        _ => server.binlog_tool().to_owned(),
    };
    Ok(binlog_tool.with_file_name("root/bin").join(name))
}
