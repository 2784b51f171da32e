//! Generates the SQL that counts and deletes the copies of before images, that is, the stored rows
//! with the same fingerprint (`mapping/fingerprint.rs`).
//!
//! Only the fingerprint decides which rows are copies. The other conditions of a statement let the
//! target use an index, and spare it the hashing of most rows.
//!
//! First, the target computes those parts of the fingerprints that DM cannot predict. Then the
//! copies are counted in one of three ways (`Extent`):
//!
//! - A table without an index is first searched at its head, the first rows of its clustered index,
//!   because applications that purge a table delete its oldest rows. If the head has all before
//!   images, the rest is never read.
//! - In a table with an index, the target returns the fingerprints of the candidates, the rows with
//!   the same index entries as the images. The worker counts them, which costs the target a quarter
//!   of a GROUP BY.
//! - If the head lacks images or there are too many candidates, the target counts with GROUP BY.

mod absence;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{counted_delete, keyless_before};
use crate::{
    agreement::between,
    cascade::Literal,
    change::{LiteralRow, RowChange},
    literal::{Dialect, bytes_of},
    mapping::{
        Mapping,
        fingerprint::{N_DIGITS, ScanPlan, fingerprint},
    },
    sqlgen::{MAX_BYTES, Statement},
};

/// The index lookups of one statement.
const MAX_RANGES: usize = 10_000;
/// The limit for alternatives that the target tries one by one for each row: those of an OR, and in
/// TiDB those of an IN. TiKV does so only for dates and JSON (`compare_in_by_compare` in its source
/// code), and TiDB's built-in test store for all types.
const MAX_ALTERNATIVES: usize = 500;
/// How many columns without an index are compared before a row is hashed.
const MAX_FILTERS: usize = 3;
/// The candidates for each image that a query may return, which bounds the worker's memory.
const MAX_CANDIDATES: usize = 3;
/// The rows that show whether a longer head is worth reading.
const N_SAMPLED_ROWS: usize = 16;

/// The part of the table in which copies are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extent {
    Undecided,
    Head {
        n_rows: usize,
    },
    /// The candidates for the next `n_images` images, after those that are already counted.
    Candidates {
        n_images: usize,
    },
    Table,
}

/// The rows that a statement finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Matching {
    /// The copies of its images, and other rows that have their index entries.
    Candidates,
    /// Only the copies.
    Fingerprints,
}

/// The target's answer does not fit its query, so it proves nothing about any row.
#[derive(Debug)]
pub(super) struct UnreadableAnswer;

/// A distinct before image.
#[derive(Debug, Clone)]
pub(super) struct Image {
    /// The first change that has it.
    pub(super) change_idx: usize,
    /// Its locked copies in the target.
    pub(super) n_stored: usize,
    fingerprint: Vec<u8>,
}

/// Computes the fingerprints of the before images, and then counts their copies in the target.
#[derive(Debug, Clone)]
pub(super) struct Search {
    pub(super) mapping: Arc<Mapping>,
    pub(super) plan: Arc<ScanPlan>,
    pub(super) images: Vec<Image>,
    /// The limit for the longest list of values in a statement.
    pub(super) max_bytes: usize,
    changes: Arc<[RowChange]>,
    /// Positions in `images`: for each change so far, and for each fingerprint.
    by_change: Vec<Option<usize>>,
    by_fingerprint: BTreeMap<Vec<u8>, usize>,
    /// While the target is computing encodings: the sorted expressions that it was asked for, and
    /// the index after the last change that needs them.
    asked: Option<(Vec<Vec<u8>>, usize)>,
    /// The number of leading `images` whose copies are counted, or are being counted by the target.
    n_counted: usize,
    extent: Extent,
    /// Some candidate was not a copy of the images that its query searched for.
    has_other_candidates: bool,
}

impl Search {
    pub(super) fn new(
        mapping: Arc<Mapping>,
        plan: Arc<ScanPlan>,
        changes: Arc<[RowChange]>,
    ) -> Self {
        Self {
            mapping,
            plan,
            images: Vec::new(),
            max_bytes: MAX_BYTES,
            changes,
            by_change: Vec::new(),
            by_fingerprint: BTreeMap::new(),
            asked: None,
            n_counted: 0,
            extent: Extent::Undecided,
            has_other_candidates: false,
        }
    }

