//! Translates the options of tables and partitions. Charsets and collations are mapped to the
//! target's, and options that depend on the source's host or storage engine, such as
//! `DATA DIRECTORY`, are removed.
//!
//! The options are tested on real servers with the statements in
//! `tests/cases/servers/translation/dialects.txt` and `alters.txt`.

use std::ops::Range;

use dm_ddl::StatementKind;
use dm_ddl::create_table::TableOption;

use super::Rewrite;
use crate::collation::charset_clause;
use crate::encryption::{self, Plan};
use crate::refusal::TranslationRefusal;

/// Options that need files, encryption keys or plugins of the source's machine. The target decides
/// itself how it stores a table.
const STORAGE: [&str; 12] = [
    "AUTOEXTEND_SIZE",
    "COMPRESSION",
    "DATA DIRECTORY",
    "ENCRYPTION_KEY_ID",
    "ENGINE_ATTRIBUTE",
    "INDEX DIRECTORY",
    "PAGE_COMPRESSED",
    "PAGE_COMPRESSION_LEVEL",
    "SECONDARY_ENGINE",
    "SECONDARY_ENGINE_ATTRIBUTE",
    "STORAGE",
    "TABLESPACE",
];

/// Options that only MariaDB knows.
const OF_MARIADB: [&str; 3] = ["IETF_QUOTES", "PAGE_CHECKSUM", "TRANSACTIONAL"];

/// Options that tune MySQL's storage engines. TiDB ignores them in a CREATE and refuses most of
/// them in an ALTER.
const TUNING: [&str; 12] = [
    "AVG_ROW_LENGTH",
    "CHECKSUM",
    "DELAY_KEY_WRITE",
    "ENGINE",
    "KEY_BLOCK_SIZE",
    "MAX_ROWS",
    "MIN_ROWS",
    "PACK_KEYS",
    "ROW_FORMAT",
    "STATS_AUTO_RECALC",
    "STATS_PERSISTENT",
    "STATS_SAMPLE_PAGES",
];

impl Rewrite<'_> {
    /// Translates all options of a statement at once, because its charset and its collation may be
    /// in different clauses.
    pub(super) fn table_options(
        &mut self,
        lists: impl Iterator<Item = Range<usize>>,
    ) -> Result<(), TranslationRefusal> {
        let mut charset = None;
        let mut collation = None;
        let mut runs = Vec::new();

        // Each list and each run is a range of tokens. Charset and collation options are collected
        // in `runs`, to be replaced together; other options are handled at once.
        for list in lists {
            let mut at = list.start;
            while at < list.end {
                let start = at;

                // Commas are optional, and removing an option could leave one dangling.
                if self.editor.is(at, &[","]) {
                    at += 1;
                    self.editor.remove(start..at);
                    continue;
                }

                let (option, end) = self.editor.table_option(start)?;
                at = end;

                match option {
                    TableOption::Charset(name) => charset = Some(name),
                    TableOption::Collation(name) => collation = Some(name),
                    TableOption::Comment(_) | TableOption::AutoIncrement => continue,
                    TableOption::Engine(_) | TableOption::Other(_) => {
                        self.other_option(start..at);
                        continue;
                    }
                }

                runs.push(start..at);
            }
        }

        let old = self.ddl.before.and_then(|table| self.ddl.mapping.table_collation(table));

        // `None` if the options already select the right collation in the target.
        let written =
            self.collation_to_write((charset.as_deref(), collation.as_deref()), old.as_deref())?;

        // Merge the options into one clause if there are too many. DM may have added a second
        // COLLATE to `CHARSET utf8mb4, COLLATE x` when it made the source's defaults explicit, and
        // in an ALTER, TiDB evaluates each option separately.
        let is_tidb_alter =
            self.ddl.servers.is_to_tidb() && self.ddl.piece.kind() == StatementKind::AlterTable;
        let n_allowed = if is_tidb_alter { 1 } else { 2 };
        let single = if runs.len() > n_allowed {
            self.ddl.mapping.resolve(charset.as_deref(), collation.as_deref())
        } else {
            None
        };

        if let Some(collation) = written.or(single) {
            let mut text = format!("DEFAULT {}", charset_clause(&collation));
            // The first option receives the whole clause, and the others become empty.
            for run in runs {
                self.editor.replace(run, std::mem::take(&mut text));
            }
        }

        Ok(())
    }

    fn other_option(&mut self, run: Range<usize>) {
        let name = self.option_name(run.start);
        if encryption::OPTIONS.contains(&name.as_str()) {
            return self.encryption_option(run);
        }

        let is_alter = self.ddl.piece.kind() == StatementKind::AlterTable;
        let is_unknown_to_tidb =
            name == "INSERT_METHOD" || (is_alter && TUNING.contains(&name.as_str()));
        if STORAGE.contains(&name.as_str())
            || (self.ddl.servers.leaves_mariadb() && OF_MARIADB.contains(&name.as_str()))
            || (self.ddl.servers.is_to_tidb() && is_unknown_to_tidb)
        {
            self.leave_out_option(&name, run);
        }
    }

    /// Removes TABLESPACE, DATA DIRECTORY and INDEX DIRECTORY from partition definitions.
    pub(super) fn partition_options(&mut self, run: Range<usize>) {
        let first = self.editor.find(run.clone(), &["("]).unwrap_or(run.end);
        for at in first + 1..run.end {
            let is_name = self.editor.is(at - 1, &["(", ",", "PARTITION", "SUBPARTITION"]);
            if is_name || !self.editor.is(at, &["TABLESPACE", "DATA", "INDEX"]) {
                continue;
            }

            let name = self.option_name(at);
            if STORAGE.contains(&name.as_str()) {
                self.leave_out_option(
                    &name,
                    at..self.editor.value_end(at + name.split(' ').count()),
                );
            }
        }
    }

    /// Replaces an option about encryption with the target's, or removes it.
    pub(super) fn encryption_option(&mut self, run: Range<usize>) {
        let option = self.take_encryption();
        self.editor.replace(run, option.unwrap_or_default());
    }

    /// The option that the statement still needs. It is returned once.
    pub(super) fn take_encryption(&mut self) -> Option<&'static str> {
        match std::mem::replace(&mut self.ddl.encryption, Plan::NoOption) {
            Plan::Option(option) => Some(option),
            Plan::Lost => {
                self.warn("the source encrypts it on its disks, and DM does not in the target");
                None
            }
            Plan::NoOption => None,
        }
    }

    pub(super) fn leave_out_option(&mut self, name: &str, run: Range<usize>) {
        self.warn(format!("the option {name} is left out, so the target's own settings apply"));
        self.editor.remove(run);
    }

    fn option_name(&self, at: usize) -> String {
        let word = self.editor.word(at);
        if self.editor.is(at + 1, &["DIRECTORY"]) { format!("{word} DIRECTORY") } else { word }
    }
}
