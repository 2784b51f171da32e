//! Determines whether `ADD id INT AUTO_INCREMENT UNIQUE` numbers existing rows in the target as it did in the source.
//!
//! A server assigns the values in storage order and does not log them. InnoDB stores rows in clustered index order.
//! Without a suitable key it stores them in insertion order, which may differ from the commit order in the binlog.

use dm_ddl::SqlMode;
use dm_ddl::table::{Column, IndexKind};
use dm_model::name::quote_identifier;

use super::doubt::StopsIf;
use super::type_class::TypeClass;
use crate::source_ddl::SourceDdl;

/// Whether an ALTER assigns the same AUTO_INCREMENT values in the target as in the source, given the same rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewNumbers {
    AsInSource,
    MayDiffer,
}

/// The AUTO_INCREMENT values that an ALTER assigns to existing rows.
pub(crate) struct Numbering<'a> {
    ddl: SourceDdl<'a>,
    /// The existing column that becomes AUTO_INCREMENT. Only its rows with 0 or NULL get a number.
    new_counter: Option<&'a Column>,
}

impl<'a> Numbering<'a> {
    pub(crate) fn new(ddl: SourceDdl<'a>) -> Self {
        let found = ddl.kept_columns().find(|(old, new)| new.auto_increment && !old.auto_increment);
        Self { ddl, new_counter: found.map(|(old, _)| old) }
    }

    pub(crate) fn new_numbers(&self) -> Option<NewNumbers> {
        let numbers_rows = self.ddl.piece.added_definitions().iter().any(|it| it.auto_increment)
            || self.new_counter.is_some_and(|old| !self.is_key(old));
        numbers_rows.then(|| if self.keeps_order() { NewNumbers::AsInSource } else { NewNumbers::MayDiffer })
    }

    /// The column name and the condition that stops the ALTER if a key column that becomes AUTO_INCREMENT contains 0.
    /// Only such a row gets a new value. TiDB does not support this ALTER.
    pub(super) fn doubtful_zero(&self) -> Option<(String, StopsIf)> {
        let old =
            self.new_counter.filter(|it| self.is_key(it) && !self.keeps_order() && !self.ddl.servers.is_to_tidb())?;
        let name = quote_identifier(&old.name);
        let keeps_zero = self.ddl.sql_mode().contains(SqlMode::NO_AUTO_VALUE_ON_ZERO);
        (!keeps_zero).then(|| (name.clone(), StopsIf::RowMatches(format!("{name} = 0"))))
    }

    fn is_key(&self, column: &Column) -> bool {
        self.ddl.before.is_some_and(|it| matches!(it.identity().as_deref(), Some([at]) if it.columns[*at] == *column))
    }

    /// Whether both servers store the rows in the same order. This requires an ascending primary key and an engine
    /// known to be InnoDB: a unique key may be a hash index, some servers ignore DESC, and the session's default engine
    /// is not logged.
    fn keeps_order(&self) -> bool {
        let Some(before) = self.ddl.before else { return false };
        let sorts_alike = |column: &Column| match self.ddl.collation_before(column) {
            Some(own) if column.data_type.has_charset() => {
                self.ddl
                    .mapping
                    .key_collation(self.ddl.before, column)
                    .unwrap_or_else(|| self.ddl.mapping.in_target(&own, None))
                    == own
            }
            _ => TypeClass::of(column) != TypeClass::Other || self.ddl.servers.is_to_mariadb(),
        };
        let key =
            before.indexes.iter().find(|it| it.kind == IndexKind::Primary && !it.parts.iter().any(|it| it.descending));
        let columns = key.and_then(|key| before.index_columns(key));
        before.engine.as_deref().is_some_and(|it| it.eq_ignore_ascii_case("InnoDB"))
            && columns.is_some_and(|all| all.into_iter().all(|idx| sorts_alike(&before.columns[idx])))
    }
}

#[cfg(test)]
mod tests {
    use dm_ddl::{ParseContext, SqlMode, pieces, table::parse_create};

    use super::NewNumbers::*;
    use crate::{Capabilities, CollationPolicy, Product, Servers, Translator};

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
            ("(a INT PRIMARY KEY) ENGINE=InnoDB", add, Some(AsInSource)),
            ("(a INT PRIMARY KEY)", add, Some(MayDiffer)),
            ("(a INT PRIMARY KEY) ENGINE=MyISAM", add, Some(MayDiffer)),
            ("(a INT, PRIMARY KEY (a DESC)) ENGINE=InnoDB", add, Some(MayDiffer)),
            ("(a INT NOT NULL UNIQUE) ENGINE=InnoDB", add, Some(MayDiffer)),
            ("(a CHAR(3) COLLATE utf8mb4_uca1400_ai_ci PRIMARY KEY) ENGINE=InnoDB", add, Some(MayDiffer)),
            ("(a UUID PRIMARY KEY) ENGINE=InnoDB", add, Some(MayDiffer)),
            ("(a INT, KEY (a)) ENGINE=InnoDB", modify, Some(MayDiffer)),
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
