//! Changes many rows that have no usable key with two table scans, instead of one for each row.
//!
//! The first scan locks and counts the stored copies of each before image. The changes are then
//! replayed on these counts, in their order. One DELETE removes the rows that they have used up,
//! and an UPDATE continues as the INSERT of its after image. A change that finds no row keeps its
//! own statement, which decides whether the target has diverged (ADR 156).

mod search;

use std::{collections::BTreeMap, sync::Arc};

use self::search::{Image, Search};
use super::{Affected, Dml, WriteMode, text, without_scans};
use crate::{
    cascade::Literal,
    change::{ChangeKind, Edit, Identity, LiteralRow, RowChange, RowKey},
    literal::write_to,
    mapping::Mapping,
};

/// A statement for one row scans half of the table on average.
const MIN_ROWS: usize = 6;
/// An index may make the statements for fewer rows cheaper than the round trips of a scan.
const MIN_INDEXED_ROWS: usize = 50;
/// WHERE cannot distinguish identical rows. Up to this many for each deleted one are deleted
/// with it and inserted again. With more, a DELETE with LIMIT soon finds its rows.
const MAX_SPARE_COPIES: usize = 32;
/// The memory for all rows that are inserted again.
const MAX_SPARE_BYTES: usize = 8 << 20;

/// All changes of one target table in a batch. Within one transaction, run each
/// [`next_query`](Self::next_query), and then the [`writes`](Self::writes).
#[derive(Debug, Clone)]
pub struct Scan {
    changes: Arc<[RowChange]>,
    mode: WriteMode,
    search: Search,
    rewrite: Rewrite,
}

/// Whether DELETE and INSERT may stand in for updating a row, or for keeping it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rewrite {
    Unchecked,
    Asked,
    Allowed,
    Forbidden,
}

/// Separates the tables that are worth a scan from the other changes.
pub(super) fn split<'a>(
    changes: &[&'a RowChange],
    mode: WriteMode,
) -> (Vec<Dml>, Vec<&'a RowChange>) {
    let mut tables = BTreeMap::<u64, Vec<&RowChange>>::new();
    if mode.multi_row && changes.iter().any(|change| keyless_before(change).is_some()) {
        for change in changes {
            if let Some(table) = change.mapping.conflict_scope() {
                tables.entry(table).or_default().push(change);
            }
        }
    }

    let scan = |(table, changes): (u64, Vec<_>)| Some((table, Scan::new(&changes, mode)?));
    let scans = BTreeMap::from_iter(tables.into_iter().filter_map(scan));
    let is_left = |change: &&RowChange| {
        change.mapping.conflict_scope().is_none_or(|table| !scans.contains_key(&table))
    };
    let left = changes.iter().copied().filter(is_left).collect();

    let statement = |scan: Scan| {
        let label = write(label(&scan.search.mapping, &scan.changes), 0);
        Dml { n_rows: scan.changes.len(), scan: Some(Box::new(scan)), ..label }
    };
    (scans.into_values().map(statement).collect(), left)
}

/// Stands for a scan among the statements. For a target that ignores hints, the applier takes the
/// SQL mode of the whole scan from it, so it is lenient only if every row image allows that.
fn label(mapping: &Mapping, changes: &[RowChange]) -> Vec<u8> {
    let verb = mapping.verb("SCAN");
    let mut sql = format!("{verb} {}", mapping.target()).into_bytes();

    for change in changes {
        if change.mapping.verb("SCAN") != verb {
            mapping.make_strict(&mut sql);
        }
        if let Some(before) = keyless_before(change) {
            change.mapping.guard_row(&mut sql, &before.literals);
        }
        if let Edit::Insert { after } | Edit::Update { after, .. } = &change.edit {
            change.mapping.guard_row(&mut sql, after);
        }
    }

    sql
}

impl Scan {
    fn new(changes: &[&RowChange], mode: WriteMode) -> Option<Self> {
        let mapping = &changes.first()?.mapping;
        let plan = mapping.scan_plan.as_ref()?;

        let gains = |change: &&RowChange| {
            keyless_before(change).is_some()
                && (change.kind() == ChangeKind::Delete || plan.n_restorable_columns.is_some())
        };
        let is_alike = |change: &&RowChange| {
            change.target() == mapping.target() && change.mapping.scan_plan == mapping.scan_plan
        };

        let n_gaining = changes.iter().copied().filter(gains).count();
        let min_rows = if plan.indexes.is_empty() { MIN_ROWS } else { MIN_INDEXED_ROWS };
        if n_gaining < min_rows || !changes.iter().all(is_alike) {
            return None;
        }

        let changes: Arc<[RowChange]> = changes.iter().copied().cloned().collect();
        let search = Search::new(Arc::clone(mapping), Arc::clone(plan), Arc::clone(&changes));
        Some(Self { changes, mode, search, rewrite: Rewrite::Unchecked })
    }

