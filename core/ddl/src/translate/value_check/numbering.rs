//! A server gives the numbers of a new AUTO_INCREMENT column to the rows in the order in which it stores them. InnoDB stores
//! them by their key, so the target has the source's order if it sorts that key in the same way.

use dm_model::name::quote_identifier;

use super::TypeClass;
use crate::table::{Column, Table};
use crate::translate::{doubt::StopsIf, rewrite::Rewrite};

impl Rewrite<'_> {
    /// The column that gets numbers, if the target stores the rows in another order.
    pub(super) fn doubtful_numbers(&self) -> Option<(String, StopsIf)> {
        let (column, rows) = self.numbered_column()?;
        (!self.keeps_order(self.before?)).then(|| (quote_identifier(&column.name), rows))
    }

    /// For a table without a key, nothing shows whether the target has the source's order.
    pub(in crate::translate) fn warn_of_numbers(&mut self) {
        let has_no_key = self.before.is_some_and(|table| table.identity().is_none());
        if let Some(name) = self.numbered_column().filter(|_| has_no_key).map(|(column, _)| column.name.clone()) {
            self.warn(format!(
                "the table had no primary key, so its rows may get other numbers in `{name}` than in the source; \
                 compare them, and use `table copy` if they differ"
            ));
        }
    }

    /// With the rows that get a number. TiDB has no such ALTER.
    fn numbered_column(&self) -> Option<(&Column, StopsIf)> {
        let added =
            self.piece.added_definitions().into_iter().find(|it| it.auto_increment).map(|it| (it, StopsIf::HasRows));
        let changed = self.kept_columns().find(|(old, new)| new.auto_increment && !old.auto_increment);
        let has_no_number =
            |old: &Column| StopsIf::RowMatches(format!("IFNULL({}, 0) = 0", quote_identifier(&old.name)));
        added.or(changed.map(|(old, new)| (new, has_no_number(old)))).filter(|_| !self.servers.is_to_tidb())
    }

    fn keeps_order(&self, before: &Table) -> bool {
        let sorts_alike = |column: &Column| match self.column_collation(self.before, column) {
            Some(own) if column.data_type.has_charset() => {
                self.key_collation(self.before, column).unwrap_or_else(|| self.in_target(&own, None)) == own
            }
            _ => TypeClass::of(column) != TypeClass::Other || self.servers.is_to_mariadb(),
        };
        before.engine.as_deref().is_none_or(|it| it.eq_ignore_ascii_case("InnoDB"))
            && before.identity().unwrap_or_default().into_iter().all(|idx| sorts_alike(&before.columns[idx]))
    }
}