    /// The position of a change's before image in `images`.
    pub(super) fn image_of(&self, change_idx: usize) -> Option<usize> {
        *self.by_change.get(change_idx)?
    }

    /// The next SELECT, or `None` after the last one. `rows` is the result of the one before.
    pub(super) fn next_query(
        &mut self,
        rows: &[Vec<Literal>],
    ) -> Result<Option<Vec<u8>>, UnreadableAnswer> {
        if let Some((expressions, end)) = self.asked.take() {
            let list = string(only_value(rows)?)?;
            let values: Vec<_> = list.split(|byte| *byte == b',').collect();

            // CONCAT_WS skips a NULL, and the other values could then not be matched with their
            // expressions. In that case none is used, so the changes that need one get no
            // fingerprint.
            let mut computed = BTreeMap::new();
            if !list.is_empty() && values.len() == expressions.len() {
                computed.extend(expressions.into_iter().zip(values));
            }
            self.add_images(end, &computed);
        } else if let Extent::Head { n_rows } = self.extent {
            self.count_head(&self.images_in(rows)?, n_rows);
        } else if let Extent::Candidates { n_images } = self.extent {
            self.count_candidates(&self.images_in(rows)?, n_images);
        } else {
            for (image, row) in self.images_in(rows)?.into_iter().zip(rows) {
                let (Some(image), [_, count]) = (image, row.as_slice()) else {
                    return Err(UnreadableAnswer);
                };
                self.images[image].n_stored = number(count)?;
            }
        }

        Ok(self.encodings_query().or_else(|| self.counts_query()))
    }

    /// Deletes the counted copies of the images. Without gap locks, another shard may have added
    /// one meanwhile: then a statement fails, and the batch is repeated.
    pub(super) fn deletes(&self, mut images: &[&Image]) -> Vec<Statement> {
        // If all images are deleted and every candidate was a copy, the DELETE can repeat the
        // conditions of the queries, and the target need not hash any row.
        let takes_all = !self.has_other_candidates && images.len() == self.images.len();
        let matching = match self.extent {
            Extent::Candidates { .. } if takes_all => Matching::Candidates,
            _ => Matching::Fingerprints,
        };

        let mut deletes = Vec::new();
        while !images.is_empty() {
            let (now, later) = images.split_at(self.n_fitting(images));
            let n_rows = now.iter().map(|image| image.n_stored).sum();

            deletes.push(counted_delete(self.statement("DELETE", "", now, matching), n_rows));
            deletes.push(Statement::refusal("uncounted_row", &format!("ROW_COUNT()<>{n_rows}")));
            images = later;
        }

        deletes
    }

    /// Selects the next encodings that only the target can compute. `None` once all images have
    /// their fingerprints.
    fn encodings_query(&mut self) -> Option<Vec<u8>> {
        /// The length of one value in the result: a SHA-256 in hexadecimal, and a comma.
        const VALUE_BYTES: usize = 65;

        let mut expressions = BTreeSet::new();
        let mut n_bytes = 0;
        let mut end = self.by_change.len();
        while end < self.changes.len() && n_bytes < self.max_bytes {
            let values =
                self.plan.columns.iter().zip(self.row(end).into_iter().flat_map(LiteralRow::iter));
            for sql in values.filter_map(|(column, literal)| column.encoding_sql(literal)) {
                let size = sql.len().max(VALUE_BYTES);
                n_bytes += if expressions.insert(sql) { size } else { 0 };
            }
            end += 1;
        }

        if expressions.is_empty() {
            self.add_images(end, &BTreeMap::new());
            return None;
        }

        let expressions: Vec<_> = expressions.into_iter().collect();
        let sql =
            [b"SELECT CONCAT_WS(',',", &expressions.join(&b',')[..], b") AS encoded"].concat();
        self.asked = Some((expressions, end));
        Some(sql)
    }

