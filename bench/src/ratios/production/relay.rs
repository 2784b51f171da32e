//! What the relay log adds to the CPU time of a real dm-worker and to the lag. The relay log starts empty, so the
//! backlog is both written and read within the measurement.

use std::{fs, io::Write};

use anyhow::Result;
use dm_tests::{
    cluster::{self, Cluster},
    config_text::{self, database},
};

use super::{contest::Stopwatch, lag, replication::caught_up, servers::Servers};
use crate::ratios::{
    Options,
    data::{ROWS_PER_TRANSACTION, SCHEMA},
    measurements::{Goal, Series, Verdicts},
    process::cpu_seconds,
};

/// Transactions per second while the lag is measured.
const RATE: u32 = 200;

/// Runs the same task with and without a relay log.
///
/// # Errors
/// A server or the task fails, or the target ends with other rows than the source.
pub async fn run(options: &Options, out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let [mut backlog, mut live, mut median, mut tail]: [Series; 4] = Default::default();
    for round in 0..options.n_rounds.unwrap_or(if options.quick { 1 } else { 3 }) {
        let mut results = [[0.0; 4]; 2];
        for has_relay in [round % 2 == 1, round % 2 == 0] {
            // The live load extends the source's binlog, so each run needs a new source.
            let servers = Box::pin(Servers::start(options.quick, out)).await?;
            let measured @ [backlog, live, median, tail] = Box::pin(measure(&servers, has_relay)).await?;
            writeln!(
                out,
                "  enable-relay: {has_relay:<5} CPU per row: backlog {backlog:.1} µs, live {live:.1} µs; lag: median {median:.1} ms, p99 {tail:.1} ms"
            )?;
            results[usize::from(has_relay)] = measured;
        }
        let [without, with] = results;
        backlog.push(with[0] / without[0]);
        live.push(with[1] / without[1]);
        median.push(with[2] - without[2]);
        tail.push(with[3] - without[3]);
    }
    verdicts.add("Relay log: CPU per row of a backlog", Goal::AtMost(1.1), "×", backlog);
    verdicts.add("Relay log: CPU per row, live", Goal::AtMost(1.1), "×", live);
    verdicts.add("Relay log: added lag, median", Goal::AtMost(20.0), " ms", median);
    verdicts.add("Relay log: added lag, p99", Goal::AtMost(20.0), " ms", tail);
    Ok(())
}

/// Microseconds of CPU per row with the backlog and live, and the median and 99th percentile of the lag in milliseconds.
async fn measure(servers: &Servers, has_relay: bool) -> Result<[f64; 4]> {
    let (source, target, folder) = (&servers.source, servers.target_before_backlog().await?, tempfile::tempdir()?);
    let keys = format!("enable-relay: {has_relay}\nrelay-binlog-name: mysql-bin.000001\n");
    fs::write(folder.path().join("source.yaml"), config_text::source("one", &database(source.port()), true) + &keys)?;
    let task = format!(
        "{}block-allow-list: {{b: {{do-dbs: [{SCHEMA}]}}}}\nvalidators: {{v: {{mode: none}}}}\nmysql-instances:\n  \
         - {{source-id: one, block-allow-list: b, validator-config-name: v, meta: {{binlog-name: mysql-bin.000001, binlog-pos: 4}}}}\n",
        config_text::task_head("t", "incremental", &database(target.port()))
    );
    fs::write(folder.path().join("task.yaml"), task)?;
    let mut cluster =
        Cluster::start(folder.path(), cluster::Options { n_masters: 1, n_workers: 1, ..Default::default() }).await?;
    let (pid, dmctl, stopwatch) = (cluster.process("worker1")?.pid(), cluster.dmctl(), Stopwatch::start(&target)?);
    let at_start = cpu_seconds(pid);
    dmctl.ok(&["operate-source", "create", "source.yaml"]).await?;
    dmctl.ok(&["start-task", "task.yaml"]).await?;
    caught_up(&target, &stopwatch, None).await?;
    let after_backlog = cpu_seconds(pid);
    let status = dmctl.ok(&["query-status", "t"]).await?.to_string();
    anyhow::ensure!(status.contains("\"local\"") == has_relay, "the task reads the wrong binlog: {status}");
    let (n_live, [median, tail, _]) = lag::measure(servers, &target, RATE.into(), 1).await?;
    let after_live = cpu_seconds(pid);
    caught_up(&target, &stopwatch, None).await?;
    servers.verify(&target).await?;
    let per_row = |seconds: f64, n_transactions: f64| 1e6 * seconds / n_transactions / ROWS_PER_TRANSACTION as f64;
    Ok([
        per_row(after_backlog - at_start, servers.size.n_transactions as f64),
        per_row(after_live - after_backlog, n_live),
        1e3 * median.as_secs_f64(),
        1e3 * tail.as_secs_f64(),
    ])
}
