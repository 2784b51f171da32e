//! A server gives the numbers of a new AUTO_INCREMENT column to the rows in the order in which it stores them, and the binlog
//! has none of these numbers. InnoDB stores rows by their key. Without a key it stores them in the order of their INSERTs,
//! which is not the order of their commits.

use super::{Subject, Translator, rewrite::Rewrite, value_check::TypeClass};
use crate::{
    Piece,
    table::{Column, Table},
};

/// The numbers that an ALTER gives to the rows of the target, if it has the same rows as the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewNumbers {
    AsInSource,
    MayDiffer,
}

impl Translator {
    /// `None` if the piece numbers no rows. Without the structure `before` it, only a new column counts.
    pub fn new_numbers(&self, piece: &Piece, before: Option<&Table>) -> Option<NewNumbers> {
        let after = before.and_then(|_| piece.structure_after(Subject { before, ..Subject::default() }));
        let rewrite = Rewrite::new(&self.servers, self.policy, piece, before, after.as_ref().map(|(table, _)| table));
        let numbers_rows = piece.added_definitions().iter().any(|it| it.auto_increment)
            || rewrite.kept_columns().any(|(old, new)| new.auto_increment && !old.auto_increment);
        let keeps_order = before.is_some_and(|table| rewrite.keeps_order(table));
        numbers_rows.then_some(if keeps_order { NewNumbers::AsInSource } else { NewNumbers::MayDiffer })
    }
}

impl Rewrite<'_> {
    fn keeps_order(&self, before: &Table) -> bool {
        let sorts_alike = |column: &Column| match self.column_collation(self.before, column) {
            Some(own) if column.data_type.has_charset() => {
                self.key_collation(self.before, column).unwrap_or_else(|| self.in_target(&own, None)) == own
            }
            _ => TypeClass::of(column) != TypeClass::Other || self.servers.is_to_mariadb(),
        };
        before.engine.as_deref().is_none_or(|it| it.eq_ignore_ascii_case("InnoDB"))
            && before.identity().is_some_and(|key| key.into_iter().all(|idx| sorts_alike(&before.columns[idx])))
    }
}
