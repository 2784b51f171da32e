//! Reasons why an online schema change cannot be replicated without an operator. They are reported
//! at the swap, the RENAME that replaces the real table with the tool's altered copy (the ghost).

use dm_ddl::table::AmbiguousColumns;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SwapProblem {
    #[error(
        "the rows of the new table were not replicated, and no table of this name was renamed to a \
         name that `trash-table-rules` match"
    )]
    NoOriginal,
    #[error("an old table was renamed back, and it may have other rows than the target")]
    OldRows,
    #[error(
        "no change of the table definition was found, so the new table may have been filled \
         with other rows"
    )]
    NoChange,
    #[error("the ghost table was not created as a copy of this table")]
    NoCopy,
    #[error("{why}, so the target would get other values from `{sql}` than the source has")]
    OtherValues { why: &'static str, sql: String },
    #[error(
        "the task does not know the tool's ALTER, and the source has changed the table again since"
    )]
    ChangedAgain,
    #[error("the task does not know the tool's ALTER; {0}")]
    Ambiguous(#[from] AmbiguousColumns),
    #[error(
        "the task does not know the table's former definition; the change may have been `{clauses}`"
    )]
    Unsure { clauses: String },
    #[error("`{sql}` has another meaning in the `sql_mode` of the swap")]
    OtherMode { sql: String },
    #[error("its DDL cannot be parsed: {0}")]
    Parse(#[from] dm_ddl::Error),
}
