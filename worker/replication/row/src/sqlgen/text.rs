//! Writes the INSERT, REPLACE, UPDATE or DELETE for a group of row operations. Each statement comes
//! with its expected affected-row count, which detects a target that has diverged from the source.
//!
//! A row is found by the n-th unique key (`Identity::Key(n)`) or by `AllColumns`. `moves_key` means
//! that an UPDATE changes the value of a unique key. `Mapping::verb` may disable strict SQL mode,
//! and `guard_row` restores it if a value might be truncated.

use super::{
    Affected, Dml, WriteMode,
    compact::{RowOperation, StepEdit},
    group::{StatementGroup, StatementShape},
};
use crate::{
    agreement::between,
    change::{Identity, LiteralRow, RowKey},
    literal::{Dialect, write_to},
    mapping::{ColumnComparison, MappedColumn, Mapping, UniqueKey},
};

pub(super) fn write(group: &StatementGroup<'_, '_>, mode: WriteMode) -> Vec<Dml> {
    let Some(first) = group.steps.first() else { return Vec::new() };
    let mapping = first.mapping;
    let n_rows = group.steps.iter().map(|step| step.n_changes).sum();
    match group.shape {
        StatementShape::Insert => {
            put(mapping, group.steps.iter().filter_map(|step| after(step)), n_rows, mode)
        }
        StatementShape::Upsert => vec![upsert(mapping, &group.steps, n_rows)],
        StatementShape::DeleteByKey => vec![delete_by_key(mapping, &group.steps, n_rows, mode)],
        StatementShape::Single => group.steps.iter().flat_map(|step| single(step, mode)).collect(),
    }
}

/// Inserts the rows. In safe mode they replace those with the same keys.
fn put<'a>(
    mapping: &Mapping,
    rows: impl Iterator<Item = &'a LiteralRow> + Clone,
    n_changes: usize,
    mode: WriteMode,
) -> Vec<Dml> {
    if !(mode.safe && mapping.may_merge_keys()) {
        return vec![insert(mapping, rows, n_changes, mode.safe)];
    }

    // With `n_rows: 0` the statements run without foreign key checks, as REPLACE does.
    let delete = |sql| Dml { sql, n_rows: 0, affected: Affected::ANY, walk: None };
    let literals: Vec<Vec<&[u8]>> = rows.clone().map(|row| row.iter().collect()).collect();
    make_room(mapping, &literals)
        .into_iter()
        .map(delete)
        .chain([insert(mapping, rows, 0, false)])
        .collect()
}

/// The DELETEs that make a following INSERT of `rows` act as REPLACE, except that a row stays if
/// its key may differ in the source's collation. So does one that shares only a prefix or an
/// expression. Each row has a literal for each of the mapping's columns.
pub fn make_room(mapping: &Mapping, rows: &[Vec<&[u8]>]) -> Vec<Vec<u8>> {
    // One statement per row, because TiDB scans the table for an OR of such conditions on a
    // composite key.
    let delete = |key: &UniqueKey, row: &Vec<&[u8]>| {
        let literal = |at: &usize| row.get(*at).copied().filter(|it| *it != b"NULL");
        let literals = key.columns.iter().map(literal).collect::<Option<Vec<_>>>()?;
        let mut sql = format!("DELETE FROM {} WHERE ", mapping.target()).into_bytes();
        push_key(&mut sql, mapping, key, literals.into_iter());
        Some(sql)
    };
    rows.iter()
        .flat_map(|row| mapping.unique_keys().iter().filter_map(move |key| delete(key, row)))
        .collect()
}

/// One INSERT or REPLACE of rows that hold a literal for each of the mapping's columns.
pub(super) fn insert<'a>(
    mapping: &Mapping,
    rows: impl Iterator<Item = &'a LiteralRow> + Clone,
    n_changes: usize,
    replace: bool,
) -> Dml {
    let n_bytes: usize = rows.clone().map(|row| row.n_bytes() + row.len() + 2).sum();
    let mut sql = Vec::with_capacity(256 + n_bytes);
    let verb = if replace { "REPLACE" } else { "INSERT" };
    write_to(&mut sql, format_args!("{} INTO {} (", mapping.verb(verb), mapping.target()));
    push_joined(&mut sql, mapping.columns().map(str::as_bytes));
    sql.extend_from_slice(b") VALUES ");

    let mut n_written = 0;
    for row in rows {
        sql.extend_from_slice(if n_written == 0 { b"(" } else { b",(" });
        push_joined(&mut sql, row.iter());
        sql.push(b')');
        mapping.guard_row(&mut sql, row);
        n_written += 1;
    }

    let max = if replace { u64::MAX } else { n_written };
    Dml { sql, n_rows: n_changes, affected: Affected { min: n_written, max }, walk: None }
}