    /// Computes the fingerprints of the changes before index `end` that have none yet, and adds the
    /// distinct ones to `images`. `computed` has the target's result for each SQL expression.
    fn add_images(&mut self, end: usize, computed: &BTreeMap<Vec<u8>, &[u8]>) {
        for change_idx in self.by_change.len()..end {
            let encoded: Option<Vec<_>> = self.row(change_idx).and_then(|row| {
                let values = self.plan.columns.iter().zip(row.iter());
                values
                    .map(|(column, literal)| match column.encoding_sql(literal) {
                        Some(sql) => computed.get(&sql).map(|value| value.to_vec()),
                        None => column.encode(literal),
                    })
                    .collect()
            });

            self.by_change.push(encoded.map(|encoded| {
                *self.by_fingerprint.entry(fingerprint(&encoded)).or_insert_with_key(|key| {
                    self.images.push(Image { change_idx, n_stored: 0, fingerprint: key.clone() });
                    self.images.len() - 1
                })
            }));
        }
    }

    /// The next query that locks and counts copies. `None` when all images are counted.
    fn counts_query(&mut self) -> Option<Vec<u8>> {
        let mut images: Vec<_> = self.images.iter().skip(self.n_counted).take(MAX_RANGES).collect();
        if images.is_empty() {
            return None;
        }

        if self.extent == Extent::Undecided && self.plan.indexes.is_empty() {
            // TiDB reads its regions in no fixed order (`copIterator.Next` in its source code).
            // Without gap locks, another shard may insert a copy into the head, which a DELETE with
            // LIMIT would take unnoticed. For gap locks, see the TiDB manual, "TiDB Pessimistic
            // Transaction Mode".
            let has_head = !self.mapping.is_shard() && self.mapping.dialect() != Dialect::TiDb;
            self.extent =
                if has_head { Extent::Head { n_rows: N_SAMPLED_ROWS } } else { Extent::Table };
        }

        if let Extent::Head { n_rows } = self.extent {
            let from = format!("FROM {} USE INDEX () LIMIT {n_rows}", self.mapping.target());
            return Some(
                format!("SELECT {} {from} FOR UPDATE", self.plan.fingerprint_sql()).into(),
            );
        }

        images.truncate(self.n_fitting(&images));
        if self.extent != Extent::Table {
            let n_images = images.len();
            let column = format!(" {}", self.plan.fingerprint_sql());
            let sql = self.statement("SELECT", &column, &images, Matching::Candidates);
            let limit = format!(" LIMIT {} FOR UPDATE", MAX_CANDIDATES * n_images);

            self.extent = Extent::Candidates { n_images };
            return Some([sql, limit.into_bytes()].concat());
        }

        self.n_counted += images.len();

        let columns = format!(" {},COUNT(*)", self.plan.fingerprint_sql());
        let mut sql = self.statement("SELECT", &columns, &images, Matching::Fingerprints);
        sql.extend_from_slice(b" GROUP BY 1 FOR UPDATE");
        Some(sql)
    }

    /// Counts the copies among the candidates. If there are too many, the target has to count.
    fn count_candidates(&mut self, rows: &[Option<usize>], n_images: usize) {
        if rows.len() >= MAX_CANDIDATES * n_images {
            self.extent = Extent::Table;
            return;
        }

        let searched = self.n_counted..self.n_counted + n_images;
        for image in rows {
            match image.filter(|at| searched.contains(at)) {
                Some(at) => self.images[at].n_stored += 1,
                None => self.has_other_candidates = true,
            }
        }

        self.n_counted = searched.end;
    }

    /// For each result row, the position in `images` of the fingerprint with which it begins.
    fn images_in(&self, rows: &[Vec<Literal>]) -> Result<Vec<Option<usize>>, UnreadableAnswer> {
        let image = |row: &Vec<Literal>| {
            let fingerprint = string(row.first().ok_or(UnreadableAnswer)?)?;
            if fingerprint.len() != N_DIGITS {
                return Err(UnreadableAnswer);
            }
            Ok(self.by_fingerprint.get(&fingerprint).copied())
        };

        rows.iter().map(image).collect()
    }

