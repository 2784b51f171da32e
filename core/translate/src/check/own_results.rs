//! Decides whether the target will execute an ALTER whose check has found a value. Only then does the error offer to
//! accept the target's own results. The offer is left out in every doubt, because copying the table always works.
//!
//! `tests/cases/servers/conversions.rs` and `translation/offers.rs` execute the offers on real servers.

use dm_model::name::quote_identifier;

use super::expression::{is_volatile, mentions};
use super::{collation::charset_of, rewrite::Rewrite, value_check::TypeClass};
use crate::alter::Change;
use crate::index::Constraint;
use crate::table::{Checks, Column, Index, IndexOn, Table};

impl Rewrite<'_> {
    pub(super) fn has_own_results(&self) -> bool {
        let (Some(before), Some(after)) = (self.before, self.after) else { return false };
        // The target refuses the rows that the source has deleted.
        let has_deleted = self.piece.is_alter_ignore()
            && !self.keeps_ignore()
            && (after.checks != Checks::None || !self.new_unique_keys().is_empty());
        let doubtful = self.doubtful_columns().unwrap_or_default();
        let converts = |(old, new): (&Column, &Column)| {
            let is_doubtful = doubtful.iter().any(|(name, _)| *name == quote_identifier(&old.name));
            (!is_doubtful || self.takes_other_values(after, old, new))
                && (!self.servers.is_to_tidb() || self.tidb_converts(before, old, new))
        };
        let fills = |column: &Column| {
            let is_random = column.default.as_deref().is_some_and(is_volatile);
            (!is_random || self.servers.is_to_mariadb()) && !(column.auto_increment && self.servers.is_to_tidb())
        };
        !has_deleted
            && self.piece.added_definitions().into_iter().all(fills)
            && self.piece.alter_changes().all(|it| self.takes_clause(it))
            && self.kept_columns().all(converts)
    }

    fn takes_clause(&self, change: &Change) -> bool {
        match change {
            // The source has checked its own values, and put them into partitions.
            Change::Partition(_) => false,
            Change::AddConstraint(Constraint::Check { .. }) => self.keeps_ignore(),
            Change::DropPrimaryKey => !self.servers.is_to_tidb(),
            _ => true,
        }
    }

    /// Other values may be equal in a key, or fail a check. A strict session refuses what it cannot convert, but rounds times.
    fn takes_other_values(&self, after: &Table, old: &Column, new: &Column) -> bool {
        use TypeClass::{Date, DateTime, Time};
        let rounds =
            matches!((TypeClass::of(old), TypeClass::of(new)), (DateTime(_), DateTime(_) | Date) | (Time(_), Time(_)));
        let is_constrained = after.checks != Checks::None
            || after.unique_keys().any(|key| uses(key, &new.name))
            || mentions(&after.partitioning(), &new.name);
        (rounds || !self.is_strict()) && (!is_constrained || self.keeps_ignore())
    }

    fn tidb_converts(&self, before: &Table, old: &Column, new: &Column) -> bool {
        use TypeClass::{
            Bit, Bytes, Date, DateTime, Decimal, Enum, Float, Integer, Json, Other, Set, Text, Time, Year,
        };
        let collations = [self.column_collation(self.before, old), self.column_collation(self.after, new)];
        if (old.nullable && !new.nullable)
            || (new.auto_increment && !old.auto_increment)
            || old.generated != new.generated
        {
            return false;
        }
        if (&old.data_type, old.unsigned, &collations[0]) == (&new.data_type, new.unsigned, &collations[1]) {
            return true;
        }
        let is_used = |column: &Column| column.generated.as_ref().is_some_and(|it| mentions(&it.expression, &old.name));
        let has_expression = |key: &Index| key.parts.iter().any(|part| matches!(part.on, IndexOn::Expression(_)));
        let is_held = new.generated.is_some()
            || !before.partitioning().is_empty()
            || before.columns.iter().any(is_used)
            || before.indexes.iter().any(|key| has_expression(key) && uses(key, &old.name))
            || before.primary_key().is_some_and(|key| uses(key, &old.name))
            || before.foreign_keys.iter().flat_map(|key| &key.columns).any(|it| it.eq_ignore_ascii_case(&old.name));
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
        let charset = |name: Option<String>| name.map_or_else(|| "binary".to_owned(), |it| charset_of(&it).to_owned());
        let to = charset(to.as_ref().map(|it| self.in_target(it, from.as_deref())));
        let from = charset(from.as_ref().map(|it| self.in_target(it, None)));
        let is_converted = self.piece.alter_changes().any(|it| matches!(it, Change::ConvertCharset { .. }));
        let recodes = from == to
            || (to == "utf8mb4" && ["utf8mb3", "latin1"].contains(&from.as_str()))
            || (self.rewrites_values(old, new) && !is_converted);
        !is_held && has_conversion && recodes
    }
}

fn uses(key: &Index, column: &str) -> bool {
    key.parts.iter().any(|part| match &part.on {
        IndexOn::Column(name) => name.eq_ignore_ascii_case(column),
        IndexOn::Expression(text) => mentions(text, column),
    })
}
