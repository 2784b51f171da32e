//! The full copy into a target in which every statement takes 50 ms longer: the default number of
//! writers beside fixed numbers.
//!
//! The rows are narrow, so that the target has the CPU for dozens of writers even on a small
//! machine.

mod slow_target;

use std::{env, io::Write, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{Server, ServerKind};
use tokio::time::{Instant, sleep};

use self::slow_target::SlowTarget;
use super::{
    Options,
    data::{self, SCHEMA},
    measurements::{Goal, Series, Verdicts},
    subtask::Subtask,
};

const DELAY: Duration = Duration::from_millis(50);
/// A writer commits at most 20,000 rows a second, so fewer writers would only make the benchmark
/// longer.
const POOL_SIZES: [u32; 3] = [16, 32, 64];
/// Each writer needs a chunk of its own, and several in turn.
const N_CHUNKS: u32 = 200;
const POLL: Duration = Duration::from_millis(50);
const LIMIT: Duration = Duration::from_secs(600);

/// # Errors
/// A server or the copy fails, or the target ends with other rows than the source.
pub async fn run(options: &Options, out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let n_rows: u32 = if options.quick { 4_000_000 } else { 10_000_000 };
    writeln!(
        out,
        "writers: {n_rows} rows into a target whose statements take {} ms longer",
        DELAY.as_millis()
    )?;

    let source = Server::start(ServerKind::MariaDb, data::options(1, 0)).await?;
    let fill = [
        "SET sql_log_bin = 0",
        &format!("CREATE DATABASE {SCHEMA}"),
        &format!("USE {SCHEMA}"),
        "CREATE TABLE narrow (id INT PRIMARY KEY, v INT NOT NULL)",
        &format!("INSERT INTO narrow SELECT seq, seq % 1000 FROM seq_1_to_{n_rows}"),
        "ANALYZE TABLE narrow",
    ];
    source.execute_as_root(&fill).await?;

    let mut ratios = Series::default();
    for repetition in 1..=options.n_repetitions.unwrap_or(1) {
        let mut measure = async |name: &str, loader: &str| {
            let keys = format!(", mydumper: {{rows: {}}}{loader}", n_rows / N_CHUNKS);
            let seconds = Box::pin(copy(&source, &keys)).await?;
            writeln!(
                out,
                "  repetition {repetition} {name:<14} {seconds:6.2} s, {:6.0} rows/s",
                f64::from(n_rows) / seconds
            )?;

            anyhow::Ok(seconds)
        };

        let by_default = measure("default", "").await?;
        let mut best = f64::INFINITY;
        for size in POOL_SIZES {
            best = best.min(
                measure(&format!("pool-size {size}"), &format!(", loader: {{pool-size: {size}}}"))
                    .await?,
            );
        }

        ratios.push(best / by_default);
    }

    verdicts.add(
        "writers: speed of the default over the best fixed number",
        Goal::AtLeast(0.8),
        "×",
        ratios,
    );

    Ok(())
}

/// Seconds from the creation of the target table to the end of the copy. The takeover before it is
/// the same for all.
async fn copy(source: &Server, keys: &str) -> Result<f64> {
    let target = Server::start(ServerKind::MariaDb, data::options(2, 2)).await?;
    let slow = SlowTarget::start(target.port(), DELAY).await?;
    let mut subtask =
        Subtask::start_program(&env::current_exe()?, (source.port(), slow.port), "full", keys, "")?;

    let exists =
        format!("SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = '{SCHEMA}'");
    let started_at = Instant::now();
    let mut created_at = None;
    while subtask.ended()?.is_none() {
        ensure!(started_at.elapsed() < LIMIT, "the copy takes more than {LIMIT:?}");
        if created_at.is_none() && target.number(&exists).await? > 0 {
            created_at = Some(Instant::now());
        }
        sleep(POLL).await;
    }

    let seconds = created_at.unwrap_or(started_at).elapsed().as_secs_f64();
    let contents =
        format!("SELECT CONCAT(COUNT(*), ' rows, sum ', SUM(id ^ v)) FROM {SCHEMA}.narrow");
    let (expected, found) = tokio::try_join!(source.text(&contents), target.text(&contents))?;
    ensure!(found == expected, "the target has {found}, and the source {expected}");

    Ok(seconds)
}
