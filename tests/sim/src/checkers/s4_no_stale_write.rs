//! S4: a transaction of the target that changes data found the row at (e, q) and leaves it at (e,
//! q + 1).

use std::time::Duration;

use super::{Checker, ensure};
use crate::history::Event;

#[derive(Default)]
pub(super) struct NoStaleWrite;

impl Checker for NoStaleWrite {
    fn name(&self) -> &'static str {
        "S4 NoStaleWrite"
    }

    fn event(&mut self, _: Duration, event: &Event) -> Result<(), String> {
        let Event::Committed { subtask, applier, before, after, transactions, .. } = event else {
            return Ok(());
        };

        let is_guarded = before.is_some_and(|(epoch, seq)| (epoch, seq + 1) == *after);
        ensure(transactions.is_empty() || is_guarded, || {
            format!(
                "transactions {transactions:?} of {subtask} were committed through applier \
                 {applier}, whose row went {before:?} → {after:?}"
            )
        })
    }
}
