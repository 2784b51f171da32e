//! Changes many rows that have no usable key with two table scans, instead of one for each row.
//!
//! Such a table may contain identical rows. Suppose that the table has the row A three times and
//! the row B once, and that a batch deletes one A and updates B to C:
//!
//! 1. The first scan locks and counts the copies: three of A, and one of B.
//! 2. The changes are replayed on these counts in memory, in their order. Two of A, none of B and
//!    one of C must remain.
//! 3. The second scan is one DELETE of all copies of A and B, because WHERE cannot distinguish
//!    identical rows.
//! 4. INSERTs add C, and restore the two *spare* copies of A.
//!
//! A change that finds no copy keeps its own statement, unless a further scan proves that this
//! statement would find no row either. See internals/batches.md, "Rows without a key".

mod search;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use self::search::{Image, Search, UnreadableAnswer, number, only_value};
use super::{Affected, Shape, Statement, WriteMode, text, with_origins, without_scans};
use crate::{
    cascade::Literal,
    change::{ChangeKind, Edit, Identity, LiteralRow, RowChange, RowKey},
    literal::write_to,
    mapping::ColumnComparison,
};

/// With fewer rows, a shared scan saves little, because the statement for one row reads only half
/// of the table on average.
const MIN_ROWS: usize = 6;
/// The same limit for a table with an index, which may make the statements for single rows cheaper
/// than the round trips of a scan.
const MIN_INDEXED_ROWS: usize = 50;
/// The most spare copies, for each deleted row, that are deleted with it and inserted again. With
/// more, the image gets its own DELETE with LIMIT, which soon finds its rows.
const MAX_SPARE_COPIES: usize = 32;
/// The memory for all rows that are inserted again.
const MAX_SPARE_BYTES: usize = 8 << 20;
/// The size of a statement is at most this many times that of its longest list of values.
const LISTS_PER_STATEMENT: usize = 8;

/// Consecutive changes of one target table in a batch. Within one transaction, run each
/// [`next_query`](Self::next_query), and then the [`writes`](Self::writes).
#[derive(Debug, Clone)]
pub struct Scan {
    changes: Arc<[RowChange]>,
    mode: WriteMode,
    search: Search,
    awaited: Awaited,
    /// A row may be deleted and inserted again, for an UPDATE or as a spare copy. This is set once
    /// the target has confirmed that it has no column whose values would be lost.
    may_rewrite: bool,
    /// Among the first `n_proven` changes, the target has confirmed that those without a copy would
    /// not find a row with their own statements either.
    n_proven: usize,
    max_statement_bytes: usize,
}

/// What the next answer of the target contains.
#[derive(Debug, Clone)]
enum Awaited {
    Copies,
    /// Whether the table has the expected number of columns.
    Columns,
    /// The number of rows that the first `n_asked` of the `unmatched` changes would find.
    Absence {
        unmatched: Vec<usize>,
        n_asked: usize,
    },
    Nothing,
}

/// The outcome of the changes, given the counted copies.
struct Replay {
    /// How many stored copies of each image can be deleted first.
    n_deleted: Vec<usize>,
    /// The changes that follow those deletes.
    remaining: Vec<RowChange>,
    /// The positions of the changes whose rows are taken to be absent.
    absent: Vec<usize>,
}

impl Scan {
    /// `None` if the table's rows have no fingerprints, or if too few changes would gain from a
    /// scan.
    pub(super) fn new(changes: &[&RowChange], mode: WriteMode) -> Option<Self> {
        let mapping = &changes.first()?.mapping;
        let plan = mapping.scan_plan.as_ref()?;

        // An UPDATE gains only if it may be written as a DELETE and an INSERT.
        let gains = |change: &&RowChange| {
            keyless_before(change).is_some()
                && (deletes_row(change, mode) || plan.n_restorable_columns.is_some())
        };

        let n_gaining = changes.iter().copied().filter(gains).count();
        let min_rows = if plan.indexes.is_empty() { MIN_ROWS } else { MIN_INDEXED_ROWS };
        if n_gaining < min_rows {
            return None;
        }

        let changes: Arc<[RowChange]> = changes.iter().copied().cloned().collect();
        let search = Search::new(Arc::clone(mapping), Arc::clone(plan), Arc::clone(&changes));
        Some(Self {
            changes,
            mode,
            search,
            awaited: Awaited::Copies,
            may_rewrite: false,
            n_proven: 0,
            max_statement_bytes: usize::MAX,
        })
    }