    /// The next SELECT, or `None` after the last one. `rows` is the result of the one before.
    pub fn next_query(&mut self, rows: &[Vec<Literal>]) -> Option<Vec<u8>> {
        if self.rewrite != Rewrite::Unchecked {
            let is_allowed = rows == [[Some(b"1".to_vec())]];
            self.rewrite = if is_allowed { Rewrite::Allowed } else { Rewrite::Forbidden };
            return None;
        }

        self.search.next_query(rows).or_else(|| {
            let needs_rewrite = self.search.images.iter().any(|image| image.n_stored > 1)
                || self.changes.iter().any(|change| change.kind() == ChangeKind::Update);
            self.rewrite = Rewrite::Asked;

            // Another shard may have added a column since DM read the table's definition.
            let n_columns = self.search.plan.n_restorable_columns.filter(|_| needs_rewrite)?;
            Some(text::column_count_query(&self.search.mapping, n_columns).into_bytes())
        })
    }

    /// The statements that apply the changes. They are correct, but slow, even without the queries.
    pub fn writes(&self) -> Vec<Dml> {
        let (n_deleted, remaining) = self.replay();
        let mut writes = self.deletes(&n_deleted);
        writes.extend(without_scans(&Vec::from_iter(&remaining), self.mode));
        writes
    }

    /// How many stored copies of each image can be deleted first, and the changes that remain.
    fn replay(&self) -> (Vec<usize>, Vec<RowChange>) {
        let mut n_unused = Vec::from_iter(self.search.images.iter().map(|image| image.n_stored));
        let mut n_deleted = vec![0; n_unused.len()];
        let mut remaining: Vec<Option<RowChange>> = Vec::with_capacity(self.changes.len());
        let mut writers = BTreeMap::<&LiteralRow, Vec<usize>>::new();

        // A REPLACE may also remove a row, through a key on an expression.
        let may_cancel = !(self.mode.safe && self.search.plan.has_unique_key);

        for (at, change) in self.changes.iter().enumerate() {
            let writer =
                keyless_before(change).and_then(|before| writers.get_mut(&before.literals)?.pop());
            let stored = self.search.image_of(at).filter(|image| n_unused[*image] > 0);

            let is_removed = if let Some(writer) = writer {
                remaining[writer]
                    .take_if(|writer| may_cancel && writer.kind() == ChangeKind::Insert)
                    .is_some()
            } else if let Some(image) = stored {
                let deletes =
                    change.kind() == ChangeKind::Delete || self.rewrite == Rewrite::Allowed;
                n_unused[image] -= 1;
                n_deleted[image] += usize::from(deletes);
                deletes
            } else {
                false
            };

            let after = match &change.edit {
                Edit::Insert { after } | Edit::Update { after, .. } => Some(after),
                Edit::Delete { .. } => None,
            };
            if let Some(after) = after {
                writers.entry(after).or_default().push(at);
            }

            remaining.push(if is_removed {
                after.map(|after| insert(change, after))
            } else {
                Some(change.clone())
            });
        }

        (n_deleted, remaining.into_iter().flatten().collect())
    }

    /// Deletes exactly the given number of copies of each image.
    fn deletes(&self, n_deleted: &[usize]) -> Vec<Dml> {
        let mut all_copies: Vec<&Image> = Vec::new();
        let mut limited = Vec::new();
        let mut spare = Vec::new();
        let mut n_free_bytes = if self.rewrite == Rewrite::Allowed { MAX_SPARE_BYTES } else { 0 };

        for (image, &n_deleted) in self.search.images.iter().zip(n_deleted) {
            let change = &self.changes[image.change_idx];
            let Some(before) = keyless_before(change).filter(|_| n_deleted > 0) else { continue };
            let n_spare = image.n_stored - n_deleted;
            let n_bytes = n_spare.saturating_mul(change.n_bytes());

            if n_spare <= MAX_SPARE_COPIES * n_deleted && n_bytes <= n_free_bytes {
                n_free_bytes -= n_bytes;
                all_copies.push(image);
                spare.extend((0..n_spare).map(|_| insert(change, &before.literals)));
            } else {
                let mut sql = format!("DELETE FROM {} WHERE ", change.target()).into_bytes();
                text::push_condition(&mut sql, &change.mapping, before);
                write_to(&mut sql, format_args!(" LIMIT {n_deleted}"));
                limited.push(write(sql, n_deleted));
            }
        }

        let mut deletes = self.search.deletes(&all_copies);
        deletes.extend(without_scans(&Vec::from_iter(&spare), WriteMode::NORMAL));
        deletes.extend(limited);
        deletes
    }
}

