//! A rolling restart: every process gets SIGTERM, ends, and starts again; the next one follows when
//! the cluster is whole.

use std::{
    io::Write,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::{
    deployment::{Deployment, RECOVERY_LIMIT},
    replication_gaps::Flow,
    samples::{Limit, Samples, Table},
};

const STOP_LIMIT: Duration = Duration::from_secs(20);

/// # Errors
/// A process does not end in order, or the cluster does not become whole again.
pub async fn run(env: &mut Deployment, table: &mut Table, out: &mut dyn Write) -> Result<()> {
    env.wait_whole().await?;
    env.wait_flow().await?;

    let is_over = Arc::new(AtomicBool::new(false));
    let flow = Flow::watch(env).await?;
    let n_failed = Arc::new(AtomicU64::new(0));
    let n_asked = Arc::new(AtomicU64::new(0));
    let operator = {
        let dmctl = env.cluster.dmctl();
        let is_over = Arc::clone(&is_over);
        let n_failed = Arc::clone(&n_failed);
        let n_asked = Arc::clone(&n_asked);

        tokio::spawn(async move {
            while !is_over.load(Ordering::Relaxed) {
                n_asked.fetch_add(1, Ordering::Relaxed);
                if dmctl.ok(&["query-status"]).await.is_err() {
                    n_failed.fetch_add(1, Ordering::Relaxed);
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
    };

    let begun = Instant::now();
    for name in env.cluster.worker_names() {
        let code = env.cluster.process(&name)?.terminate(STOP_LIMIT)?;
        ensure!(code == Some(0), "{name} ended with {code:?}");
        env.cluster.start_worker(&name)?;
        env.wait_whole().await?;
        env.wait_flow().await?;
    }

    let leader = env.cluster.wait_leader(RECOVERY_LIMIT).await?;
    let mut masters = env.cluster.master_names();
    masters.sort_by_key(|name| *name == leader);

    for name in masters {
        let code = env.cluster.process(&name)?.terminate(STOP_LIMIT)?;
        ensure!(code == Some(0), "{name} ended with {code:?}");
        env.cluster.start_master(&name)?;
        env.cluster.wait_leader(RECOVERY_LIMIT).await?;
        env.wait_whole().await?;
    }

    is_over.store(true, Ordering::Relaxed);
    let stalls = flow.stalls(begun, Instant::now());
    flow.stop().await?;
    operator.await.context("end the operator")?;

    let mut stall = Samples::new(
        "rolling restart: longest time without a change, per subtask",
        " ms",
        Limit::max(1000.0),
    );
    for longest in stalls {
        stall.push_ms(longest, Duration::ZERO);
    }

    let mut failed = Samples::new("rolling restart: commands that failed", "", Limit::max(0.0));
    failed.push(n_failed.load(Ordering::Relaxed) as f64, Duration::ZERO);

    let n_asked = n_asked.load(Ordering::Relaxed);
    writeln!(out, "  {n_asked} commands in {:.1?}", begun.elapsed())?;
    table.add(stall);
    table.add(failed);

    Ok(())
}