    /// Keeps the counts of the head if it has a copy for each change, or else widens the search.
    fn count_head(&mut self, rows: &[Option<usize>], n_rows: usize) {
        let mut found: Vec<usize> = rows.iter().flatten().copied().collect();
        let wanted: Vec<_> = self.by_change.iter().flatten().copied().collect();

        // For each image, the copies in the head minus the changes that need one.
        let mut n_spare = vec![0_isize; self.images.len()];
        found.iter().for_each(|at| n_spare[*at] += 1);
        wanted.iter().for_each(|at| n_spare[*at] -= 1);

        if n_spare.iter().all(|n_copies| *n_copies >= 0) {
            // Copies that no change needs are not counted. Otherwise they would be deleted and
            // inserted again at the end of the table, beyond the head that the next batch reads.
            while let Some(at) = found.pop_if(|at| n_spare[*at] > 0) {
                n_spare[at] -= 1;
            }

            found.iter().for_each(|at| self.images[*at].n_stored += 1);
            self.n_counted = self.images.len();
        } else if 2 * found.len() >= n_rows && n_rows < 2 * wanted.len() {
            // At least half of the rows that were read are wanted, so a longer head may have all
            // the others.
            self.extent = Extent::Head { n_rows: 2 * wanted.len() };
        } else {
            self.extent = Extent::Table;
        }
    }

    /// How many of the images one statement can search for; at least one.
    fn n_fitting(&self, images: &[&Image]) -> usize {
        self.n_fitting_changes(images.iter().map(|image| image.change_idx))
    }

    /// How many of the changes one statement can search for; at least one. The limits are the bytes
    /// of its values, its index lookups, and the alternatives of its ORs. There is one alternative
    /// for each distinct value of an index without its last column (see `ranges`).
    fn n_fitting_changes(&self, change_idxs: impl Iterator<Item = usize>) -> usize {
        let mut prefixes = BTreeSet::new();
        let mut n_bytes = 0;
        let fits = |row: &&LiteralRow| {
            n_bytes += N_DIGITS;
            for (name, columns) in &self.plan.indexes {
                let mut values: Vec<_> = columns.iter().map(|at| row.get(*at)).collect();
                n_bytes += values.iter().map(|value| value.len()).sum::<usize>();
                values.pop();
                prefixes.insert((name, values.join(&b',')));
            }

            n_bytes <= self.max_bytes && prefixes.len() <= MAX_ALTERNATIVES
        };

        let rows = change_idxs.filter_map(|change_idx| self.row(change_idx));
        rows.take(MAX_RANGES / self.plan.indexes.len().max(1)).take_while(fits).count().max(1)
    }

    /// A SELECT or DELETE (`verb`) for the rows that match `images`. `columns` is the select list
    /// with a leading space, and is empty for a DELETE.
    fn statement(
        &self,
        verb: &str,
        columns: &str,
        images: &[&Image],
        matching: Matching,
    ) -> Vec<u8> {
        let indexes = &self.plan.indexes;
        let table = self.mapping.target();
        let verb = self.hinted(verb);

        let rows: Vec<_> = images.iter().filter_map(|image| self.row(image.change_idx)).collect();
        let list =
            images.iter().map(|image| &image.fingerprint[..]).collect::<Vec<_>>().join(&b"','"[..]);
        let stored = format!("CAST({} AS BINARY) IN ('", self.plan.fingerprint_sql());

        // No index can serve this condition, so the first matches are those of the locked head.
        if matches!(self.extent, Extent::Head { .. }) {
            let n_rows: usize = images.iter().map(|image| image.n_stored).sum();
            let start = format!("{verb}{columns} FROM {table} WHERE {stored}");
            return [start.as_bytes(), &list, format!("') LIMIT {n_rows}").as_bytes()].concat();
        }

        // A column serves as a filter only if none of its values is longer than a fingerprint.
        let is_short = |at: usize| rows.iter().all(|row| row.get(at).len() <= N_DIGITS);

        // The target evaluates the conditions in this order.
        let mut conditions = self.filters(&rows, is_short);
        match matching {
            Matching::Candidates => conditions.truncate(1),
            Matching::Fingerprints => conditions.push([stored.as_bytes(), &list, b"')"].concat()),
        }
        conditions.extend(indexes.iter().filter_map(|(_, columns)| self.ranges(columns, &rows)));

        [
            format!("{verb}{columns} FROM {table} WHERE ").into_bytes(),
            conditions.join(&b" AND "[..]),
        ]
        .concat()
    }

    /// The beginning of a statement that has lists of values.
    fn hinted(&self, verb: &str) -> String {
        let indexes = &self.plan.indexes;
        let table = self.mapping.target();

        match self.mapping.dialect() {
            Dialect::MySql if !indexes.is_empty() => {
                format!("{verb} {}", dm_ddl::index_hint::any_in_mysql(table).trim_end())
            }
            // In a table scan, TiDB may compare each row with each value of the index; see
            // `MAX_ALTERNATIVES`.
            Dialect::TiDb if !indexes.is_empty() => {
                let names: Vec<_> = indexes.iter().map(|(name, _)| name.as_str()).collect();
                let hint = format!("{table},{}", names.join(","));
                format!("{verb} /*+ USE_INDEX({}) */", hint.replace("*/", ""))
            }
            Dialect::MySql | Dialect::MariaDb | Dialect::TiDb => verb.to_owned(),
        }
    }