fn keyless_before(change: &RowChange) -> Option<&RowKey> {
    let (Edit::Update { before, .. } | Edit::Delete { before }) = &change.edit else { return None };
    (before.identity == Identity::AllColumns).then_some(before)
}

/// The INSERT of one of the change's images.
fn insert(change: &RowChange, image: &LiteralRow) -> RowChange {
    let mut insert = change.clone();
    insert.edit = Edit::Insert { after: image.clone() };
    insert
}

fn write(sql: Vec<u8>, n_rows: usize) -> Dml {
    Dml::new(sql, n_rows, Affected { min: n_rows as u64, max: n_rows as u64 })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::{
        literal::Dialect,
        mapping::{
            fingerprint::fingerprint,
            sample::{int, mapping},
        },
    };

    /// The writes for a target that has 1 once, 2 twice, 3 a hundred times and 4 once.
    fn written(may_rewrite: &str) -> String {
        let mapping = mapping(Dialect::MySql, "CREATE TABLE t (v INT)");
        let changes = [(1, 0), (2, 0), (3, 0), (4, 5), (5, 6), (7, 8), (0, 7), (0, 9), (9, 0)];
        let changes = changes.map(|(before, after)| {
            let image = |value| (value > 0).then(|| vec![int(value)]);
            mapping.change(image(before).as_deref(), image(after).as_deref()).unwrap()
        });
        let counts = [("1", "1"), ("2", "2"), ("3", "100"), ("4", "1")].map(|(value, count)| {
            vec![Some([b"'", &fingerprint(&[value.into()])[..], b"'"].concat()), Some(count.into())]
        });

        let mut scan = Scan::new(&changes.each_ref(), WriteMode::NORMAL).unwrap();
        let head = [vec![Some(b"'another row'".to_vec())]];
        assert!([&[][..], &head, &counts].iter().all(|rows| scan.next_query(rows).is_some()));
        assert_eq!(scan.next_query(&[vec![Some(may_rewrite.into())]]), None);

        let line = |write: &Dml| {
            let sql = str::from_utf8(&write.sql).unwrap().split(" AND CAST").next().unwrap();
            format!("{sql}\n")
        };
        scan.writes().iter().map(line).collect()
    }

    #[test]
    fn spare_copies_stay_and_a_missing_row_keeps_its_statement() {
        expect![[r#"
            DELETE FROM `dst`.`t` WHERE (`v` IN (1,2,4))
            SET @dm_uncounted_row = (SELECT 1 UNION ALL SELECT 1 FROM DUAL WHERE ROW_COUNT()<>4)
            INSERT INTO `dst`.`t` (`v`) VALUES (2)
            DELETE FROM `dst`.`t` WHERE `v`=3 LIMIT 1
            INSERT INTO `dst`.`t` (`v`) VALUES (6)
            UPDATE `dst`.`t` SET `v`=8 WHERE `v`=7 LIMIT 1
            INSERT INTO `dst`.`t` (`v`) VALUES (7)
        "#]]
        .assert_eq(&written("1"));
    }

    #[test]
    fn a_table_with_an_unknown_column_gets_no_row_inserted_again() {
        expect![[r#"
            DELETE FROM `dst`.`t` WHERE (`v` IN (1))
            SET @dm_uncounted_row = (SELECT 1 UNION ALL SELECT 1 FROM DUAL WHERE ROW_COUNT()<>1)
            DELETE FROM `dst`.`t` WHERE `v`=2 LIMIT 1
            DELETE FROM `dst`.`t` WHERE `v`=3 LIMIT 1
            UPDATE `dst`.`t` SET `v`=5 WHERE `v`=4 LIMIT 1
            UPDATE `dst`.`t` SET `v`=6 WHERE `v`=5 LIMIT 1
            UPDATE `dst`.`t` SET `v`=8 WHERE `v`=7 LIMIT 1
            INSERT INTO `dst`.`t` (`v`) VALUES (7)
        "#]]
        .assert_eq(&written("0"));
    }
}
