//! Which foreign keys a table had at a position in the binlog, when only its newest structure can be read.
//!
//! Later DDL is undone: added keys are removed, and tables and columns get their former names. The definition of a
//! dropped key is not in the binlog; only the target table can still show it.

use dm_ddl::{
    Piece, StatementKind,
    alter::Change,
    statement::Body,
    table::{ForeignKey, Table},
};
use dm_model::TableName;

use super::{LaterStatement, drops};
use crate::changed_tables::changed_tables;

/// The foreign keys of a table at an earlier position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeysThen {
    Known(Vec<ForeignKey>),
    /// The table had a key that is gone now.
    Dropped,
    /// The table was dropped or renamed later, so the source does not show it any more.
    TableGone,
}

impl KeysThen {
    pub(crate) fn of(table: &TableName, now: Option<&Table>, later: &[LaterStatement]) -> Self {
        let mut then = now.map_or(Self::TableGone, |now| Self::Known(now.foreign_keys.clone()));
        for piece in pieces(later).rev() {
            then = then.before(table, piece);
        }
        then
    }

    pub(crate) fn needs_target(&self) -> bool {
        !matches!(self, Self::Known(_))
    }

    fn before(self, table: &TableName, piece: &Piece) -> Self {
        let is_own = changed_tables(piece).contains(table) || piece.database() == Some(&table.schema);
        let is_created = piece.kind() == StatementKind::CreateTable && self.needs_target();
        match self {
            _ if is_own && (is_created || piece.renamed_to().as_ref() == Some(table)) => Self::Known(Vec::new()),
            Self::Known(_) if is_own && (drops(piece) || piece.renamed_to().is_some()) => Self::TableGone,
            _ if is_own && drops_key(piece) => Self::Dropped,
            Self::Known(keys) => Self::Known(keys.into_iter().filter_map(|key| undone(table, key, piece)).collect()),
            Self::Dropped | Self::TableGone => self,
        }
    }
}

/// All pieces that can be read, in the order of the binlog.
pub(crate) fn pieces(later: &[LaterStatement]) -> impl DoubleEndedIterator<Item = &Piece> {
    later.iter().filter_map(|statement| statement.pieces.as_deref()).flatten()
}

pub(crate) fn drops_key(piece: &Piece) -> bool {
    let Body::AlterTable(alter) = &piece.statement().body else { return false };
    alter.clauses.iter().any(|clause| matches!(clause.change, Change::DropForeignKey { .. }))
}

/// The key before the piece; `None` when the piece has added it.
fn undone(child: &TableName, mut key: ForeignKey, piece: &Piece) -> Option<ForeignKey> {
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
        if piece.added_foreign_keys().into_iter().any(is_same) {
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

    #[test]
    fn later_statements_are_undone() {
        let known = |key| KeysThen::Known(child(key).foreign_keys);
        for (later, expected) in [
            ("ALTER TABLE c ADD b INT", known("(a) REFERENCES p (id)")),
            ("ALTER TABLE c ADD FOREIGN KEY (A) REFERENCES p (id)", KeysThen::Known(Vec::new())),
            ("ALTER TABLE c CHANGE x a INT", known("(x) REFERENCES p (id)")),
            ("ALTER TABLE o.q RENAME COLUMN n TO id; RENAME TABLE o.q TO p", known("(a) REFERENCES o.q (n)")),
            ("ALTER TABLE c DROP FOREIGN KEY g", KeysThen::Dropped),
            ("RENAME TABLE c TO old, new TO c", KeysThen::TableGone),
            ("CREATE TABLE c (a INT); ALTER TABLE c DROP FOREIGN KEY g", KeysThen::Known(Vec::new())),
        ] {
            let statement = |sql: &str| LaterStatement {
                end: BinlogPosition::default(),
                sql: sql.into(),
                renamed_table: None,
                pieces: Some(dm_ddl::pieces(sql, &ParseContext::default(), "d").unwrap().into()),
            };
            let statements: Vec<_> = later.split("; ").map(statement).collect();
            let now = child("(a) REFERENCES p (id)");
            assert_eq!(KeysThen::of(&TableName::new("d", "c"), Some(&now), &statements), expected, "{later}");
        }
    }
}
