//! Where the relay log is kept. Paths are `subdirectory/file`. Every write may be repeated, also by
//! another process.
//!
//! Each subdirectory has consecutive binlog files of one server, and a `relay.meta` that describes
//! them.

mod bucket;
mod folder;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use dm_binlog::Decoder;
use dm_config::storage::Address;
use dm_model::GtidSet;

pub use self::folder::Space;
use self::{bucket::Bucket, folder::Folder};
use crate::{
    error::{Error, Result},
    rules::{
        catalog::{File, Subdir},
        events::{self, FIRST, Head},
        gtids::{FileSearch, may_start_at},
        layout::{FORMAT, META, Meta},
    },
};

#[derive(Debug, Clone)]
pub(crate) enum Store {
    Folder(Folder),
    Bucket(Arc<Bucket>),
}

impl Store {
    /// The folder `name` at `address`. Does no I/O.
    pub(crate) fn open(address: &Address, name: &str) -> Result<Self> {
        Ok(match address {
            Address::Folder(path) => Self::Folder(Folder::new(path, name)),
            Address::S3(_) => Self::Bucket(Arc::new(Bucket::new(
                dm_storage::Storage::open(address)?.child(name)?,
            ))),
        })
    }

    /// How long events may stay in memory. A bucket charges for every request.
    pub(crate) fn flush_interval(&self) -> Duration {
        match self {
            Self::Folder(_) => Duration::from_millis(500),
            Self::Bucket(_) => Duration::from_secs(5),
        }
    }

    /// The full path or URL, without credentials.
    pub(crate) fn describe(&self, path: &str) -> String {
        match self {
            Self::Folder(folder) => folder.root.join(path).display().to_string(),
            Self::Bucket(bucket) => bucket.storage.describe(path),
        }
    }

    pub(crate) fn damaged(&self, path: &str, offset: u64, reason: impl Into<String>) -> Error {
        Error::Damaged { path: self.describe(path), offset, reason: reason.into() }
    }

    /// The files in all subdirectories, each with the name of its subdirectory.
    pub(crate) async fn list(&self) -> Result<Vec<(String, File)>> {
        match self {
            Self::Folder(folder) => folder.run("list", "", folder::list).await,
            Self::Bucket(bucket) => bucket.list().await,
        }
    }

    /// One or more verified events between two offsets. `decoder` knows the file's format, unless
    /// `offset` is its start.
    pub(crate) async fn read(
        &self,
        path: &str,
        offset: u64,
        end: u64,
        decoder: &Decoder,
    ) -> Result<Bytes> {
        let mut bytes = match self {
            Self::Folder(folder) => {
                folder.run("read", path, move |path| folder::read(path, offset)).await?
            }
            Self::Bucket(bucket) => bucket.read(path, offset).await?,
        };
        bytes.truncate(usize::try_from(end.saturating_sub(offset)).unwrap_or(usize::MAX));
        bytes.truncate(
            events::intact_len(&bytes, offset, decoder)
                .map_err(|why| self.damaged(path, offset, why))?,
        );

        Ok(bytes)
    }

    /// Stores complete events durably.
    pub(crate) async fn write(&self, path: &str, offset: u64, parts: Vec<Bytes>) -> Result<()> {
        match self {
            Self::Folder(folder) => {
                folder.run("write", path, move |path| folder::write(path, offset, &parts)).await
            }
            Self::Bucket(bucket) => bucket.write(path, offset, parts.concat().into()).await,
        }
    }

    /// Records the size of a complete file, which a bucket could otherwise find only by a listing.
    pub(crate) async fn seal(&self, path: &str, size_bytes: u64) -> Result<()> {
        match self {
            Self::Folder(_) => Ok(()),
            Self::Bucket(bucket) => bucket.seal(path, size_bytes).await,
        }
    }

    pub(crate) async fn meta(&self, subdir: &str) -> Result<Meta> {
        let path = format!("{subdir}/{META}");
        let bytes = match self {
            Self::Folder(folder) => {
                folder.run("read", &path, |path| std::fs::read(path)).await?.into()
            }
            Self::Bucket(bucket) => bucket.storage.get(&path).await?,
        };
        if let Some(found) = Meta::newer_format(&bytes) {
            return Err(Error::NewerFormat { path: self.describe(&path), found, known: FORMAT });
        }

        Meta::decode(&bytes).ok_or_else(|| self.damaged(&path, 0, "a key is missing or invalid"))
    }

    /// Replaces a small file atomically.
    pub(crate) async fn put(&self, path: &str, text: String) -> Result<()> {
        match self {
            Self::Folder(folder) => {
                folder.run("write", path, move |path| folder::replace(path, &text)).await
            }
            Self::Bucket(bucket) => Ok(bucket.storage.put(path, Bytes::from(text)).await?),
        }
    }

    /// The slow part of deleting a binlog file. The catalog may be loaded meanwhile, and still has
    /// the file.
    pub(crate) async fn prepare_delete(&self, path: &str) -> Result<()> {
        match self {
            Self::Folder(_) => Ok(()),
            Self::Bucket(bucket) => Box::pin(bucket.delete_middle(path)).await,
        }
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<()> {
        match self {
            Self::Folder(folder) => folder.run("delete", path, folder::delete).await,
            Self::Bucket(bucket) => bucket.delete(path).await,
        }
    }

    /// `None` for a bucket, and for a folder that cannot be measured.
    pub(crate) async fn space(&self) -> Option<Space> {
        match self {
            Self::Folder(folder) => folder.run("measure", "", folder::space).await.ok(),
            Self::Bucket(_) => None,
        }
    }

    /// Decodes the first events of a file. Its `previous` GTIDs are completed with `gtid_purged`,
    /// because MySQL's file headers lack the GTIDs of a restored backup (MySQL manual, "GTID Life
    /// Cycle").
    pub(crate) async fn head(&self, subdir: &Subdir, file: &File) -> Result<Head> {
        let path = subdir.path(&file.name);
        let flavor = subdir.meta.flavor();
        let bytes = self.read(&path, FIRST, file.end, &Decoder::new(flavor)).await?;
        let head = Head::decode(flavor, &bytes);
        let mut head = head.ok_or_else(|| {
            self.damaged(&path, FIRST + bytes.len() as u64, "the GTID list is missing")
        })?;
        head.previous.union(&subdir.meta.purged);

        Ok(head)
    }

    /// The newest stored file before which a reader with `gtids` needs nothing.
    pub(crate) async fn locate<'a>(
        &self,
        subdir: &'a Subdir,
        gtids: &GtidSet,
    ) -> Result<Option<&'a File>> {
        let mut search = FileSearch::new(subdir.stored_files().len());
        while let Some(idx) = search.guess() {
            search.narrow(may_start_at(
                &self.head(subdir, &subdir.files[idx]).await?.previous,
                gtids,
            ));
        }

        Ok(search.found().map(|idx| &subdir.files[idx]))
    }
}
