//! Determines whether an ALTER computes values that the binlog lacks, and whether the table can be repaired afterwards.
//!
//! An ALTER is logged as a statement, without row events, so the target has to compute such values itself.

use dm_ddl::SqlMode;
use dm_ddl::table::{Column, DataType, DefaultValue};
use dm_model::name::quote_identifier;

use super::doubt::StopsIf;
use super::own_results::OwnResults;
use super::value_check::ValueCheck;
use crate::index::uses;
use crate::source_ddl::SourceDdl;

/// What the target computes for existing rows when it executes an ALTER.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ComputedValues {
    /// AUTO_INCREMENT values, which depend on the order in which it stores the rows, and on which rows it has.
    Numbers,
    /// Values that only a comparison with the source can verify.
    Unchecked,
    /// Conversions for which a query before the ALTER must prove that they equal the source's.
    Checked,
}

/// `None` if all servers give the rows the same values.
pub(crate) fn values(ddl: SourceDdl<'_>) -> Option<ComputedValues> {
    let added = ddl.piece.added_definitions();
    // Only 0 and NULL get a number, which an existing key hardly has.
    let is_key = |column: &Column| {
        ddl.before.is_some_and(|it| matches!(it.identity().as_deref(), Some([at]) if it.columns[*at] == *column))
    };
    if added.iter().any(|it| it.auto_increment)
        || ddl.kept_columns().any(|(old, new)| new.auto_increment && !old.auto_increment && !is_key(old))
    {
        return Some(ComputedValues::Numbers);
    }
    let has_check = ValueCheck::new(ddl).doubt().is_some();
    let is_unchecked = added.iter().any(|it| is_filled(ddl, it))
        || ddl.kept_columns().any(|(old, new)| is_recomputed(ddl, old, new))
        || (has_check && is_repairable(ddl));
    if is_unchecked { Some(ComputedValues::Unchecked) } else { has_check.then_some(ComputedValues::Checked) }
}

/// Whether the values of a new column depend on the server or the session.
fn is_filled(ddl: SourceDdl<'_>, column: &Column) -> bool {
    match column.default_value() {
        // The binlog has the statement's timestamp.
        Some(DefaultValue::Expression(expression)) => expression != "now",
        Some(DefaultValue::Constant(_)) => {
            let is_default = |member: &String| column.default == Some(format!("'{member}'"));
            members(column).is_some_and(|all| !(ddl.is_strict() && all.iter().any(is_default)))
                || ddl.sql_mode().contains(SqlMode::EMPTY_STRING_IS_NULL)
        }
        None => is_stored(column),
    }
}

/// Values are matched with ENUM or SET members by collation. Only strict mode rules out equal members.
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
    let (DataType::Enum { members } | DataType::Set { members }) = &column.data_type else { return None };
    Some(members)
}

/// Whether the target can execute the ALTER, and differing values can affect neither other rows nor a unique key.
pub(crate) fn is_repairable(ddl: SourceDdl<'_>) -> bool {
    let (Some(after), Some(doubtful)) = (ddl.after, ValueCheck::new(ddl).doubtful_columns()) else { return false };
    let is_unique = |column: &Column| after.unique_keys().any(|key| uses(key, &column.name));
    let is_doubtful = |column: &Column| doubtful.iter().any(|(name, _)| *name == quote_identifier(&column.name));
    after.identity().is_some()
        && after.foreign_keys.is_empty()
        && !ddl.piece.is_alter_ignore()
        && doubtful.iter().all(|(_, stops_if)| *stops_if != StopsIf::Always)
        && !ddl.piece.added_definitions().into_iter().any(is_unique)
        && !ddl
            .kept_columns()
            .any(|(old, new)| is_unique(new) && (is_doubtful(old) || old.auto_increment != new.auto_increment))
        && OwnResults::new(ddl).can_be_tried()
}
