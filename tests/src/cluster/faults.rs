//! Breaks the disk or a route of one master or worker while it runs.
//!
//! The processes preload `faults.c`, which reads each one's faults from a folder. This needs no
//! privilege and affects no other process. A fault outlives a restart of its process.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};

const LIBRARY: &str = "faults.so";
/// The library creates this folder when a call meets the disk's fault.
const DISK_HIT: &str = "disk-hit";
/// The same for a connection that meets the fault of a route.
const ROUTE_HIT: &str = "route-hit";

/// How the disk of a process behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disk {
    Healthy,
    /// Each `fsync` and `fdatasync` takes this much longer.
    Slow(Duration),
    /// Syncs do not return until the disk is changed again.
    Hanging,
    /// Syncs fail with `EIO`.
    Failing,
    /// No space is free, and writes that extend a file fail with `ENOSPC`.
    Full,
}

/// What happens to the connections of a process to one port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    Open,
    /// New connections are refused, and established ones are reset.
    Refused,
    /// Only new connections are refused, as by a new rule in a stateful firewall.
    RefusedNew,
    /// Packets vanish in both directions. The server does not learn that a connection was closed.
    Silent,
    /// Packets from the server vanish if they exceed 1,400 bytes, as behind a wrong MTU.
    LosesLargeReceived,
    /// The same for packets to the server.
    LosesLargeSent,
}

/// Controls the processes that were started with [`Faults::env`].
#[derive(Debug, Clone)]
pub struct Faults {
    folder: PathBuf,
}

impl Faults {
    /// Compiles the library into `folder`.
    ///
    /// # Errors
    /// The folder cannot be written, or `cc` fails.
    pub fn new(folder: &Path) -> Result<Self> {
        let folder = std::path::absolute(folder)?;
        fs::create_dir_all(&folder).context("create a folder for faults")?;
        fs::write(folder.join("faults.c"), include_str!("faults.c"))?;

        let compiled = Command::new("cc")
            .args(["-shared", "-fPIC", "-pthread", "-o", LIBRARY, "faults.c", "-ldl"])
            .current_dir(&folder)
            .output()
            .context("start cc")?;
        ensure!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));

        Ok(Self { folder })
    }

    /// The environment variables with which the process `node` must be started.
    ///
    /// # Errors
    /// Its folder cannot be created.
    pub fn env(&self, node: &str) -> Result<Vec<(String, String)>> {
        let own = self.folder.join(node);
        fs::create_dir_all(&own).context("create a folder for faults")?;

        Ok(vec![
            ("LD_PRELOAD".to_owned(), self.folder.join(LIBRARY).display().to_string()),
            ("DM_FAULTS".to_owned(), own.display().to_string()),
        ])
    }

    /// Changes the disk of `node`.
    ///
    /// # Errors
    /// No such process was started.
    pub fn set_disk(&self, node: &str, disk: Disk) -> Result<()> {
        let setting = match disk {
            Disk::Healthy => "healthy".to_owned(),
            Disk::Slow(delay) => delay.as_millis().to_string(),
            Disk::Hanging => "hanging".to_owned(),
            Disk::Failing => "failing".to_owned(),
            Disk::Full => "full".to_owned(),
        };

        if self.is_disk_hit(node) {
            fs::remove_dir(self.folder.join(node).join(DISK_HIT))?;
        }
        self.set(node, "disk", &setting)
    }

    /// Whether a system call of `node` has met the fault since [`Faults::set_disk`].
    pub fn is_disk_hit(&self, node: &str) -> bool {
        self.folder.join(node).join(DISK_HIT).exists()
    }

    /// Changes the route from `node` to `port` of every IPv4 address: at once for new connections,
    /// and within about 20 ms for established ones.
    ///
    /// # Errors
    /// No such process was started.
    pub fn set_route(&self, node: &str, port: u16, route: Route) -> Result<()> {
        let setting = match route {
            Route::Open => "open",
            Route::Refused => "refused",
            Route::RefusedNew => "refused-new",
            Route::Silent => "silent",
            Route::LosesLargeReceived => "large-received",
            Route::LosesLargeSent => "large-sent",
        };

        if self.is_route_hit(node) {
            fs::remove_dir(self.folder.join(node).join(ROUTE_HIT))?;
        }
        self.set(node, &format!("port-{port}"), setting)?;
        self.set(node, "routes-version", &rand::random::<u64>().to_string())
    }

    /// Whether a connection of `node` has met a fault since [`Faults::set_route`].
    pub fn is_route_hit(&self, node: &str) -> bool {
        self.folder.join(node).join(ROUTE_HIT).exists()
    }

    fn set(&self, node: &str, name: &str, setting: &str) -> Result<()> {
        let link = self.folder.join(node).join(name);
        let fresh = link.with_extension("new");

        symlink(setting, &fresh)
            .and_then(|()| fs::rename(&fresh, &link))
            .with_context(|| format!("set {name} of {node}"))
    }
}
