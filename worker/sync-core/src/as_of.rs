//! Which structure the rows of a place in the source's binlog have, when only the newest one can be read.
//!
//! The newest structure counts for older rows if no DDL in between changed their columns. Otherwise the target's may be the older one: it
//! is, if the DDL in between leads from it to what the source has now. Some DDL can also be undone. A DDL that would leave a candidate as it is tells nothing
//! by itself (`MODIFY a INT AFTER b`, when `a` is there already), unless the table map of the rows rules out what else there could have
//! been. Where nothing decides, the run stops: values in wrong columns would be worse.

use std::{collections::BTreeSet, sync::Arc};

use dm_ddl::{
    Piece, StatementKind,
    alter::{Change, PartitionChange, Place},
    statement::{Body, TableRole},
    table::{Column, DataType, Table},
    tracker::{Tracked, Tracker},
};
use dm_model::{BinlogPosition, Flavor, TableName};

use crate::{
    changed_tables::changed_tables,
    fits::{fits, misfit},
};

pub(crate) mod foreign_keys;
#[cfg(test)]
mod tests;
mod undone;

/// A statement in the source's binlog that may have changed tables. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LaterStatement {
    /// Where it ends.
    pub end: BinlogPosition,
    pub(crate) sql: Arc<str>,
    /// `None`: it cannot be read.
    pub(crate) pieces: Option<Arc<[Piece]>>,
}

/// What happened to a table since some place in the binlog.
#[derive(Debug)]
pub(crate) enum Since {
    /// Its rows have the same columns.
    Unchanged,
    /// These pieces may have changed its columns, or made it anew; the text of the first one.
    Changed(Vec<Piece>, String),
    /// A statement that cannot be read names it.
    Unclear(String),
}

/// A table, and what is known of it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TableFacts<'a> {
    pub(crate) table: &'a TableName,
    /// The table map of the rows.
    pub(crate) map: &'a dm_binlog::Table,
    pub(crate) flavor: Flavor,
    /// What the source has now.
    pub(crate) now: Option<&'a Table>,
    pub(crate) target: Option<&'a Table>,
}

/// Name, members of an ENUM or SET, and charset of a column.
type ColumnLayout<'a> = (String, Option<&'a [String]>, Option<&'a str>);

/// Name, type, UNSIGNED, NULL, charset and default of a column.
type ColumnTraits<'a> = (String, DataType, bool, bool, Option<&'a str>, Option<String>);

/// What the changes say about a structure that may be the one before them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// None of them changed anything.
    Same,
    /// They change it, and lead to what the source has now.
    Older,
    /// Another table has taken its name since. That one tells nothing of it.
    Replaced,
    /// The table was dropped with all its rows. Whatever they are read as goes with them.
    Dropped,
    Unsure,
}

impl Since {
    pub(crate) fn of(table: &TableName, later: &[LaterStatement]) -> Self {
        // Tools that change a table by a copy alter the copy and rename it.
        let mut related = BTreeSet::from([table.clone()]);
        let mut changes = Vec::new();
        let mut first = None;
        for statement in later.iter().rev() {
            let Some(pieces) = &statement.pieces else {
                if has_word(&statement.sql, &table.table) {
                    return Self::Unclear(statement.sql.to_string());
                }
                continue;
            };
            for piece in pieces.iter().rev() {
                if !concerns(piece, &related) || !changes_columns(piece) {
                    continue;
                }
                let names = piece.tables().filter(|(role, _)| *role != TableRole::ForeignKeyParent);
                related.extend(names.map(|(_, name)| name));
                changes.push(piece.clone());
                first = Some(&statement.sql);
            }
        }
        changes.reverse();
        match first {
            None => Self::Unchanged,
            Some(first) => Self::Changed(changes, first.to_string()),
        }
    }

    /// The structure that the rows had. The error says why nothing tells it.
    pub(crate) fn structure(&self, known: TableFacts<'_>) -> Result<Table, String> {
        let fits = |structure: &&Table| fits(structure, known.map, known.flavor);
        // MariaDB shows a JSON column as LONGTEXT.
        let mut target = known.target.cloned();
        for (column, logged) in target.iter_mut().flat_map(|table| &mut table.columns).zip(&known.map.columns) {
            if column.data_type == dm_ddl::table::DataType::LongText
                && matches!(logged, dm_binlog::table_map::ColumnType::Json { .. })
            {
                (column.data_type, column.charset, column.collation) = (dm_ddl::table::DataType::Json, None, None);
            }
        }
        let (now, target) = (known.now.filter(fits), target.as_ref().filter(fits));
        // The column names in the binlog tell everything but charsets.
        let is_named = known.map.metadata.names.is_some() && self.keeps_charsets();
        let of_now = now.map_or(Evidence::Unsure, |now| self.judge(now, known));
        if let Some(now) = now
            && (is_named || matches!(self, Self::Unchanged) || of_now == Evidence::Same)
        {
            return Ok(now.clone());
        }
        if let Some(target) = target
            && (is_named || self.judge(target, known) != Evidence::Unsure)
        {
            return Ok(self.with_charsets_of_source(target, known.now));
        }
        if let (Some(now), Evidence::Dropped) = (now, of_now) {
            return Ok(now.clone());
        }
        self.undone(known).ok_or_else(|| self.why(known))
    }

