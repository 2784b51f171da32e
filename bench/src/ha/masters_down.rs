//! No master is running: the migration must continue unaffected.

use std::{
    collections::BTreeMap,
    io::Write,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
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
pub async fn run(seconds: u64, env: &mut Deployment, table: &mut Table, out: &mut dyn Write) -> Result<()> {
    env.wait_whole().await?;
    env.wait_flow().await?;
    let epochs = env.epochs().await?;
    let mut conn = env.target().await?;
    let mut before = Samples::new("lag of the target while all masters run", " ms", Limit::NONE);
    let mut during =
        Samples::new(format!("lag of the target, all masters down for {seconds} s"), " ms", Limit::max(1000.0));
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
    let mut caught_up =
        Samples::new("masters back: from a leader to the target's progress in query-status", " ms", Limit::NONE)
            .with_goal(Limit::max(2000.0));
    caught_up.push_ms(catch_up(env, &mut conn).await?, Duration::ZERO);
    let dmctl = env.cluster.dmctl();
    wait::until_every(wait::PAUSE, "all subtasks in query-status", RECOVERY_LIMIT, || async {
        let answer = dmctl.json(&["query-status", TASK]).await?;
        let sources = answer["sources"].as_array().context("read query-status")?;
        Ok(sources.iter().all(|source| source["subTaskStatus"][0]["stage"] == "Running").then_some(()))
    })
    .await?;
    let told = begun.elapsed();
    look(env, &mut conn, Duration::from_secs(5), &mut during).await?;
    conn.disconnect().await?;
    ensure!(env.epochs().await? == epochs, "a subtask was restarted when the masters came back");
    writeln!(out, "  a leader after {led:.1?}, all subtasks running in query-status after {told:.1?}")?;
    let mut back = Samples::new("masters back: all subtasks running in query-status", " ms", Limit::NONE);
    back.push_ms(told, Duration::ZERO);
    for samples in [before, during, caught_up, back] {
        table.add(samples);
    }
    Ok(())
}

/// How long it takes until the masters report, for each source, at least what the target had committed when this
/// begins.
async fn catch_up(env: &Deployment, conn: &mut mysql_async::Conn) -> Result<Duration> {
    let begun = Instant::now();
    let mut committed = BTreeMap::new();
    for source in SOURCES {
        let appliers = env.appliers(conn, source).await?.context("find progress rows")?;
        committed.insert(source, (appliers.low_watermark_file, appliers.low_watermark_offset));
    }
    let dmctl = env.cluster.dmctl();
    wait::until_every(wait::PAUSE, "the target's progress in query-status", RECOVERY_LIMIT, || async {
        let answer = dmctl.json(&["query-status", TASK]).await?;
        let sources = answer["sources"].as_array().context("read query-status")?;
        let told = |source: &str| {
            let element = sources.iter().find(|element| element["sourceStatus"]["source"] == source)?;
            position(element["subTaskStatus"][0]["sync"]["syncerBinlog"].as_str()?)
        };
        Ok(committed.iter().all(|(source, low)| told(source).is_some_and(|told| told >= *low)).then_some(()))
    })
    .await?;
    Ok(begun.elapsed())
}

/// File and offset of `(file, offset)`.
fn position(text: &str) -> Option<(String, u64)> {
    let (file, offset) = text.strip_prefix('(')?.strip_suffix(')')?.split_once(", ")?;
    Some((file.to_owned(), offset.parse().ok()?))
}

async fn look(env: &Deployment, conn: &mut mysql_async::Conn, time: Duration, samples: &mut Samples) -> Result<()> {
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
