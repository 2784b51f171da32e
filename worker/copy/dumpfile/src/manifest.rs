//! The list of files and row counts that `task-mode: dump` writes to `metadata`.
//!
//! It has no sizes or checksums, so users may recompress a dump or edit its table definitions.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::TableName;

use crate::{
    FileDefect, Segment,
    listing::{Compression, Listing},
};

/// Row counts by the name of the decompressed file. It is empty, and accepts everything, for the
/// dumps of other tools.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Manifest(BTreeMap<String, u64>);

/// How a folder differs from the dump that was written.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("dump file {0:?} is listed in \"metadata\", but is missing")]
    Missing(String),
    #[error("dump file {0:?} is not listed in \"metadata\", so it does not belong to this dump")]
    Unlisted(String),
    #[error(
        "dump file {file:?} has a row count of {n_found}, but \"metadata\" records {n_expected}"
    )]
    Rows { file: String, n_expected: u64, n_found: u64 },
}

impl Manifest {
    /// Adds an entry of the form `file: count`.
    pub(crate) fn add(&mut self, entry: &str) -> Result<(), FileDefect> {
        let (file, n_rows) = entry.rsplit_once(": ").unwrap_or_default();
        self.0.insert(
            file.to_owned(),
            n_rows.parse().map_err(|_| FileDefect::Expected("a file and its row count"))?,
        );
        Ok(())
    }

    /// Compares the file names, before any data is read.
    ///
    /// # Errors
    /// A file of an included table or of its database is missing, or a data file was added.
    pub fn check_files(
        &self,
        listing: &Listing,
        includes: &dyn Fn(&TableName) -> bool,
    ) -> Result<(), Mismatch> {
        let files =
            listing.databases.values().chain(listing.tables.values()).chain(listing.data.values());
        let present: BTreeSet<&str> = files.map(|file| Compression::split(file).0).collect();

        for file in
            self.0.keys().filter(|file| table_of(file).is_some_and(|table| includes(&table)))
        {
            let database =
                format!("{}-schema-create.sql", file.split('.').next().unwrap_or_default());
            let is_missing =
                |file: &&String| self.0.contains_key(*file) && !present.contains(file.as_str());
            if let Some(missing) = [file, &database].into_iter().find(is_missing) {
                return Err(Mismatch::Missing(missing.clone()));
            }
        }

        let is_unlisted =
            |file: &&String| !self.0.is_empty() && !self.0.contains_key(Compression::split(file).0);

        listing
            .data
            .values()
            .find(is_unlisted)
            .map_or(Ok(()), |file| Err(Mismatch::Unlisted(file.clone())))
    }

    /// Compares the rows that were found in the data files `scanned`.
    ///
    /// # Errors
    /// A file has fewer or more rows than were written.
    pub fn check_rows(
        &self,
        scanned: &[String],
        segments: &[(TableName, Segment)],
    ) -> Result<(), Mismatch> {
        let mut counts: BTreeMap<&String, u64> = scanned.iter().map(|file| (file, 0)).collect();
        segments
            .iter()
            .for_each(|(_, segment)| *counts.entry(&segment.file).or_default() += segment.n_rows);

        counts.into_iter().try_for_each(|(file, n_found)| {
            match self.0.get(Compression::split(file).0) {
                Some(&n_expected) if n_expected != n_found => {
                    Err(Mismatch::Rows { file: file.clone(), n_expected, n_found })
                }
                Some(_) | None => Ok(()),
            }
        })
    }
}

/// `None` for the file of a database. Dots and `-schema` within names are percent-encoded.
fn table_of(file: &str) -> Option<TableName> {
    let stem = file.strip_suffix("-schema.sql").or_else(|| file.strip_suffix(".sql"))?;
    let mut names =
        stem.split('.').map(|name| percent_encoding::percent_decode_str(name).decode_utf8_lossy());
    Some(TableName::new(names.next()?.into_owned(), names.next()?.into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEEDED: [&str; 3] = ["d-schema-create.sql", "d.a%2Eb-schema.sql", "d.a%2Eb.0.sql"];
    const EXCLUDED: [&str; 3] = ["d.x-schema.sql", "e-schema-create.sql", "e.x.0.sql"];

    fn check<'a>(files: impl IntoIterator<Item = &'a str>) -> Result<(), Mismatch> {
        let manifest =
            Manifest(NEEDED.into_iter().chain(EXCLUDED).map(|file| (file.to_owned(), 1)).collect());
        manifest
            .check_files(&Listing::new(files).unwrap(), &|name| *name == TableName::new("d", "a.b"))
    }

    #[test]
    fn only_the_files_of_included_tables_are_required() {
        assert_eq!(check([NEEDED[0], NEEDED[1], "d.a%2Eb.0.sql.zst"]), Ok(()));
        for missing in NEEDED {
            assert_eq!(
                check(NEEDED.into_iter().filter(|it| *it != missing)),
                Err(Mismatch::Missing(missing.into()))
            );
        }
    }

    #[test]
    fn an_added_data_file_is_refused() {
        let added = "d.a%2Eb.1.sql";
        assert_eq!(check(NEEDED.into_iter().chain([added])), Err(Mismatch::Unlisted(added.into())));
    }
}
