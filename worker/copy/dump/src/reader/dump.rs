//! Finds the files of a subtask's dump, and scans them: databases first, then table definitions,
//! then rows.
//!
//! This inspection runs before a load writes its first row, and in the precheck. A dump is either a
//! folder with a `metadata` file (Dumpling, mydumper, DM), or files of mysqldump.

use std::{
    collections::BTreeMap,
    io::Read,
    sync::{Arc, atomic::Ordering},
};

use dm_config::{SubtaskConfig, storage::Address};
use dm_dumpfile::{
    Contents, FileDefect, Limits, Options, Scope,
    listing::{Listing, database_of, format_of, may_be_empty},
    metadata::Metadata,
};
use dm_model::TableName;
use dm_storage::{Children, Storage};
use futures::{StreamExt, stream};
use tokio_util::sync::CancellationToken;

use crate::reader::{
    error::Error,
    file::{Files, blocking},
    inspection::Inspection,
};

/// The files of a dump.
pub struct Dump {
    files: Files,
    listing: Listing,
    size_bytes: u64,
    options: Options,
    n_threads: usize,
    /// The subtask, if it has `task-mode: load`.
    without_source: Option<Box<SubtaskConfig>>,
}

/// The folder of a subtask's dump, and the file's name if `dir` names a single SQL file.
///
/// # Errors
/// The address is invalid.
pub fn open_storage(subtask: &SubtaskConfig) -> Result<(Storage, Option<String>), Error> {
    let mut address = subtask.load.address().map_err(Box::new)?;
    let (path, root) = match &mut address {
        Address::Folder(path) => (path, "."),
        Address::S3(s3) => (&mut s3.prefix, ""),
    };
    let file = (format_of(path) == "sql").then(|| {
        let full = std::mem::take(path);
        let (folder, file) = full.rsplit_once('/').unwrap_or((root, full.as_str()));
        path.push_str(if full.rfind('/') == Some(0) { "/" } else { folder });
        file.to_owned()
    });

    Ok((Storage::open(&address)?, file))
}

impl Dump {
    /// Lists the files. Up to `n_threads` of them will be scanned at once.
    ///
    /// # Errors
    /// The storage is unavailable, has no dump, or has a file or folder that cannot be loaded.
    pub async fn open(
        subtask: &SubtaskConfig,
        n_threads: usize,
        limits: Limits,
    ) -> Result<Self, Error> {
        let (storage, file) = open_storage(subtask)?;
        let Children { files: mut entries, mut folders } = storage.children().await?;
        if let Some(file) = &file {
            entries.retain(|entry| entry.name == *file);
            folders.clear();
        }

        let mut names: Vec<String> = folders.into_iter().map(|folder| folder + "/").collect();
        names.extend(entries.iter().map(|entry| entry.name.clone()));
        names.sort();

        let listing = Listing::new(names.iter().map(String::as_str))?;
        if listing == Listing::default() {
            return Err(Error::NotFound(storage.describe(&file.unwrap_or_default())));
        }

        // Without a source, only the dump shows which tables merely have a tool's name. So all of
        // them are inspected.
        let without_source = (!subtask.mode.has_source()).then(|| Box::new(subtask.clone()));
        let mut inspected = subtask.clone();
        inspected.online_ddl.enabled &= without_source.is_none();

        let options = Options {
            includes: Arc::new(inspected.table_filter().map_err(Box::new)?),
            time_zone: subtask.timezone.as_ref().map(ToString::to_string),
            escapes_backslash: subtask.load.escape_backslash,
            limits,
            ..Options::default()
        };
        let size_bytes = entries.iter().map(|entry| entry.size_bytes).sum();

        Ok(Self {
            files: Files::new(storage, CancellationToken::new()),
            listing,
            size_bytes,
            options,
            n_threads,
            without_source,
        })
    }

    /// The bytes that the inspection has read and the size of all files, both as stored.
    pub fn progress(&self) -> (u64, u64) {
        // The beginning of a file may be read twice.
        (self.files.n_bytes_read.load(Ordering::Relaxed).min(self.size_bytes), self.size_bytes)
    }

    /// Makes the inspection return [`Error::Interrupted`] soon.
    pub(crate) fn interrupt(&self) {
        self.files.cancel.cancel();
    }

