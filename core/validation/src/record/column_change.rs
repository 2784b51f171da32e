//! A column whose values the application would see differently in the target, although every row
//! has arrived. No repair of rows helps, so a cutover asks the operator to accept it.

use serde::{Deserialize, Serialize};

/// How the values of a column change in the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ColumnChange {
    /// Its JSON documents contain DECIMAL, temporal or binary values, which arrive as doubles and
    /// strings.
    JsonTypes,
    /// It is a virtual generated column, for which the target computes another value from the same
    /// row. Validation no longer compares it.
    Miscomputed,
}
