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
    /// The table was dropped later, or may have lost its keys. So the source does not show them any more.
    TableGone,
}

impl KeysThen {
    pub(crate) fn of(table: &TableName, now: Option<&Table>, later: &[LaterStatement]) -> Self {
        let lineage = Lineage::of(table, now, later);
        let renamed = lineage.last.as_deref().filter(|_| lineage.pieces.iter().any(|it| it.renamed_to().is_some()));
        let mut name = renamed.map_or(table, |_| &lineage.last_name).clone();
        let mut then = renamed.or(now).map_or(Self::TableGone, |last| Self::Known(last.foreign_keys.clone()));
        // The names of keys that were dropped after this point, and not added before that.
        let mut dropped = Vec::new();
        for piece in pieces(later).rev() {
            then = match piece.target().filter(|_| renamed.is_some() && piece.renamed_to().as_ref() == Some(&name)) {
                Some(former) => {
                    if let Self::Known(keys) = &mut then {
                        for key in keys {
                            key.set_parent(&former, &key.parent(&name));
                            key.follow_table(&name.table, &former.table);
                        }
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
        let (is_own, mut added) = (piece.target().as_ref() == Some(table), piece.added_foreign_keys());
        // With IF NOT EXISTS the key may have been there.
        let is_certain = is_own && !has_word(piece.text(), "EXISTS");
        if is_certain {
            let is_new =
                |key: &ForeignKey, name: &str| key.name.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(name));
            let gone;
            (gone, added) = added.into_iter().partition(|key| dropped.iter().any(|name| is_new(key, name)));
            dropped.retain(|name| !gone.iter().any(|key| is_new(key, name)));
        }
        let then = match self {
            Self::Known(mut keys) => {
                for new in added.iter().filter(|_| is_own) {
                    // A new key that the table does not have any more is one of the dropped ones.
                    if !remove(&mut keys, new) && new.name.is_none() && is_certain {
                        let numbers = dropped.iter().enumerate().filter_map(|(at, name)| Some((number(name)?, at)));
                        if let Some((_, at)) = numbers.max() {
                            dropped.remove(at);
                        }
                    }
                }
                keys.iter_mut().for_each(|key| undo_renames(table, key, piece));
                let may_be_lost = keys.is_empty() && piece.may_lose_foreign_keys() && is_own;
                if may_be_lost { Self::TableGone } else { Self::Known(keys) }
            }
            Self::Dropped | Self::TableGone => self,
        };
        dropped.extend(dropped_keys(piece).filter(|_| is_own));
        then
    }
}

/// All pieces that can be read, in the order of the binlog.
pub(crate) fn pieces(later: &[LaterStatement]) -> impl DoubleEndedIterator<Item = &Piece> {
    later.iter().filter_map(|statement| statement.pieces.as_deref()).flatten()
}

pub(crate) fn drops_key(piece: &Piece) -> bool {
    dropped_keys(piece).next().is_some()
}

pub(super) fn dropped_keys(piece: &Piece) -> impl Iterator<Item = &str> {
    piece
        .alter_changes()
        .filter_map(|change| if let Change::DropForeignKey { name } = change { Some(name.as_str()) } else { None })
}

/// Removes the one key that a statement has added. An older key may have the same columns. False if there is none.
fn remove(keys: &mut Vec<ForeignKey>, added: &ForeignKey) -> bool {
    let has_name =
        |key: &ForeignKey| key.name.as_ref().zip(added.name.as_ref()).is_some_and(|(a, b)| a.eq_ignore_ascii_case(b));
    let is_alike = |key: &ForeignKey| {
        added.parent_table.eq_ignore_ascii_case(&key.parent_table)
            && added.columns.join(",").eq_ignore_ascii_case(&key.columns.join(","))
    };
    // The server has given it the highest number.
    let number = |key: &ForeignKey| number(key.name.as_ref()?);
    let alike = keys.iter().enumerate().filter(|(_, key)| is_alike(key));
    let newest = alike
        .max_by_key(|(_, key)| ((key.on_delete, key.on_update) == (added.on_delete, added.on_update), number(key)));
    let at = keys.iter().position(has_name).or(newest.map(|(at, _)| at));
    at.map(|at| keys.remove(at)).is_some()
}

/// The number in a name that a server has given to a foreign key.
fn number(name: &str) -> Option<u32> {
    name.rsplit_once("_ibfk_")?.1.parse().ok()
}

/// Gives the columns and the parent of a key the names that they had before the piece.
fn undo_renames(child: &TableName, key: &mut ForeignKey, piece: &Piece) {
    let Some(subject) = piece.target() else { return };
    let former_names = |columns: &mut Vec<String>| {
        for column in columns {
            if let Some((old, _)) = piece.renamed_columns().find(|(_, new)| new.eq_ignore_ascii_case(column)) {
                *column = old.to_owned();
            }
        }
    };
    if subject == *child {
        former_names(&mut key.columns);
    }
    if piece.renamed_to().as_ref().unwrap_or(&subject) == &key.parent(child) {
        key.set_parent(child, &subject);
        former_names(&mut key.parent_columns);
    }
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
            (
                "ALTER TABLE c ADD FOREIGN KEY (b) REFERENCES p (id); ALTER TABLE c DROP FOREIGN KEY c_ibfk_1",
                known("(a) REFERENCES p (id)"),
            ),
            (
                "ALTER TABLE c ADD FOREIGN KEY (b) REFERENCES p (id); \
                 ALTER TABLE c DROP FOREIGN KEY c_ibfk_1, DROP FOREIGN KEY c_ibfk_2",
                KeysThen::Dropped,
            ),
            (
                "ALTER TABLE c ADD FOREIGN KEY (a) REFERENCES p (id); ALTER TABLE c DROP FOREIGN KEY c_ibfk_1",
                KeysThen::Dropped,
            ),
            ("ALTER TABLE c DROP FOREIGN KEY c_ibfk_1, ADD FOREIGN KEY (b) REFERENCES p (id)", KeysThen::Dropped),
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
    fn a_later_key_does_not_hide_an_equal_older_one() {
        let keys = |sql| parse_create(&format!("CREATE TABLE c (a INT, {sql})"), SqlMode::default()).unwrap().2;
        let key = "FOREIGN KEY (a) REFERENCES p (id)";
        let (then, now) = (keys(key.to_owned()), keys(format!("{key}, {key}")));
        let later = [statement(&format!("ALTER TABLE c ADD {key}"))];
        assert_eq!(KeysThen::of(&TableName::new("d", "c"), Some(&now), &later), KeysThen::Known(then.foreign_keys));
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
