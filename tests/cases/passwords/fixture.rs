//! Two servers, and a directory that is updated in the same way as a Kubernetes Secret volume.

use std::{fs, os::unix::fs::symlink, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{Pair, ServerKind, cluster::Dmctl, wait};
use tempfile::TempDir;

pub(crate) const LIMIT: Duration = Duration::from_secs(120);
/// Part of every password in these tests.
const SECRET: &str = "s3cret";

pub(crate) struct Shop {
    pub(crate) pair: Pair,
    pub(crate) folder: TempDir,
    pub(crate) volume: TempDir,
}

impl Shop {
    /// The account `app` of both servers has `password`, which is also in the file.
    pub(crate) async fn start(password: &str) -> Result<Self> {
        let pair = Pair::start(ServerKind::MariaDb, ServerKind::MariaDb, true).await?;
        pair.on_source(&["CREATE DATABASE shop", "CREATE TABLE shop.log AS SELECT 1 AS n"]).await?;

        let shop = Self { pair, folder: tempfile::tempdir()?, volume: tempfile::tempdir()? };
        symlink("..data/password", shop.password_file())?;
        shop.rotate_file(password)?;
        shop.rotate_accounts(password).await?;

        Ok(shop)
    }

    pub(crate) fn password_file(&self) -> String {
        self.volume.path().join("password").display().to_string()
    }

    pub(crate) fn rotate_file(&self, password: &str) -> Result<()> {
        let volume = self.volume.path();
        let version = format!("..{}", rand::random::<u64>());
        fs::create_dir(volume.join(&version))?;
        fs::write(volume.join(&version).join("password"), format!("{password}\n"))?;
        symlink(version, volume.join("..data_tmp"))?;
        Ok(fs::rename(volume.join("..data_tmp"), volume.join("..data"))?)
    }

    /// Also kills the account's connections.
    pub(crate) async fn rotate_accounts(&self, password: &str) -> Result<()> {
        let grant = format!("GRANT ALL ON *.* TO app IDENTIFIED BY '{password}'");
        for server in [&self.pair.source, &self.pair.target] {
            server.execute_as_root(&["SET sql_log_bin = 0", &grant, "KILL USER app"]).await?;
        }
        Ok(())
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.folder.path().join(name);
        fs::write(&path, text)?;
        Ok(path.display().to_string())
    }

    /// The table has no key, so a repeated change would show.
    pub(crate) async fn replicates(&self) -> Result<()> {
        self.pair.on_source(&["INSERT INTO shop.log VALUES (2)"]).await?;
        wait::until("equal rows", LIMIT, || async { self.pair.same(&["shop"]).await.map(Some) })
            .await
    }

    /// Whether any file in the folder contains `text`: stores, logs, backups and exports.
    pub(crate) fn has_stored(&self, text: &str) -> Result<bool> {
        Ok(std::process::Command::new("grep")
            .args(["-rqF", text])
            .arg(self.folder.path())
            .status()?
            .success())
    }

    pub(crate) fn has_no_password_stored(&self) -> Result<()> {
        ensure!(self.has_stored("password-file")? && !self.has_stored(SECRET)?);
        Ok(())
    }
}

/// Repeats the command until it prints `expected`.
pub(crate) async fn prints(dmctl: &Dmctl, args: &[&str], expected: &str) -> Result<()> {
    wait::until(expected, LIMIT, || async {
        let output = dmctl.run(args).await?;
        ensure!(output.stdout.contains(expected), "{output:?}");
        Ok(Some(()))
    })
    .await
}

/// Does not require the worker to have reported yet, which can take long on a busy machine.
pub(crate) async fn start_task(dmctl: &Dmctl, file: &str) -> Result<()> {
    let answer = dmctl.json(&["start-task", file]).await?;
    ensure!(answer["result"] == true, "{answer}");
    Ok(())
}
