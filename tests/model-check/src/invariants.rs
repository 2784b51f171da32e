//! What must hold in every reachable state and in every step (S1 to S8 of the control plane's
//! design).
//!
//! S4 is checked when a transaction commits (`target`). S1 and S2 always hold in the way that the
//! leader is modelled here; they are checked with the production state machine in `dm-state`. Here
//! it is checked that no step decreases an epoch.

use dm_fence::{SequenceNumber, StreamId};

use crate::{
    scenario::{Kind, Scenario},
    target::{Effect, Store},
    world::State,
};

/// S1, S3 and S7: nothing goes back. `power`: a target that lost commits may.
pub(crate) fn check_step(before: &State, after: &State, power: bool) -> Result<(), String> {
    if after.leader.epoch < before.leader.epoch {
        return Err("S1: the owner's epoch goes back".to_owned());
    }

    if after.leader.reported < before.leader.reported {
        return Err("S7: the reported watermark goes back".to_owned());
    }
    if power || std::sync::Arc::ptr_eq(&before.target.store, &after.target.store) {
        return Ok(());
    }

    for (applier, row) in &before.target.store.rows {
        match after.target.store.rows.get(applier) {
            None => return Err(format!("S3: the row of applier {applier} is gone")),
            Some(now) if now.epoch < row.epoch => {
                return Err(format!(
                    "S3: applier {applier} goes from epoch {} back to {}",
                    row.epoch, now.epoch
                ));
            }
            Some(now) if now.low_watermark < row.low_watermark => {
                return Err(format!(
                    "S3: applier {applier} goes from watermark {} back to {}",
                    row.low_watermark, now.low_watermark
                ));
            }
            Some(_) => {}
        }
    }

    Ok(())
}

pub(crate) fn check(scenario: &Scenario, state: &State) -> Result<(), String> {
    let store = &state.target.store;
    exactly_once(scenario, store)?;

    if !state.regressed && state.leader.reported > store.max_low() {
        let reported = state.leader.reported;
        let low_watermark = store.max_low();
        return Err(format!(
            "S6: transaction {reported} is reported, the progress rows say {low_watermark}"
        ));
    }

    Ok(())
}

/// S5 and S8.
fn exactly_once(scenario: &Scenario, store: &Store) -> Result<(), String> {
    let rows = store.progress_rows();
    let resume = dm_fence::resume(&rows, StreamId::MAIN);
    let is_marked = |transaction: SequenceNumber| {
        resume.as_ref().is_some_and(|resume| resume.skips(transaction))
    };

    for (transaction, of) in (1..).map(SequenceNumber).zip(scenario.transactions) {
        let n = store.effects.iter().filter(|effect| number(**effect) == transaction).count();
        match (of.kind, n, is_marked(transaction)) {
            (Kind::Filtered, 0, _) | (_, 0, false) | (Kind::Rows | Kind::Ddl, 1, true) => {}
            // Executed, and its done transaction still to come.
            (Kind::Ddl, 1, false) if store.intents.contains_key(&(transaction, 0)) => {}
            (Kind::Ddl, 1, false) => {
                return Err(format!("S8: DDL {transaction} ran without an intent"));
            }
            (Kind::Ddl, 0, true) => {
                return Err(format!("S8: DDL {transaction} counts as done and never ran"));
            }
            (Kind::Ddl, _, _) => return Err(format!("S8: DDL {transaction} ran {n} times")),
            (Kind::Rows, 0, true) => return Err(format!("S5: transaction {transaction} is lost")),
            (Kind::Rows, 1, false) => {
                return Err(format!("S5: transaction {transaction} is applied and will be again"));
            }
            (Kind::Rows | Kind::Filtered, _, _) => {
                return Err(format!("S5: transaction {transaction} is applied {n} times"));
            }
        }
    }

    for (idx, later) in store.effects.iter().enumerate() {
        for earlier in &store.effects[..idx] {
            let first = number(*earlier);
            let second = number(*later);
            if first > second && conflict(scenario, first, second) {
                return Err(format!(
                    "S5: transaction {first} took effect before transaction {second}"
                ));
            }
        }
    }

    // A transaction must not be there without those in conflict before it.
    for effect in &store.effects {
        let transaction = number(*effect);
        for before in (1..transaction.0)
            .map(SequenceNumber)
            .filter(|before| conflict(scenario, *before, transaction))
        {
            let of = scenario.transaction(before);
            if of.is_some_and(|of| of.kind != Kind::Filtered)
                && !store.effects.iter().any(|it| number(*it) == before)
            {
                return Err(format!(
                    "S5: transaction {transaction} is applied without transaction \
                     {before} before it"
                ));
            }
        }
    }

    Ok(())
}

fn number(effect: Effect) -> SequenceNumber {
    match effect {
        Effect::Rows(transaction) | Effect::Ddl(transaction) => transaction,
    }
}

fn conflict(scenario: &Scenario, a: SequenceNumber, b: SequenceNumber) -> bool {
    let (Some(a), Some(b)) = (scenario.transaction(a), scenario.transaction(b)) else {
        return false;
    };
    let by_key = a.keys.iter().any(|key| b.keys.contains(key));
    let by_table = (a.kind == Kind::Ddl || b.kind == Kind::Ddl) && a.table == b.table;
    by_key || by_table
}
