//! Derives the definition that a table had at an earlier binlog position; the source shows only the
//! current one.
//!
//! The inputs are the DDL logged after that position ([`LaterStatement`]) and the table map event
//! of the rows. The current definition applies if no later statement changed the columns. Otherwise
//! the target's definition applies if replaying the later statements on it yields the current one.
//! Some DDL can also be undone.
//!
//! A candidate that may already include a DDL is no evidence of what that DDL replaced
//! (`MODIFY a INT AFTER b`, when `a` already follows `b`). If the table map cannot decide either,
//! replication stops rather than risk writing values to the wrong columns.
//!
//! Always using the current definition would be simpler, but binlog rows usually lack column names.
//! It would silently give wrong values if two columns of one type have changed places, or if an
//! ENUM has a new first member.
//!
//! A candidate here is a possible definition at the position, not a new shard. `then` is such a
//! candidate, `now` is the source's current definition, and `known` is all the evidence
//! (`TableFacts`).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_ddl::{
    Piece, StatementKind,
    alter::{Change, PartitionChange},
    effects::Removed,
    statement::TableRole,
    table::{Column, DataType, Table, standard_name},
    tracker::{Tracked, Tracker},
};
use dm_model::{BinlogPosition, Flavor, TableName};
use dm_translate::Servers;

use self::{applied::converts, table_history::TableHistory};
use crate::{
    changed_tables::changed_tables,
    table_map_check::{fits, mismatch},
};

mod applied;
mod checks;
pub mod foreign_keys;
mod from_target;
pub mod keys;
mod redefined;
pub mod statement_index;
mod substitutes;
pub mod table_history;
#[cfg(test)]
mod tests;
mod undone;

/// The part of a task's configuration that is needed to derive an earlier table definition.
#[derive(Debug, Clone, Copy)]
pub struct Settings<'a> {
    /// The flavor of the source.
    pub flavor: Flavor,
    /// The types and collations that the source and the target server support.
    pub servers: &'a Servers,
    /// The source's collations by ID.
    pub collations: &'a BTreeMap<u16, String>,
    /// The task may filter out a DROP of a table or column, which the target then keeps.
    pub may_keep_dropped: bool,
}

/// A statement in the source's binlog that may have changed tables. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LaterStatement {
    /// The binlog position at which the statement ends.
    pub end: BinlogPosition,
    pub sql: Arc<str>,
    /// The single operations of the statement; `None` if it cannot be parsed.
    pub pieces: Option<Arc<[Piece]>>,
    /// The statement has IF EXISTS or IF NOT EXISTS
    /// ([`Statement::is_guarded`](dm_ddl::Statement::is_guarded)), so it may have had no effect.
    /// The pieces of a CREATE do not show this, because they always have IF NOT EXISTS.
    pub is_guarded: bool,
    /// The objects that the statement removes. Needed because DDL on a view or a stored program has
    /// no pieces.
    pub removed: Arc<[Removed]>,
    /// If the table that was looked up has been renamed: its current definition under the new name.
    /// Set only in the last statement of the lookup's result.
    pub renamed_table: Option<Arc<Table>>,
}

impl LaterStatement {
    /// Parses a statement of a session with default settings, in the given default schema. It has
    /// no binlog position.
    pub fn parse(sql: &str, schema: &str) -> Self {
        let statement = dm_ddl::parse(sql, &dm_ddl::ParseContext::default()).ok();
        Self {
            end: BinlogPosition::default(),
            sql: sql.into(),
            pieces: statement
                .as_ref()
                .and_then(|it| dm_ddl::split(it, schema).ok())
                .map(Into::into),
            removed: statement.iter().flat_map(|it| it.removed(schema)).collect(),
            is_guarded: statement.is_some_and(|it| it.is_guarded()),
            renamed_table: None,
        }
    }

    /// Parses a statement with `d` as the default database.
    #[cfg(test)]
    pub(crate) fn of_sql(sql: &str) -> Self {
        Self::parse(sql, "d")
    }
}

/// A table's name after the later statements, and the number of changes to it. If two scans of the
/// binlog yield equal values, the table did not change between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FinalName {
    /// The table's name after all later statements.
    pub name: TableName,
    n_changes: usize,
}

