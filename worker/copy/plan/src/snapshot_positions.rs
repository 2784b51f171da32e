//! Keeps a target table consistent when its rows were read at several snapshot positions, for example after an
//! interrupted copy. This is exactly-once.md rule 11.
//!
//! Between two positions, a unique key value may have moved between chunks or shards, and so have been read twice or
//! not at all. Rows that are read later are therefore written with REPLACE, and all changes between the positions are
//! replayed in safe mode. Both need a key that identifies every row in the target. Without a unique key, rows are only
//! inserted, and each table's own position determines which changes are skipped. If neither method is possible, the
//! copy is refused.
//!
//! A `TableFilter` tells replication which changes to skip; its variant `Safe` requests the replay. `P` is a snapshot
//! position, and `checks_parents` means that the target enforces foreign keys.

use dm_ddl::table::{Column, Table};
use dm_row::mapping::index_columns;

use super::{ChunkKey, Order, bound::Bound, is_coupled, table_filter::TableFilter};

/// The part of a source table that is in the target.
#[derive(Debug)]
pub struct CopiedChunks<'a, P> {
    pub table_def: &'a Table,
    /// Ascending, each with its upper bound (the last has none) and the position at which it was read.
    pub chunks: Vec<(Option<Bound>, P)>,
}

/// Which rows were read at an earlier snapshot position than the rest of a table will be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PartiallyCopied {
    /// Rows of this table.
    pub own: bool,
    /// Rows of any table with the same target.
    pub of_shards: bool,
}

/// Rows were read at several snapshot positions, and the target has no key with which they could be corrected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the target has no key without NULL by which rows of several snapshot positions can be reconciled")]
pub struct NoKey;

/// Whether a target table can identify the rows of a source table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RowIdentity {
    /// By a NOT NULL unique key.
    All,
    /// Only by a nullable unique key: a row with NULL in it is duplicated if it is written twice.
    Some,
    None,
}

fn row_identity(source: &Table, target: &Table) -> RowIdentity {
    let target = with_keys_of_rows(source, target);
    match (ChunkKey::of(&target), target.unique_keys().next()) {
        (Some(_), _) => RowIdentity::All,
        (None, Some(_)) => RowIdentity::Some,
        (None, None) => RowIdentity::None,
    }
}

/// As [`row_identity`], for the rows of several tables. If the result differs between tables, some rows would be
/// written twice.
fn row_identity_of_all<P>(tables: &[CopiedChunks<'_, P>], target: &Table) -> RowIdentity {
    let copied = tables.iter().filter(|table| !table.chunks.is_empty());
    let mut each = copied.map(|table| row_identity(table.table_def, target));
    match each.next() {
        Some(first) if each.all(|other| other == first) => first,
        Some(_) | None => RowIdentity::Some,
    }
}

/// The target's definition without the keys that cannot detect a row written twice. These are keys with a target-only
/// column that has AUTO_INCREMENT or an expression default, and keys with no column from the source (TiDB's
/// AUTO_RANDOM). Generated columns count as coming from the source; a column with a constant default is harmless.
fn with_keys_of_rows(source: &Table, target: &Table) -> Table {
    let is_of_row = |column: &Column| source.column(&column.name).is_some() || column.generated.is_some();
    let is_other_each_time = |column: &Column| {
        let is_computed = column.default.as_deref().is_some_and(|default| !is_literal(default));
        !is_of_row(column) && (column.auto_increment || is_computed)
    };
    let mut kept = target.clone();
    kept.indexes.retain(|index| {
        // Expressions cannot be evaluated here.
        let Some(names) = index_columns(index) else { return true };
        let columns = || names.iter().filter_map(|name| target.column(name)).map(|(_, column)| column);
        columns().any(is_of_row) && !columns().any(is_other_each_time)
    });
    kept
}

/// Servers show a literal default as a number or with a quote at its end. A computed one is a name, a call or in
/// parentheses.
fn is_literal(default: &str) -> bool {
    default.ends_with('\'') || default.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first))
}

