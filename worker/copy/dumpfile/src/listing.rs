//! Determines from the file names in a folder what each file contains.
//!
//! Tools escape or replace unusual names in a file's prefix, so prefixes only link files to each
//! other; the real names come from the CREATE statements.
//!
//! For example, `shop-schema-create.sql` has the prefix `shop`, and both `shop.orders-schema.sql`
//! and the data file `shop.orders.00001.sql` have the prefix `shop.orders`.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Error, FileDefect};

/// How a file is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    None,
    Gzip,
    Zstd,
}

impl Compression {
    /// Splits a file name into the name of the decompressed file and the compression.
    pub fn split(file: &str) -> (&str, Self) {
        let (name, extension) = split_extension(file);
        match extension.as_str() {
            "gz" | "gzip" => (name, Self::Gzip),
            "zst" | "zstd" => (name, Self::Zstd),
            _ => (file, Self::None),
        }
    }
}

/// The format of a file in lower case, such as `sql` for `T.SQL.gz`. Empty if it has no extension.
pub fn format_of(file: &str) -> String {
    split_extension(Compression::split(file).0).1
}

fn split_extension(file: &str) -> (&str, String) {
    let (stem, extension) = file.rsplit_once('.').unwrap_or((file, ""));
    (stem, extension.to_ascii_lowercase())
}

/// The files of a dump. The maps lead from a prefix to a file name.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub metadata: Option<String>,
    pub databases: BTreeMap<String, String>,
    /// The definitions of tables and sequences.
    pub tables: BTreeMap<String, String>,
    /// Data files, whose keys also contain their number; or the files of mysqldump.
    pub data: BTreeMap<String, String>,
    /// There are files for views, triggers or other objects that are not loaded.
    pub has_other_objects: bool,
}

const OTHER_OBJECTS: [&str; 5] = [
    "-schema-view",
    "-schema-triggers",
    "-schema-post",
    "-schema-create-tablespace",
    "-placement-policy-create",
];

/// Checksums, logs, notes, scripts and settings.
const EXTENSIONS_WITHOUT_ROWS: [&str; 11] =
    ["md5", "sha1", "sha256", "sha512", "log", "md", "sh", "cnf", "toml", "yaml", "yml"];

const NAMES_WITHOUT_ROWS: [&str; 9] = [
    "readme",
    "readme.txt",
    "md5sums",
    "sha256sums",
    "nohup.out",
    "desktop.ini",
    "thumbs.db",
    "_success",
    "lost+found/",
];

impl Listing {
    /// Ignores hidden files and folders, and files that are known to contain no rows. The name of a
    /// folder ends with `/`.
    ///
    /// # Errors
    /// Any other file or folder cannot be loaded, or a file exists in two formats.
    pub fn new<'a>(files: impl IntoIterator<Item = &'a str>) -> Result<Self, Error> {
        let mut listing = Self::default();
        let mut views = BTreeSet::new();
        let mut unknown = Vec::new();

        for file in files.into_iter().filter(|file| !file.starts_with('.')) {
            let (name, _) = Compression::split(file);
            let (stem, extension) = split_extension(name);
            match extension.as_str() {
                _ if name == "metadata" => listing.metadata = Some(file.to_owned()),
                "sql" if OTHER_OBJECTS.iter().any(|suffix| stem.ends_with(suffix)) => {
                    listing.has_other_objects = true;
                    views.extend(stem.strip_suffix("-schema-view"));
                }
                "sql" | "csv" => listing.add(stem, file)?,
                extension if has_no_rows(name, extension) => {}
                _ => unknown.push(file),
            }
        }

        if let Some(file) = unknown.first() {
            let (stem, extension) = split_extension(file);
            let defect = if file.ends_with('/') {
                FileDefect::Folder
            } else if extension == "txt" && listing.data.contains_key(stem) {
                FileDefect::Unsupported("the output of `mysqldump --tab`")
            } else {
                FileDefect::UnknownFile
            };
            return Err(defect.at(file, 0));
        }

        // Each view also has a placeholder table.
        listing.tables.retain(|prefix, _| !views.contains(prefix.as_str()));

        Ok(listing)
    }

    fn add(&mut self, stem: &str, file: &str) -> Result<(), Error> {
        let table = stem.strip_suffix("-schema").or_else(|| stem.strip_suffix("-schema-sequence"));
        let (files, key) = match (
            stem.strip_suffix("-schema-create"),
            table.filter(|prefix| prefix.contains('.')),
        ) {
            (Some(prefix), _) => (&mut self.databases, prefix),
            (None, Some(prefix)) => (&mut self.tables, prefix),
            (None, None) => (&mut self.data, stem),
        };

        files
            .insert(key.to_owned(), file.to_owned())
            .map_or(Ok(()), |_| Err(FileDefect::DuplicateFile.at(file, 0)))
    }

    /// The prefix of the table to which a key of [`data`](Self::data) belongs.
    pub fn table_of<'a>(&self, key: &'a str) -> Option<&'a str> {
        let without_number = |key: &&'a str| {
            let (rest, number) = key.rsplit_once('.')?;
            number.bytes().all(|byte| byte.is_ascii_digit()).then_some(rest)
        };
        std::iter::successors(Some(key), without_number)
            .find(|prefix| self.tables.contains_key(*prefix))
    }
}

fn has_no_rows(name: &str, extension: &str) -> bool {
    let is_of_mydumper = ["-metadata", "-checksum"].iter().any(|suffix| name.ends_with(suffix))
        || ["metadata.partial", "metadata.header"].iter().any(|prefix| name.starts_with(prefix));

    is_of_mydumper
        || EXTENSIONS_WITHOUT_ROWS.contains(&extension)
        || NAMES_WITHOUT_ROWS.iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Whether `mydumper --build-empty-files` may have written this data file of a table. Its file
/// numbers have five digits. Dumpling's are longer, and it writes no empty files.
pub fn may_be_empty(key: &str, table_prefix: &str) -> bool {
    key.strip_prefix(table_prefix)
        .is_some_and(|numbers| numbers.split('.').skip(1).all(|number| number.len() == 5))
}

/// The database of a table prefix. `names` has the real names of the database prefixes that have a
/// file. Without that file, a name that mydumper has replaced by a number is unknown.
pub fn database_of(table_prefix: &str, names: &BTreeMap<String, String>) -> Option<String> {
    let known =
        table_prefix.rmatch_indices('.').find_map(|(end, _)| names.get(&table_prefix[..end]));
    known.cloned().or_else(|| {
        let escaped =
            table_prefix.split('.').next().filter(|name| !name.starts_with("mydumper_"))?;
        Some(percent_encoding::percent_decode_str(escaped).decode_utf8_lossy().into_owned())
    })
}
