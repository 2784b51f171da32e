//! Determines whether an ALTER computes values that the binlog lacks, and whether the table can be
//! repaired afterwards.
//!
//! An ALTER is logged as a statement, without row events, so the target has to compute such values
//! itself.

use dm_ddl::SqlMode;
use dm_ddl::table::{Column, DataType, DefaultValue};
use dm_model::quoting::quote_identifier;

use super::own_results::OwnResults;
use super::pre_alter::StopsIf;
use super::value_check::ValueCheck;
use crate::index::uses;
use crate::mapping::is_bytes;
use crate::source_ddl::SourceDdl;

/// What the target computes for existing rows when it executes an ALTER.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ComputedValues {
    /// AUTO_INCREMENT values, which depend on the order in which it stores the rows, and on which
    /// rows it has.
    Numbers,
    /// Values that only a comparison with the source can verify.
    Unchecked,
    /// Conversions for which a query before the ALTER must prove that they equal the source's.
    Checked,
}

/// `None` if all servers give the rows the same values.
pub(crate) fn values(ddl: SourceDdl<'_>) -> Option<ComputedValues> {
    let added = ddl.piece.added_definitions();

    // Making a column AUTO_INCREMENT renumbers only 0 and NULL. These are unlikely in the column
    // that already identifies the rows (`identity`: the primary key, or a NOT NULL unique key).
    let is_key = |column: &Column| {
        let Some(table) = ddl.before else { return false };
        matches!(table.identity().as_deref(), Some([at]) if table.columns[*at] == *column)
    };
    if added.iter().any(|it| it.auto_increment)
        || ddl
            .kept_columns()
            .any(|(old, new)| new.auto_increment && !old.auto_increment && !is_key(old))
    {
        return Some(ComputedValues::Numbers);
    }

    // The checks look for values which the target may convert differently. For a repairable table a
    // match need not stop the ALTER, so the table has to be compared afterwards.
    let has_check = ValueCheck::new(ddl).combined().is_some();
    let is_unchecked = added.iter().any(|it| is_filled(ddl, it))
        || ddl.kept_columns().any(|(old, new)| is_recomputed(ddl, old, new))
        || (has_check && is_repairable(ddl));
    if is_unchecked {
        Some(ComputedValues::Unchecked)
    } else {
        has_check.then_some(ComputedValues::Checked)
    }
}

/// Whether the values of a new column depend on the server or the session.
fn is_filled(ddl: SourceDdl<'_>, column: &Column) -> bool {
    match column.default_value() {
        // CURRENT_TIMESTAMP (normalized to `now`) is reproducible, because the binlog has the
        // statement's timestamp.
        Some(DefaultValue::Expression(expression)) => expression != "now",
        Some(DefaultValue::Constant(_)) => {
            // Which bytes these characters stand for depends on the client's charset.
            let depends_on_charset =
                is_bytes(column) && column.default.as_ref().is_some_and(|it| !it.is_ascii());

            // An ENUM or SET default is matched by collation, so only an exact member in strict
            // mode is safe.
            let is_default = |member: &String| column.default == Some(format!("'{member}'"));
            members(column).is_some_and(|all| !(ddl.is_strict() && all.iter().any(is_default)))
                || ddl.sql_mode().contains(SqlMode::EMPTY_STRING_IS_NULL)
                || depends_on_charset
        }
        None => is_stored(column),
    }
}

/// Whether an existing column gets values that may depend on the server: from a new stored
/// expression, AUTO_INCREMENT, or changed ENUM or SET members. Members are matched by collation, so
/// even appending one is safe only in strict mode, which rejects duplicates. See the MySQL manual,
/// "The ENUM Type".
fn is_recomputed(ddl: SourceDdl<'_>, old: &Column, new: &Column) -> bool {
    let keeps = |now: &[String]| {
        members(old).is_some_and(|then| now == then || (ddl.is_strict() && now.starts_with(then)))
            && ddl.collation_before(old) == ddl.collation_after(new)
    };
    !members(new).is_none_or(keeps)
        || (is_stored(new) && old.generated != new.generated)
        || (new.auto_increment && !old.auto_increment)
}

fn is_stored(column: &Column) -> bool {
    column.generated.as_ref().is_some_and(|it| it.stored)
}

fn members(column: &Column) -> Option<&[String]> {
    let (DataType::Enum { members } | DataType::Set { members }) = &column.data_type else {
        return None;
    };
    Some(members)
}

/// Whether the target can execute the ALTER, and differing values can affect neither other rows nor
/// a unique key.
pub(crate) fn is_repairable(ddl: SourceDdl<'_>) -> bool {
    // `checked_columns` are the columns that may be converted differently. `StopsIf::Always` means
    // that future rows would differ too, which no repair can fix.
    let (Some(after), Some(checked_columns)) = (ddl.after, ValueCheck::new(ddl).columns_to_check())
    else {
        return false;
    };

    let is_unique = |column: &Column| after.unique_keys().any(|key| uses(key, &column.name));
    let needs_check = |column: &Column| {
        checked_columns.iter().any(|(name, _)| *name == quote_identifier(&column.name))
    };

    after.identity().is_some()
        && after.foreign_keys.is_empty()
        && !ddl.piece.is_alter_ignore()
        && checked_columns.iter().all(|(_, stops_if)| *stops_if != StopsIf::Always)
        && !ddl.piece.added_definitions().into_iter().any(is_unique)
        && !ddl.kept_columns().any(|(old, new)| {
            is_unique(new) && (needs_check(old) || old.auto_increment != new.auto_increment)
        })
        && OwnResults::new(ddl).can_be_tried()
}
