//! What a repair destroys: the values that only the target has.
//!
//! Normally these are damage. But the target of a reverse task was the primary, so they may be the
//! only copy of a late write. An operator consents to their loss by its ID, which changes with the
//! rows, so that no consent covers a row that was not shown.

use sha2::{Digest, Sha256};

use super::{Cell, Difference, DifferenceKind};

/// As many as the ID of a checklist's finding has.
const N_ID_BYTES: usize = 5;

/// The rows that one request deletes or overwrites. Their order does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    n_rows: u64,
    sum: u128,
}

impl Loss {
    /// `subject` names the kind of request, so that the consent to one is none to another.
    pub fn new(subject: &str) -> Self {
        Self { n_rows: 0, sum: hash(subject) }
    }

    /// Adds the row of `difference`, and returns the values that its repair destroys. `None` if
    /// that only inserts a row.
    pub fn add<'a>(&mut self, difference: &'a Difference) -> Option<Vec<&'a Cell>> {
        let cells = difference.target_row.iter();
        let lost: Vec<_> = match difference.kind {
            DifferenceKind::Missing => return None,
            DifferenceKind::Extra => cells.collect(),
            // Replication keeps changing the other columns, which must not void a consent.
            DifferenceKind::Changed => {
                cells.filter(|cell| difference.columns.contains(&cell.column)).collect()
            }
        };

        let row = (&difference.target, difference.kind, &difference.key, &lost);
        self.sum = self.sum.wrapping_add(hash(&row));
        self.n_rows += 1;

        Some(lost)
    }

    /// How many rows are deleted or overwritten.
    pub fn n_rows(&self) -> u64 {
        self.n_rows
    }

    /// The value of `--lose`, after the error `code` that asks for it.
    pub fn id(&self, code: u32) -> String {
        format!("{code}-{}", hex::encode(&self.sum.to_be_bytes()[..N_ID_BYTES]))
    }
}

fn hash(value: &(impl serde::Serialize + ?Sized)) -> u128 {
    let json = serde_json::to_vec(value).expect("invariant: a difference has only JSON's types");
    Sha256::digest(json).iter().fold(0, |hash, byte| (hash << 8) | u128::from(*byte))
}

#[cfg(test)]
mod tests {
    use dm_model::{TableName, UnixMillis};

    use super::*;
    use crate::record::RowKey;

    /// A row `(id, note, stock)` of the target, in which `note` differs.
    fn difference(kind: DifferenceKind, [id, note, stock]: [&str; 3]) -> Difference {
        let cell = |column: &str, value: &str| Cell {
            column: column.to_owned(),
            value: Some(value.as_bytes().to_vec()),
        };
        let table = TableName { schema: "shop".to_owned(), table: "items".to_owned() };

        Difference {
            source: table.clone(),
            target: table,
            kind,
            key: RowKey(vec![cell("id", id)]),
            has_unique_key: true,
            is_merged: false,
            is_left_by_cascade: false,
            columns: vec!["note".to_owned()],
            source_row: Vec::new(),
            target_row: vec![cell("id", id), cell("note", note), cell("stock", stock)],
            found_at: UnixMillis(0),
        }
    }

    fn id(subject: &str, differences: &[&Difference]) -> String {
        let mut loss = Loss::new(subject);
        for difference in differences {
            loss.add(difference);
        }
        loss.id(1)
    }

    #[test]
    fn a_consent_covers_exactly_the_values_that_were_shown() {
        use DifferenceKind::{Changed, Extra, Missing};

        let extra = &difference(Extra, ["1", "late", "5"]);
        let changed = &difference(Changed, ["2", "late", "5"]);
        let shown = id("repair", &[extra, changed]);

        let restocked = &difference(Changed, ["2", "late", "4"]);
        let missing = &difference(Missing, ["3", "", ""]);
        for same in [[changed, extra, missing], [missing, extra, restocked]] {
            assert_eq!(id("repair", &same), shown);
        }

        for other in [
            id("copy", &[extra, changed]),
            id("repair", &[extra]),
            id("repair", &[extra, changed, &difference(Extra, ["4", "late", "5"])]),
            id("repair", &[extra, &difference(Changed, ["2", "later", "5"])]),
            id("repair", &[&difference(Extra, ["1", "late", "4"]), changed]),
        ] {
            assert_ne!(other, shown);
        }
    }
}