impl FinalName {
    pub fn of(table: &TableName, later: &[LaterStatement]) -> Self {
        let table_history = TableHistory::of(table, None, later);
        let names = BTreeSet::from([table.clone(), table_history.last_name.clone()]);
        let changes = |piece: &&Piece| {
            piece.kind() != StatementKind::TruncateTable && concerns(piece, &names)
        };

        Self {
            name: table_history.last_name,
            n_changes: foreign_keys::pieces(later).filter(changes).count(),
        }
    }
}

/// What happened to a table since some position in the binlog.
///
/// For example, a task starts at yesterday's position and reads a row of `t` with two columns. The
/// source now has `t (a, b, c)`, and the binlog has a later `ALTER TABLE t ADD c INT`: that is
/// `Changed`. Replaying the ALTER on the target's `t (a, b)` yields the current definition, so the
/// row is decoded as `(a, b)`.
#[derive(Debug)]
pub enum ChangesSince {
    /// No later statement changed the table's columns.
    Unchanged,
    /// The pieces that may have changed the columns or re-created the table, and the SQL of the
    /// first such statement.
    Changed(Vec<Piece>, String),
    /// The SQL of a statement that mentions the table's name but cannot be parsed.
    Unclear(String),
}

/// The evidence from which a table's historical definition is derived. `table_history` traces the
/// table through the later DDL and renames.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TableFacts<'a> {
    pub(crate) table: &'a TableName,
    /// The table map of the rows, and the flavor of the server that logged it. `None` when deriving
    /// for a DDL.
    pub(crate) rows: Option<(&'a dm_binlog::MappedTable, Flavor)>,
    pub(crate) table_history: &'a TableHistory,
    /// The table's current definition in the source.
    pub(crate) now: Option<&'a Table>,
    pub(crate) target: Option<&'a Table>,
    pub(crate) servers: &'a Servers,
    /// The source's collations by ID.
    pub(crate) collations: &'a BTreeMap<u16, String>,
    /// The task may filter out a DROP of the table or of a column, so that the target keeps the
    /// values.
    pub(crate) may_keep_dropped: bool,
}

impl<'a> TableFacts<'a> {
    fn map(&self) -> Option<&'a dm_binlog::MappedTable> {
        self.rows.map(|(map, _)| map)
    }

    fn logged_columns(&self) -> &'a [dm_binlog::table_map::ColumnType] {
        self.map().map_or(&[], |map| &map.columns[..])
    }

    /// Whether the definition matches the table map. Always true if there is no table map.
    fn fits(&self, table_def: &Table) -> bool {
        self.rows.is_none_or(|(map, flavor)| fits(table_def, map, flavor))
    }

    /// Whether the table is later dropped in the target too, so that wrongly decoded rows do no
    /// lasting harm.
    fn drops_rows(&self) -> bool {
        self.table_history.is_dropped && !self.may_keep_dropped
    }

    /// The target's definition with the source's types and charsets. `None` if the target has no
    /// such table, or if the result contradicts the table map or the later statements.
    fn target_in_source_terms(&self) -> Result<Option<Table>, String> {
        let Some(target) = self.target.map(|it| self.table_history.without_extra_columns(it))
        else {
            return Ok(None);
        };

        let mut table =
            self.table_history.in_source_terms(&target, self.servers, self.drops_rows())?;

        // For a column that later DDL redefined or dropped (not `kept`), only the table map can
        // reveal that the target has a substitute type, such as CHAR(36) for UUID. `type_behind`
        // returns the source's type then.
        for (column, logged) in table.columns.iter_mut().zip(self.logged_columns()) {
            if let Some(own) = substitutes::type_behind(&column.data_type, *logged, self.servers)
                && self.table_history.kept(column).is_none()
            {
                if !own.has_charset() {
                    (column.charset, column.collation) = (None, None);
                }
                column.data_type = own;
            }
        }

        // `leads_elsewhere`: replaying the later DDL yields other column names, or another order,
        // than the current ones.
        Ok(Some(table)
            .filter(|table| self.fits(table) && !self.table_history.leads_elsewhere(table)))
    }

    /// Whether a later statement defines a column that inherits a default charset that the source
    /// no longer shows.
    fn needs_older_default(&self) -> bool {
        self.table_history.with_same_default().is_none() && self.table_history.uses_default()
    }
}