    /// Keeps the statements within this size, unless that of a single row is larger. Call it before
    /// the first query.
    pub fn limit_statements(&mut self, max_bytes: usize) {
        self.max_statement_bytes = max_bytes;
        self.search.max_bytes = self.search.max_bytes.min(max_bytes / LISTS_PER_STATEMENT);
    }

    /// The next SELECT, or `None` after the last one. `rows` is the result of the one before. If
    /// that is unreadable, the next statement is one that fails with error 1242.
    pub fn next_query(&mut self, rows: &[Vec<Literal>]) -> Option<Vec<u8>> {
        self.on_answer(rows).unwrap_or_else(|UnreadableAnswer| {
            Some(Statement::refusal("unreadable_answer", "TRUE").sql)
        })
    }

    /// The statements that apply the changes, and the number of diverged rows that get none because
    /// the target lacks them. The statements are correct, but slow, even without the queries.
    pub fn writes(&self) -> (Vec<Statement>, u64) {
        let Replay { n_deleted, remaining, absent } = self.replay(self.n_proven);
        let mut writes = self.deletes(&n_deleted);
        writes.extend(self.statements(&remaining, self.mode));

        // An absent row counts as diverged if the change's own statement would have had to affect a
        // row.
        let has_diverged = |at: &&usize| {
            !self.mode.safe
                && !matches!(self.changes[**at].edit, Edit::Update { changes_row: false, .. })
        };
        (writes, absent.iter().filter(has_diverged).count() as u64)
    }

    /// The change for which one of the [`writes`](Self::writes) stands. `None` if it is shared.
    pub fn change_of(&self, write_idx: usize) -> Option<RowChange> {
        if self.mode.multi_row {
            return None;
        }

        let Replay { n_deleted, remaining, .. } = self.replay(self.n_proven);
        let idx = write_idx.checked_sub(self.deletes(&n_deleted).len())?;
        let remaining: Vec<&RowChange> = remaining.iter().collect();
        let (origin, _) = with_origins(&remaining, self.mode).into_iter().nth(idx)?;

        origin.only_change().cloned()
    }

    /// Evaluates the answer to the last query, and returns the next query. The order is: the counts
    /// of the copies, the number of columns, and the proofs of absence.
    fn on_answer(&mut self, rows: &[Vec<Literal>]) -> Result<Option<Vec<u8>>, UnreadableAnswer> {
        let unmatched = match std::mem::replace(&mut self.awaited, Awaited::Nothing) {
            Awaited::Copies => {
                if let Some(sql) = self.search.next_query(rows)? {
                    self.awaited = Awaited::Copies;
                    return Ok(Some(sql));
                }
                if let Some(sql) = self.columns_query() {
                    self.awaited = Awaited::Columns;
                    return Ok(Some(sql));
                }
                self.unmatched()
            }
            Awaited::Columns => {
                self.may_rewrite = number(only_value(rows)?)? == 1;
                self.unmatched()
            }
            Awaited::Absence { mut unmatched, n_asked } => {
                // One of these changes would find a row. Later changes may depend on that row, so
                // nothing further can be proven.
                if number(only_value(rows)?)? > 0 {
                    return Ok(None);
                }
                self.n_proven = unmatched[n_asked - 1] + 1;
                unmatched.split_off(n_asked)
            }
            Awaited::Nothing => return Ok(None),
        };

        let Some((sql, n_asked)) = self.search.absence_query(&unmatched) else { return Ok(None) };
        self.awaited = Awaited::Absence { unmatched, n_asked };
        Ok(Some(sql))
    }

