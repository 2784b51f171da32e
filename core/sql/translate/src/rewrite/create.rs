//! Translates CREATE TABLE, and CREATE and ALTER DATABASE. Each column, constraint and option is
//! translated in place, and elements that the target cannot have are removed with their comma.

use dm_ddl::StatementKind;
use dm_ddl::create_table::{CreateTable, Element};
use dm_ddl::statement::Database;

use super::Rewrite;
use crate::collation::charset_clause;
use crate::refusal::TranslationRefusal;

impl Rewrite<'_> {
    pub(crate) fn create_table(
        &mut self,
        create: &CreateTable,
    ) -> Result<String, TranslationRefusal> {
        let mut is_first = true;
        for (element, run) in create.elements.iter().zip(&create.element_runs) {
            match element {
                Element::Column(def) => {
                    self.column(def, None)?;
                    self.column_default(def);
                }
                Element::Constraint(constraint) => self.constraint(constraint, run.clone())?,
            }

            if self.editor.text(run.clone()).is_empty() {
                let comma = if is_first { run.end } else { run.start - 1 };
                self.editor.remove(comma..comma + 1);
            } else {
                is_first = false;
            }
        }

        if !create.select
            && let Some(last) = create.element_runs.last()
        {
            let start = last.end + 1;
            let end = self.editor.all().end;
            let partitions = self.editor.find(start..end, &["PARTITION"]).unwrap_or(end);
            self.table_options(std::iter::once(start..partitions))?;
            self.partition_options(partitions..end);

            // The source has encrypted the table by default.
            if let Some(option) = self.take_encryption() {
                self.editor.append(last.end, option);
            }
        }

        Ok(self.editor.text(self.editor.all()))
    }

    /// The translated CREATE or ALTER DATABASE; `None` if no option of an ALTER remains.
    pub(crate) fn database(
        &mut self,
        database: &Database,
    ) -> Result<Option<String>, TranslationRefusal> {
        let first = self.editor.position_after(database.name_span);
        let collation = self.collation_to_write(
            (database.charset.as_deref(), database.collation.as_deref()),
            None,
        )?;
        let mut start = first;

        // Each iteration consumes one option, `[DEFAULT] name [=] value`. A name may have two
        // words, as in CHARACTER SET.
        while start < self.editor.all().end {
            let name = start + usize::from(self.editor.is(start, &["DEFAULT"]));
            let n_words = if self.editor.is(name + 1, &["SET", "ONLY", "POLICY"]) { 2 } else { 1 };
            let end = self.editor.value_end(name + n_words);

            match self.editor.word(name).as_str() {
                "CHARACTER" | "CHAR" | "CHARSET" | "COLLATE" if collation.is_some() => {
                    self.editor.remove(start..end)
                }
                "ENCRYPTION" => self.encryption_option(start..end),
                "COMMENT" if !self.ddl.servers.is_to_mariadb() => {
                    self.leave_out_option("COMMENT", start..end)
                }
                "READ" => self.leave_out_option("READ ONLY", start..end),
                _ => {}
            }

            start = end;
        }

        match collation {
            Some(collation) => {
                self.editor.append(first.saturating_sub(1), &charset_clause(&collation))
            }
            None if self.ddl.piece.kind() == StatementKind::AlterDatabase
                && self.editor.text(first..start).is_empty() =>
            {
                return Ok(None);
            }
            None => {}
        }

        Ok(Some(self.editor.text(self.editor.all())))
    }
}
