//! Generates the DML for a batch of row changes: few, large statements such as
//! `INSERT … VALUES (1),(2)`, with the same effect as one statement per change in binlog order.
//!
//! Values are already rendered as literals. The caller adds BEGIN, COMMIT and the fence.

mod case;
mod children;
mod collision;
mod compact;
mod group;
mod locality;
mod scan;
mod stages;
mod text;

pub use self::{
    children::{spare_children, with_cascades},
    collision::{Collision, collisions},
    scan::Scan,
    stages::KeyReuse,
    text::make_room,
};
use crate::{cascade::Walk, change::RowChange};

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
}

impl WriteMode {
    /// What exactly-once replication uses.
    pub const NORMAL: Self = Self { safe: false, compact: true, multi_row: true };
    /// At-least-once targets and the other cases of safe mode.
    pub const SAFE: Self = Self { safe: true, compact: false, multi_row: true };
    /// One statement for each change.
    pub const SINGLE: Self = Self { safe: false, compact: false, multi_row: false };
}

/// The maximum number of rows in one statement.
pub const MAX_ROWS: usize = 1000;
/// The maximum size of one statement's values in bytes, unless a single row is larger.
pub const MAX_BYTES: usize = 1 << 20;

/// The number of affected rows if the target equals the source; it is the same with and without
/// `CLIENT_FOUND_ROWS`. Fewer or more mean that source and target have diverged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Affected {
    pub min: u64,
    pub max: u64,
}

impl Affected {
    pub const ANY: Self = Self { min: 0, max: u64::MAX };

    /// How far the reported affected-row count is outside the expected range; 0 if it is inside.
    pub fn divergence(self, affected: u64) -> u64 {
        if affected < self.min { self.min - affected } else { affected.saturating_sub(self.max) }
    }
}

/// One statement without a terminator.
#[derive(Debug, Clone)]
pub struct Dml {
    pub sql: Vec<u8>,
    /// The number of row changes in it, including those that were combined.
    pub n_rows: usize,
    pub affected: Affected,
    /// A foreign key cascade that has to read rows first. If set, it runs instead of `sql`, which
    /// is only for messages.
    pub walk: Option<Box<Walk>>,
    /// Changes of rows without a usable key, which also run instead of `sql`. The diverged rows
    /// among them count as affected.
    pub scan: Option<Box<Scan>>,
}

impl Dml {
    fn new(sql: Vec<u8>, n_rows: usize, affected: Affected) -> Self {
        Self { sql, n_rows, affected, walk: None, scan: None }
    }

    /// A statement that stands for no row change, and may affect any number of rows.
    pub fn uncounted(sql: Vec<u8>) -> Self {
        Self::new(sql, 0, Affected::ANY)
    }

    /// A statement that fails with error 1242 if `condition` holds, so that the batch is repeated
    /// row by row. `reason` identifies it in the target's logs.
    fn refusal(reason: &str, condition: &str) -> Self {
        let rows = format!("SELECT 1 UNION ALL SELECT 1 FROM DUAL WHERE {condition}");
        Self::uncounted(format!("SET @dm_{reason} = ({rows})").into_bytes())
    }
}

/// Converts changes, in the order in which they must take effect, to statements for one
/// transaction. The effect equals that of one statement per change; changes without a common key
/// may be reordered.
pub fn statements(changes: &[&RowChange], mode: WriteMode) -> Vec<Dml> {
    let (mut statements, others) = scan::split(changes, mode);
    statements.extend(without_scans(&others, mode));
    statements
}

fn without_scans(changes: &[&RowChange], mode: WriteMode) -> Vec<Dml> {
    let steps = compact::compact(changes, mode.compact && !mode.safe);
    let mut groups = group::group(&steps, mode);
    if mode.multi_row {
        locality::sort(&mut groups);
    }
    groups.iter().flat_map(|group| group.write(mode)).collect()
}

#[cfg(test)]
mod tests;