    /// The query that checks the target's number of columns, if any row would be deleted and
    /// inserted again. Another shard may have added a column since DM read the table's definition,
    /// and its values would be lost.
    fn columns_query(&self) -> Option<Vec<u8>> {
        let n_columns = self.search.plan.n_restorable_columns?;
        let needs_rewrite = self.search.images.iter().any(|image| image.n_stored > 1)
            || self.changes.iter().any(|change| change.kind() == ChangeKind::Update);

        needs_rewrite.then(|| text::column_count_query(&self.search.mapping, n_columns).into())
    }

    /// The changes whose rows are neither among the counted copies nor written by an earlier one.
    fn unmatched(&self) -> Vec<usize> {
        // After a DDL, a row that the batch has written may come back with other literals.
        let mut mappings = BTreeMap::new();
        let keeps_mapping = |change| {
            let first = mappings.entry(RowChange::source(change)).or_insert(&change.mapping);
            Arc::ptr_eq(first, &change.mapping)
        };

        if self.search.lacks_rows() && self.changes.iter().all(keeps_mapping) {
            self.replay(self.changes.len()).absent
        } else {
            Vec::new()
        }
    }

    /// Determines, for each change in turn, which row it finds, and so which statements remain to
    /// be run. Among the first `n_proven` changes, one that finds no copy is taken to find no row.
    fn replay(&self, n_proven: usize) -> Replay {
        let mut n_unused: Vec<_> = self.search.images.iter().map(|image| image.n_stored).collect();
        let mut n_deleted = vec![0; n_unused.len()];
        let mut remaining: Vec<Option<RowChange>> = Vec::with_capacity(self.changes.len());
        let mut absent = Vec::new();

        // By row values: the changes that have written such a row, which no later one has used yet.
        let mut writers = BTreeMap::<Vec<&[u8]>, Vec<usize>>::new();

        // The other values of written rows that have JSON. A before image may match such a row
        // although its JSON literal differs, so it must not be taken to be absent.
        let mut written_with_json = BTreeSet::new();

        // An INSERT cancels out with a later change of its row. But in safe mode it is a REPLACE,
        // which may also remove another row through a unique key, for example one on an expression.
        // It then has to run.
        let may_cancel = !(self.mode.safe && self.search.plan.has_unique_key);

        for (at, change) in self.changes.iter().enumerate() {
            let before = keyless_before(change).map(|before| self.compared(&before.literals));
            let mut after = match &change.edit {
                Edit::Insert { after } | Edit::Update { after, .. } => Some(after),
                Edit::Delete { .. } => None,
            };

            let writer = before.as_ref().and_then(|before| writers.get_mut(before)?.pop());
            let stored = self.search.image_of(at).filter(|image| n_unused[*image] > 0);

            // Whether the old row needs no statement of this change. The row is one that an earlier
            // change has written, a stored copy, or absent. If so, only the INSERT of the after
            // image remains.
            let is_removed = if let Some(writer) = writer {
                remaining[writer]
                    .take_if(|writer| may_cancel && writer.kind() == ChangeKind::Insert)
                    .is_some()
            } else if let Some(image) = stored {
                let deletes = deletes_row(change, self.mode) || self.may_rewrite;
                n_unused[image] -= 1;
                n_deleted[image] += usize::from(deletes);
                deletes
            } else if at < n_proven
                && let Some(before) = &before
                && without_json(change, before).is_none_or(|it| !written_with_json.contains(&it))
            {
                // Only safe mode writes the after image of an absent row.
                if !self.mode.safe {
                    after = None;
                }
                absent.push(at);
                true
            } else {
                false
            };

            if let Some(after) = after {
                let values = self.compared(after);
                if at < n_proven {
                    written_with_json.extend(without_json(change, &values));
                }
                writers.entry(values).or_default().push(at);
            }

            remaining.push(if is_removed {
                after.map(|after| insert(change, after))
            } else {
                Some(change.clone())
            });
        }

        Replay { n_deleted, remaining: remaining.into_iter().flatten().collect(), absent }
    }

