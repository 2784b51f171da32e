//! Checks that a direct ALTER TABLE in the target yields the same rows as an online schema change
//! tool did in the source. The tool alters an empty table and then copies the rows by column name.
//! With `ADD c DATETIME DEFAULT NOW()`, for example, each row gets the time at which it was copied,
//! which the target cannot reproduce.

use dm_ddl::{
    Piece,
    alter::{Change, PartitionChange},
    create_table::Element,
    index::Constraint,
    statement::Body,
    table::{Column, Table},
};

use super::problem::SwapProblem;

/// Functions whose result depends on when they are called.
const VOLATILE: [&str; 24] = [
    "connection_id",
    "curdate",
    "current_date",
    "current_time",
    "current_timestamp",
    "current_user",
    "curtime",
    "localtime",
    "localtimestamp",
    "next",
    "nextval",
    "now",
    "rand",
    "random_bytes",
    "sys_guid",
    "sysdate",
    "unix_timestamp",
    "utc_date",
    "utc_time",
    "utc_timestamp",
    "uuid",
    "uuid_short",
    "uuid_v4",
    "uuid_v7",
];

/// Fails if `pieces`, the tool's DDL, could give the target different values. Called at the tool's
/// final RENAME.
pub(super) fn check(pieces: &[Piece]) -> Result<(), SwapProblem> {
    let is_dropped = |column: &Column| {
        let mut all = pieces.iter().flat_map(changes);
        all.any(|change| {
            matches!(
                change,
                Change::DropColumn { name, .. } if name.eq_ignore_ascii_case(&column.name)
            )
        })
    };

    for piece in pieces {
        let added =
            || changes(piece).flat_map(added_columns).filter(|column| column.generated.is_none());
        let why = if added().any(is_volatile) {
            "each row got the value of a new column when the tool copied it"
        } else if added().any(is_dropped) {
            "a tool may copy the values of a column that is dropped and added again"
        } else if changes(piece).any(deletes_rows) {
            "the tool copied the rows after the partition was emptied"
        } else {
            continue;
        };

        return Err(SwapProblem::OtherValues { why, sql: piece.text().to_owned() });
    }

    Ok(())
}

/// Whether a reverse ALTER after the pieces would restore `before` with all its values.
pub(super) fn can_undo(before: &Table, pieces: &[Piece]) -> bool {
    let keeps_values = |change: &Change| {
        matches!(
            change,
            Change::AddColumn { .. }
                | Change::AddConstraint(Constraint::Index(_))
                | Change::DropIndex { .. }
                | Change::SetDefault { .. }
        )
    };
    // Foreign key cascades change rows without appearing in the binlog.
    before.foreign_keys.is_empty() && pieces.iter().flat_map(changes).all(keeps_values)
}

pub(super) fn changes(piece: &Piece) -> impl Iterator<Item = &Change> {
    let alter =
        if let Body::AlterTable(alter) = &piece.statement().body { Some(alter) } else { None };
    alter.into_iter().flat_map(|alter| &alter.clauses).map(|clause| &clause.change)
}

fn added_columns(change: &Change) -> Vec<&Column> {
    match change {
        Change::AddColumn { def, .. } => vec![&def.column],
        Change::AddList { elements, .. } => {
            let columns = elements.iter().filter_map(|listed| match &listed.element {
                Element::Column(def) => Some(&def.column),
                Element::Constraint(_) => None,
            });
            columns.collect()
        }
        _ => Vec::new(),
    }
}

/// Whether the value that an existing row gets for this new column depends on when, or in which
/// order, it is copied.
fn is_volatile(column: &Column) -> bool {
    // A default that ends with a quote is a string literal, such as 'now'.
    let default = column
        .default
        .as_deref()
        .filter(|text| !text.ends_with(['\'', '"']))
        .unwrap_or_default()
        .to_lowercase();
    column.auto_increment
        || default
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .any(|word| VOLATILE.contains(&word))
}

fn deletes_rows(change: &Change) -> bool {
    matches!(change, Change::Partition(PartitionChange::Drop { .. } | PartitionChange::Truncate))
}