fn upsert(mapping: &Mapping, steps: &[&RowOperation<'_>], n_rows: usize) -> Dml {
    if let [step] = steps
        && let StepEdit::Update { before, after, .. } = step.edit
    {
        return update(step, before, after);
    }

    let mut statement = insert(mapping, steps.iter().filter_map(|step| after(step)), n_rows, false);
    statement.sql.extend_from_slice(b" ON DUPLICATE KEY UPDATE ");

    for (index, column) in mapping.columns().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        write_to(&mut statement.sql, format_args!("{comma}{column}=VALUES({column})"));
    }

    // An updated row counts as 2 affected rows, and one that keeps its values as 0 or 1.
    let n_sure = steps.iter().filter(|step| step.changes_row).count() as u64;
    statement.affected = Affected { min: 2 * n_sure, max: 2 * steps.len() as u64 };
    statement
}

fn delete_by_key(
    mapping: &Mapping,
    steps: &[&RowOperation<'_>],
    n_rows: usize,
    mode: WriteMode,
) -> Dml {
    let mut sql = Vec::with_capacity(64 + steps.len() * 12);
    write_to(&mut sql, format_args!("DELETE FROM {} WHERE ", mapping.target()));

    let keys = || {
        steps.iter().filter_map(|step| match step.edit {
            StepEdit::Delete { before, .. } => Some(before),
            StepEdit::Insert { .. } | StepEdit::Update { .. } | StepEdit::Replace { .. } => None,
        })
    };

    let columns: Vec<&str> = key_columns(mapping, Identity::Key(0));
    match columns.as_slice() {
        [column] if steps.len() > 1 => {
            write_to(&mut sql, format_args!("{column} IN ("));
            push_joined(&mut sql, keys().map(|key| key.literals.get(0)));
            sql.push(b')');
        }
        _ if steps.len() > 1 && mapping.dialect() == Dialect::TiDb => {
            // TiDB plans this form several times faster than OR.
            write_to(&mut sql, format_args!("({}) IN (", columns.join(",")));
            for (index, key) in keys().enumerate() {
                sql.extend_from_slice(if index == 0 { b"(" } else { b",(" });
                push_joined(&mut sql, key.literals.iter());
                sql.push(b')');
            }
            sql.push(b')');
        }
        _ if steps.len() > 1 => {
            // All servers use the index for OR, but MariaDB does not for `(a,b) IN (…)`.
            for (index, key) in keys().enumerate() {
                sql.extend_from_slice(if index == 0 { b"(" } else { b" OR (" });
                push_condition(&mut sql, mapping, key);
                sql.push(b')');
            }
        }
        _ => {
            if let Some(key) = keys().next() {
                push_condition(&mut sql, mapping, key);
            }
            sql.extend_from_slice(b" LIMIT 1");
        }
    }

    let n_existed = steps.iter().filter(|step| existed(step)).count() as u64;
    let affected = if mode.safe {
        Affected { min: 0, max: steps.len() as u64 }
    } else {
        Affected { min: n_existed, max: n_existed }
    };

    Dml { sql, n_rows, affected, walk: None }
}

fn single(step: &RowOperation<'_>, mode: WriteMode) -> Vec<Dml> {
    let replace = |after| put(step.mapping, std::iter::once(after), step.n_changes, mode);
    match step.edit {
        StepEdit::Insert { after } => replace(after),
        // An upsert works whether or not the row exists.
        StepEdit::Replace { .. } => vec![upsert(step.mapping, &[step], step.n_changes)],
        StepEdit::Delete { before, .. } => vec![delete(step, before, step.n_changes, mode)],
        StepEdit::Update { before, after, moves_key } => match (mode.safe, moves_key) {
            (false, _) => vec![update(step, before, after)],
            // Without a unique key, REPLACE cannot replace anything.
            (true, false) if before.identity != Identity::AllColumns => replace(after),
            (true, false | true) => {
                std::iter::once(delete(step, before, 0, mode)).chain(replace(after)).collect()
            }
        },
    }
}

fn delete(step: &RowOperation<'_>, before: &RowKey, n_rows: usize, mode: WriteMode) -> Dml {
    let mut sql = Vec::with_capacity(128);
    write_to(&mut sql, format_args!("DELETE FROM {} WHERE ", step.mapping.target()));
    push_condition(&mut sql, step.mapping, before);
    sql.extend_from_slice(b" LIMIT 1");

    let n_existed = u64::from(existed(step));
    let affected = if mode.safe {
        Affected { min: 0, max: 1 }
    } else {
        Affected { min: n_existed, max: n_existed }
    };

    Dml { sql, n_rows, affected, walk: None }
}

fn update(step: &RowOperation<'_>, before: &RowKey, after: &LiteralRow) -> Dml {
    let mut sql = Vec::with_capacity(128 + after.n_bytes());
    write_to(
        &mut sql,
        format_args!("{} {} SET ", step.mapping.verb("UPDATE"), step.mapping.target()),
    );

    for (index, column) in step.mapping.columns().enumerate() {
        let comma = if index == 0 { "" } else { "," };
        write_to(&mut sql, format_args!("{comma}{column}="));
        sql.extend_from_slice(after.get(index));
    }

    step.mapping.guard_row(&mut sql, after);
    sql.extend_from_slice(b" WHERE ");
    push_condition(&mut sql, step.mapping, before);
    sql.extend_from_slice(b" LIMIT 1");

    let affected = Affected { min: u64::from(step.changes_row), max: 1 };
    Dml { sql, n_rows: step.n_changes, affected, walk: None }
}

fn after<'a>(step: &RowOperation<'a>) -> Option<&'a LiteralRow> {
    match step.edit {
        StepEdit::Insert { after }
        | StepEdit::Update { after, .. }
        | StepEdit::Replace { after, .. } => Some(after),
        StepEdit::Delete { .. } => None,
    }
}

