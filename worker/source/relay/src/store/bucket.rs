//! Binlog files in object storage, which cannot append. A file is a series of segments, each with
//! complete events, and gets a marker with its size when it is complete (`rules/segments.rs`). The
//! segments of two writers may overlap, and agree where they do.
//!
//! Segments are listed only when they are needed, so that loading does not wait for all of them.

use std::{collections::BTreeMap, time::SystemTime};

use bytes::Bytes;
use dm_storage::Storage;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;

use crate::{
    error::Result,
    rules::{
        catalog::File,
        layout::{META, number},
        segments::{MAX_OFFSET, PageSearch, Segment, marker, name_before, parse_marker},
    },
};

/// What S3 lists in one response.
const PAGE_LEN: usize = 1000;
/// Concurrent listings or deletions. S3 allows a prefix 3,500 requests per second.
const N_REQUESTS: usize = 32;

/// With the times of their modification.
type Segments = BTreeMap<Segment, SystemTime>;

#[derive(Debug)]
pub(crate) struct Bucket {
    pub(super) storage: Storage,
    /// The segments that were listed or written so far, by the path of their file.
    known: Mutex<BTreeMap<String, Segments>>,
}

impl Bucket {
    pub(super) fn new(storage: Storage) -> Self {
        Self { storage, known: Mutex::default() }
    }

    pub(super) async fn list(&self) -> Result<Vec<(String, File)>> {
        let mut files = Vec::new();
        for subdir in self.storage.children().await?.folders {
            if number(&subdir).is_some() {
                let listed = Box::pin(self.list_subdir(&subdir)).await?;
                files.extend(listed.into_iter().map(|file| (subdir.clone(), file)));
            }
        }

        Ok(files)
    }