/// Whether the table's changes cannot be filtered chunk by chunk: a unique key value may move between chunks, DM cannot
/// determine a key's chunk, or foreign keys tie the rows to a parent table.
fn is_tied(source: &Table, target: &Table, checks_parents: bool) -> bool {
    let has_parents = || [source, target].iter().any(|table| !table.foreign_keys.is_empty());
    let is_unordered = ChunkKey::of(source).is_some_and(|key| key.order == Order::Server);
    // A cascade can change rows in any chunk.
    let follows_parents = source.has_cascades() || (checks_parents && has_parents());
    is_coupled(source, &with_keys_of_rows(source, target)) || is_unordered || follows_parents
}

/// True when rows that are read now have to be written with REPLACE.
pub fn must_replace(source: &Table, target: &Table, copied: PartiallyCopied) -> bool {
    // Assume that foreign keys are checked, because the setting may change before the subtask's next owner takes over.
    copied.of_shards || copied.own && is_tied(source, target, true)
}

/// True when the rest of a table may be read at a later snapshot position than the part that is [`PartiallyCopied`].
pub fn may_go_on(source: &Table, target: &Table, copied: PartiallyCopied, checks_parents: bool) -> bool {
    // Changes of shards would be replayed, which duplicates rows that have NULL in the unique key.
    let is_apart = copied.of_shards && row_identity(source, target) == RowIdentity::Some;
    // The table's own changes would have to be replayed, but no key identifies every row.
    let is_mixed =
        copied.own && row_identity(source, target) != RowIdentity::All && is_tied(source, target, checks_parents);
    !is_apart && !is_mixed
}

/// True when the changes between the snapshot positions of shards are replayed, so that each of them must be decodable.
/// Otherwise a shard's changes are only applied from its own snapshot position on.
pub fn are_replayed(source: &Table, target: &Table) -> bool {
    match row_identity(source, target) {
        RowIdentity::All | RowIdentity::Some => true,
        RowIdentity::None => false,
    }
}

/// True when the tables' rows were read at several snapshot positions: then [`filters`] needs the target's table
/// definition.
pub fn are_several<P: Ord>(tables: &[CopiedChunks<'_, P>]) -> bool {
    let mut positions = tables.iter().flat_map(|table| &table.chunks).map(|(_, position)| position);
    positions.next().is_some_and(|first| positions.any(|other| other != first))
}

/// The overlap filters of all tables that share a target, in their order; `None` for those without chunks.
///
/// # Errors
/// [`NoKey`]: the result cannot be exact. The rows have to be deleted and read again at one snapshot position.
pub fn filters<P: Clone + Ord>(
    target: &Table,
    checks_parents: bool,
    tables: Vec<CopiedChunks<'_, P>>,
) -> Result<Vec<Option<TableFilter<P>>>, NoKey> {
    let is_merged = tables.iter().filter(|table| !table.chunks.is_empty()).count() > 1;
    if is_merged && are_several(&tables) {
        let positions = || tables.iter().flat_map(|table| &table.chunks).map(|(_, position)| position);
        let (Some(oldest), Some(newest)) = (positions().min(), positions().max()) else { return Ok(Vec::new()) };
        match row_identity_of_all(&tables, target) {
            RowIdentity::All => {
                let filter = |table: &CopiedChunks<'_, P>| {
                    let (oldest, newest) = (oldest.clone(), newest.clone());
                    (!table.chunks.is_empty()).then_some(TableFilter::Safe { oldest, newest })
                };
                return Ok(tables.iter().map(filter).collect());
            }
            RowIdentity::Some => return Err(NoKey),
            // Values of one shard never conflict with another.
            RowIdentity::None => {}
        }
    }
    let alone = |table: CopiedChunks<'_, P>| {
        let is_tied = is_tied(table.table_def, target, checks_parents);
        match TableFilter::new(table.table_def, is_tied, table.chunks) {
            Some(TableFilter::Safe { .. }) if row_identity(table.table_def, target) != RowIdentity::All => Err(NoKey),
            filter => Ok(filter),
        }
    };
    tables.into_iter().map(alone).collect()
}

