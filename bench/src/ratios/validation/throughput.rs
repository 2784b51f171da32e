//! Replication's throughput with the default budget, and with validation stopped.
//!
//! The validator rests during a backlog, so catching up with one would show no cost. Instead a
//! client writes as fast as replication follows, a few batches ahead of it.

use std::{
    io::Write,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use dm_tests::{Pair, subtask::LIMIT, validated_task::ValidatedTask};
use mysql_async::{Conn, prelude::Queryable};

use crate::ratios::measurements::{Goal, Series, Verdicts};

const DURATION: Duration = Duration::from_secs(10);
/// Several rows per statement, so that the source is not the bottleneck.
const ROWS_PER_TRANSACTION: u64 = 20;
const TRANSACTIONS_PER_BATCH: u64 = 100;
const BATCHES_AHEAD: u64 = 5;
const POLL: Duration = Duration::from_millis(10);
/// The first row counts the batches.
const COUNTER: &str = "SELECT n FROM app.t WHERE id = 1";

pub(super) async fn run(
    pair: &Pair,
    task: &ValidatedTask,
    (n_repetitions, n_rows): (usize, u64),
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    let mut ratios = Series::default();
    for repetition in 1..=n_repetitions {
        let mut with = 0.0;
        let mut without = 0.0;
        let mut busy_ms = 0;

        for validates in [repetition.is_multiple_of(2), !repetition.is_multiple_of(2)] {
            if task.status().await?.is_stopped == validates {
                let command = if validates {
                    "validation start t --mode full --again"
                } else {
                    "validation stop t"
                };
                task.dmctl(command).await?;
            }

            let before =
                task.until("the command to take effect", |it| it.is_stopped != validates).await?;
            let rate = rows_per_second(pair, n_rows).await?;
            if validates {
                (with, busy_ms) =
                    (rate, task.status().await?.busy_ms.saturating_sub(before.busy_ms));
            } else {
                without = rate;
            }
        }

        ensure!(busy_ms > 0, "the validator did not work during the measurement");

        writeln!(
            out,
            "  replication {repetition}: {with:.0} rows/s with {busy_ms} ms of validation, \
             {without:.0} without"
        )?;
        ratios.push(with / without);
    }

    verdicts.add(
        "validation: replication's throughput with the default budget",
        Goal::AtLeast(0.95),
        "×",
        ratios,
    );

    // Appliers work in parallel, so the counter may have overtaken the last rows.
    task.dmctl("validation start t --mode full").await?;
    task.dmctl("validation update t --budget 100%").await?;
    task.validated(&pair.source).await.map(drop)
}

async fn rows_per_second(pair: &Pair, n_rows: u64) -> Result<f64> {
    let mut source = pair.source.session().await?;
    let mut target = pair.target.session().await?;
    let first = pair.source.number(COUNTER).await?;
    let began = Instant::now();
    let mut counter = first;

    while began.elapsed() < DURATION {
        for _ in 0..TRANSACTIONS_PER_BATCH {
            let from = rand::random_range(2..=n_rows - ROWS_PER_TRANSACTION);
            let to = from + ROWS_PER_TRANSACTION;
            source
                .query_drop(format!("UPDATE app.t SET n = n + 1 WHERE id >= {from} AND id < {to}"))
                .await?;
        }

        source.query_drop("UPDATE app.t SET n = n + 1 WHERE id = 1").await?;
        counter += 1;
        reach(&mut target, counter.saturating_sub(BATCHES_AHEAD)).await?;
    }

    reach(&mut target, counter).await?;
    Ok(((counter - first) * TRANSACTIONS_PER_BATCH * ROWS_PER_TRANSACTION) as f64
        / began.elapsed().as_secs_f64())
}

async fn reach(target: &mut Conn, counter: u64) -> Result<()> {
    let began = Instant::now();
    while target.query_first::<u64, _>(COUNTER).await? < Some(counter) {
        ensure!(began.elapsed() < LIMIT, "replication has stopped");
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
