//! Determines whether an ALTER computes values that the binlog lacks, and whether the table can be repaired afterwards.
//!
//! An ALTER is logged as a statement, without row events, so the target has to compute such values itself.

use dm_ddl::table::{Column, DefaultValue};
use dm_model::name::quote_identifier;

use super::doubt::StopsIf;
use super::own_results::OwnResults;
use super::value_check::ValueCheck;
use crate::index::uses;
use crate::source_ddl::SourceDdl;

/// Whether the target evaluates an expression for existing rows, or converts values by rules of its own.
pub(crate) fn may_differ(ddl: SourceDdl<'_>) -> bool {
    let is_stored = |column: &Column| column.generated.as_ref().is_some_and(|it| it.stored);
    // The binlog has the statement's timestamp.
    let has_expression =
        |column: &Column| matches!(column.default_value(), Some(DefaultValue::Expression(it)) if it != "now");
    ddl.piece.added_definitions().into_iter().any(|it| is_stored(it) || has_expression(it))
        || ddl.kept_columns().any(|(old, new)| is_stored(new) && old.generated != new.generated)
        || ValueCheck::new(ddl).doubt().is_some()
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
        && OwnResults::new(ddl).can_be_offered()
}
