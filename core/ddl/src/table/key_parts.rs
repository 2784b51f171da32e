//! Compares keys by their parts, as a server does when it looks for the key of a foreign key.

use crate::table::{Index, IndexKind, IndexOn, IndexPart};

impl Index {
    /// A key on whole columns, without a name.
    pub fn on_columns(kind: IndexKind, columns: &[String]) -> Self {
        let part = |name: &String| IndexPart { on: IndexOn::Column(name.clone()), prefix: None, descending: false };
        Self { name: String::new(), kind, parts: columns.iter().map(part).collect(), invisible: false, implicit: false }
    }

    /// Whether its first parts are the parts of the other key, in any direction.
    pub fn begins_with(&self, other: &Self) -> bool {
        let is_same = |(own, other): (&IndexPart, &IndexPart)| match (&own.on, &other.on) {
            (IndexOn::Column(one), IndexOn::Column(two)) => one.eq_ignore_ascii_case(two) && own.prefix == other.prefix,
            (IndexOn::Expression(_), _) | (_, IndexOn::Expression(_)) => false,
        };
        self.parts.len() >= other.parts.len() && self.parts.iter().zip(&other.parts).all(is_same)
    }

    /// Whether both indexes have the same key parts, in any direction.
    pub fn has_parts_of(&self, other: &Self) -> bool {
        self.begins_with(other) && other.begins_with(self)
    }
}
