//! Changes the wall clocks of single processes. libfaketime reads the offset of each process from a
//! file.
//!
//! The monotonic clock stays correct, as on a machine whose time is changed. Processes read their
//! file about once a second. If the library is not installed, a plan that changes clocks is
//! refused.

use std::{collections::BTreeSet, fs, path::PathBuf, sync::Arc};

use anyhow::{Context, Result};
use parking_lot::Mutex;

#[derive(Debug, Clone)]
pub struct Clocks {
    library: PathBuf,
    folder: PathBuf,
    /// The ids of processes whose clock was changed at least once.
    jumped: Arc<Mutex<BTreeSet<u32>>>,
}

impl Clocks {
    /// The clocks of processes whose files are in `folder`.
    ///
    /// # Errors
    /// libfaketime is not installed, or the folder cannot be created.
    pub fn new(folder: PathBuf) -> Result<Self> {
        let roots = [dm_tests::tool::cache()?.join("tools/faketime"), PathBuf::from("/")];
        let folders = ["lib/x86_64-linux-gnu", "lib/aarch64-linux-gnu", "lib64", "lib"];
        let library = roots
            .iter()
            .flat_map(|root| folders.map(|lib| root.join("usr").join(lib)))
            .map(|lib| lib.join("faketime/libfaketimeMT.so.1"))
            .find(|path| path.exists())
            .context("libfaketime is missing: run `make setup`")?;

        fs::create_dir_all(&folder).context("make a folder for clocks")?;
        Ok(Self { library, folder, jumped: Arc::default() })
    }

    fn file(&self, node: &str) -> PathBuf {
        self.folder.join(node)
    }

    /// The environment variables that make a process read its clock file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn env(&self, node: &str) -> Result<Vec<(String, String)>> {
        if !self.file(node).exists() {
            self.set(node, 0)?;
        }
        Ok(vec![
            ("LD_PRELOAD".to_owned(), self.library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE".to_owned(), self.file(node).display().to_string()),
            ("FAKETIME_CACHE_DURATION".to_owned(), "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC".to_owned(), "1".to_owned()),
        ])
    }

    /// Remembers that the clock of this process was changed.
    pub fn note_jump(&self, pid: u32) {
        self.jumped.lock().insert(pid);
    }

    /// Whether the clock of this process was ever changed.
    pub fn has_jumped(&self, pid: u32) -> bool {
        self.jumped.lock().contains(&pid)
    }

    /// Sets a clock to the true time plus this number of seconds.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn set(&self, node: &str, offset_s: i64) -> Result<()> {
        // The file is renamed, so that a reader never sees an incomplete one.
        let fresh = self.folder.join(format!("{node}.new"));
        fs::write(&fresh, format!("{offset_s:+}\n")).context("write a clock")?;
        fs::rename(&fresh, self.file(node)).context("put a clock in its place")
    }
}