    /// The rest of a segment that has `offset`; empty if there is none.
    pub(super) async fn read(&self, path: &str, offset: u64) -> Result<Bytes> {
        let Some(segment) = Box::pin(self.find(path, offset)).await? else {
            return Ok(Bytes::new());
        };

        match self.storage.get(&segment.path(path)).await {
            Ok(bytes) => Ok(bytes.slice(bytes.len().min((offset - segment.start) as usize)..)),
            // A purge has deleted it since it was listed.
            Err(error) if error.is_not_found() => Ok(Bytes::new()),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn write(&self, path: &str, offset: u64, bytes: Bytes) -> Result<()> {
        let segment = Segment { start: offset, end: offset + bytes.len() as u64 };
        self.storage.put(&segment.path(path), bytes).await?;
        self.known.lock().entry(path.to_owned()).or_default().insert(segment, SystemTime::now());
        Ok(())
    }

    pub(super) async fn seal(&self, path: &str, size_bytes: u64) -> Result<()> {
        Ok(self.storage.put(&marker(path, size_bytes), Bytes::new()).await?)
    }

    /// Deletes all segments but the first and the last, which are all that a load reads.
    pub(super) async fn delete_middle(&self, path: &str) -> Result<()> {
        let mut segments = self.list_segments(path).await?;
        let last_idx =
            segments.iter().enumerate().max_by_key(|(_, segment)| segment.end).map(|(idx, _)| idx);
        if let Some(last_idx) = last_idx {
            segments.remove(last_idx);
        }

        let paths: Vec<_> = segments.iter().skip(1).map(|segment| segment.path(path)).collect();
        let deletions = stream::iter(paths)
            .map(|path| async move { self.storage.delete(&path).await })
            .buffer_unordered(N_REQUESTS);

        Ok(deletions.try_collect::<()>().await?)
    }

    /// Deletes the newest segment first, so that an interrupted purge leaves the file's header.
    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        let segments = self.list_segments(path).await?;
        let Some(size_bytes) = segments.iter().map(|segment| segment.end).max() else {
            return Ok(self.storage.delete(path).await?);
        };

        self.storage.delete(&marker(path, size_bytes)).await?;
        for segment in segments.iter().rev() {
            self.storage.delete(&segment.path(path)).await?;
        }

        self.known.lock().remove(path);
        Ok(())
    }

    /// The binlog files of a subdirectory, and its `relay.meta` with a size of 0.
    async fn list_subdir(&self, subdir: &str) -> Result<Vec<File>> {
        let children = self.storage.child(subdir)?.children().await?;
        let newest = children.folders.iter().filter_map(|name| number(name)).max();

        let mut unmarked = children.folders;
        let mut files = Vec::new();
        for entry in &children.files {
            let (name, end) = parse_marker(&entry.name).unwrap_or((&entry.name, 0));
            if name == META || unmarked.remove(name) {
                files.push(File { name: name.to_owned(), end, modified: entry.modified });
            }
        }

        let measured: Vec<Option<File>> = stream::iter(unmarked)
            .map(|name| self.measure(subdir, name, newest))
            .buffer_unordered(N_REQUESTS)
            .try_collect()
            .await?;
        files.extend(measured.into_iter().flatten());

        Ok(files)
    }

    /// Finds the end of a file without a marker; `None` if it has no segment. `newest` is the
    /// number of the subdirectory's last file.
    async fn measure(
        &self,
        subdir: &str,
        name: String,
        newest: Option<u64>,
    ) -> Result<Option<File>> {
        let path = format!("{subdir}/{name}");

        // The search can miss a segment that overlaps the last one. That is harmless only in the
        // newest file, whose remainder is fetched from the source.
        if number(&name) == newest {
            self.search(&path, MAX_OFFSET).await?;
        } else {
            self.list_segments(&path).await?;
        }

        let known = self.known.lock();
        let last =
            known.get(&path).and_then(|all| all.iter().max_by_key(|(segment, _)| segment.end));
        Ok(last.map(|(segment, modified)| File { name, end: segment.end, modified: *modified }))
    }

    /// A segment that has `offset`.
    async fn find(&self, path: &str, offset: u64) -> Result<Option<Segment>> {
        let known = || self.last_known(path, offset, |segment| offset < segment.end);
        if known().is_none() {
            self.search(path, offset).await?;
        }

        // Where writers overlap, the segment can begin before the pages of the search.
        if known().is_none() {
            self.list_segments(path).await?;
        }

        Ok(known())
    }

    /// The last known segment that starts at or before `offset` and is wanted.
    fn last_known(
        &self,
        path: &str,
        offset: u64,
        is_wanted: impl Fn(&Segment) -> bool,
    ) -> Option<Segment> {
        let known = self.known.lock();
        let before = known.get(path)?.range(..=Segment { start: offset, end: u64::MAX });
        before.map(|(segment, _)| *segment).rfind(is_wanted)
    }

    /// Makes the last segment known that starts at or before `offset`.
    async fn search(&self, path: &str, offset: u64) -> Result<()> {
        let known = self.last_known(path, offset, |_| true).map_or(0, |segment| segment.start);
        let mut search = PageSearch::new(known, offset);
        while let Some(from) = search.guess() {
            search.narrow(&self.list_from(path, from, PAGE_LEN).await?, PAGE_LEN);
        }

        Ok(())
    }

    async fn list_segments(&self, path: &str) -> Result<Vec<Segment>> {
        self.list_from(path, 0, usize::MAX).await
    }

    /// Lists the first `limit` segments that start at or after `offset`, and remembers them.
    async fn list_from(&self, path: &str, offset: u64, limit: usize) -> Result<Vec<Segment>> {
        let entries = self.storage.child(path)?.list_after(&name_before(offset), limit).await?;
        let listed: Segments = entries
            .iter()
            .filter_map(|entry| Some((Segment::parse(&entry.name)?, entry.modified)))
            .collect();

        let segments: Vec<_> = listed.keys().copied().collect();
        if !segments.is_empty() {
            self.known.lock().entry(path.to_owned()).or_default().extend(listed);
        }

        Ok(segments)
    }
}

#[cfg(test)]
mod tests {
    use dm_config::storage::Address;

    use super::*;

    #[tokio::test]
    async fn files_with_and_without_markers_are_loaded_read_and_purged() {
        let folder = tempfile::tempdir().unwrap();
        let address = Address::parse(folder.path().to_str().unwrap()).unwrap();
        let storage = Storage::open(&address).unwrap();
        let paths = ["s.1/bin.1", "s.1/bin.2", "s.1/bin.3"];

        let writer = Bucket::new(storage.clone());
        for path in paths {
            for (offset, text) in [(4, "ab"), (6, "cdef"), (7, "d")] {
                writer.write(path, offset, text.into()).await.unwrap();
            }
        }
        writer.seal(paths[1], 10).await.unwrap();

        // Only files without a marker are listed.
        let successor = Bucket::new(storage.clone());
        let files = successor.list().await.unwrap();
        assert_eq!(files.iter().map(|(_, file)| file.end).collect::<Vec<_>>(), [10; 3]);
        assert!(!successor.known.lock().contains_key(paths[1]));

        for path in paths {
            assert_eq!(successor.read(path, 8).await.unwrap(), "ef");
            assert_eq!(successor.read(path, 10).await.unwrap(), "");

            successor.delete_middle(path).await.unwrap();
            assert_eq!(storage.child(path).unwrap().list().await.unwrap().len(), 2);
            successor.delete(path).await.unwrap();
        }
        assert_eq!(storage.list_all().await.unwrap(), []);
    }
}