    /// The values that identify a row. An after image may also fill columns that its shard lacks.
    fn compared<'a>(&self, image: &'a LiteralRow) -> Vec<&'a [u8]> {
        image.iter().take(self.search.plan.columns.len()).collect()
    }

    /// Rows share statements only if those fit the target's limit.
    fn statements(&self, changes: &[RowChange], mode: WriteMode) -> Vec<Statement> {
        let changes: Vec<_> = changes.iter().collect();
        let shared = without_scans(&changes, mode);
        if shared.iter().all(|statement| statement.sql.len() <= self.max_statement_bytes) {
            return shared;
        }

        without_scans(&changes, WriteMode { multi_row: false, ..mode })
    }

    /// The statements that leave the table with `n_deleted[i]` fewer copies of image `i`. Where
    /// possible, all copies are deleted by shared statements, and the spare ones are inserted
    /// again. Each other image gets a DELETE with LIMIT.
    fn deletes(&self, n_deleted: &[usize]) -> Vec<Statement> {
        let mut all_copies: Vec<&Image> = Vec::new();
        let mut limited = Vec::new();
        let mut spare = Vec::new();
        let mut n_free_bytes = if self.may_rewrite { MAX_SPARE_BYTES } else { 0 };

        for (image, &n_deleted) in self.search.images.iter().zip(n_deleted) {
            if n_deleted == 0 {
                continue;
            }

            let change = &self.changes[image.change_idx];
            let Some(before) = keyless_before(change) else { continue };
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
                limited.push(counted_delete(sql, n_deleted));
            }
        }

        let mut deletes = self.search.deletes(&all_copies);
        deletes.extend(self.statements(&spare, WriteMode::NORMAL));
        deletes.extend(limited);
        deletes
    }
}

pub(super) fn keyless_before(change: &RowChange) -> Option<&RowKey> {
    let (Edit::Update { before, .. } | Edit::Delete { before }) = &change.edit else { return None };
    (before.identity == Identity::AllColumns).then_some(before)
}

/// Whether the change's own statement is a DELETE, as that of an UPDATE is in safe mode.
fn deletes_row(change: &RowChange, mode: WriteMode) -> bool {
    change.kind() == ChangeKind::Delete || mode.safe
}

/// The other values of a row that has JSON, whose literals may differ although the target considers
/// them equal. `None` if it has no JSON.
fn without_json<'a>(change: &RowChange, values: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    let is_json = |at: usize| {
        let equality = change.mapping.column(at).map(|column| column.equality);
        matches!(equality, Some(ColumnComparison::Json | ColumnComparison::JsonText))
    };

    let others: Vec<_> =
        (0..values.len()).filter(|at| !is_json(*at)).map(|at| values[at]).collect();
    (others.len() < values.len()).then_some(others)
}

/// The INSERT of one of the change's images.
fn insert(change: &RowChange, image: &LiteralRow) -> RowChange {
    let mut insert = change.clone();
    insert.edit = Edit::Insert { after: image.clone() };
    insert
}

