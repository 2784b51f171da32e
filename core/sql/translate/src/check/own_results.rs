//! Predicts whether the target can execute an ALTER after a check has found values that it may
//! convert differently. Only then does the error offer to accept the target's own results. When in
//! doubt, the offer is omitted, because copying the table always works.
//!
//! `tests/cases/servers/conversions.rs` and `translation/offers.rs` execute the offers on real
//! servers.
//!
//! For example, a target may round `04:05:06.7` where the source truncated it, which is acceptable
//! unless a constraint could then fail.

use dm_ddl::alter::Change;
use dm_ddl::index::Constraint;
use dm_ddl::table::{Checks, Column, Index, IndexOn, Table};
use dm_model::quoting::quote_identifier;

use super::pre_alter::StopsIf;
use super::type_class::TypeClass;
use super::value_check::ValueCheck;
use crate::collation::charset_of;
use crate::expression::{is_volatile, mentions};
use crate::index::uses;
use crate::source_ddl::SourceDdl;

/// The rows that the target would compute if it executed the ALTER despite a failed check.
pub(crate) struct OwnResults<'a> {
    ddl: SourceDdl<'a>,
    /// The columns that have a check, by their quoted names.
    checked_columns: Vec<(String, StopsIf)>,
}

impl<'a> OwnResults<'a> {
    pub(crate) fn new(ddl: SourceDdl<'a>) -> Self {
        Self { ddl, checked_columns: ValueCheck::new(ddl).columns_to_check().unwrap_or_default() }
    }

    /// Whether the target is expected to execute the ALTER without an error.
    pub(crate) fn can_be_offered(&self) -> bool {
        self.can_be_tried() && !self.may_be_rejected()
    }

    /// Whether the ALTER may fail on a checked column. Strict mode rejects values that the target
    /// cannot convert, but rounds fractional seconds.
    pub(crate) fn may_be_rejected(&self) -> bool {
        use TypeClass::{Date, DateTime, Time};

        let rounds = |old, new| {
            matches!(
                (TypeClass::of(old), TypeClass::of(new)),
                (DateTime(_), DateTime(_) | Date) | (Time(_), Time(_))
            )
        };

        self.ddl.is_strict()
            && self.ddl.kept_columns().any(|(old, new)| self.needs_check(old) && !rounds(old, new))
    }

    fn needs_check(&self, old: &Column) -> bool {
        self.checked_columns.iter().any(|(name, _)| *name == quote_identifier(&old.name))
    }

    /// Whether only strict mode can make the ALTER fail.
    pub(crate) fn can_be_tried(&self) -> bool {
        let (Some(before), Some(after)) = (self.ddl.before, self.ddl.after) else { return false };

        // The source's ALTER IGNORE may have deleted rows that violate a constraint. A target that
        // runs a plain ALTER (`keeps_ignore` is false) still has them, and would fail.
        let has_deleted = self.ddl.piece.is_alter_ignore()
            && !self.ddl.keeps_ignore()
            && (after.checks != Checks::None || !self.ddl.new_unique_keys().is_empty());
        let converts = |(old, new): (&Column, &Column)| {
            (!self.needs_check(old) || self.takes_other_values(after, new))
                && (!self.ddl.servers.is_to_tidb() || self.tidb_converts(before, old, new))
        };

        // Only MariaDB is expected to fill a new column from a default like UUID(), and TiDB cannot
        // add an AUTO_INCREMENT column.
        let fills = |column: &Column| {
            let is_random = column.default.as_deref().is_some_and(is_volatile);
            (!is_random || self.ddl.servers.is_to_mariadb())
                && !(column.auto_increment && self.ddl.servers.is_to_tidb())
        };

        !has_deleted
            && self.ddl.piece.added_definitions().into_iter().all(fills)
            && self.ddl.piece.alter_changes().all(|it| self.takes_clause(it))
            && self.ddl.kept_columns().all(converts)
    }

