//! Which keys may be implicit: a server has added such a key for a foreign key, and drops it when another key can do its work.
//!
//! SHOW CREATE TABLE does not tell, and a key stays implicit after its foreign key is gone. So a table that was read from a
//! server has variants, among which the caller has to choose.

use crate::piece::Piece;
use crate::table::{Index, IndexKind, KeyChanges, Setting, Table};

/// Real statements leave one or two keys in doubt. Each one doubles the number of variants.
const MAX_DOUBTFUL_KEYS: usize = 6;

impl Table {
    /// The table once for each choice among the keys that the piece drops if they are implicit. The most likely variant
    /// is the first: there a key is implicit if it has exactly the columns of a foreign key.
    pub fn variants_before(&self, piece: &Piece) -> Vec<Self> {
        let mut variants = vec![self.clone()];
        let is_in_doubt = |at: &usize| {
            let key = &self.indexes[*at];
            let drops_it = |table: &Self| {
                piece.effect_on(table).is_some_and(|(_, changes)| changes.replaced.iter().any(|it| it.name == key.name))
            };
            self.may_be_implicit(key) && drops_it(&self.with_implicit_key(*at)) && !drops_it(self)
        };
        for at in (0..self.indexes.len()).filter(is_in_doubt).take(MAX_DOUBTFUL_KEYS) {
            let implicit: Vec<Self> = variants.iter().map(|table| table.with_implicit_key(at)).collect();
            let position = if self.is_for_foreign_key(&self.indexes[at]) { 0 } else { variants.len() };
            variants.splice(position..position, implicit);
        }
        variants
    }

    /// Whether the piece names a new key in another way if some of the table's keys are implicit.
    pub fn leaves_key_names_open(&self, piece: &Piece) -> bool {
        let Some((known, _)) = piece.effect_on(self) else { return false };
        let variants = self.variants_before(piece);
        variants.iter().filter_map(|table| piece.effect_on(table)).any(|(other, _)| has_other_names(&other, &known))
    }

    /// A server would have dropped an implicit key that another one serves.
    fn may_be_implicit(&self, key: &Index) -> bool {
        (key.kind, key.implicit) == (IndexKind::Key, false)
            && key.parts.iter().all(|part| !part.descending && part.prefix.is_none())
            && !self.indexes.iter().any(|other| other.name != key.name && other.begins_with(key))
    }

    fn is_for_foreign_key(&self, key: &Index) -> bool {
        self.foreign_keys.iter().any(|it| key.has_parts_of(&Index::on_columns(IndexKind::Key, &it.columns)))
    }

    fn with_implicit_key(&self, at: usize) -> Self {
        let mut table = self.clone();
        table.indexes[at].implicit = true;
        table
    }
}

impl Piece {
    /// `None` unless it is an ALTER or a CREATE INDEX with a known effect.
    fn effect_on(&self, before: &Table) -> Option<(Table, KeyChanges)> {
        let of_index = self.index_as_alter();
        let changes = of_index.as_ref().unwrap_or(self).changes_of(before);
        let setting = Setting { name: &self.target()?, flavor: self.statement.source.context.flavor, schema: None };
        before.altered_with_keys(&changes, setting).ok().filter(|_| !changes.is_empty())
    }
}

/// Whether a key of the first table is not in the second one under its name.
fn has_other_names(fewer: &Table, more: &Table) -> bool {
    fewer
        .indexes
        .iter()
        .any(|key| more.index(&key.name).is_none_or(|it| (it.kind, &it.parts) != (key.kind, &key.parts)))
}