    fn why(&self, known: TableFacts<'_>) -> String {
        match (self, known.now) {
            (Self::Changed(_, sql), _) => format!("the source changed the table later ({})", shorten(sql)),
            (Self::Unclear(sql), _) => format!("a later statement cannot be read ({})", shorten(sql)),
            (Self::Unchanged, Some(now)) => misfit(now, known.map, known.flavor).unwrap_or_default(),
            (Self::Unchanged, None) => "the source has no such table now".to_owned(),
        }
    }

    fn keeps_charsets(&self) -> bool {
        match self {
            Self::Unchanged => true,
            Self::Changed(pieces, _) => !pieces.iter().any(Piece::may_change_charsets),
            Self::Unclear(_) => false,
        }
    }

    /// The target's text may have other charsets than the source's.
    fn with_charsets_of_source(&self, target: &Table, now: Option<&Table>) -> Table {
        let mut structure = target.clone();
        if let (Some(now), true) = (now, self.keeps_charsets()) {
            for column in &mut structure.columns {
                if let Some((idx, _)) = now.column(&column.name)
                    && let Some(charset) = now.column_charset(idx)
                {
                    column.charset = Some(charset.to_owned());
                    column.collation = now.column_collation(idx).map(str::to_owned);
                }
            }
        }
        structure
    }

    fn judge(&self, then: &Table, known: TableFacts<'_>) -> Evidence {
        let Self::Changed(pieces, _) = self else { return Evidence::Unsure };
        let mut tracker = Tracker::new(true);
        tracker.put(known.table.clone(), then.clone());
        let mut is_older = false;
        for piece in pieces {
            let subject = piece.target().unwrap_or_else(|| known.table.clone());
            let before = tracker.table(&subject).cloned();
            tracker.apply(piece);
            match tracker.get(known.table) {
                Tracked::Stale => return Evidence::Unsure,
                Tracked::Unknown if !is_older && drops(piece) => return Evidence::Dropped,
                Tracked::Unknown => continue,
                Tracked::Known(after) => is_older = is_older || traits(after) != traits(then),
            }
            let left_as_it_was = before.filter(|before| tracker.table(&subject).map(traits) == Some(traits(before)));
            if !is_older && left_as_it_was.is_some_and(|table| !is_told(piece, &table, known)) {
                return Evidence::Unsure;
            }
        }
        let leads_to_now = match (tracker.table(known.table), known.now) {
            // It was renamed, and is still there under its old name: it is older.
            (None, None) => return Evidence::Older,
            (_, Some(_)) if !is_kept(pieces, known.table, then) => return Evidence::Replaced,
            (Some(after), Some(now)) => self.layout(after) == self.layout(now),
            (Some(_), None) | (None, Some(_)) => false,
        };
        match (leads_to_now, is_older) {
            (false, _) => Evidence::Unsure,
            (true, true) => Evidence::Older,
            (true, false) => Evidence::Same,
        }
    }

    /// What the table map does not tell of columns.
    fn layout<'a>(&self, table: &'a Table) -> Vec<ColumnLayout<'a>> {
        let has_same_charsets = self.keeps_charsets();
        let column = |(idx, column): (usize, &'a Column)| {
            let members = match &column.data_type {
                DataType::Enum { members } | DataType::Set { members } => Some(members.as_slice()),
                _ => None,
            };
            let charset = if has_same_charsets { None } else { table.column_charset(idx) };
            (column.name.to_lowercase(), members, charset)
        };
        table.columns.iter().enumerate().map(column).collect()
    }
}

/// Whether the table that has the name after the pieces comes from the one that had it before: a column more would still be there.
fn is_kept(pieces: &[Piece], name: &TableName, then: &Table) -> bool {
    const MARK: &str = "dm's mark";
    let mut marked = then.clone();
    let Some(mark) = marked.columns.first().cloned() else { return false };
    marked.columns.push(Column { name: MARK.to_owned(), ..mark });
    let mut tracker = Tracker::new(true);
    tracker.put(name.clone(), marked);
    for piece in pieces {
        tracker.apply(piece);
    }
    tracker.table(name).is_some_and(|after| after.column(MARK).is_some())
}

