//! Which foreign keys a table had at a position in the binlog, when only its newest structure can be read.
//!
//! Later DDL is undone: added keys are removed, and tables and columns get their former names. The definition of a
//! dropped key is not in the binlog; only the target table can still show it.

use dm_ddl::{
    Piece, StatementKind,
    alter::Change,
    table::{ForeignKey, Table},
};
use dm_model::TableName;

use super::{LaterStatement, drops, has_word, lineage::Lineage};
use crate::changed_tables::changed_tables;

/// The foreign keys of a table at an earlier position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeysThen {
    Known(Vec<ForeignKey>),
    /// The table had a key that is gone now.
    Dropped,
    /// The table was dropped later, so the source does not show it any more.
    TableGone,
}

impl KeysThen {
    pub(crate) fn of(table: &TableName, now: Option<&Table>, later: &[LaterStatement]) -> Self {
        let lineage = Lineage::of(table, now, later);
        let renamed = lineage.last.as_deref().filter(|_| lineage.last_name != *table);
        let mut name = renamed.map_or(table, |_| &lineage.last_name).clone();
        let mut then = renamed.or(now).map_or(Self::TableGone, |last| Self::Known(last.foreign_keys.clone()));
        // The names of keys that were dropped after this point, and not added before that.
        let mut dropped = Vec::new();
        for piece in pieces(later).rev() {
            then = match piece.target().filter(|_| renamed.is_some() && piece.renamed_to().as_ref() == Some(&name)) {
                Some(former) => {
                    if let Self::Known(keys) = &mut then {
                        keys.iter_mut().for_each(|key| key.set_parent(&former, &key.parent(&name)));
                    }
                    name = former;
                    then.before_change(&name, piece, &mut dropped)
                }
                None => then.before(&name, piece, &mut dropped),
            };
        }
        if dropped.is_empty() { then } else { Self::Dropped }
    }

    pub(crate) fn needs_target(&self) -> bool {
        !matches!(self, Self::Known(_))
    }

    fn before<'a>(self, table: &TableName, piece: &'a Piece, dropped: &mut Vec<&'a str>) -> Self {
        let is_own = changed_tables(piece).contains(table) || piece.database() == Some(&table.schema);
        let is_created = piece.kind() == StatementKind::CreateTable && (self.needs_target() || !dropped.is_empty());
        if is_own && (is_created || piece.renamed_to().as_ref() == Some(table)) {
            dropped.clear();
            Self::Known(Vec::new())
        } else if is_own && (drops(piece) || piece.renamed_to().is_some()) {
            Self::TableGone.before_change(table, piece, dropped)
        } else {
            self.before_change(table, piece, dropped)
        }
    }

    /// For a piece that neither makes nor removes the table.
    fn before_change<'a>(self, table: &TableName, piece: &'a Piece, dropped: &mut Vec<&'a str>) -> Self {
        let mut added = piece.added_foreign_keys();
        if piece.target().as_ref() == Some(table) {
            // With IF NOT EXISTS the key may have been there.
            let is_new = |key: &ForeignKey, name: &str| {
                key.name.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(name)) && !has_word(piece.text(), "EXISTS")
            };
            let gone;
            (gone, added) = added.into_iter().partition(|key| dropped.iter().any(|name| is_new(key, name)));
            dropped.retain(|name| !gone.iter().any(|key| is_new(key, name)));
            dropped.extend(dropped_keys(piece));
        }
        match self {
            Self::Known(keys) => {
                Self::Known(keys.into_iter().filter_map(|key| undone(table, key, piece, &added)).collect())
            }
            Self::Dropped | Self::TableGone => self,
        }
    }
}

/// All pieces that can be read, in the order of the binlog.
pub(crate) fn pieces(later: &[LaterStatement]) -> impl DoubleEndedIterator<Item = &Piece> {
    later.iter().filter_map(|statement| statement.pieces.as_deref()).flatten()
}

pub(crate) fn drops_key(piece: &Piece) -> bool {
    dropped_keys(piece).next().is_some()
}

fn dropped_keys(piece: &Piece) -> impl Iterator<Item = &str> {
    piece
        .alter_changes()
        .filter_map(|change| if let Change::DropForeignKey { name } = change { Some(name.as_str()) } else { None })
}

/// The key before the piece; `None` when it is among those that the piece has added.
fn undone(child: &TableName, mut key: ForeignKey, piece: &Piece, added: &[&ForeignKey]) -> Option<ForeignKey> {
    let Some(subject) = piece.target() else { return Some(key) };
    let former_names = |columns: &mut Vec<String>| {
        for column in columns {
            if let Some((old, _)) = piece.renamed_columns().find(|(_, new)| new.eq_ignore_ascii_case(column)) {
                *column = old.to_owned();
            }
        }
    };
    if subject == *child {
        let is_same = |added: &ForeignKey| match (&added.name, &key.name) {
            (Some(added), Some(name)) if added.eq_ignore_ascii_case(name) => true,
            _ => {
                added.parent_table.eq_ignore_ascii_case(&key.parent_table)
                    && added.columns.join(",").eq_ignore_ascii_case(&key.columns.join(","))
            }
        };
        if added.iter().copied().any(is_same) {
            return None;
        }
        former_names(&mut key.columns);
    }
    if piece.renamed_to().as_ref().unwrap_or(&subject) == &key.parent(child) {
        key.set_parent(child, &subject);
        former_names(&mut key.parent_columns);
    }
    Some(key)
}