    /// Reads the whole dump and checks every value of the included tables. Call it once. Dropping
    /// the future stops the threads.
    ///
    /// # Errors
    /// The dump is unreadable, damaged, incomplete or unsupported. `inspection` then has what was
    /// read before.
    pub async fn inspect(&self, inspection: &mut Inspection) -> Result<(), Error> {
        let _stop_threads = self.files.cancel.clone().drop_guard();
        let Listing { metadata, databases, tables, data, has_other_objects } = &self.listing;
        inspection.contents.has_other_objects = *has_other_objects;
        inspection.position_file =
            metadata.iter().chain(data.values()).next().cloned().unwrap_or_default();

        match metadata {
            Some(file) => self.inspect_folder(self.read_metadata(file).await?, inspection).await?,
            // Only tools that write `metadata` have a file for each table definition.
            None if !tables.is_empty() => {
                return Err(Error::NoMetadata(self.files.storage.to_string()));
            }
            None => {
                let files = databases.iter().chain(data);
                let jobs = files.map(|file| Job::new(file, Scope::default())).collect();
                self.scan_all(jobs, &self.options, inspection, |_, _| Ok(())).await?;
                inspection.has_all_tables = true;
            }
        }

        inspection.contents.check_removals()?;
        self.remove_tool_tables(inspection)?;
        if inspection.contents.tables.is_empty() {
            Err(Error::NoTables(self.files.storage.to_string()))
        } else {
            Ok(())
        }
    }

    /// Removes the tables that a task without a source leaves out for their names.
    fn remove_tool_tables(&self, inspection: &mut Inspection) -> Result<(), Error> {
        let Some(mut subtask) = self.without_source.clone() else { return Ok(()) };
        let contents = &mut inspection.contents;
        let allowed = subtask.rules().map_err(Box::new)?.block_allow;

        let all: Vec<_> = contents.tables.keys().cloned().collect();
        subtask.real_tables = subtask.real_tables_among(&all, &allowed);
        let left_out = subtask.check_left_out(&all, &allowed)?;

        contents.tables.retain(|table, _| !left_out.contains(table));
        contents.segments.retain(|(table, _)| !left_out.contains(table));
        contents.with_empty_files.retain(|table| !left_out.contains(table));
        contents.n_skipped_tables += left_out.len();

        Ok(())
    }

    async fn read_metadata(&self, name: &str) -> Result<Metadata, Error> {
        let file = self.files.open(name, 0).await?;
        let mut bytes = Vec::new();
        let max_bytes = self.options.limits.metadata_bytes;
        let read =
            blocking(move || file.take(max_bytes + 1).read_to_end(&mut bytes).map(|_| bytes))
                .await?;

        let bytes = read.map_err(|it| FileDefect::Read(it).at(name, 0))?;
        if bytes.len() as u64 > max_bytes {
            return Err(FileDefect::TooLong(max_bytes).at(name, 0).into());
        }

        Ok(Metadata::parse(name, &String::from_utf8_lossy(&bytes))?)
    }

    async fn inspect_folder(
        &self,
        metadata: Metadata,
        inspection: &mut Inspection,
    ) -> Result<(), Error> {
        let options = Options { may_be_dumpling: !metadata.is_ini, ..self.options.clone() };
        inspection.contents.has_exact_floats = metadata.has_exact_floats;
        inspection.metadata = Some(metadata.clone());
        metadata.manifest.check_files(&self.listing, &*options.includes)?;

        let tables = self.read_definitions(&options, inspection).await?;
        inspection.has_all_tables = true;

        let mut jobs = Vec::new();
        for (key, file) in &self.listing.data {
            let prefix =
                self.listing.table_of(key).ok_or_else(|| FileDefect::NoDefinition.at(file, 0))?;
            // The task may exclude the table.
            let Some(name) = tables.get(prefix) else { continue };

            let table = inspection
                .contents
                .tables
                .get(name)
                .map(|definition| (name.clone(), Arc::clone(definition)));
            let scope = Scope {
                database: Some(name.schema.clone()),
                table,
                may_be_empty: may_be_empty(key, prefix),
                ..Scope::default()
            };
            jobs.push(Job::new((key, file), scope));
        }

        let scanned: Vec<String> = jobs.iter().map(|job| job.file.clone()).collect();
        self.scan_all(jobs, &options, inspection, |_, _| Ok(())).await?;
        metadata.manifest.check_rows(&scanned, &inspection.contents.segments)?;

        check_row_counts(&metadata, &tables, &inspection.contents)
    }

