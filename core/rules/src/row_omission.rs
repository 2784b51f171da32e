//! Why a task's own rules can make the rows of a target table differ from those of its source.
//!
//! Replication and validation use this to recognize tables in which differences are expected;
//! validation does not repair them. An event filter skips changes by their type (INSERT, UPDATE,
//! DELETE), an expression filter by their values.

use dm_model::TableName;

use crate::{
    EventName,
    event_filter::{EventFilter, FilterDecision},
};

/// A kind of rule that keeps rows or row changes from the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowOmission {
    EventFilter,
    ExpressionFilter,
    /// The full copy has a `where` condition.
    CopyCondition,
    /// An event filter with the action `Error`. It drops nothing silently, but the binlog cannot be
    /// applied past it.
    RefusedEvent,
}

/// The rules that concern the rows of one table.
#[derive(Debug, Clone, Copy)]
pub struct RowRules<'a> {
    pub table: &'a TableName,
    pub event_filter: &'a EventFilter,
    pub has_expression_filter: bool,
    pub has_copy_condition: bool,
}

impl RowRules<'_> {
    /// The first kind of rule that applies, in the order of the variants. `None` if every row
    /// change is replicated.
    pub fn omission(self) -> Option<RowOmission> {
        let decisions = [EventName::Insert, EventName::Update, EventName::Delete]
            .map(|event| self.event_filter.evaluate_dml(self.table, event));
        if decisions.contains(&FilterDecision::Drop) {
            Some(RowOmission::EventFilter)
        } else if self.has_expression_filter {
            Some(RowOmission::ExpressionFilter)
        } else if self.has_copy_condition {
            Some(RowOmission::CopyCondition)
        } else {
            decisions
                .iter()
                .any(|decision| *decision != FilterDecision::Keep)
                .then_some(RowOmission::RefusedEvent)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CaseSensitivity, event_filter::Rule};

    #[test]
    fn rules_that_drop_rows_come_before_those_that_refuse_them() {
        for (event, action, has_expression_filter, has_copy_condition, expected) in [
            ("drop table", "Ignore", false, false, None),
            ("delete", "Ignore", true, true, Some(RowOmission::EventFilter)),
            ("delete", "Error", true, true, Some(RowOmission::ExpressionFilter)),
            ("delete", "Error", false, true, Some(RowOmission::CopyCondition)),
            ("delete", "Error", false, false, Some(RowOmission::RefusedEvent)),
        ] {
            let rule = Rule {
                schema_pattern: "s".into(),
                events: vec![event.into()],
                action: action.into(),
                ..Rule::default()
            };

            let event_filter = &EventFilter::compile(&[rule], CaseSensitivity::Sensitive).unwrap();
            let rules = RowRules {
                table: &TableName::new("s", "t"),
                event_filter,
                has_expression_filter,
                has_copy_condition,
            };
            assert_eq!(rules.omission(), expected, "{action} {event}");
        }
    }
}