/// False for the DELETE of a row that was inserted in the same batch, and so never reached the
/// target.
fn existed(step: &RowOperation<'_>) -> bool {
    match step.edit {
        StepEdit::Delete { existed, .. } => existed,
        StepEdit::Insert { .. } | StepEdit::Update { .. } | StepEdit::Replace { .. } => true,
    }
}

fn key_columns(mapping: &Mapping, identity: Identity) -> Vec<&str> {
    let indexes =
        mapping.unique_key(identity).map(|key| key.columns.as_slice()).unwrap_or_default();
    indexes
        .iter()
        .filter_map(|index| mapping.column(*index))
        .map(|column| column.quoted.as_str())
        .collect()
}

fn push_key<'a>(
    sql: &mut Vec<u8>,
    mapping: &Mapping,
    key: &UniqueKey,
    literals: impl Iterator<Item = &'a [u8]>,
) {
    for (index, (column, literal)) in
        key.columns.iter().filter_map(|at| mapping.column(*at)).zip(literals).enumerate()
    {
        let and = if index == 0 { "" } else { " AND " };
        sql.extend_from_slice(and.as_bytes());

        if let Some(agreement) = column.agreement {
            sql.extend(between(&column.quoted, literal));
            sql.extend(agreement.condition(&column.quoted, literal));
        } else {
            write_to(sql, format_args!("{}=", column.quoted));
            sql.extend_from_slice(literal);
        }
    }
}

pub(super) fn push_condition(sql: &mut Vec<u8>, mapping: &Mapping, key: &RowKey) {
    if let Some(unique) = mapping.unique_key(key.identity) {
        push_key(sql, mapping, unique, key.literals.iter());
        return;
    }

    for (index, literal) in key.literals.iter().enumerate() {
        let Some(column) = mapping.column(index) else { break };
        let quoted = &column.quoted;
        let and = if index == 0 { "" } else { " AND " };
        if literal == b"NULL" {
            write_to(sql, format_args!("{and}{quoted} IS NULL"));
            continue;
        }

        sql.extend_from_slice(and.as_bytes());
        push_identical(sql, column, literal, mapping.dialect());
    }
}

/// Compares a column with a literal other than NULL, whatever its collation.
pub(super) fn push_identical(
    sql: &mut Vec<u8>,
    column: &MappedColumn,
    literal: &[u8],
    dialect: Dialect,
) {
    /// Arguments of REGEXP_REPLACE that remove `.0` from the ends of numbers, and leave strings
    /// alone.
    const WITHOUT_POINT_ZERO: &str =
        r#",'"(?:[^"\\\\]++|\\\\.)*+"(*SKIP)(*FAIL)|[.]0(?![0-9])','')"#;

    let quoted = &column.quoted;
    let mut compare = |before: std::fmt::Arguments<'_>, after: &str| {
        write_to(sql, before);
        sql.extend_from_slice(literal);
        sql.extend_from_slice(after.as_bytes());
    };

    match column.equality {
        ColumnComparison::Json => compare(format_args!("{quoted}=CAST("), " AS JSON)"),
        ColumnComparison::JsonText => compare(
            format_args!(
                "BINARY REGEXP_REPLACE({quoted}{WITHOUT_POINT_ZERO}=BINARY REGEXP_REPLACE("
            ),
            WITHOUT_POINT_ZERO,
        ),
        // Rows that the collation considers equal are different rows here, so the bytes are
        // compared, too.
        ColumnComparison::Collated(charset)
            if !literal.starts_with(b"x'") && !literal.starts_with(b"_binary'") =>
        {
            if dialect == Dialect::TiDb {
                // See `between`.
                compare(format_args!("{quoted} BETWEEN "), "");
                compare(format_args!(" AND "), " AND ");
            } else {
                compare(format_args!("{quoted}="), " AND ");
            }

            compare(
                format_args!("CAST(CONVERT({quoted} USING {charset}) AS BINARY)=CAST(CONVERT("),
                "",
            );
            write_to(sql, format_args!(" USING {charset}) AS BINARY)"));
        }
        ColumnComparison::Plain | ColumnComparison::Collated(_) => {
            compare(format_args!("{quoted}="), "")
        }
    }
}

fn push_joined<'a>(sql: &mut Vec<u8>, parts: impl Iterator<Item = &'a [u8]>) {
    for (index, part) in parts.enumerate() {
        if index > 0 {
            sql.push(b',');
        }
        sql.extend_from_slice(part);
    }
}
