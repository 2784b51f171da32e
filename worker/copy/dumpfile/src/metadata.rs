//! The `metadata` file, in the format of Dumpling and old versions of mydumper, or in the INI
//! format of mydumper 0.14 and later. Only the dumped server's own position is read, never that of
//! a server from which it replicates.

use std::collections::BTreeMap;

use dm_model::{BinlogPosition, Flavor, GtidSet, Location, gtid::ParseGtidError};

use crate::{
    error::{Error, FileDefect},
    manifest::Manifest,
};

/// The newest format of `task-mode: dump` that can be loaded.
const FORMAT: u64 = 1;

/// A binlog position as a dump records it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Position {
    /// Empty if the dump has none.
    pub binlog: BinlogPosition,
    /// Empty if the dump has none.
    pub gtids: String,
}

impl Position {
    /// # Errors
    /// The GTID set is not valid for this flavor.
    pub fn to_location(&self, flavor: Flavor) -> Result<Location, ParseGtidError> {
        let gtids = GtidSet::parse(
            flavor,
            &self.gtids.replace("\\n", "").replace(char::is_whitespace, ""),
        )?;
        Ok(Location::new(self.binlog.clone(), Some(gtids).filter(|set| !set.is_empty())))
    }
}

/// The contents of a `metadata` file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Metadata {
    pub position: Position,
    /// Dumpling's second position. A dump without locks may contain any of the changes between the
    /// two.
    pub after_connecting: Position,
    /// The row counts that mydumper records, by the `database.table` prefix of the file names.
    pub n_rows: BTreeMap<String, u64>,
    pub manifest: Manifest,
    pub is_ini: bool,
    /// Only `task-mode: dump` declares this.
    pub has_exact_floats: bool,
}

impl Metadata {
    /// `file` is used in errors.
    ///
    /// # Errors
    /// The dump was not finished or has a newer format, or a position is incomplete.
    pub fn parse(file: &str, text: &str) -> Result<Self, Error> {
        let mut metadata = Self::default();
        let mut section = "";
        let mut offset = 0;

        for raw in text.split_inclusive('\n') {
            // mydumper comments the position out by default.
            let line = raw.trim_start_matches('#').trim();
            if line.starts_with("Finished dump at") {
                let positions = [&metadata.position.binlog, &metadata.after_connecting.binlog];
                if positions.iter().any(|it| it.file.is_empty() != (it.offset == 0)) {
                    return Err(
                        FileDefect::Expected("both a binlog file and a position").at(file, offset)
                    );
                }
                return Ok(metadata);
            }

            if line.starts_with("SHOW ") || line.starts_with('[') {
                metadata.is_ini |= line.starts_with('[');
                section = line;
            } else if line == "FLOAT values: exact" {
                metadata.has_exact_floats = true;
            } else {
                metadata.read_line(section, line).map_err(|problem| problem.at(file, offset))?;
            }

            offset += raw.len() as u64;
        }

        Err(FileDefect::Truncated("the line `Finished dump at`").at(file, offset))
    }

    fn read_line(&mut self, section: &str, line: &str) -> Result<(), FileDefect> {
        const OWN: [&str; 4] =
            ["SHOW MASTER STATUS", "SHOW BINARY LOG STATUS", "[master]", "[source]"];

        if let Some(entry) = line.strip_prefix("Rows in ") {
            return self.manifest.add(entry);
        }

        if let Some(format) = line.strip_prefix("DM dump format: ") {
            let found: u64 = format.parse().map_err(|_| FileDefect::Expected("a format number"))?;
            return if found > FORMAT {
                Err(FileDefect::NewerFormat { found, known: FORMAT })
            } else {
                Ok(())
            };
        }

        let (key, value) = line.split_once([':', '=']).unwrap_or_default();
        let key = key.trim().to_ascii_lowercase();
        let value = value.trim().trim_matches(['"', '\'']);
        if !OWN.iter().any(|own| section.starts_with(own)) {
            if let ("rows", Ok(n_rows)) = (key.as_str(), value.parse()) {
                self.n_rows.insert(section.replace(['[', ']', '`', '"'], ""), n_rows);
            }
            return Ok(());
        }

        let position = if section.contains("AFTER CONNECTION") {
            &mut self.after_connecting
        } else {
            &mut self.position
        };

        match key.as_str() {
            // A GTID set continues on the next line after a comma.
            _ if position.gtids.ends_with(',') => position.gtids += line.trim_matches('"'),
            _ if ["", "(null)"].contains(&value) => {}
            "log" | "file" | "source_log_file" => position.binlog.file = value.to_owned(),
            "pos" | "position" | "source_log_pos" => {
                position.binlog.offset =
                    value.parse().map_err(|_| FileDefect::Expected("a binlog position"))?;
            }
            "gtid" | "executed_gtid_set" => position.gtids = value.to_owned(),
            _ => {}
        }

        Ok(())
    }
}
