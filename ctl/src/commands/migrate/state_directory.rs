//! The directory in which the local cluster of a migration keeps its state and its logs.
//!
//! One `dmctl migrate` at a time holds its lock. The kernel releases the lock, so nothing is stale
//! after a crash or a reboot. A directory of another task or of a newer format is refused, and
//! stays unchanged.

use std::{
    fs::{self, DirBuilder, File, TryLockError},
    io::{self, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use anyhow::{Result, bail};
use dm_migration::{
    code::{LOCAL_CLUSTER, STATE_IN_USE, refusal},
    state_format,
};

/// Holds the name of the task that the directory belongs to.
const OWNER_FILE: &str = "task-name";
/// Holds [`state_format::VERSION`].
const FORMAT_FILE: &str = "format-version";

pub(super) struct StateDirectory {
    path: PathBuf,
    task: String,
    _lock: File,
}

impl StateDirectory {
    /// Creates the directory if it is missing, and locks it for `task`.
    pub(super) fn lock(path: PathBuf, task: &str) -> Result<Self> {
        let shown = path.display().to_string();
        let unusable = |error: io::Error| {
            refusal(LOCAL_CLUSTER, format!("cannot use {shown}: {error}"))
                .with_workaround("Choose another --state-dir.")
        };
        DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(unusable)?;

        let lock =
            File::options().create(true).append(true).open(path.join("lock")).map_err(unusable)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                refusal(STATE_IN_USE, format!("another dmctl migrate is running in {shown}"))
            }
            TryLockError::Error(error) => unusable(error),
        })?;

        let format_file = path.join(FORMAT_FILE);
        let format = read_if_present(&format_file).map_err(unusable)?;
        state_format::check(&format_file.display().to_string(), format.as_deref())?;

        let owner = read_if_present(&path.join(OWNER_FILE)).map_err(unusable)?;
        if let Some(owner) = owner.filter(|owner| !owner.is_empty() && owner != task) {
            bail!(refusal(STATE_IN_USE, format!("{shown} belongs to task {owner}")));
        }

        Ok(Self { path, task: task.to_owned(), _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn task(&self) -> &str {
        &self.task
    }

    /// Whether [`Self::claim`] was called for this directory, in this run or an earlier one.
    pub(super) fn is_claimed(&self) -> bool {
        self.path.join(OWNER_FILE).exists()
    }

    /// Records the format and the task. It must precede the start of a master.
    pub(super) fn claim(&self) -> io::Result<()> {
        self.replace(FORMAT_FILE, &format!("{}\n", state_format::VERSION))?;
        self.replace(OWNER_FILE, &self.task)
    }

    /// After a crash, the file has either its former text or the new one.
    fn replace(&self, name: &str, text: &str) -> io::Result<()> {
        let path = self.path.join(name);
        let draft = path.with_extension("new");

        let mut file = File::create(&draft)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;

        fs::rename(draft, path)
    }
}

fn read_if_present(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
