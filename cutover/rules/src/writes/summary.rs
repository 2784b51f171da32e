//! Finds writes to a task's tables in TiDB's statement summary, which counts the executions of each
//! digest. Unlike a binlog, it also has statements whose transaction was rolled back.

use std::collections::BTreeSet;

use dm_model::TableName;

use crate::writers::statement::Names;

/// The counters of one digest, in one interval of one tidb-server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub n_successes: u64,
    /// Also those of statements that have failed. A DDL counts as one row.
    pub n_affected_rows: u64,
}

impl Counts {
    /// Whether a statement has changed rows since `earlier`. The counters begin again at zero if
    /// TiDB evicts the digest.
    pub fn shows_write_since(self, earlier: Self) -> bool {
        self.n_successes != earlier.n_successes && self.n_affected_rows != earlier.n_affected_rows
    }
}

/// The first of `tables`, whose names are in lower case, that the digest's text writes to. `schema`
/// is its default database.
pub fn written_table(text: &str, schema: &str, tables: &BTreeSet<TableName>) -> Option<TableName> {
    let Names { all, written, .. } = Names::find(text, schema);
    let candidates = if written.is_empty() { all } else { written };
    candidates.into_iter().find(|name| tables.contains(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_that_fails_or_changes_no_row_is_no_write() {
        let counts = |(n_successes, n_affected_rows)| Counts { n_successes, n_affected_rows };
        let is_write = |now| counts(now).shows_write_since(counts((5, 5)));
        assert_eq!([(6, 6), (1, 1), (6, 5), (5, 6)].map(is_write), [true, true, false, false]);
    }

    #[test]
    fn a_table_that_is_only_read_is_not_written() {
        let tables = BTreeSet::from([TableName::new("shop", "t")]);
        for (text, schema, is_write) in [
            ("insert into `t` values ( ... )", "Shop", true),
            ("insert into `t` values ( ... )", "crm", false),
            ("explain analyze update `shop` . `t` set `v` = ?", "", true),
            ("import into `t` from ?", "shop", true),
            ("insert into `crm` . `u` select * from `t`", "shop", false),
        ] {
            assert_eq!(written_table(text, schema, &tables).is_some(), is_write, "{text}");
        }
    }
}