    /// IN lists for up to `MAX_FILTERS` eligible columns that are in no index. They reject most
    /// rows before these are hashed. The columns with the most distinct values in `rows` come
    /// first.
    fn filters(&self, rows: &[&LiteralRow], is_eligible: impl Fn(usize) -> bool) -> Vec<Vec<u8>> {
        let is_tidb = self.mapping.dialect() == Dialect::TiDb;
        let is_candidate = |at: &usize| {
            self.plan.columns[*at].is_comparable()
                && self.plan.indexes.iter().all(|(_, columns)| !columns.contains(at))
                && is_eligible(*at)
        };
        let values = |at: usize| rows.iter().map(|row| row.get(at)).collect::<BTreeSet<_>>();

        let mut ranked: Vec<_> = (0..self.plan.columns.len())
            .filter(is_candidate)
            .map(|at| (Reverse(values(at).len()), at))
            .filter(|(Reverse(n_values), _)| !is_tidb || *n_values <= MAX_ALTERNATIVES)
            .collect();
        ranked.sort_unstable();
        ranked.iter().take(MAX_FILTERS).map(|(_, at)| self.one_of(*at, values(*at))).collect()
    }

    /// The rows' entries in an index, as `(a=1 AND b IN (2,3) OR …)`. A list for each column would
    /// make the target look up every combination.
    fn ranges(&self, columns: &[usize], rows: &[&LiteralRow]) -> Option<Vec<u8>> {
        let (last, leading) = columns.split_last()?;
        let mut groups = BTreeMap::<Vec<&[u8]>, BTreeSet<&[u8]>>::new();
        for row in rows {
            let prefix = leading.iter().map(|at| row.get(*at)).collect();
            groups.entry(prefix).or_default().insert(row.get(*last));
        }

        let ranges = groups.into_iter().map(|(prefix, values)| {
            let equal =
                leading.iter().zip(prefix).map(|(at, value)| self.one_of(*at, [value].into()));
            equal.chain([self.one_of(*last, values)]).collect::<Vec<_>>().join(&b" AND "[..])
        });
        Some(any(&ranges.into_iter().collect::<Vec<_>>()))
    }

    fn one_of(&self, column_idx: usize, mut values: BTreeSet<&[u8]>) -> Vec<u8> {
        let column = &self.plan.columns[column_idx].quoted;
        let is_null = values.remove(&b"NULL"[..]).then(|| format!("{column} IS NULL").into_bytes());
        let is_listed = match values.into_iter().collect::<Vec<_>>().as_slice() {
            [] => None,
            [string] if string.ends_with(b"'") => Some(between(column, string)),
            values => Some([column.as_bytes(), b" IN (", &values.join(&b','), b")"].concat()),
        };

        any(&is_listed.into_iter().chain(is_null).collect::<Vec<_>>())
    }

    fn row(&self, change_idx: usize) -> Option<&LiteralRow> {
        Some(&keyless_before(self.changes.get(change_idx)?)?.literals)
    }
}

fn any(conditions: &[Vec<u8>]) -> Vec<u8> {
    [b"(", &conditions.join(&b" OR "[..])[..], b")"].concat()
}

pub(super) fn only_value(rows: &[Vec<Literal>]) -> Result<&Literal, UnreadableAnswer> {
    let [row] = rows else { return Err(UnreadableAnswer) };
    let [value] = row.as_slice() else { return Err(UnreadableAnswer) };
    Ok(value)
}

pub(super) fn number(value: &Literal) -> Result<usize, UnreadableAnswer> {
    let digits = value.as_deref().ok_or(UnreadableAnswer)?;
    String::from_utf8_lossy(digits).parse().or(Err(UnreadableAnswer))
}

fn string(value: &Literal) -> Result<Vec<u8>, UnreadableAnswer> {
    value.as_deref().and_then(bytes_of).ok_or(UnreadableAnswer)
}
