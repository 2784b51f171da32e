//! The servers of the test kit have the versions that they should have.

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerOptions, Version};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_version_starts_and_prints_its_binlog() -> Result<()> {
    for version in Version::ALL {
        let server = Server::start(version, ServerOptions::default()).await?;
        let said = server.text("SELECT VERSION()").await?;
        ensure!(said.starts_with(version.number), "{version} says it is {said}");

        server.execute(&["CREATE DATABASE app", "CREATE TABLE app.t (id INT PRIMARY KEY)"]).await?;
        server.execute(&["INSERT INTO app.t VALUES (7)"]).await?;

        let log = std::process::Command::new(server.binlog_tool())
            .args(["-vv", "--base64-output=decode-rows"])
            .arg(server.dir().join("data/mysql-bin.000001"))
            .output()?;

        let others =
            std::fs::read_dir(server.dir().join("data"))?.flatten().map(|file| file.file_name());
        let text = String::from_utf8_lossy(&log.stdout);
        ensure!(
            text.contains("@1=7"),
            "{version}: {:?}\n{}",
            others.collect::<Vec<_>>(),
            String::from_utf8_lossy(&log.stderr)
        );
    }

    Ok(())
}
