//! Tracks which tables must be compared with their source, because a DDL has generated values for
//! their rows. Such a comparison is a check (internals/table-copy.md, "New numbers").
//!
//! After `ALTER TABLE t ADD id INT AUTO_INCREMENT UNIQUE`, the target may have numbered the
//! existing rows differently. The pending check follows these rows through RENAME TABLE and
//! EXCHANGE PARTITION.
//!
//! Stopping the task instead would need an operator for an ordinary statement. Always copying the
//! table would need a snapshot and more privileges even if it is empty. The source's row order
//! cannot be reproduced, because the binlog does not show it.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::{Piece, statement::TableRole};
use dm_fence::SequenceNumber;
use dm_model::TableName;

/// The rows of `dm_table_check`: source tables, each with the DDL that has made its check
/// necessary.
pub type TablesToCheck = BTreeMap<TableName, SequenceNumber>;

/// The pending checks as one stream sees them. The coordinator schedules the comparisons, and
/// passes the stored list to `notify`.
#[derive(Debug, Default)]
pub(crate) struct Unchecked {
    committed: TablesToCheck,
    /// Checks caused by DDLs that this stream has read, until the coordinator reports them as
    /// committed.
    own: TablesToCheck,
}

impl Unchecked {
    pub(crate) fn new(committed: TablesToCheck) -> Self {
        Self { committed, own: TablesToCheck::new() }
    }

    /// Takes the stored list, and drops the entries of `own` that it now covers.
    pub(crate) fn notify(&mut self, committed: TablesToCheck) {
        self.own.retain(|table, ddl| committed.get(table).is_none_or(|reported| reported < ddl));
        self.committed = committed;
    }

    /// Returns the tables in which this DDL leaves unverified values. `renumbers`: whether a piece
    /// generates new values.
    pub(crate) fn follow(
        &mut self,
        pieces: &[Piece],
        ddl: SequenceNumber,
        mut renumbers: impl FnMut(&Piece) -> bool,
    ) -> BTreeSet<TableName> {
        // Whether each name holds unverified rows after the pieces so far, as in
        // `RENAME TABLE a TO tmp, tmp TO b`.
        let mut changed: BTreeMap<TableName, bool> = BTreeMap::new();
        for piece in pieces {
            let Some(table) = piece.target() else { continue };

            let is_unchecked = |name: &TableName| {
                changed.get(name).copied().unwrap_or_else(|| {
                    self.committed.contains_key(name) || self.own.contains_key(name)
                })
            };

            let partner = piece
                .tables()
                .find(|(role, _)| *role == TableRole::ExchangePartner)
                .map(|(_, it)| it);

            match (piece.renamed_to(), partner) {
                (Some(to), _) => {
                    let needs_check = is_unchecked(&table) || renumbers(piece);
                    changed.extend([(table, false), (to, needs_check)]);
                }
                (None, Some(partner)) if is_unchecked(&table) || is_unchecked(&partner) => {
                    changed.extend([(table, true), (partner, true)]);
                }
                (None, _) => changed.extend(renumbers(piece).then_some((table, true))),
            }
        }

        let tables: BTreeSet<TableName> =
            changed.into_iter().filter_map(|(table, is)| is.then_some(table)).collect();
        self.own.extend(tables.iter().map(|table| (table.clone(), ddl)));

        tables
    }
}

#[cfg(test)]
mod tests {
    use dm_ddl::ParseContext;

    use super::*;

    fn follow(unchecked: &mut Unchecked, ddl: u64, sql: &str) -> Vec<String> {
        let pieces = dm_ddl::pieces(sql, &ParseContext::default(), "s").unwrap();
        let tables = unchecked
            .follow(&pieces, SequenceNumber(ddl), |it| it.text().contains("AUTO_INCREMENT"));
        tables.into_iter().map(|it| it.table).collect()
    }

    fn of_t(ddl: u64) -> TablesToCheck {
        TablesToCheck::from([(TableName::new("s", "t"), SequenceNumber(ddl))])
    }

    #[test]
    fn the_check_goes_where_the_rows_go() {
        for (sql, expected) in [
            ("RENAME TABLE t TO u", vec!["u"]),
            ("RENAME TABLE t TO x, u TO t, x TO u", vec!["u"]),
            ("RENAME TABLE u TO v", vec![]),
            ("ALTER TABLE u ADD id INT AUTO_INCREMENT UNIQUE, RENAME TO v", vec!["v"]),
            ("ALTER TABLE p EXCHANGE PARTITION p0 WITH TABLE t", vec!["p", "t"]),
            ("ALTER TABLE t EXCHANGE PARTITION p0 WITH TABLE u", vec!["t", "u"]),
            ("ALTER TABLE p EXCHANGE PARTITION p0 WITH TABLE u", vec![]),
            ("CREATE TABLE u LIKE t", vec![]),
        ] {
            assert_eq!(follow(&mut Unchecked::new(of_t(1)), 2, sql), expected, "{sql}");
        }
    }

    #[test]
    fn the_end_of_an_older_check_does_not_end_a_newer_one() {
        let mut unchecked = Unchecked::new(of_t(1));
        assert_eq!(
            follow(&mut unchecked, 5, "ALTER TABLE t ADD no INT AUTO_INCREMENT UNIQUE"),
            ["t"]
        );

        unchecked.notify(of_t(1));
        unchecked.notify(TablesToCheck::new());
        assert_eq!(follow(&mut unchecked, 6, "RENAME TABLE t TO u"), ["u"]);

        unchecked.notify(of_t(5));
        unchecked.notify(TablesToCheck::new());
        assert!(follow(&mut unchecked, 7, "RENAME TABLE t TO v").is_empty());
    }
}
