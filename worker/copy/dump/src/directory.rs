//! The protocol that keeps a dump's directory consistent (ADR 0061).
//!
//! An attempt reads one snapshot of the source and stages its files in the subfolder `.dm-dump`,
//! under names of its own. A *journal* of numbered records, each of which can be created only once,
//! orders the attempts. The attempt that created record N commits by creating record N+1, and a
//! successor aborts it by creating that record first. Only committed files are *published* under
//! their final names. That step is idempotent, so any worker may repeat it.
//!
//! A late write of a former owner therefore reaches only its own staged files. No other files are
//! ever deleted.

use std::sync::atomic::{AtomicU64, Ordering};

use dm_model::{ClusterId, Epoch, Location};
use dm_storage::{Entry, Storage, temporary_file_of};
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use crate::{
    Error,
    files::{FORMAT, File, METADATA},
};

const STAGING: &str = ".dm-dump";
const RECORD: &str = "journal-";
/// TiDB Lightning also searches subfolders. None of its default file patterns matches this suffix.
const STAGED: &str = ".dm-staged";
/// Concurrent renames or deletions.
const N_REQUESTS: usize = 16;

/// The worker's assignment for which a dump is written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub cluster: ClusterId,
    pub task: String,
    pub source: String,
    /// Distinguishes a task from an earlier one of the same name.
    pub created: u64,
    pub epoch: Epoch,
}

/// What a complete dump contains.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    pub location: Location,
    pub n_tables: u64,
    pub n_rows: u64,
    /// The size of the rows before compression.
    pub n_bytes: u64,
}

/// What is left to do in a directory.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "one value for each run")]
pub enum Opened {
    /// The source has to be dumped from the beginning.
    Begun(Attempt),
    /// An earlier attempt of this task has committed, and all its files are now published.
    Complete(Summary),
}

/// One attempt to write a dump. Dropping it at any moment is safe.
#[derive(Debug)]
pub struct Attempt {
    directory: Directory,
    record: Record,
    n_stored_bytes: AtomicU64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Record {
    #[serde(default)]
    format: u64,
    owner: Owner,
    /// The number of the record that began the attempt.
    attempt: u32,
    commit: Option<Commit>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Commit {
    summary: Summary,
    /// The total size of the files, which reveals a missing one.
    n_stored_bytes: u64,
}

#[derive(Debug)]
struct Directory {
    root: Storage,
    staging: Storage,
}

/// Completes a committed dump of this task, or aborts its earlier attempts and begins a new one.
///
/// # Errors
/// The directory has other files, a later owner has begun, or the storage fails.
pub async fn open(root: Storage, owner: Owner) -> Result<Opened, Error> {
    let directory = Directory { staging: root.child(STAGING)?, root };
    let last = directory.last_record().await?;
    if let Some(last) = &last {
        let is_same_subtask = last.owner.subtask() == owner.subtask();
        match &last.commit {
            // A worker of this task has committed, and may have crashed while it published.
            Some(commit) if is_same_subtask && last.owner.created == owner.created => {
                directory.publish(last, commit).await?;
                return Ok(Opened::Complete(commit.summary.clone()));
            }
            // The directory can be used again once the operator has removed the published files.
            Some(_) if directory.staged(last).await?.is_empty() => {}
            None if is_same_subtask && last.owner.epoch > owner.epoch => {
                return Err(directory.superseded());
            }
            // The new record below aborts the unfinished attempt.
            None if is_same_subtask => {}
            Some(_) | None => return Err(Error::InUse { directory: directory.root.to_string() }),
        }
    }

    directory.require_empty().await?;

    let record = Record {
        format: FORMAT,
        owner,
        attempt: last.map_or(1, |last| last.number().saturating_add(1)),
        commit: None,
    };
    directory.append(&record).await?;
    directory.delete_staged(|attempt| attempt < record.attempt).await?;

    Ok(Opened::Begun(Attempt { directory, record, n_stored_bytes: AtomicU64::new(0) }))
}

impl Attempt {
    /// Stages a file. Each name may be written once.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn write(&self, file: File) -> Result<(), Error> {
        self.n_stored_bytes.fetch_add(file.content.len() as u64, Ordering::Relaxed);
        Ok(self
            .directory
            .staging
            .put(&self.record.staged_name(&file.name), file.content.into())
            .await?)
    }

    /// Commits and publishes the staged files, which must include `metadata`.
    ///
    /// # Errors
    /// A successor has aborted the attempt, other files have appeared, or the storage fails. The
    /// attempt may have committed nevertheless; [`open`] finds out.
    pub async fn commit(&self, summary: Summary) -> Result<(), Error> {
        // The conditional write below decides. This also covers a directory that was deleted and
        // used again.
        if self.directory.last_record().await?.as_ref() != Some(&self.record) {
            self.discard().await?;
            return Err(self.directory.superseded());
        }

        self.directory.require_empty().await?;
        let commit =
            Commit { summary, n_stored_bytes: self.n_stored_bytes.load(Ordering::Relaxed) };
        let record = Record { commit: Some(commit.clone()), ..self.record.clone() };
        self.directory.append(&record).await?;
        self.directory.publish(&record, &commit).await
    }

    /// Frees the space of the staged files. Must not be called after [`Self::commit`].
    ///
    /// # Errors
    /// The storage fails.
    pub async fn discard(&self) -> Result<(), Error> {
        let staged = self.directory.staged(&self.record).await?;
        self.directory
            .delete(staged.iter().map(|file| self.record.staged_name(&file.name)).collect())
            .await
    }
}

impl Owner {
    fn subtask(&self) -> (&ClusterId, &str, &str) {
        (&self.cluster, &self.task, &self.source)
    }
}

impl Record {
    /// The record's position in the journal: a commit directly follows the beginning of its
    /// attempt.
    fn number(&self) -> u32 {
        self.attempt.saturating_add(u32::from(self.commit.is_some()))
    }

