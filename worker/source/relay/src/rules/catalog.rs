//! Which files the relay log has, and which of them holds a binlog position.
//!
//! A new subdirectory begins after a failover of the source, and when the source no longer has the
//! end of the last one, or has changed the base name of its files.
//!
//! Files can be ordered by their numbers only if they have the same base name; otherwise `try_cmp`
//! returns `None`. `start_of` is the position of a file's first event. `meta.stored` is the
//! location up to which a subdirectory is durable.

use std::time::SystemTime;

use dm_model::{BinlogPosition, GtidSet, Location};

use super::layout::{Meta, start_of};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) name: String,
    /// The offset up to which it may be read.
    pub(crate) end: u64,
    pub(crate) modified: SystemTime,
}

#[derive(Debug, Clone)]
pub(crate) struct Subdir {
    pub(crate) name: String,
    pub(crate) meta: Meta,
    /// Oldest first.
    pub(crate) files: Vec<File>,
    /// After the last complete transaction, which may still be in memory.
    pub(crate) end: Location,
}

impl Subdir {
    pub(crate) fn path(&self, file: &str) -> String {
        format!("{}/{file}", self.name)
    }

    pub(crate) fn file(&self, name: &str) -> Option<&File> {
        self.files.iter().rfind(|file| file.name == name)
    }

    /// The files whose header is in the store.
    pub(crate) fn stored_files(&self) -> &[File] {
        let is_stored = |it: &File| !start_of(&it.name).has_reached(&self.meta.stored.position);
        &self.files[..self.files.partition_point(is_stored)]
    }

    /// Whether all of `gtids` are in this subdirectory or before it. GTIDs that the server had
    /// purged when the subdirectory began are left out, because MySQL's file headers may lack them
    /// (MySQL manual, "GTID Life Cycle").
    pub(crate) fn reaches(&self, gtids: &GtidSet) -> bool {
        self.end
            .gtid
            .as_ref()
            .is_some_and(|end| end.contains_set(&gtids.to_position().minus(&self.meta.purged)))
    }

    /// Whether a transaction up to the end of this subdirectory is missing in `gtids`.
    pub(crate) fn has_more_than(&self, gtids: &GtidSet) -> bool {
        self.end.gtid.as_ref().is_some_and(|end| !gtids.contains_set(&end.to_position()))
    }

    /// Notes that `file` has grown to `end`.
    pub(crate) fn extend(&mut self, file: &str, end: u64, now: SystemTime) {
        match self.files.last_mut().filter(|last| last.name == file) {
            Some(last) => (last.end, last.modified) = (end, now),
            None => self.files.push(File { name: file.to_owned(), end, modified: now }),
        }
    }

    /// Whether the last file rotates to one with another base name, which belongs in the next
    /// subdirectory.
    pub(crate) fn ends_with_rename(&self) -> bool {
        self.files
            .last()
            .is_some_and(|last| start_of(&last.name).try_cmp(&self.end.position).is_none())
    }

    /// Whether the subdirectory's first file is `file` or an earlier one.
    fn begins_by(&self, file: &str) -> bool {
        start_of(file).has_reached(&start_of(
            self.files.first().map_or(&self.end.position.file, |first| &first.name),
        ))
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Catalog {
    /// Oldest first. The writer appends to the last.
    pub(crate) subdirs: Vec<Subdir>,
}

impl Catalog {
    /// The subdirectories since the last reset of the source's binlog.
    pub(crate) fn readable(&self) -> &[Subdir] {
        &self.subdirs[self.subdirs.iter().rposition(|it| it.meta.follows_reset).unwrap_or(0)..]
    }

    /// Whether the subdirectory with this name is from before a reset.
    pub(crate) fn precedes_reset(&self, name: &str) -> bool {
        self.subdirs.iter().skip_while(|it| it.name != name).skip(1).any(|it| it.meta.follows_reset)
    }

    /// The readable subdirectories before and since the failover to `server`.
    pub(crate) fn split_at_failover(&self, server: &str) -> (&[Subdir], &[Subdir]) {
        let all = self.readable();
        all.split_at(all.iter().rposition(|it| it.meta.server != server).map_or(0, |idx| idx + 1))
    }

    /// Finds a file of `server`. A later subdirectory supersedes the earlier ones' files from its
    /// own first file on: a crash of the source may have truncated them.
    pub(crate) fn find(&self, server: &str, file: &str) -> Option<(&Subdir, &File)> {
        let subdir =
            self.readable().iter().rfind(|it| it.meta.server == server && it.begins_by(file))?;
        Some((subdir, subdir.file(file)?))
    }

    pub(crate) fn has(&self, server: &str, at: &BinlogPosition) -> bool {
        self.find(server, &at.file).is_some_and(|(_, file)| at.offset <= file.end)
    }

    /// All files, oldest first.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&Subdir, &File)> {
        self.subdirs.iter().flat_map(|subdir| subdir.files.iter().map(move |file| (subdir, file)))
    }

    /// How many of [`files`](Self::files) precede the first that a reader at `file` will need. An
    /// empty `server` is unknown, and matches all.
    pub(crate) fn n_files_before(&self, server: &str, file: &str) -> usize {
        let is_readable =
            |subdir: &Subdir| self.readable().iter().any(|readable| readable.name == subdir.name);
        let is_own = |subdir: &Subdir| {
            (server.is_empty() || subdir.meta.server == server) && is_readable(subdir)
        };

        // Only the order of the files in the catalog shows that files with another base name are
        // older.
        let is_listed = self.files().any(|(subdir, it)| it.name == file && is_own(subdir));
        let is_needed = |subdir: &Subdir, stored: &File| {
            start_of(&stored.name)
                .try_cmp(&start_of(file))
                .map_or(!is_listed, std::cmp::Ordering::is_ge)
                && is_own(subdir)
        };

        self.files().take_while(|(subdir, it)| !is_needed(subdir, it)).count()
    }

    /// The contents of `server-uuid.index`: one subdirectory per line.
    pub(crate) fn index_text(&self) -> String {
        self.subdirs.iter().map(|it| it.name.clone() + "\n").collect()
    }
}
