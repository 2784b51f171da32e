//! The same migration at two sizes: the time per row, the memory and the cutover's pause must not
//! grow with the tables.
//!
//! The start of a task and the large values cost the same at every size. Divided by the rows, that
//! cost would make the small run look slow, and so hide a slow large one. A third run with hardly
//! any other rows measures it, and further gates apply to the remainder. The copy's remainder is
//! one of CPU time: the large values alone leave a core idle, which the other rows then use, so
//! durations cannot be subtracted.

mod migration;
mod programs;
mod shop;

use std::io::Write;

use anyhow::Result;
use clap::Args;
use dm_tests::Version;

use self::{migration::Costs, shop::Shop};
use super::measurements::{Goal, Verdicts};

/// The rows of the run that measures the fixed cost.
const MIN_ROWS: u64 = 3_000;
const MAX_GROWTH_PER_ROW: f64 = 1.5;
/// Up to these values, the memory and the pause may more than double.
const NEGLIGIBLE_MB: f64 = 500.0;
const NEGLIGIBLE_PAUSE_MS: f64 = 1_000.0;

/// What can be chosen.
#[derive(Debug, Clone, Args)]
#[group(id = "size")]
pub struct Options {
    /// the part `size` runs one migration of this many rows, without gates
    #[arg(long, value_parser = clap::value_parser!(u64).range(MIN_ROWS..=2_000_000_000))]
    size_rows: Option<u64>,
    /// the target of that migration is TiDB (TIDB_SERVER or TIDB_ADDR)
    #[arg(long, requires = "size_rows")]
    size_into_tidb: bool,
}

/// # Errors
/// A program fails or exceeds its time limit, or the target ends with other rows than the source.
pub async fn run(
    options: &super::Options,
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    let Options { size_rows, size_into_tidb } = options.size;
    let target = if size_into_tidb { Version::TIDB } else { Version::MARIADB_10_11 };
    let shop = |n_rows| Shop {
        n_rows,
        max_cascaded_orders: if options.quick { 5_000 } else { 50_000 },
        // By default, TiDB refuses a row above 6 MiB.
        largest_mib: if options.quick || size_into_tidb { 4 } else { 32 },
    };

    if let Some(n_rows) = size_rows {
        return Box::pin(migration::measure(shop(n_rows), target, out)).await.map(drop);
    }

    let sizes = if options.quick { [100_000, 500_000] } else { [1_000_000, 30_000_000] };
    let fixed = Box::pin(migration::measure(shop(MIN_ROWS), target, out)).await?;
    let small = Box::pin(migration::measure(shop(sizes[0]), target, out)).await?;
    let large = Box::pin(migration::measure(shop(sizes[1]), target, out)).await?;
    judge([&fixed, &small, &large], verdicts);

    Ok(())
}

fn judge(runs: [&Costs; 3], verdicts: &mut Verdicts) {
    let [_, small, large] = runs;
    let mut add = |what: &str, goal, unit, value: f64| {
        verdicts.add(format!("size: {what}"), goal, unit, [value].into_iter().collect());
    };

    let growth = Goal::AtMost(MAX_GROWTH_PER_ROW);
    let gross = |[_, small, large]: [(u64, f64); 3]| growth_per_row([(0, 0.0), small, large]);

    let copies = runs.map(|it| (it.shop.n_rows, it.copy.seconds));
    let cpu_times = runs.map(|it| (it.shop.n_rows, it.copy.cpu_seconds));
    add("copy per row, large over small", growth, "×", gross(copies));
    add("its CPU time without the fixed cost", growth, "×", growth_per_row(cpu_times));

    let validations =
        runs.map(|it| (it.shop.n_rows - it.shop.n_cascaded_rows(), it.validation_seconds));
    add("validation per row, large over small", growth, "×", gross(validations));
    add("its duration without the fixed cost", growth, "×", growth_per_row(validations));

    let memory = Goal::AtMost(NEGLIGIBLE_MB.max(2.0 * small.peak_mb).floor());
    add("peak memory of the large run", memory, " MB", large.peak_mb);

    let pause = Goal::AtMost(NEGLIGIBLE_PAUSE_MS.max(2.0 * small.pause_ms));
    add("pause of the large run's cutover", pause, " ms", large.pause_ms);
}

/// The large run's time per row over the small run's, both without the fixed cost. Each run is
/// given as its rows and seconds. NaN, which meets no goal, if the times allow no conclusion.
fn growth_per_row([fixed, small, large]: [(u64, f64); 3]) -> f64 {
    let [small, large] =
        [small, large].map(|(n_rows, seconds)| (seconds - fixed.1) / (n_rows - fixed.0) as f64);

    if small > 0.0 && large > 0.0 { large / small } else { f64::NAN }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fixed_cost_does_not_hide_growth() {
        assert_eq!(growth_per_row([(1, 100.0), (2, 101.0), (31, 130.0)]), 1.0);
        assert_eq!(growth_per_row([(1, 100.0), (2, 101.0), (31, 160.0)]), 2.0);
        assert!(growth_per_row([(1, 100.0), (2, 99.0), (31, 160.0)]).is_nan());
    }
}
