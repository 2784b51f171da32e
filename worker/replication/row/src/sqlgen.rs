//! Generates the DML for a batch of row changes: few, large statements such as
//! `INSERT … VALUES (1),(2)`, with the same effect as one statement per change in binlog order.
//!
//! Values are already rendered as literals. The caller adds BEGIN, COMMIT and the fence.
//!
//! The applier calls [`with_cascades`] for the changes of a batch. They pass through these modules:
//!
//! 1. `stages` divides them into groups, so that many parent rows can share the replay of a
//!    cascade. `children` adds the statements for that replay.
//! 2. `keyless` takes out the tables whose rows have no usable key, for `scan`.
//! 3. `compact` combines the changes of one row into one operation.
//! 4. `group` decides which operations share a statement, and `locality` orders the statements.
//! 5. `text` and `case` write the SQL.
//!
//! internals/batches.md follows an example through these modules.

mod case;
mod children;
mod collision;
mod compact;
mod dml;
mod group;
mod keyless;
mod locality;
mod scan;
mod stages;
mod statement;
mod text;

pub use self::{
    children::{with_cascades, without_foreign_key_checks},
    collision::{Collision, collisions},
    dml::Dml,
    scan::Scan,
    stages::KeyReuse,
    statement::{Affected, Origin, Shape, Statement},
    text::delete_conflicting,
};
use crate::change::RowChange;

/// How changes become statements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteMode {
    /// DM's safe mode: every statement can be repeated on a target that already contains its
    /// changes. Switches compaction off.
    pub safe: bool,
    /// Several changes of one row in one batch become one.
    pub compact: bool,
    /// Rows of one table share statements.
    pub multi_row: bool,
    /// Rows without a usable key share a [`Scan`] of their table.
    pub scans: bool,
}

impl WriteMode {
    /// What exactly-once replication uses.
    pub const NORMAL: Self = Self { safe: false, compact: true, multi_row: true, scans: true };
    /// What safe mode uses, for example for a target that is written at least once.
    pub const SAFE: Self = Self { safe: true, compact: false, multi_row: true, scans: true };
    /// One statement for each change, in the order of the changes.
    pub const SINGLE: Self = Self { safe: false, compact: false, multi_row: false, scans: false };
}

/// The maximum number of rows in one statement.
pub const MAX_ROWS: usize = 1000;
/// The maximum size of one statement's values in bytes, unless a single row is larger.
pub const MAX_BYTES: usize = 1 << 20;

/// Converts changes, in the order in which they must take effect, to statements for one
/// transaction. The effect equals that of one statement per change; changes without a common key
/// may be reordered.
pub fn statements<'a>(changes: &[&'a RowChange], mode: WriteMode) -> Vec<Dml<'a>> {
    let (mut all, others) = keyless::split(changes, mode);
    for (origin, statement) in with_origins(&others, mode) {
        all.push(statement.with_origin(origin));
    }

    all
}

fn without_scans(changes: &[&RowChange], mode: WriteMode) -> Vec<Statement> {
    with_origins(changes, mode).into_iter().map(|(_, statement)| statement).collect()
}

/// The statements for `changes`, without scans, each with the changes that it stands for.
fn with_origins<'a>(changes: &[&'a RowChange], mode: WriteMode) -> Vec<(Origin<'a>, Statement)> {
    let operations = compact::compact(changes, mode.compact && !mode.safe);
    let mut groups = group::group(&operations, mode);
    if mode.multi_row {
        locality::sort(&mut groups);
    }

    let mut all = Vec::new();
    for group in &groups {
        let origin = group.origin();
        all.extend(group.write(mode).into_iter().map(|statement| (origin, statement)));
    }

    all
}

#[cfg(test)]
mod tests;
