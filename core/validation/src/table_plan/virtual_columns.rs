//! Adds virtual generated columns to a plan. DM migrates no value of such a column, but another
//! product may compute another one: for `JSON_UNQUOTE(JSON_EXTRACT(doc, '$.n'))`, MariaDB gives
//! `1.10` where MySQL gives `1.1`.
//!
//! They are never a part of the key, so a plan identifies rows alike with and without them.

use dm_ddl::{
    SqlMode,
    table::{Column, plain_words},
};

use super::{Scope, TablePlan, field};
use crate::{
    ComparisonSide,
    record::{Difference, DifferenceKind},
};

/// Functions whose result depends on the time, the session or the server. Only MariaDB allows them
/// in a generated column (MariaDB manual, "Generated (Virtual and Persistent/Stored) Columns").
const VOLATILE: &str = "connection_id curdate current_date current_role current_time \
    current_timestamp current_user curtime database encrypt found_rows last_insert_id localtime \
    localtimestamp now rand random_bytes row_count schema session_user sys_guid sysdate \
    system_user user utc_date utc_time utc_timestamp uuid uuid_short uuid_v4 uuid_v7 version";

impl TablePlan {
    /// Also compares the deterministic columns that are virtual on all sides, if they `are_wanted`.
    #[must_use]
    pub fn with_virtual_columns(mut self, are_wanted: impl Fn(&str) -> bool) -> Self {
        // Each shard's own plan compares the values.
        if self.scope == Scope::AllShards && self.has_unique_key {
            return self;
        }

        let sources: Vec<_> = self.sources.iter().map(|reader| reader.side.clone()).collect();
        let target = self.target.side.clone();
        for name in std::mem::take(&mut self.ignored_columns) {
            let sides = || sources.iter().chain([&target]);
            let is_comparable = |side: &ComparisonSide| {
                side.is_virtual(&name)
                    && side.column(&name).is_some_and(|column| is_deterministic(side, column))
            };

            let fields: Option<Vec<_>> =
                sides().map(|side| field(&name, side, &sources, &target)).collect();
            match fields {
                Some(fields) if are_wanted(&name) && sides().all(is_comparable) => {
                    let readers = self.sources.iter_mut().chain([&mut self.target]);
                    readers.zip(fields).for_each(|(reader, field)| reader.fields.push(field));
                    self.virtual_columns.push(name);
                }
                Some(_) | None => self.ignored_columns.push(name),
            }
        }

        self
    }

    /// Whether a column is left out that may be virtual on all sides.
    pub fn ignores_virtual_columns(&self) -> bool {
        self.ignored_columns.iter().any(|name| self.target.side.is_virtual(name))
    }

    /// The virtual columns in which a row differs, if it is equal in all other columns.
    pub fn miscomputed(&self, difference: &Difference) -> Option<Vec<String>> {
        let pairs = difference.source_row.iter().zip(&difference.target_row);
        let unequal = pairs.filter(|(own, other)| own != other);
        let columns: Vec<String> = unequal.map(|(cell, _)| cell.column.clone()).collect();

        let is_miscomputed = difference.kind == DifferenceKind::Changed
            && !columns.is_empty()
            && columns.iter().all(|name| self.virtual_columns.contains(name));
        is_miscomputed.then_some(columns)
    }
}

/// Whether every read of the column gives the same value. An expression can refer to other virtual
/// columns, which are followed.
fn is_deterministic(side: &ComparisonSide, column: &Column) -> bool {
    let mut reached = vec![column];
    let mut idx = 0;
    while let Some(generated) = reached.get(idx).and_then(|column| column.generated.as_ref()) {
        let words = plain_words(&generated.expression, SqlMode::default());
        for (at, word) in words.iter().enumerate() {
            let follows =
                |ahead: usize, text| words.get(at + ahead).is_some_and(|next| next == text);
            let is_volatile = match word.as_str() {
                "@" => true,
                "unix_timestamp" => follows(2, ")"),
                name => follows(1, "(") && VOLATILE.split(' ').any(|known| known == name),
            };
            if is_volatile {
                return false;
            }

            if let Some((_, other)) = side.table_def.column(word)
                && side.is_virtual(word)
                && !reached.contains(&other)
            {
                reached.push(other);
            }
        }
        idx += 1;
    }

    true
}