    /// Whether the target is expected to accept the clause although its values may differ.
    fn takes_clause(&self, change: &Change) -> bool {
        match change {
            // The source validated and partitioned its own values; the target's values may not fit.
            Change::Partition(_) => false,
            Change::AddConstraint(Constraint::Check { .. }) => self.ddl.keeps_ignore(),
            Change::DropPrimaryKey => !self.ddl.servers.is_to_tidb(),
            _ => true,
        }
    }

    /// Whether the target accepts differently converted values. They may collide in a unique key or
    /// violate a CHECK.
    fn takes_other_values(&self, after: &Table, new: &Column) -> bool {
        let is_constrained = after.checks != Checks::None
            || after.unique_keys().any(|key| uses(key, &new.name))
            || mentions(&after.partitioning(), &new.name);
        !is_constrained || self.ddl.keeps_ignore()
    }

    /// Whether TiDB is expected to accept the column change. A new type or collation requires that
    /// no primary key, foreign key, expression or partitioning prevents it, and that TiDB converts
    /// between both types and both charsets.
    fn tidb_converts(&self, before: &Table, old: &Column, new: &Column) -> bool {
        use TypeClass::{
            Bit, Bytes, Date, DateTime, Decimal, Enum, Float, Integer, Json, Other, Set, Text,
            Time, Year,
        };

        let collations = [self.ddl.collation_before(old), self.ddl.collation_after(new)];
        if (old.nullable && !new.nullable)
            || (new.auto_increment && !old.auto_increment)
            || old.generated != new.generated
        {
            return false;
        }

        if (&old.data_type, old.unsigned, &collations[0])
            == (&new.data_type, new.unsigned, &collations[1])
        {
            return true;
        }

        let is_used = |column: &Column| {
            column
                .generated
                .as_ref()
                .is_some_and(|generated| mentions(&generated.expression, &old.name))
        };
        let has_expression =
            |key: &Index| key.parts.iter().any(|part| matches!(part.on, IndexOn::Expression(_)));
        let is_blocked = new.generated.is_some()
            || !before.partitioning().is_empty()
            || before.columns.iter().any(is_used)
            || before.indexes.iter().any(|key| has_expression(key) && uses(key, &old.name))
            || before.primary_key().is_some_and(|key| uses(key, &old.name))
            || before
                .foreign_keys
                .iter()
                .flat_map(|key| &key.columns)
                .any(|it| it.eq_ignore_ascii_case(&old.name));

        let classes = (TypeClass::of(old), TypeClass::of(new));
        let has_conversion = !matches!(
            classes,
            (Other, _)
                | (_, Other)
                | (Date | DateTime(_) | Time(_) | Year | Text | Bytes | Json, Bit)
                | (Date | DateTime(_) | Time(_) | Year | Decimal | Float | Json | Bit, Enum | Set)
                | (Enum | Set | Bit | Decimal | Float, Date | DateTime(_))
                | (Enum | Set | Bit, Time(_))
                // These fail for large numbers.
                | (Integer | Float, Year | DateTime(_))
        );

        let [from, to] = &collations;
        let charset = |name: Option<String>| {
            name.map_or_else(|| "binary".to_owned(), |collation| charset_of(&collation).to_owned())
        };

        let to = charset(to.as_ref().map(|it| self.ddl.mapping.in_target(it, from.as_deref())));
        let from = charset(from.as_ref().map(|it| self.ddl.mapping.in_target(it, None)));
        let is_converted =
            self.ddl.piece.alter_changes().any(|it| matches!(it, Change::ConvertCharset { .. }));
        // Whether TiDB can change between the two charsets that the column has in the target.
        let recodes = from == to
            || (to == "utf8mb4" && ["utf8mb3", "latin1"].contains(&from.as_str()))
            || (self.ddl.rewrites_values(old, new) && !is_converted);

        !is_blocked && has_conversion && recodes
    }
}
