//! No master is running: the migration must continue unaffected.

use std::{
    collections::BTreeMap,
    io::Write,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_model::BinlogPosition;
use dm_proto::pb::Stage;
use dm_tests::wait;

use super::{
    deployment::{Deployment, RECOVERY_LIMIT, SOURCES, TASK},
    samples::{Limit, Samples, Table},
};

const LOOK: Duration = Duration::from_millis(200);

/// Kills all masters, looks at the lag for a while, starts them again.
///
/// # Errors
/// A subtask was restarted, or the masters do not come back.
pub async fn run(
    seconds: u64,
    env: &mut Deployment,
    table: &mut Table,
    out: &mut dyn Write,
) -> Result<()> {
    env.wait_whole().await?;
    env.wait_flow().await?;

    let epochs = env.epochs().await?;
    let mut conn = env.target().await?;
    let mut before = Samples::new("lag of the target while all masters run", " ms", Limit::NONE);
    let mut during = Samples::new(
        format!("lag of the target, all masters down for {seconds} s"),
        " ms",
        Limit::max(1000.0),
    );

    look(env, &mut conn, Duration::from_secs(5), &mut before).await?;
    for name in env.cluster.master_names() {
        env.cluster.process(&name)?.kill()?;
    }

    look(env, &mut conn, Duration::from_secs(seconds), &mut during).await?;
    ensure!(env.epochs().await? == epochs, "a subtask was restarted while no master ran");
    let begun = Instant::now();

    for name in env.cluster.master_names() {
        env.cluster.start_master(&name)?;
    }

    env.cluster.wait_leader(RECOVERY_LIMIT).await?;
    let led = begun.elapsed();
    let mut caught_up = Samples::new(
        "masters back: from a leader to the target's progress in query-status",
        " ms",
        Limit::NONE,
    )
    .with_goal(Limit::max(2000.0));
    caught_up.push_ms(catch_up(env, &mut conn).await?, Duration::ZERO);

    let dmctl = env.cluster.dmctl();
    wait::until_every(wait::PAUSE, "all subtasks in query-status", RECOVERY_LIMIT, || async {
        let status = dmctl.status(TASK).await?;
        let runs = |source: &str| {
            status.subtask_on(source).is_some_and(|subtask| subtask.stage() == Stage::Running)
        };
        Ok(SOURCES.into_iter().all(runs).then_some(()))
    })
    .await?;

    let told = begun.elapsed();
    look(env, &mut conn, Duration::from_secs(5), &mut during).await?;
    conn.disconnect().await?;
    ensure!(env.epochs().await? == epochs, "a subtask was restarted when the masters came back");

    writeln!(
        out,
        "  a leader after {led:.1?}, all subtasks running in query-status after {told:.1?}"
    )?;

    let mut back =
        Samples::new("masters back: all subtasks running in query-status", " ms", Limit::NONE);
    back.push_ms(told, Duration::ZERO);
    for samples in [before, during, caught_up, back] {
        table.add(samples);
    }

    Ok(())
}

/// How long it takes until the masters report, for each source, at least what the target had
/// committed when this begins.
async fn catch_up(env: &Deployment, conn: &mut mysql_async::Conn) -> Result<Duration> {
    let begun = Instant::now();
    let mut committed = BTreeMap::new();
    for source in SOURCES {
        let appliers = env.appliers(conn, source).await?.context("find progress rows")?;
        committed.insert(
            source,
            BinlogPosition::new(appliers.low_watermark_file, appliers.low_watermark_offset),
        );
    }

    let dmctl = env.cluster.dmctl();
    wait::until_every(
        wait::PAUSE,
        "the target's progress in query-status",
        RECOVERY_LIMIT,
        || async {
            let status = dmctl.status(TASK).await?;
            let told = |source: &str| status.subtask_on(source)?.sync()?.applied_position();
            Ok(committed
                .iter()
                .all(|(source, low)| told(source).is_some_and(|told| told.has_reached(low)))
                .then_some(()))
        },
    )
    .await?;

    Ok(begun.elapsed())
}

async fn look(
    env: &Deployment,
    conn: &mut mysql_async::Conn,
    time: Duration,
    samples: &mut Samples,
) -> Result<()> {
    let begun = Instant::now();
    while begun.elapsed() < time {
        for lag in env.lags(conn).await? {
            // a slow disk of the masters does not matter, because they are not running
            samples.push_ms(lag, Duration::ZERO);
        }
        tokio::time::sleep(LOOK).await;
    }

    Ok(())
}
