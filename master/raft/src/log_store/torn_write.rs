//! Removes what a crash has left of the last write from RocksDB's newest write-ahead log (WAL),
//! before RocksDB reads it. `wal` decides what a torn write is. Any other damage is refused, and
//! the file stays as it is.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, fcntl},
    libc,
};

use super::wal::{self, Tail};
use crate::error::Error;

/// `directory` is that of the database, and need not exist. A database that another process has
/// open is left alone.
pub(super) fn remove(directory: &Path) -> Result<(), Error> {
    let failed = |source| Error::Directory { path: directory.to_owned(), source };
    if !directory.exists() {
        return Ok(());
    }

    // Closing the file releases all locks that this process has on it, so it is opened only if
    // there is something to remove.
    let mut lock = None;
    while let Some(path) = newest_wal(directory).map_err(failed)? {
        let bytes = fs::read(&path).map_err(failed)?;
        let offset = match wal::inspect(&bytes) {
            Tail::Intact | Tail::Foreign => break,
            Tail::Damaged { offset } => return Err(Error::DamagedWal { path, offset }),
            Tail::Torn { offset } => offset,
        };

        if lock.is_some() {
            truncate(&path, offset).map_err(failed)?;
            tracing::warn!(
                file = %path.display(),
                offset,
                size_bytes = bytes.len() - offset,
                "removed a write that a crash has interrupted"
            );
            break;
        }

        // A write of a running master looks torn too, so the file is read again under the lock.
        let Some(file) = try_lock(directory).map_err(failed)? else { break };
        lock = Some(file);
    }

    Ok(())
}

fn newest_wal(directory: &Path) -> io::Result<Option<PathBuf>> {
    let mut newest = None;
    for item in fs::read_dir(directory)? {
        let item = item?;
        let name = item.file_name();
        let number = name.to_str().and_then(|it| it.strip_suffix(".log")?.parse::<u64>().ok());
        newest = newest.max(number.map(|number| (number, item.path())));
    }

    Ok(newest.map(|(_, path)| path))
}

/// Takes RocksDB's lock (`LockOrUnlock` in `env/fs_posix.cc`). `None` if another process has it.
fn try_lock(directory: &Path) -> io::Result<Option<File>> {
    let file = File::options().append(true).create(true).open(directory.join("LOCK"))?;
    let whole_file = libc::flock {
        l_type: libc::F_WRLCK as libc::c_short,
        l_whence: libc::SEEK_SET as libc::c_short,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };

    match fcntl(&file, FcntlArg::F_SETLK(&whole_file)) {
        Ok(_) => Ok(Some(file)),
        Err(Errno::EAGAIN | Errno::EACCES) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

fn truncate(path: &Path, size_bytes: usize) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(size_bytes as u64)?;
    file.sync_all()
}