#[cfg(test)]
mod tests {
    use dm_ddl::{SqlMode, table::parse_create};

    use super::*;

    const BY_ID: &str = "CREATE TABLE t (id INT PRIMARY KEY, v INT)";
    const BY_TEXT: &str = "CREATE TABLE t (id VARCHAR(9) PRIMARY KEY, v INT)";
    const TWO_KEYS: &str = "CREATE TABLE t (id INT PRIMARY KEY, v INT, UNIQUE KEY (v))";
    const CHILD: &str = "CREATE TABLE t (id INT PRIMARY KEY, v INT, FOREIGN KEY (v) REFERENCES p (id))";
    const SOMETIMES: &str = "CREATE TABLE t (id INT, v INT, UNIQUE KEY (v))";
    const BAG: &str = "CREATE TABLE t (id INT, v INT)";
    /// Only as a target.
    const NUMBERED: &str = "CREATE TABLE t (pk BIGINT AUTO_INCREMENT PRIMARY KEY, id INT, v INT)";

    fn table(sql: &str) -> Table {
        parse_create(sql, SqlMode::default()).expect("a definition").2
    }

    /// What becomes of shards of `source`, each with chunks of these positions.
    fn of(source: &str, target: &str, shards: &[&[u32]]) -> String {
        let source = table(source);
        let copied = shards.iter().map(|positions| {
            let bounds = (1..).map(|n| Some(Bound::of_integer(n * 10))).take(positions.len().saturating_sub(1));
            let chunks = bounds.chain([None]).zip(positions.iter().copied()).collect();
            CopiedChunks { table_def: &source, chunks }
        });
        let found = match filters(&table(target), true, copied.collect()) {
            Ok(found) => found,
            Err(NoKey) => return "no key".to_owned(),
        };
        let name = |filter: &Option<TableFilter<u32>>| match filter {
            None => "-".to_owned(),
            Some(TableFilter::Single(at)) => format!("at {at}"),
            Some(TableFilter::ByChunk { chunks, .. }) => {
                format!("by {:?}", chunks.iter().map(|(_, at)| *at).collect::<Vec<_>>())
            }
            Some(TableFilter::Safe { oldest, newest }) => format!("safe {oldest}..{newest}"),
        };
        found.iter().map(name).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn one_snapshot_position_is_one_test_whatever_the_keys() {
        for sql in [BY_ID, BY_TEXT, TWO_KEYS, CHILD, SOMETIMES, BAG] {
            assert_eq!(of(sql, sql, &[&[5]]), "at 5", "{sql}");
            assert_eq!(of(sql, sql, &[&[5], &[5]]), "at 5, at 5", "{sql}");
        }
    }

    #[test]
    fn chunks_are_told_apart_where_no_value_leaves_its_chunk() {
        assert_eq!(of(BY_ID, BY_ID, &[&[5, 9]]), "by [5, 9]");
        for tied in [TWO_KEYS, CHILD, BY_TEXT] {
            assert_eq!(of(tied, tied, &[&[5, 9]]), "safe 5..9", "{tied}");
        }
        assert_eq!(of(BY_ID, TWO_KEYS, &[&[5, 9]]), "safe 5..9", "a key that only the target has");
    }

    #[test]
    fn shards_of_several_snapshot_positions_are_tested_as_one() {
        assert_eq!(of(BY_ID, BY_ID, &[&[5], &[9]]), "safe 5..9, safe 5..9");
        assert_eq!(of(BY_ID, BY_ID, &[&[5, 7], &[6, 9], &[]]), "safe 5..9, safe 5..9, -");
    }

    #[test]
    fn indistinguishable_rows_are_each_tables_own() {
        assert_eq!(of(BAG, BAG, &[&[5], &[9]]), "at 5, at 9", "in safe mode they would come twice");
        assert_eq!(of(BY_ID, BAG, &[&[5, 6], &[9]]), "by [5, 6], at 9");
    }

    #[test]
    fn what_no_key_can_put_right_is_refused() {
        assert_eq!(of(SOMETIMES, SOMETIMES, &[&[5], &[9]]), "no key", "rows without the value would come twice");
        assert_eq!(of(BY_TEXT, BAG, &[&[5, 9]]), "no key");
        assert_eq!(of(BY_ID, SOMETIMES, &[&[5, 9]]), "no key");
    }

    #[test]
    fn a_key_that_the_target_fills_by_itself_tells_nothing_apart() {
        for filled in [
            "pk BIGINT AUTO_INCREMENT PRIMARY KEY",
            "`my_row_id` bigint unsigned NOT NULL AUTO_INCREMENT /*!80023 INVISIBLE */, PRIMARY KEY (`my_row_id`)",
            "pk BIGINT NOT NULL /*T![auto_rand] AUTO_RANDOM(5) */, PRIMARY KEY (pk)",
            "pk CHAR(36) NOT NULL DEFAULT uuid(), PRIMARY KEY (pk, id)",
            "pk BINARY(16) NOT NULL DEFAULT (uuid_to_bin(uuid())), PRIMARY KEY (pk)",
            "came DATETIME(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6), UNIQUE KEY (id, came)",
        ] {
            let target = format!("CREATE TABLE t (id INT, v INT, {filled})");
            assert_eq!(of(BAG, &target, &[&[5], &[9]]), "at 5, at 9", "{filled}");
            assert_eq!(of(BY_ID, &target, &[&[5, 9]]), "by [5, 9]", "{filled}");
            assert_eq!(of(BY_TEXT, &target, &[&[5, 9]]), "no key", "{filled}");
        }
    }

    #[test]
    fn a_key_whose_other_columns_follow_from_the_row_or_never_change_tells_all_apart() {
        for filled in [
            "place INT NOT NULL DEFAULT -1, PRIMARY KEY (id, place)",
            "place VARCHAR(9) NOT NULL DEFAULT 'uuid()', PRIMARY KEY (place, id)",
            "shard VARCHAR(9), PRIMARY KEY (shard, id)",
            "twice INT AS (id * 2) STORED, PRIMARY KEY (twice)",
            "pk BIGINT AUTO_INCREMENT PRIMARY KEY, UNIQUE KEY (id)",
        ] {
            let target = format!("CREATE TABLE t (id INT NOT NULL, v INT, {filled})");
            assert_eq!(of(BY_ID, &target, &[&[5], &[9]]), "safe 5..9, safe 5..9", "{filled}");
        }
    }

    #[test]
    fn shards_of_which_only_some_write_the_targets_key_are_refused() {
        let (with, without) = (table(NUMBERED), table(BAG));
        let copied =
            [(&with, 5), (&without, 9)].map(|(table_def, at)| CopiedChunks { table_def, chunks: vec![(None, at)] });
        assert_eq!(filters(&with, true, copied.into()).err(), Some(NoKey));
    }

    #[test]
    fn what_would_be_refused_does_not_go_on() {
        let kinds = [BY_ID, BY_TEXT, TWO_KEYS, CHILD, SOMETIMES, BAG];
        let targets = || kinds.into_iter().chain([NUMBERED]);
        for (source, target) in kinds.iter().flat_map(|source| targets().map(move |target| (*source, target))) {
            let (from, to) = (table(source), table(target));
            // a table without a key is one chunk, so it is never continued
            for (copied, shards) in [
                (PartiallyCopied { own: true, of_shards: false }, &[&[5_u32, 9][..]][..]),
                (PartiallyCopied { own: false, of_shards: true }, &[&[5], &[9]]),
                (PartiallyCopied { own: true, of_shards: true }, &[&[5, 9], &[9]]),
            ] {
                if copied.own && ChunkKey::of(&from).is_none() {
                    continue;
                }
                let is_refused = of(source, target, shards) == "no key";
                assert_eq!(may_go_on(&from, &to, copied, true), !is_refused, "{source} to {target}: {copied:?}");
                let is_safe = of(source, target, shards).contains("safe");
                assert!(!is_safe || must_replace(&from, &to, copied), "{source} to {target}: {copied:?}");
            }
        }
    }
}
