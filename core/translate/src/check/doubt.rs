//! A query that runs before an ALTER, and fails if the table has rows for which the target may not do what the source did.

use dm_model::TableName;

use crate::refusal::Unsupported;

/// A reason to stop, and when it applies.
#[derive(Debug)]
pub(crate) struct Doubt {
    pub(crate) reason: Unsupported,
    pub(crate) stops_if: StopsIf,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StopsIf {
    /// Later rows would differ, too.
    Always,
    HasRows,
    /// A condition over the columns before the ALTER.
    RowMatches(String),
}

impl StopsIf {
    pub(crate) fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Always, _) | (_, Self::Always) => Self::Always,
            (Self::HasRows, _) | (_, Self::HasRows) => Self::HasRows,
            (Self::RowMatches(one), Self::RowMatches(other)) => Self::RowMatches(format!("{one} OR {other}")),
        }
    }

    /// It fails with [`VALUE_FOUND`](crate::VALUE_FOUND). `target`: the table's name there.
    pub(crate) fn query(&self, target: &TableName) -> String {
        let (selected, condition) = match self {
            // COUNT gives a row without reading any.
            Self::Always => ("COUNT(*)", "FALSE"),
            Self::HasRows => ("1", "TRUE"),
            Self::RowMatches(condition) => ("1", condition.as_str()),
        };
        let found = format!("SELECT {selected} FROM {target} WHERE {condition} LIMIT 1");
        format!("SELECT (SELECT 1 UNION ALL SELECT 1 FROM ({found}) AS doubtful)")
    }
}

/// The UTF-8 of a text, in hexadecimal. Comparing it needs no collation, and no backslashes.
pub(crate) fn utf8_hex(column: &str) -> String {
    format!("HEX(CONVERT({column} USING utf8mb4))")
}

pub(crate) fn hex(text: &str) -> String {
    text.bytes().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().concat()
}

/// For text in a charset that includes ASCII, and for bytes.
pub(crate) fn is_beyond_ascii(column: &str) -> String {
    format!("HEX({column}) REGEXP '^(..)*[89A-F]'")
}
