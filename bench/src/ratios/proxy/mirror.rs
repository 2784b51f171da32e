//! What a mirror costs the clients of dm-proxy while its target hangs, beside the spread of two
//! runs without a mirror.
//!
//! A mirror that is off is part of every other measurement of the proxy: compare them with those of
//! `BASELINE`.

use std::io::Write;

use anyhow::Result;
use dm_tests::proxy::start_mirror;

use super::Deployment;
use crate::ratios::{
    Options,
    measurements::{Goal, Series, Verdicts},
};

/// `rate` runs the clients through the deployment's proxy once, and returns their queries per
/// second.
pub(super) async fn run(
    deployment: &Deployment,
    rate: impl AsyncFn() -> Result<f64>,
    options: &Options,
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    let target = &deployment.servers[1];
    let [mut off_rates, mut hanging_rates, mut spread, mut ratios] = <[Series; 4]>::default();
    for _ in 0..options.n_repetitions() {
        let before = rate().await?;
        start_mirror(&deployment.cluster, "app").await?;
        target.freeze()?;

        let hanging = rate().await;
        target.thaw()?;
        let hanging = hanging?;

        // Its exit code depends on what the mirror has found.
        deployment.cluster.dmctl().run(&["mirror", "app", "--stop"]).await?;
        let after = rate().await?;
        let off = f64::midpoint(before, after);
        off_rates.push(off);
        hanging_rates.push(hanging);
        spread.push(after / before);
        ratios.push(hanging / off);
    }

    writeln!(
        out,
        "  mirror off: {} queries/s; its target hangs: {}",
        off_rates.text(0),
        hanging_rates.text(0)
    )?;

    let least = spread.min().min(1.0 / spread.max());
    verdicts.add("dm-proxy: mirror off ÷ mirror off, the spread", Goal::None, "×", spread);
    let goal = Goal::AtLeast((least * 100.0).floor() / 100.0);
    verdicts.add("dm-proxy: mirror with a hanging target ÷ mirror off", goal, "×", ratios);

    Ok(())
}