    /// Returns the included tables by the prefix of their files.
    async fn read_definitions(
        &self,
        options: &Options,
        inspection: &mut Inspection,
    ) -> Result<BTreeMap<String, TableName>, Error> {
        const NO_CREATE: FileDefect = FileDefect::Truncated("its CREATE statement");

        let mut databases = BTreeMap::new();
        let mut tables = BTreeMap::new();
        let jobs =
            self.listing.databases.iter().map(|file| Job::new(file, Scope::default())).collect();
        let on_database = |prefix, found: &Contents| {
            databases.insert(prefix, found.databases.keys().next().ok_or(NO_CREATE)?.clone());
            Ok(())
        };
        self.scan_all(jobs, options, inspection, on_database).await?;

        let scope =
            |prefix: &str| Scope { database: database_of(prefix, &databases), ..Scope::default() };
        let jobs = self.listing.tables.iter().map(|file| Job::new(file, scope(file.0))).collect();
        let on_table = |prefix, found: &Contents| {
            tables.extend(found.tables.keys().next().map(|name| (prefix, name.clone())));
            if found.tables.len() + found.sequences.len() + found.n_skipped_tables == 0 {
                Err(NO_CREATE)
            } else {
                Ok(())
            }
        };
        self.scan_all(jobs, options, inspection, on_table).await?;

        Ok(tables)
    }

    /// Scans files concurrently. `on_file` gets the key and the contents of each before they are
    /// added to `inspection`. A file with rows of an undefined table is scanned again if the other
    /// files define more tables.
    async fn scan_all(
        &self,
        mut jobs: Vec<Job>,
        options: &Options,
        inspection: &mut Inspection,
        mut on_file: impl FnMut(String, &Contents) -> Result<(), FileDefect>,
    ) -> Result<(), Error> {
        loop {
            let n_tables = inspection.contents.tables.len();
            let mut undefined = None;
            let mut scans = stream::iter(std::mem::take(&mut jobs))
                .map(|job| self.scan(job, options.clone()))
                .buffer_unordered(self.n_threads);

            while let Some(scanned) = scans.next().await {
                let (job, found, result) = scanned?;
                if let Err(dm_dumpfile::Error { problem: FileDefect::NoDefinition, .. }) = &result {
                    undefined = result.err();
                    jobs.push(job);
                    continue;
                }

                let added = on_file(job.key, &found).and(inspection.contents.merge(found));
                result?;
                added.map_err(|problem| problem.at(&job.file, 0))?;
            }

            let Some(error) = undefined else { return Ok(()) };
            if inspection.contents.tables.len() == n_tables {
                return Err(error.into());
            }

            let tables = Arc::new(inspection.contents.tables.clone());
            for job in &mut jobs {
                job.scope.other_tables = Arc::clone(&tables);
            }
        }
    }

    async fn scan(
        &self,
        job: Job,
        options: Options,
    ) -> Result<(Job, Contents, Result<(), dm_dumpfile::Error>), Error> {
        let reader = self.files.open(&job.file, 0).await?;
        blocking(move || {
            let mut found = Contents::default();
            let result =
                dm_dumpfile::scan(&job.file, reader, job.scope.clone(), &options, &mut found);
            (job, found, result)
        })
        .await
    }
}

/// A file to scan, with its key in the [`Listing`].
struct Job {
    key: String,
    file: String,
    scope: Scope,
}

impl Job {
    fn new((key, file): (&String, &String), scope: Scope) -> Self {
        Self { key: key.clone(), file: file.clone(), scope }
    }
}

/// Detects missing data files, if `metadata` has the row counts of mydumper.
fn check_row_counts(
    metadata: &Metadata,
    tables: &BTreeMap<String, TableName>,
    contents: &Contents,
) -> Result<(), Error> {
    let mut counts: BTreeMap<&TableName, u64> = BTreeMap::new();
    contents
        .segments
        .iter()
        .for_each(|(table, segment)| *counts.entry(table).or_default() += segment.n_rows);

    for (prefix, table) in tables {
        let n_found = counts.get(table).copied().unwrap_or(0);
        if let Some(&n_expected) =
            metadata.n_rows.get(prefix).filter(|n_expected| n_found < **n_expected)
        {
            return Err(Error::MissingRows { table: table.clone(), n_expected, n_found });
        }
    }

    Ok(())
}
