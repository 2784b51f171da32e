//! The token of a running `dmctl migrate`, in a private file where the same user's other dmctl
//! commands find it.
//!
//! Each run has a new token, so a file that is left behind grants nothing.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use dm_runtime::token::file::{self, Found};

/// A token file, which is removed on drop.
pub(crate) struct TokenFile(PathBuf);

impl TokenFile {
    /// As [`write()`].
    pub(crate) fn create(path: PathBuf, token: &str) -> io::Result<Self> {
        write(&path, token)?;
        Ok(Self(path))
    }
}

impl Drop for TokenFile {
    fn drop(&mut self) {
        let _absent = fs::remove_file(&self.0);
    }
}

/// Writes a file that only this user can read.
pub(crate) fn write(path: &Path, token: &str) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path.parent().unwrap_or(Path::new(".")))?;

    // An existing file would keep its permissions, and might be a symbolic link.
    let _absent = fs::remove_file(path);
    writeln!(File::options().write(true).create_new(true).mode(0o600).open(path)?, "{token}")
}

/// The token of this user's migration at `addrs`.
pub(crate) fn find(addrs: &[String]) -> Option<Found> {
    file::for_own_masters(&file::of_migration(loopback_port(addrs)?)?, addrs)
}

/// The file into which the migration at `addrs` writes the path of its proxy's password file, if
/// the proxy needs passwords. `dmctl prepare` needs this pointer, because only the migration knows
/// its state directory.
pub(crate) fn password_pointer(addrs: &[String]) -> Option<PathBuf> {
    Some(file::of_migration(loopback_port(addrs)?)?.with_extension("password-file"))
}

fn loopback_port(addrs: &[String]) -> Option<u16> {
    let [addr] = addrs else { return None };
    let (host, port) = addr.trim_start_matches("http://").rsplit_once(':')?;
    if ["127.0.0.1", "localhost"].contains(&host) { port.parse().ok() } else { None }
}