/// Name, members of an ENUM or SET, and charset of a column.
type ColumnLayout<'a> = (String, Option<&'a [String]>, Option<String>);

/// Name, type, UNSIGNED, NULL, charset and default of a column.
type ColumnTraits = (String, DataType, bool, bool, Option<String>, Option<String>);

/// The outcome of replaying the later statements on a candidate definition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// The statements leave the candidate's columns unchanged, and these match the current
    /// definition.
    Same,
    /// The statements turn the candidate into the current definition, so it predates them.
    Older,
    /// Another table has taken the name since, so the current definition is no evidence about the
    /// candidate.
    Replaced,
    /// The table is dropped before any statement changes the candidate's columns.
    Dropped,
    /// The replay fails, or does not lead to the current definition.
    Unsure,
}

impl ChangesSince {
    pub fn of(table: &TableName, later: &[LaterStatement]) -> Self {
        // Online schema change tools alter a copy and rename it, so DDL on such related tables
        // counts too.
        let mut related = BTreeSet::from([table.clone()]);
        let mut changes = Vec::new();
        let mut first = None;

        // Walk backwards, so that a RENAME reveals a related table before that table's earlier DDL
        // is reached.
        for statement in later.iter().rev() {
            let Some(pieces) = &statement.pieces else {
                if has_word(&statement.sql, &table.table) {
                    return Self::Unclear(statement.sql.to_string());
                }
                continue;
            };

            for piece in pieces.iter().rev() {
                // A new default charset matters to the columns that are defined after it.
                let matters =
                    !changes.is_empty() && piece.alter_changes().any(table_history::sets_default);
                if !concerns(piece, &related) || !(matters || changes_columns(piece)) {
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

    /// The table definition at the position. The error says why it cannot be determined.
    pub(crate) fn table_def(&self, known: TableFacts<'_>) -> Result<Table, String> {
        // First the column order, then the former signedness and charsets, then the indexes and
        // CHECK constraints.
        let table = self.with_redefined_columns(self.columns(known)?, known)?;
        let indexes = known.table_history.keys(&table, known.target);

        Ok(Table {
            checks: table.checks.max(known.table_history.checks()),
            indexes,
            check_names: Vec::new(),
            ..table
        })
    }

    /// Determines the columns and their order. Signedness and charsets may still be the current
    /// ones or the target's.
    fn columns(&self, known: TableFacts<'_>) -> Result<Table, String> {
        // Take the first candidate that the evidence confirms: the current definition, then the
        // target's, then the current one with the later DDL undone.
        if let Some(same) = known.table_history.with_same_columns().filter(|it| known.fits(it)) {
            return Ok(same.clone());
        }

        let now = known.now.filter(|it| known.fits(it));

        // Column names in the table map confirm a candidate, except for its charsets.
        let is_named =
            known.map().is_some_and(|map| map.metadata.names.is_some()) && self.keeps_charsets();

        // DDL after a DROP of the table is about another table of the same name.
        let pieces = self.before_drop(known);

        // `check_columns` fails if a piece may have hidden a column's former position or its ENUM
        // or SET members.
        let is_determined = |now: &&Table| known.check_columns(now, pieces).is_ok();
        let of_now =
            now.filter(is_determined).map_or(Evidence::Unsure, |now| self.evaluate(now, known));

        // Without a table map, only the target can show what a column was before MODIFY or CHANGE.
        let is_same =
            of_now == Evidence::Same && known.rows.is_some() && !known.needs_older_default();

        // The target also shows the default charset before a CONVERT TO CHARACTER SET.
        let is_converted = pieces.iter().any(converts);

        // The target also shows a column's former name: replayed on the current definition, a
        // rename with IF EXISTS does nothing, although it took effect in the source.
        let may_rename =
            pieces.iter().any(|it| it.is_guarded() && it.renamed_columns().next().is_some());
        if let Some(now) = now
            && !known.needs_older_default()
            && (is_named
                || matches!(self, Self::Unchanged)
                || (is_same && !is_converted && !may_rename))
        {
            return Ok(now.clone());
        }

        // Undoing is tried first: a merged target table may have received a column from another
        // shard already.
        if known.rows.is_none()
            && let Some(undone) = self.undone(known)
        {
            return Ok(undone);
        }

        // Next, try the target's definition. If a table created with LIKE has replaced this one, as
        // in an online schema change, `as_its_copy_shows` takes the unchanged column types from it.
        let target = known.target_in_source_terms().and_then(|target| match target {
            Some(target) if is_named => Ok(Some(self.as_its_copy_shows(target, known))),
            Some(target) => self.if_older(self.as_its_copy_shows(target, known), known),
            None => Ok(None),
        });
        if let Ok(Some(target)) = target {
            return Ok(target);
        }

        // The current definition is still good enough if the rows are dropped later, or if the
        // replay left it unchanged.
        let is_dropped = of_now == Evidence::Dropped && known.rows.is_some() && known.drops_rows();
        if let Some(now) = now.filter(|now| is_dropped || (is_same && has_plain_members(now))) {
            return Ok(now.clone());
        }

        self.undone(known).ok_or_else(|| target.err().unwrap_or_else(|| self.why(known)))
    }

    /// Returns `target` if the later statements are consistent with it. Fails if it may already
    /// include one of them, so that the earlier columns cannot be confirmed.
    fn if_older(&self, target: Table, known: TableFacts<'_>) -> Result<Option<Table>, String> {
        if self.evaluate(&target, known) == Evidence::Unsure {
            return Ok(None);
        }
        known.check_columns(&target, self.maybe_applied(known)).map(|()| Some(target))
    }

    /// The table definition at a DDL; `None` when there was no such table.
    pub(crate) fn table_def_with_keys(
        &self,
        known: TableFacts<'_>,
    ) -> Result<Option<Table>, String> {
        if known.table_history.is_created_later
            || (matches!(self, Self::Unchanged) && known.now.is_none())
        {
            return Ok(None);
        }
        self.table_def(known).map(Some)
    }

    /// The reason to report when no candidate is confirmed.
    fn why(&self, known: TableFacts<'_>) -> String {
        match (self, known.now) {
            (Self::Changed(_, sql), _) => {
                format!("the source changed the table later ({})", shorten(sql))
            }
            (Self::Unclear(sql), _) => {
                format!("a later statement cannot be read ({})", shorten(sql))
            }
            (Self::Unchanged, Some(now)) => {
                known.rows.and_then(|(map, flavor)| mismatch(now, map, flavor)).unwrap_or_default()
            }
            (Self::Unchanged, None) => "the source has no such table now".to_owned(),
        }
    }

    /// Whether it is certain that no later statement changed a column's charset.
    fn keeps_charsets(&self) -> bool {
        match self {
            Self::Unchanged => true,
            Self::Changed(pieces, _) => !pieces.iter().any(Piece::may_change_charsets),
            Self::Unclear(_) => false,
        }
    }

    /// Replays the later pieces on the candidate `then`, and compares the result with the current
    /// definition. `Tracked::Stale` means that a piece could not be replayed; `Tracked::Unknown`,
    /// that no table has the name.
    fn evaluate(&self, then: &Table, known: TableFacts<'_>) -> Evidence {
        let Self::Changed(pieces, _) = self else { return Evidence::Unsure };

        // A `Tracker` applies DDL to definitions in memory; `true` makes table names
        // case-sensitive.
        let mut tracker = Tracker::new(true);
        tracker.put(known.table.clone(), then.clone());

        let mut is_older = false;
        for piece in pieces {
            let subject = piece.target().unwrap_or_else(|| known.table.clone());
            tracker.apply(piece);

            match tracker.get(known.table) {
                // As in `RENAME TABLE t TO old, other TO t`: an unknown table takes the name, and
                // the source still has ours as `old` (`table_history.last`) to compare with.
                Tracked::Stale
                    if subject != *known.table
                        && known.table_history.last_name != *known.table
                        && known.table_history.last.is_some() =>
                {
                    return Evidence::Replaced;
                }
                Tracked::Stale => return Evidence::Unsure,
                Tracked::Unknown if !is_older && drops(piece) => return Evidence::Dropped,
                // The name is free for now, as between the two renames of a swap.
                Tracked::Unknown => continue,
                Tracked::Known(after) => is_older = is_older || traits(after) != traits(then),
            }
        }

        let leads_to_now = match (tracker.table(known.table), known.now) {
            // The replay removes the table's name, and the source indeed has no such table now.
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

    /// The column properties that the types in a table map do not reveal: names, ENUM and SET
    /// members, charsets.
    fn layout<'a>(&self, table: &'a Table) -> Vec<ColumnLayout<'a>> {
        let has_same_charsets = self.keeps_charsets();
        let column = |(idx, column): (usize, &'a Column)| {
            let members = match &column.data_type {
                DataType::Enum { members } | DataType::Set { members } => Some(members.as_slice()),
                _ => None,
            };

            // MariaDB shows JSON as a LONGTEXT in this charset (MariaDB manual, "JSON Data Type").
            let charset = if column.data_type == DataType::Json {
                Some("utf8mb4")
            } else {
                table.column_charset(idx)
            };
            let charset = if has_same_charsets { None } else { charset.map(standard_name) };
            (column.name.to_lowercase(), members, charset)
        };

        table.columns.iter().enumerate().map(column).collect()
    }
}

/// Whether the table called `name` after the pieces descends from `then`. The test adds a marker
/// column, replays the pieces, and checks that the marker survives.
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

/// Whether `name` occurs in `sql` as a word, ignoring ASCII case. It needs no parsing, and may
/// report false matches.
pub fn has_word(sql: &str, name: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || name.contains(c);
    sql.split(|c| !is_part(c)).any(|word| word.eq_ignore_ascii_case(name))
}

/// Whether the piece changes one of the tables, or drops its database.
fn concerns(piece: &Piece, tables: &BTreeSet<TableName>) -> bool {
    match piece.database() {
        Some(schema) => {
            piece.kind() == StatementKind::DropDatabase
                && tables.iter().any(|table| table.schema == schema)
        }
        None => changed_tables(piece).iter().any(|table| tables.contains(table)),
    }
}

/// EXCHANGE PARTITION does not count, because it requires both tables to have the same columns.
fn changes_columns(piece: &Piece) -> bool {
    !piece.keeps_columns() && !exchanges(piece)
}

/// Whether the piece is an EXCHANGE PARTITION, which cannot be combined with other clauses.
fn exchanges(piece: &Piece) -> bool {
    piece
        .alter_changes()
        .any(|change| matches!(change, Change::Partition(PartitionChange::Exchange { .. })))
}

fn drops(piece: &Piece) -> bool {
    matches!(piece.kind(), StatementKind::DropTable | StatementKind::DropDatabase)
}

/// The column attributes that are compared to detect whether an ALTER had an effect. Defaults are
/// normalized, because one value has many spellings.
fn traits(table: &Table) -> Vec<ColumnTraits> {
    let column = |(idx, column): (usize, &Column)| {
        let default = column
            .default
            .as_deref()
            .map(|text| text.trim_matches(['\'', '(', ')']).to_lowercase());

        (
            column.name.to_lowercase(),
            column.data_type.clone(),
            column.unsigned,
            column.nullable,
            table.column_charset(idx).map(standard_name),
            default.filter(|text| text != "null").map(|text| text.replace("()", "")),
        )
    };

    table.columns.iter().enumerate().map(column).collect()
}

fn is_integer(data_type: &DataType) -> bool {
    matches!(
        data_type,
        DataType::TinyInt
            | DataType::SmallInt
            | DataType::MediumInt
            | DataType::Int
            | DataType::BigInt
    )
}

fn has_members(column: &Column) -> bool {
    matches!(column.data_type, DataType::Enum { .. } | DataType::Set { .. })
}

/// Whether all ENUM and SET members are ASCII. On some servers, CONVERT TO CHARACTER SET corrupts
/// other members.
fn has_plain_members(table: &Table) -> bool {
    table.columns.iter().all(|column| match &column.data_type {
        DataType::Enum { members } | DataType::Set { members } => {
            members.iter().all(|member| member.is_ascii())
        }
        _ => true,
    })
}

/// Truncates a statement for an error message, keeping enough to identify it.
fn shorten(sql: &str) -> String {
    const N_CHARS: usize = 200;
    let mut text: String = sql.chars().take(N_CHARS).collect();
    if text.len() < sql.len() {
        text.push('…');
    }
    text
}
