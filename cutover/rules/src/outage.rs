//! Which table scans the outage can afford, and how long the others would take.
//!
//! Without a usable index, validation's lookup of a changed row scans the table, which lengthens
//! the outage.

use std::time::Duration;

/// The time for all lookups that scan a table.
pub const SCAN_BUDGET: Duration = Duration::from_millis(100);
/// The checklist announces each part of the outage that it expects to take longer.
pub const NOTICEABLE: Duration = Duration::from_secs(1);

/// The tables whose lookups do not fit into [`SCAN_BUDGET`]. The cheapest tables get the budget
/// first.
pub fn over_budget<T>(mut costs: Vec<(Duration, T)>) -> Vec<T> {
    costs.sort_by_key(|(cost, _)| *cost);

    let mut total = Duration::ZERO;
    let rest = costs.into_iter().skip_while(|(cost, _)| {
        total = total.saturating_add(*cost);
        total <= SCAN_BUDGET
    });
    rest.map(|(_, table)| table).collect()
}

/// An estimate for work that reads whole tables. On two cores, the lookups in a table of ten
/// million rows have added 27 s to an outage.
pub fn scan_time(n_rows: u64) -> Duration {
    const ROWS_PER_MS: u64 = 400;

    Duration::from_millis(n_rows / ROWS_PER_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_tables_share_the_budget() {
        let check = |costs_ms: &[u64]| {
            over_budget(
                costs_ms
                    .iter()
                    .map(|cost_ms| (Duration::from_millis(*cost_ms), *cost_ms))
                    .collect(),
            )
        };

        assert!(check(&[60, 0, 40]).is_empty());
        assert_eq!(check(&[27_000, 60, 1, 40]), [60, 27_000]);
        assert_eq!(check(&[30; 5]), [30, 30]);
    }
}
