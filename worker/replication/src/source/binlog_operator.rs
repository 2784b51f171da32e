//! Finds the `binlog skip`, `binlog replace` and `binlog inject` commands that apply to a query
//! event.
//!
//! The leader stores these operators by binlog position and sends them to every run. The position
//! must be the start of the event or of its transaction.

use std::collections::BTreeMap;

use dm_model::BinlogPosition;

/// One `binlog` command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operator {
    /// Start of the query event, as the error message's `startLocation` shows it, or start of its
    /// transaction.
    pub position: BinlogPosition,
    pub action: BinlogAction,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BinlogAction {
    /// Execute nothing; the event still changes the source's table definitions.
    Skip,
    /// Execute these statements instead of the event.
    Replace(Vec<String>),
    /// Execute these statements, then the event.
    Inject(Vec<String>),
}

/// The rules by position. If there are two for one position, the later one is used; but an `inject`
/// is kept in addition to one of the others.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Operators {
    instead: BTreeMap<BinlogPosition, Replacement>,
    before: BTreeMap<BinlogPosition, Vec<String>>,
}

/// What replaces an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replacement {
    Nothing,
    Statements(Vec<String>),
}

/// The rules for one event.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OperatorMatch<'a> {
    pub before: &'a [String],
    pub instead: Option<&'a Replacement>,
}

impl Operators {
    pub fn new(operators: Vec<Operator>) -> Self {
        let mut all = Self::default();
        for Operator { position, action } in operators {
            match action {
                BinlogAction::Skip => {
                    all.instead.insert(position, Replacement::Nothing);
                }
                BinlogAction::Replace(statements) => {
                    all.instead.insert(position, Replacement::Statements(statements));
                }
                BinlogAction::Inject(statements) => {
                    all.before.insert(position, statements);
                }
            }
        }

        all
    }

    /// The rules for the event that starts at `event`, in the transaction that starts at
    /// `transaction`.
    pub fn at(&self, event: &BinlogPosition, transaction: &BinlogPosition) -> OperatorMatch<'_> {
        let before = self.before.get(event).or_else(|| self.before.get(transaction));
        let instead = self.instead.get(event).or_else(|| self.instead.get(transaction));
        OperatorMatch { before: before.map(Vec::as_slice).unwrap_or_default(), instead }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> BinlogPosition {
        BinlogPosition::new("mysql-bin.000001", offset)
    }

    #[test]
    fn an_operator_matches_the_event_or_its_transaction_and_nothing_else() {
        let operators =
            Operators::new(vec![Operator { position: at(100), action: BinlogAction::Skip }]);
        assert_eq!(operators.at(&at(100), &at(50)).instead, Some(&Replacement::Nothing));
        assert_eq!(operators.at(&at(180), &at(100)).instead, Some(&Replacement::Nothing));
        assert_eq!(operators.at(&at(101), &at(101)), OperatorMatch::default());
    }

    #[test]
    fn inject_and_replace_at_one_position_both_hold_and_the_later_replace_wins() {
        let replace = |text: &str| BinlogAction::Replace(vec![text.to_owned()]);
        let operators = Operators::new(vec![
            Operator { position: at(4), action: replace("first") },
            Operator { position: at(4), action: BinlogAction::Inject(vec!["before".into()]) },
            Operator { position: at(4), action: replace("second") },
        ]);
        let verdict = operators.at(&at(4), &at(4));
        assert_eq!(verdict.before, ["before".to_owned()]);
        assert_eq!(verdict.instead, Some(&Replacement::Statements(vec!["second".into()])));
    }
}
