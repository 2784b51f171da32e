//! Takes a server back in time, as a snapshot of its disk does.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tokio::process::Command;

use super::Server;

/// A copy of a server's data folder.
#[derive(Debug)]
pub struct Snapshot(TempDir);

impl Snapshot {
    /// Freezes the running server while it copies the folder. Its connections stay open.
    ///
    /// # Errors
    /// The server does not run, or the copy fails.
    pub async fn take(server: &Server) -> Result<Self> {
        let snapshot = Self(tempfile::Builder::new().prefix("dm-snapshot-").tempdir()?);

        server.freeze()?;
        let copied = copy(&server.dir().join("data"), &snapshot.data()).await;
        server.thaw()?;

        copied.map(|()| snapshot)
    }

    /// The data folder, for [`Server::start_from`].
    pub fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }

    /// Kills the server, and starts it on the same port with the data of the snapshot.
    ///
    /// # Errors
    /// The copy fails, or the server does not start.
    pub async fn revert(&self, server: &mut Server) -> Result<()> {
        server.kill();

        let data = server.dir().join("data");
        std::fs::remove_dir_all(&data)?;
        copy(&self.data(), &data).await?;

        server.start_again().await
    }
}

async fn copy(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status().await?;
    ensure!(status.success(), "cannot copy {}", from.display());
    Ok(())
}