fn has_word(sql: &str, name: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || name.contains(c);
    sql.split(|c| !is_part(c)).any(|word| word.eq_ignore_ascii_case(name))
}

fn concerns(piece: &Piece, tables: &BTreeSet<TableName>) -> bool {
    match piece.database() {
        Some(schema) => {
            piece.kind() == StatementKind::DropDatabase && tables.iter().any(|table| table.schema == schema)
        }
        None => changed_tables(piece).iter().any(|table| tables.contains(table)),
    }
}

/// EXCHANGE PARTITION works with tables of the same columns only.
fn changes_columns(piece: &Piece) -> bool {
    let is_exchange = |change: &Change| matches!(change, Change::Partition(PartitionChange::Exchange { .. }));
    let exchanges = match &piece.statement().body {
        Body::AlterTable(alter) => alter.clauses.iter().all(|clause| is_exchange(&clause.change)),
        _ => false,
    };
    !piece.keeps_columns() && !exchanges
}

fn drops(piece: &Piece) -> bool {
    matches!(piece.kind(), StatementKind::DropTable | StatementKind::DropDatabase)
}

/// What an ALTER shows to have changed. Defaults are written in many ways.
fn traits(table: &Table) -> Vec<ColumnTraits<'_>> {
    let column = |(idx, column): (usize, &Column)| {
        let default = column.default.as_deref().map(|text| text.trim_matches(['\'', '(', ')']).to_lowercase());
        (
            column.name.to_lowercase(),
            column.data_type.clone(),
            column.unsigned,
            column.nullable,
            table.column_charset(idx),
            default.filter(|text| text != "null").map(|text| text.replace("()", "")),
        )
    };
    table.columns.iter().enumerate().map(column).collect()
}

/// Whether rows before the piece had the columns of `table`, given that the piece leaves `table` as it is.
fn is_told(piece: &Piece, table: &Table, known: TableFacts<'_>) -> bool {
    // A table that is there is not created, and one that is renamed keeps its columns.
    let Body::AlterTable(alter) = &piece.statement().body else { return true };
    alter.clauses.iter().all(|clause| match &clause.change {
        Change::ModifyColumn { def, place, .. } | Change::ChangeColumn { def, place, .. } => {
            let Some((idx, column)) = table.column(&def.column.name) else { return false };
            let says_charset = def.column.charset.is_some() || def.column.collation.is_some();
            (*place == Place::Same || has_one_place(table, idx, known))
                && (!says_charset || is_utf8mb4(column, idx, known))
                && (!has_members(column) || known.map.metadata.members.is_some())
        }
        Change::ConvertCharset { .. } => {
            let mut texts = table.columns.iter().enumerate().filter(|(_, column)| column.data_type.has_charset());
            texts.all(|(idx, column)| is_utf8mb4(column, idx, known))
        }
        Change::NotModelled => false,
        // The table map tells how many columns there were.
        _ => true,
    })
}

/// Whether the rows fit with the column at its place only.
fn has_one_place(table: &Table, idx: usize, known: TableFacts<'_>) -> bool {
    (0..table.columns.len()).filter(|other| *other != idx).all(|other| {
        let mut moved = table.clone();
        let column = moved.columns.remove(idx);
        moved.columns.insert(other, column);
        !fits(&moved, known.map, known.flavor)
    })
}

fn has_members(column: &Column) -> bool {
    matches!(column.data_type, DataType::Enum { .. } | DataType::Set { .. })
}

/// Table maps have lengths in bytes: four for each character are utf8mb4's.
fn is_utf8mb4(column: &Column, idx: usize, known: TableFacts<'_>) -> bool {
    use dm_binlog::table_map::ColumnType::{String, Varchar};
    let n_bytes = match known.map.columns.get(idx) {
        Some(Varchar { max_bytes, .. } | String { max_bytes, .. }) => u32::from(*max_bytes),
        _ => return false,
    };
    match column.data_type {
        DataType::Char { n_chars } | DataType::VarChar { n_chars } => n_chars > 0 && n_bytes == n_chars * 4,
        _ => false,
    }
}

/// Enough to find the statement by.
fn shorten(sql: &str) -> String {
    const N_CHARS: usize = 200;
    let mut text: String = sql.chars().take(N_CHARS).collect();
    if text.len() < sql.len() {
        text.push('…');
    }
    text
}
