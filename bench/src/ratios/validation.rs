//! What validation costs, with real processes, at two sizes of one narrow table.

mod throughput;

use std::{io::Write, time::Instant};

use anyhow::{Result, ensure};
use dm_tests::{Pair, ServerKind, validated_task::ValidatedTask};

use super::{
    Options, data,
    measurements::{Goal, Series, Verdicts},
    process,
};

/// # Errors
/// A program fails, validation reports a difference, or the target ends with other rows than the
/// source.
pub async fn run(options: &Options, out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let n_small =
        options.n_validation_rows.unwrap_or(if options.quick { 100_000 } else { 1_000_000 });
    let n_repetitions = options.n_repetitions.unwrap_or(if options.quick { 1 } else { 3 });
    let mut peaks = Vec::new();

    for n_rows in [n_small, 10 * n_small] {
        writeln!(out, "validation: {n_rows} rows")?;
        let pair = filled_pair(n_rows).await?;
        let mut task = Box::pin(ValidatedTask::prepare(&pair, 1)).await?;
        peaks.push(copy_and_compare(&mut task, n_rows, out, verdicts).await?);
        task.dmctl("validation update t --budget 10%").await?;

        // At this size a pass outlasts the measurement, so the validator always has work.
        if n_rows > n_small {
            Box::pin(throughput::run(&pair, &task, (n_repetitions, n_rows), out, verdicts)).await?;
        }
        ensure!(task.differences().await?.is_empty(), "validation has reported differences");

        let sum = "SELECT SUM(CRC32(CONCAT_WS(',', id, n, name))) FROM app.t";
        let (source, target) = tokio::try_join!(pair.source.text(sum), pair.target.text(sum))?;
        ensure!(source == target, "the target has other rows than the source");
    }

    let growth = Series::from_iter([peaks[1] / peaks[0]]);
    verdicts.add(
        "validation: peak memory with ten times the rows",
        Goal::AtMost(1.25),
        "×",
        growth,
    );

    Ok(())
}

async fn filled_pair(n_rows: u64) -> Result<Pair> {
    let source = (ServerKind::MariaDb, data::options(1, 2));
    let target = (
        ServerKind::MariaDb,
        data::options(2, 2).with("--skip-log-bin").with("--skip-log-slave-updates"),
    );
    let mut pair = Pair::start_both(source, target).await?;
    (pair.mode, pair.syncer) = ("all", String::new());
    pair.set_validator("mode: none");

    let fill = format!("INSERT INTO app.t SELECT seq, 0, HEX(seq) FROM app.seq_1_to_{n_rows}");
    let statements = [
        "CREATE DATABASE app",
        "CREATE TABLE app.t (id INT PRIMARY KEY, n INT NOT NULL, name VARCHAR(16))",
        "SET sql_log_bin = 0, unique_checks = 0, foreign_key_checks = 0",
        fill.as_str(),
        "ANALYZE TABLE app.t",
    ];
    pair.source.execute_as_root(&statements).await?;
    data::flush_disk();

    Ok(pair)
}

/// Returns the worker's peak memory during the comparison, in MB.
async fn copy_and_compare(
    task: &mut ValidatedTask,
    n_rows: u64,
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<f64> {
    let began = Instant::now();
    task.start().await?;
    let copy = began.elapsed();

    // A new process has none of the copy's memory.
    let pid = task.kill_owner().await?;
    task.dmctl("validation update t --budget 100%").await?;
    task.until("the new owner to lift the budget", |it| it.budget.percent() == 100).await?;

    let began = Instant::now();
    let status = task.run_pass().await?;
    let comparison = began.elapsed();
    let peak_mb = process::peak_mb(pid);
    ensure!(status.n_pass_rows == n_rows, "the pass has not compared every row: {status:?}");

    writeln!(
        out,
        "  copy {copy:.1?}, comparison without a budget {comparison:.1?} in {peak_mb:.0} MB"
    )?;

    let ratio = Series::from_iter([comparison.div_duration_f64(copy)]);
    verdicts.add(
        format!("validation, {n_rows} rows: comparison time over copy time"),
        Goal::AtMost(0.5),
        "×",
        ratio,
    );

    Ok(peak_mb)
}