#[cfg(test)]
mod tests {
    use dm_ddl::{ParseContext, SqlMode, table::parse_create};
    use dm_model::BinlogPosition;

    use super::*;

    fn child(key: &str) -> Table {
        parse_create(&format!("CREATE TABLE c (a INT, CONSTRAINT f FOREIGN KEY {key})"), SqlMode::default()).unwrap().2
    }

    fn statement(sql: &str) -> LaterStatement {
        let pieces = Some(dm_ddl::pieces(sql, &ParseContext::default(), "d").unwrap().into());
        LaterStatement { end: BinlogPosition::default(), sql: sql.into(), renamed_table: None, pieces }
    }

    #[test]
    fn the_source_shows_whether_a_table_without_an_engine_has_got_its_key() {
        use dm_ddl::ForeignKeyFate::{Ignored, Kept};
        let add = "ALTER TABLE c ENGINE=InnoDB; ALTER TABLE c ADD FOREIGN KEY (a) REFERENCES p (id)";
        for (later, engine, n_keys_today, expected) in [
            ("ALTER TABLE c ADD b INT", "Aria", 0, Some(Ignored)),
            ("ALTER TABLE c DROP FOREIGN KEY f", "InnoDB", 0, Some(Kept)),
            ("ALTER TABLE c ENGINE=InnoDB", "InnoDB", 0, Some(Ignored)),
            ("ALTER TABLE c ENGINE=InnoDB", "InnoDB", 1, Some(Kept)),
            (add, "InnoDB", 1, Some(Ignored)),
            (add, "InnoDB", 2, Some(Kept)),
            ("ALTER TABLE c DROP FOREIGN KEY f; ALTER TABLE c ENGINE=MyISAM", "MyISAM", 0, None),
            ("DROP TABLE c; CREATE TABLE c (a INT)", "MyISAM", 0, None),
        ] {
            let statements: Vec<_> = later.split("; ").map(statement).collect();
            let foreign_keys = vec![child("(a) REFERENCES p (id)").foreign_keys.remove(0); n_keys_today];
            let now = Table { engine: Some(engine.to_owned()), foreign_keys, ..Table::default() };
            let lineage = Lineage::of(&TableName::new("d", "c"), Some(&now), &statements);
            assert_eq!(lineage.foreign_keys(1), expected, "{later}");
        }
    }

    #[test]
    fn later_statements_are_undone() {
        let known = |key| KeysThen::Known(child(key).foreign_keys);
        for (later, expected) in [
            ("ALTER TABLE c ADD b INT", known("(a) REFERENCES p (id)")),
            ("ALTER TABLE c ADD FOREIGN KEY (A) REFERENCES p (id)", KeysThen::Known(Vec::new())),
            ("ALTER TABLE c CHANGE x a INT", known("(x) REFERENCES p (id)")),
            ("ALTER TABLE o.q RENAME COLUMN n TO id; RENAME TABLE o.q TO p", known("(a) REFERENCES o.q (n)")),
            ("ALTER TABLE c DROP FOREIGN KEY g", KeysThen::Dropped),
            (
                "ALTER TABLE c ADD CONSTRAINT g FOREIGN KEY (a) REFERENCES p (id); ALTER TABLE c DROP FOREIGN KEY G",
                known("(a) REFERENCES p (id)"),
            ),
            ("ALTER TABLE c DROP FOREIGN KEY f, ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES p (id)", KeysThen::Dropped),
            (
                "ALTER TABLE c ADD FOREIGN KEY IF NOT EXISTS g (a) REFERENCES p (id); ALTER TABLE c DROP FOREIGN KEY g",
                KeysThen::Dropped,
            ),
            ("RENAME TABLE c TO old, new TO c", KeysThen::TableGone),
            ("CREATE TABLE c (a INT); ALTER TABLE c DROP FOREIGN KEY g", KeysThen::Known(Vec::new())),
        ] {
            let statements: Vec<_> = later.split("; ").map(statement).collect();
            let now = child("(a) REFERENCES p (id)");
            assert_eq!(KeysThen::of(&TableName::new("d", "c"), Some(&now), &statements), expected, "{later}");
        }
    }

    #[test]
    fn a_renamed_table_shows_its_keys_under_its_last_name() {
        let later = ["RENAME TABLE c TO o.n", "ALTER TABLE o.n ADD CONSTRAINT g FOREIGN KEY (b) REFERENCES q (id)"];
        let last = child("(a) REFERENCES d.p (id), CONSTRAINT g FOREIGN KEY (b) REFERENCES q (id)");
        let statements = later.map(|sql| LaterStatement { renamed_table: Some(last.clone().into()), ..statement(sql) });
        let then = KeysThen::of(&TableName::new("d", "c"), None, &statements);
        assert_eq!(then, KeysThen::Known(child("(a) REFERENCES p (id)").foreign_keys));
    }
}
