//! Presents a stored file as a blocking reader of its decompressed bytes.

use std::{
    io::{self, Read},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use dm_dumpfile::{FileDefect, listing::Compression};
use dm_storage::{Bytes, Storage};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::reader::error::Error;

/// Must be read only within [`blocking`].
pub(crate) type File = Box<dyn Read + Send>;

/// Opens files. Their reads fail once `cancel` is cancelled.
#[derive(Debug, Clone)]
pub(crate) struct Files {
    pub(crate) storage: Storage,
    pub(crate) cancel: CancellationToken,
    /// Before decompression.
    pub(crate) n_bytes_read: Arc<AtomicU64>,
}

impl Files {
    pub(crate) fn new(storage: Storage, cancel: CancellationToken) -> Self {
        Self { storage, cancel, n_bytes_read: Arc::default() }
    }

    /// `offset` must be 0 for a compressed file.
    pub(crate) async fn open(&self, name: &str, offset: u64) -> Result<File, Error> {
        let opened = self.cancel.run_until_cancelled(self.storage.read(name, offset)).await;
        let reader = match opened.ok_or(Error::Interrupted)? {
            Err(error) if error.is_not_found() => {
                return Err(Error::NotFound(self.storage.describe(name)));
            }
            reader => reader?,
        };
        let blocks = Blocks { files: self.clone(), reader, block: Bytes::new() };

        Ok(match Compression::split(name).1 {
            Compression::None => Box::new(blocks),
            // The constructor reads the header.
            Compression::Gzip => {
                Box::new(blocking(|| flate2::read::MultiGzDecoder::new(blocks)).await?)
            }
            Compression::Zstd => {
                Box::new(zstd::Decoder::new(blocks).map_err(|it| FileDefect::Read(it).at(name, 0))?)
            }
        })
    }
}

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Error::Interrupted)
}

struct Blocks {
    files: Files,
    reader: dm_storage::Reader,
    block: Bytes,
}

impl Read for Blocks {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.block.is_empty() || self.files.cancel.is_cancelled() {
            let next = Handle::current()
                .block_on(self.files.cancel.run_until_cancelled(self.reader.next()));
            let next = next.ok_or(Error::Interrupted).and_then(|block| Ok(block?));
            self.block = next.map_err(io::Error::other)?.unwrap_or_default();
        }

        let part = self.block.split_to(buffer.len().min(self.block.len()));
        buffer[..part.len()].copy_from_slice(&part);
        self.files.n_bytes_read.fetch_add(part.len() as u64, Ordering::Relaxed);

        Ok(part.len())
    }
}
