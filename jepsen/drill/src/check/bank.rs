//! Checker 8, accounts: money is transferred, but the total never changes.
//!
//! A source transaction is never split across target transactions, so every consistent read of the
//! target shows the same total, also during replication. At the end, accounts and their change
//! counters must equal the sources'.

use std::collections::BTreeMap;

use super::Finding;

const NAME: &str = "8 bank: totals and accounts";

/// The number of accounts and the sum of their money, from one consistent read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Total {
    /// Milliseconds since the run began.
    pub at_ms: u64,
    pub n_accounts: u64,
    pub money: i64,
}

/// Balance and number of changes, by account.
pub type Accounts = BTreeMap<u64, (i64, u64)>;

/// `expected`: what the accounts contained at the beginning.
pub fn check(expected: &Total, totals: &[Total], sources: &Accounts, target: &Accounts) -> Finding {
    let mut violations = Vec::new();
    for total in totals
        .iter()
        .filter(|total| (total.n_accounts, total.money) != (expected.n_accounts, expected.money))
    {
        violations.push(format!(
            "at {:.1} s {} accounts held {}, and not {} accounts {}",
            total.at_ms as f64 / 1000.0,
            total.n_accounts,
            total.money,
            expected.n_accounts,
            expected.money
        ));
    }

    let end: i64 = target.values().map(|(balance, _)| balance).sum();
    if end != expected.money {
        violations.push(format!(
            "the target's accounts hold {end} at the end, and not {}",
            expected.money
        ));
    }

    for account in
        sources.keys().chain(target.keys().filter(|account| !sources.contains_key(account)))
    {
        let source = sources.get(account);
        let target = target.get(account);
        if source != target {
            violations.push(format!(
                "account {account} is {source:?} at its source and {target:?} in the target"
            ));
        }
    }

    let n_changes: u64 = sources.values().map(|(_, n_changes)| n_changes).sum();
    let looked_at = format!(
        "{} accounts, {n_changes} changes, total read {} times while changes flowed",
        sources.len(),
        totals.len()
    );

    // If no account changed, nothing is proven.
    Finding::new(
        NAME,
        usize::try_from(n_changes).unwrap_or(usize::MAX).min(totals.len()),
        looked_at,
        violations,
    )
}

#[cfg(test)]
mod tests {
    use super::super::CheckOutcome;
    use super::*;

    #[test]
    fn money_made_lost_or_misplaced_is_found() {
        let begin = Total { at_ms: 0, n_accounts: 2, money: 200 };
        let sources: Accounts = [(1, (90, 3)), (2, (110, 3))].into();
        let verdict =
            |totals: &[Total], target: &Accounts| check(&begin, totals, &sources, target).verdict;

        assert_eq!(verdict(&[begin], &sources), CheckOutcome::Pass);
        assert_eq!(verdict(&[begin, Total { money: 190, ..begin }], &sources), CheckOutcome::Fail);
        assert_eq!(verdict(&[Total { n_accounts: 1, ..begin }], &sources), CheckOutcome::Fail);
        assert_eq!(verdict(&[begin], &[(1, (90, 3)), (2, (111, 3))].into()), CheckOutcome::Fail);
        assert_eq!(verdict(&[begin], &[(1, (90, 3)), (2, (110, 2))].into()), CheckOutcome::Fail);
        assert_eq!(verdict(&[begin], &[(1, (90, 3))].into()), CheckOutcome::Fail);
        assert_eq!(verdict(&[], &sources), CheckOutcome::Unknown);
    }
}