    fn prefix(&self) -> String {
        format!("{}-{}-", self.attempt, self.owner.epoch)
    }

    fn staged_name(&self, name: &str) -> String {
        format!("{}{name}{STAGED}", self.prefix())
    }
}

impl Directory {
    async fn last_record(&self) -> Result<Option<Record>, Error> {
        let entries = self.staging.list().await?;
        let Some(last) = entries.iter().rfind(|entry| entry.name.starts_with(RECORD)) else {
            return Ok(None);
        };

        let file = self.staging.describe(&last.name);
        let bytes = self.staging.get(&last.name).await?;
        let record: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
        match record["format"].as_u64().filter(|format| *format > FORMAT) {
            Some(found) => Err(Error::NewerFormat { file, found, known: FORMAT }),
            None => serde_json::from_value(record).map(Some).map_err(|_| Error::Record { file }),
        }
    }

    async fn append(&self, record: &Record) -> Result<(), Error> {
        let name = format!("{RECORD}{:010}", record.number());
        let content = serde_json::to_vec(record)
            .map_err(|_| Error::Record { file: self.staging.describe(&name) })?;
        match self.staging.create(&name, content.clone().into()).await {
            // A request that is repeated after a lost response finds its own record.
            Err(error) if error.is_already_exists() => {
                if self.staging.get(&name).await? == content {
                    Ok(())
                } else {
                    Err(self.superseded())
                }
            }
            created => Ok(created?),
        }
    }

    async fn require_empty(&self) -> Result<(), Error> {
        let entries = self.root.list().await?;
        entries
            .first()
            .map_or(Ok(()), |entry| Err(Error::NotEmpty { file: self.root.describe(&entry.name) }))
    }

    /// The staged files of an attempt, with their final names.
    async fn staged(&self, record: &Record) -> Result<Vec<Entry>, Error> {
        let prefix = record.prefix();
        let entries = self.staging.list().await?;
        let own = |entry: Entry| {
            Some(Entry {
                name: entry.name.strip_prefix(&prefix)?.strip_suffix(STAGED)?.to_owned(),
                ..entry
            })
        };

        Ok(entries.into_iter().filter_map(own).collect())
    }

    /// Gives the staged files their final names. `metadata` comes last, and only if the total size
    /// is right, because loaders take it as the sign of a complete dump.
    async fn publish(&self, record: &Record, commit: &Commit) -> Result<(), Error> {
        let (metadata, others): (Vec<_>, Vec<_>) =
            self.staged(record).await?.into_iter().partition(|file| file.name == METADATA);
        concurrently(others.iter().map(|file| self.publish_file(record, &file.name)).collect())
            .await?;

        let mut files = self.root.list().await?;
        if files.iter().all(|file| file.name != METADATA) {
            files.extend(metadata);
        }

        if files.iter().map(|file| file.size_bytes).sum::<u64>() != commit.n_stored_bytes {
            return Err(Error::Changed { directory: self.root.to_string() });
        }

        self.publish_file(record, METADATA).await?;
        self.delete_staged(|attempt| attempt <= record.attempt).await
    }

    async fn publish_file(&self, record: &Record, name: &str) -> Result<(), dm_storage::Error> {
        match self.root.rename(&format!("{STAGING}/{}", record.staged_name(name)), name).await {
            // Another worker, or an interrupted run, has published it.
            Err(error) if error.is_already_exists() || error.is_not_found() => Ok(()),
            renamed => renamed,
        }
    }

    async fn delete_staged(&self, is_obsolete: impl Fn(u32) -> bool) -> Result<(), Error> {
        let mut names: Vec<String> =
            self.staging.list().await?.into_iter().map(|entry| entry.name).collect();
        names.retain(|name| attempt_of(name).is_some_and(&is_obsolete));
        self.delete(names).await
    }

    async fn delete(&self, names: Vec<String>) -> Result<(), Error> {
        concurrently(names.iter().map(|name| self.staging.delete(name)).collect()).await
    }

    fn superseded(&self) -> Error {
        Error::Superseded { directory: self.root.to_string() }
    }
}

/// The attempt that has staged a file, completely or partly.
fn attempt_of(name: &str) -> Option<u32> {
    temporary_file_of(name).unwrap_or(name).strip_suffix(STAGED)?.split_once('-')?.0.parse().ok()
}

async fn concurrently<F: Future<Output = Result<(), dm_storage::Error>>>(
    requests: Vec<F>,
) -> Result<(), Error> {
    Ok(stream::iter(requests).buffer_unordered(N_REQUESTS).try_collect::<()>().await?)
}

#[cfg(test)]
mod tests;
