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
        // Only rows with 0 or NULL get a number, and a key allows one such row.
        let is_key = |old: &Column| {
            before.is_some_and(|it| it.identity().is_some_and(|key| matches!(key[..], [at] if it.columns[at] == *old)))
        };
        let numbers_rows = piece.added_definitions().iter().any(|it| it.auto_increment)
            || rewrite.kept_columns().any(|(old, new)| new.auto_increment && !old.auto_increment && !is_key(old));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ParseContext, SqlMode, pieces,
        table::parse_create,
        translate::{Capabilities, CollationPolicy, Product, Servers},
    };

    #[test]
    fn numbers_are_the_sources_only_if_a_key_gives_both_servers_one_order() {
        let target = Capabilities {
            collations: ["utf8mb4_0900_ai_ci", "utf8mb4_bin"].map(str::to_owned).into(),
            ..Capabilities::new(Product::MySql)
        };
        let servers = Servers { source: Capabilities::new(Product::MariaDb), target };
        let translator = Translator { servers, policy: CollationPolicy::Loose };
        let (add, modify) = ("ADD id INT AUTO_INCREMENT UNIQUE", "MODIFY a INT AUTO_INCREMENT");
        for (table, change, expected) in [
            ("(a INT PRIMARY KEY)", add, Some(NewNumbers::AsInSource)),
            ("(a INT NOT NULL UNIQUE)", add, Some(NewNumbers::AsInSource)),
            ("(a INT UNIQUE)", add, Some(NewNumbers::MayDiffer)),
            ("(a INT PRIMARY KEY) ENGINE=MyISAM", add, Some(NewNumbers::MayDiffer)),
            ("(a CHAR(3) COLLATE utf8mb4_uca1400_ai_ci PRIMARY KEY)", add, Some(NewNumbers::MayDiffer)),
            ("(a UUID PRIMARY KEY)", add, Some(NewNumbers::MayDiffer)),
            ("(a INT, KEY (a))", modify, Some(NewNumbers::MayDiffer)),
            ("(a INT PRIMARY KEY) ENGINE=MyISAM", modify, None),
            ("(a INT AUTO_INCREMENT, KEY (a))", modify, None),
            ("(a INT)", "ADD b INT", None),
        ] {
            let (_, _, before) = parse_create(&format!("CREATE TABLE t {table}"), SqlMode::default()).unwrap();
            let piece = pieces(&format!("ALTER TABLE t {change}"), &ParseContext::default(), "s").unwrap().remove(0);
            assert_eq!(translator.new_numbers(&piece, Some(&before)), expected, "{table} {change}");
        }
    }
}