/// A DELETE that must affect exactly `n_rows`.
fn counted_delete(sql: Vec<u8>, n_rows: usize) -> Statement {
    let affected = Affected { min: n_rows as u64, max: n_rows as u64 };
    Statement { sql, shape: Shape::Delete, n_rows, affected }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::{
        literal::Dialect,
        mapping::{
            fingerprint::fingerprint,
            sample::{int, mapping, text},
        },
    };

    /// The fingerprint of a row with one integer, as the target returns it.
    fn stored(value: &str) -> Literal {
        Some([b"'", &fingerprint(&[value.into()])[..], b"'"].concat())
    }

    /// The writes for a target that has 1 once, 2 twice, 3 a hundred times and 4 once.
    fn written(may_rewrite: &str) -> String {
        let mapping = mapping(Dialect::MySql, "CREATE TABLE t (v INT)");
        let changes = [(1, 0), (2, 0), (3, 0), (4, 5), (5, 6), (7, 8), (0, 7), (0, 9), (9, 0)];
        let changes = changes.map(|(before, after)| {
            let image = |value| (value > 0).then(|| vec![int(value)]);
            mapping.change(image(before).as_deref(), image(after).as_deref()).unwrap()
        });
        let counts = [("1", "1"), ("2", "2"), ("3", "100"), ("4", "1")]
            .map(|(value, count)| vec![stored(value), Some(count.into())]);

        let mut scan = Scan::new(&changes.each_ref(), WriteMode::NORMAL).unwrap();
        let head = [vec![stored("99")]];
        assert!([&[][..], &head, &counts].iter().all(|rows| scan.next_query(rows).is_some()));
        assert_eq!(scan.next_query(&[vec![Some(may_rewrite.into())]]), None);

        let line = |write: &Statement| {
            let sql = str::from_utf8(&write.sql).unwrap().split(" AND CAST").next().unwrap();
            format!("{sql}\n")
        };
        scan.writes().0.iter().map(line).collect()
    }

    /// A scan that has sent its first query, for the DELETEs of the rows 1 to 6.
    fn purge() -> Scan {
        let mapping = mapping(Dialect::MySql, "CREATE TABLE t (v INT)");
        let changes = [1, 2, 3, 4, 5, 6].map(|v| mapping.change(Some(&[int(v)]), None).unwrap());
        let mut scan = Scan::new(&changes.each_ref(), WriteMode::NORMAL).unwrap();
        scan.next_query(&[]).unwrap();
        scan
    }

    #[test]
    fn only_a_count_of_zero_proves_that_rows_are_absent() {
        for (count, expected) in [("0", (0, 6)), ("1", (6, 0))] {
            let mut scan = purge();
            scan.next_query(&[]).unwrap();
            assert!(scan.next_query(&[]).unwrap().starts_with(b"SELECT COUNT(*)"));
            assert_eq!(scan.next_query(&[vec![Some(count.into())]]), None);

            let (writes, n_diverged) = scan.writes();
            assert_eq!((writes.len(), n_diverged), expected);
        }
    }

    #[test]
    fn an_unreadable_answer_fails_the_transaction() {
        // The queries read the head, count the copies, and prove absence.
        for (n_empty_answers, answer) in [
            (0, vec![vec![None]]),
            (0, vec![vec![Some("'short'".into())]]),
            (1, vec![vec![stored("1"), None]]),
            (1, vec![vec![stored("99"), Some("1".into())]]),
            (2, vec![]),
            (2, vec![vec![None]]),
            (2, vec![vec![Some("''".into())]]),
        ] {
            let mut scan = purge();
            for _ in 0..n_empty_answers {
                scan.next_query(&[]).unwrap();
            }

            let next = scan.next_query(&answer).unwrap();
            assert!(next.starts_with(b"SET @dm_unreadable_answer"), "{answer:?}");
        }
    }

    #[test]
    fn a_row_that_the_batch_writes_with_equal_json_is_not_absent() {
        let mapping = mapping(Dialect::MySql, "CREATE TABLE t (v INT, j JSON)");
        let delete = |v| mapping.change(Some(&[int(v), text("1.0")]), None).unwrap();
        let insert = mapping.change(None, Some(&[int(3), text("1")])).unwrap();
        let deletes = [1, 2, 3, 4, 5, 6].map(delete);

        let changes: Vec<_> = [&insert].into_iter().chain(&deletes).collect();
        assert_eq!(Scan::new(&changes, WriteMode::NORMAL).unwrap().unmatched(), [1, 2, 4, 5, 6]);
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
