//! A revision replaces a refused piece of a DDL by statements that were planned from the target's
//! own indexes (exactly-once.md rule 7).
//!
//! A revision has statements that change indexes, then the ALTER, and then statements that change
//! indexes again. They change the definition from which the revision was planned, so a new owner
//! could not plan it again. It is therefore stored as an intent. The transaction that completes one
//! of its statements stores it again without that statement.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// The statements that remain, and the results of the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// The statements before the ALTER, each with the one that undoes it.
    earlier: VecDeque<(String, String)>,
    alter: Option<String>,
    /// The statements after the ALTER. After a refusal, those that undo the earlier ones.
    later: VecDeque<String>,
    /// Undoes the earlier statements that have run, the last one first.
    undoing: VecDeque<String>,
    notes: Vec<String>,
    /// The number and message of the error to report once the earlier statements are undone.
    refusal: Option<(u16, String)>,
}

/// What a revision does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RevisionStep<'a> {
    /// Execute a statement about an index, in the applier's own session.
    Index(&'a str),
    /// Execute the ALTER, with the settings of the source's session.
    Alter(&'a str),
    /// Complete the piece.
    Done,
    /// The earlier statements are undone: fail with this error of the target.
    Refused(u16, &'a str),
}

impl Revision {
    /// The piece number of the intent whose text is the stored revision. No DDL has so many pieces.
    pub const RECORD: u32 = 1 << 30;
    /// The piece number of its current statement.
    pub const STATEMENT: u32 = Self::RECORD + 1;

    /// `earlier` pairs each statement before `alter` with the one that undoes it.
    pub fn new(
        earlier: Vec<(String, String)>,
        alter: Option<String>,
        later: Vec<String>,
        notes: Vec<String>,
    ) -> Self {
        Self {
            earlier: earlier.into(),
            alter,
            later: later.into(),
            undoing: VecDeque::new(),
            notes,
            refusal: None,
        }
    }

    /// Whether an index may have caused this error of TiDB.
    pub fn may_avoid(number: u16) -> bool {
        const NAME_IS_TAKEN_OR_MISSING: [u16; 3] = [1061, 1091, 1176];
        const COLUMN_IS_INDEXED: [u16; 4] = [1071, 1170, 3152, 8200];
        const COLUMN_IS_IN_EXPRESSION: [u16; 4] = [1054, 3106, 3837, 8272];
        const KEY_LACKS_PARTITION_COLUMN: [u16; 2] = [1503, 8264];

        NAME_IS_TAKEN_OR_MISSING.contains(&number)
            || COLUMN_IS_INDEXED.contains(&number)
            || COLUMN_IS_IN_EXPRESSION.contains(&number)
            || KEY_LACKS_PARTITION_COLUMN.contains(&number)
    }

    /// Whether this error does not prove that a statement already had its effect: another index may
    /// have the name (1061), or a partial index may use the renamed column (1054).
    pub fn is_ambiguous(number: u16) -> bool {
        matches!(number, 1054 | 1061)
    }

    /// The same until [`executed`](Self::executed) or [`refused`](Self::refused) is called.
    pub fn step(&self) -> RevisionStep<'_> {
        match (self.earlier.front(), &self.alter, self.later.front(), &self.refusal) {
            (Some((sql, _)), ..) | (None, None, Some(sql), _) => RevisionStep::Index(sql),
            (None, Some(sql), ..) => RevisionStep::Alter(sql),
            (None, None, None, Some((number, message))) => RevisionStep::Refused(*number, message),
            (None, None, None, None) => RevisionStep::Done,
        }
    }

    /// The current statement has run.
    pub fn executed(&mut self) {
        if let Some((_, undoing)) = self.earlier.pop_front() {
            self.undoing.push_front(undoing);
        } else if self.alter.take().is_none() {
            self.later.pop_front();
        }
    }

    /// Records that the target has refused the current statement. If that is the ALTER or a
    /// statement before it, the remaining statements are replaced by those that undo the executed
    /// ones. A later statement only concerns a plain index, on which no row depends, so it is
    /// skipped with a note for the user.
    pub fn refused(&mut self, number: u16, message: String) {
        if self.alter.take().is_some() || !self.earlier.is_empty() {
            self.earlier.clear();
            self.notes.clear();
            self.later = std::mem::take(&mut self.undoing);
            self.refusal = Some((number, message));
        } else if let Some(sql) = self.later.pop_front() {
            // The key parts may contain user data.
            let head = sql.split_once(" (").map_or(sql.as_str(), |(head, _)| head);
            self.notes.push(format!("an index was not restored: error {number} at {head}"));
        }
    }

    /// What the revision does to the target's indexes, for the user.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_up_to_the_alter_undoes_what_has_run() {
        for (refused, expected, n_notes) in [
            ("", "abMxy.", 1),
            ("a", "a!", 0),
            ("b", "abA!", 0),
            ("M", "abMBA!", 0),
            ("MB", "abMBA!", 1),
            ("x", "abMxy.", 2),
        ] {
            let earlier = vec![("a".into(), "A".into()), ("b".into(), "B".into())];
            let later = vec!["x".into(), "y".into()];
            let mut revision = Revision::new(earlier, Some("M".into()), later, vec!["n".into()]);

            let mut sent = String::new();
            while let RevisionStep::Index(sql) | RevisionStep::Alter(sql) = revision.step() {
                sent.push_str(sql);
                if refused.contains(sql) {
                    revision.refused(8200, String::new());
                } else {
                    revision.executed();
                }
            }

            sent.push(if revision.step() == RevisionStep::Done { '.' } else { '!' });
            assert_eq!((sent.as_str(), revision.notes().len()), (expected, n_notes));
        }
    }
}
