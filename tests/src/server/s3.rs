//! A temporary S3 server: SeaweedFS from conda-forge, with one bucket and one user.
//!
//! A test that uses it has `on_s3` in its name. `make test` runs none, because they need conda.

use std::{fs, process::Command, time::Duration};

use anyhow::{Context, Result};
use dm_config::storage::Address;
use dm_storage::{Bytes, Storage};
use serde_json::json;
use tempfile::TempDir;

use crate::{
    process::{Process, free_port},
    wait,
};

/// The secret access key in [`S3Server::url`]. No log or status may contain it.
pub const SECRET_KEY: &str = "s3+secret/of-the-tests";
/// The ID of [`SECRET_KEY`].
pub const ACCESS_KEY: &str = "dm-access-id";

/// A running server. Dropping it kills the server and deletes its files.
#[derive(Debug)]
pub struct S3Server {
    process: Process,
    port: u16,
    _folder: TempDir,
    /// SeaweedFS always creates these in /tmp.
    sockets: Vec<String>,
}

impl S3Server {
    /// Installs SeaweedFS if necessary, starts it, and waits until it accepts writes.
    ///
    /// # Errors
    /// It cannot be installed or does not start.
    pub async fn start() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let credentials = [json!({"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY})];
        let users = json!({
            "identities": [{"name": "dm", "credentials": credentials, "actions": ["Admin"]}],
        });
        fs::write(folder.path().join("s3.json"), users.to_string())?;

        let port = free_port()?;
        let fixed = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false \
                     -master.peers=none -master.volumeSizeLimitMB=1024 -volume.max=32 \
                     -volume.minFreeSpace=0 -filer.localSocket=filer.sock -s3 -s3.config=s3.json \
                     -s3.localSocket=s3.sock -s3.port.iceberg=0";

        let mut args: Vec<String> = fixed.split(' ').map(str::to_owned).collect();
        let mut sockets = Vec::new();
        for part in ["master", "volume", "filer", "s3"] {
            args.push(format!("-{part}.port={}", if part == "s3" { port } else { free_port()? }));
            let grpc_port = free_port()?;
            args.push(format!("-{part}.port.grpc={grpc_port}"));
            sockets.push(format!("/tmp/seaweedfs-{part}-grpc-{grpc_port}.sock"));
        }

        let process = Process::start(folder.path(), "seaweedfs", &program()?, &args, &[])?;
        let server = Self { process, port, _folder: folder, sockets };

        // The first write of an administrator creates the bucket.
        let storage =
            &Storage::open(&Address::parse(&format!("{}&timeout=1s", server.url("ready")))?)?;
        let write =
            || async move { Ok(Some(storage.put("probe", Bytes::from_static(b"1")).await?)) };
        wait::until("the S3 server", Duration::from_secs(180), write)
            .await
            .with_context(|| server.process.log_tail(30))?;

        Ok(server)
    }

    /// The port of the S3 API on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The URL of a prefix in the bucket `dumps`, with endpoint and credentials.
    pub fn url(&self, prefix: &str) -> String {
        self.url_through(self.port, prefix)
    }

    /// As [`Self::url`], through a proxy on `port`.
    pub fn url_through(&self, port: u16, prefix: &str) -> String {
        format!(
            "s3://dumps/{prefix}?endpoint=http://127.0.0.1:{port}&access-key={ACCESS_KEY}&\
             secret-access-key={SECRET_KEY}"
        )
    }

    /// A client for a prefix.
    ///
    /// # Errors
    /// The prefix is invalid.
    pub fn storage(&self, prefix: &str) -> Result<Storage> {
        Ok(Storage::open(&Address::parse(&self.url(prefix))?)?)
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        for socket in &self.sockets {
            let _absent = fs::remove_file(socket);
        }
    }
}

fn program() -> Result<String> {
    let output = Command::new("sh")
        .args([concat!(env!("CARGO_MANIFEST_DIR"), "/servers/get.sh"), "seaweedfs"])
        .output()?;
    anyhow::ensure!(
        output.status.success(),
        "cannot get SeaweedFS: {}",
        String::from_utf8_lossy(&output.stderr)
    );

    Ok(format!("{}/root/bin/weed", String::from_utf8(output.stdout)?.trim()))
}
