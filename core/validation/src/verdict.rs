//! The result of comparing a target table with its source tables. It contains no row values.

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Equality {
    Equal,
    /// The text says where.
    Different(String),
    /// Whether the table matches its source is unknown. The string gives the reason.
    NotCompared(String),
}

impl Equality {
    /// Whether the compared rows differ. Columns that only one side has are no difference: copying the rows again
    /// would not add them.
    pub fn proves_difference(&self) -> bool {
        match self {
            Self::Different(_) => true,
            Self::Equal | Self::NotCompared(_) => false,
        }
    }

    /// A difference proves no error if there is another reason for it, such as a filter or a running application.
    pub fn explained_by(self, reason: Option<&str>) -> Self {
        match (self, reason) {
            (Self::Different(place), Some(reason)) => Self::NotCompared(format!("{reason}; {place}")),
            (verdict, _) => verdict,
        }
    }
}
