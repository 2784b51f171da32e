//! The downtime of a cutover as the application sees it: from its last commit until `dmctl cutover` has succeeded.

use std::{
    io::Write,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use dm_tests::{Pair, Server, validated_task::ValidatedTask};
use futures::future::try_join_all;
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::{interval, sleep, timeout};

use crate::ratios::measurements::{Goal, Series, Verdicts};

const TRANSACTIONS_PER_SECOND: u32 = 1_000;
const N_CLIENTS: u32 = 4;
/// How long the application runs before the command.
const WARM_UP: Duration = Duration::from_secs(8);
const LIMIT: Duration = Duration::from_secs(120);
const ER_OPTION_PREVENTS_STATEMENT: u16 = 1290;

pub(super) async fn run(
    pair: &Pair,
    task: &ValidatedTask,
    (n_rounds, n_rows): (usize, u64),
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    let (mut downtimes, mut rates) = (Series::default(), Series::default());
    for round in 1..=n_rounds {
        let began = Instant::now();
        let clients = try_join_all((0..N_CLIENTS).map(|_| write_until_refused(&pair.source, n_rows)));
        let cutover = async {
            sleep(WARM_UP).await;
            task.dmctl("cutover t --set-read-only").await.map(|_| Instant::now())
        };
        let both = timeout(LIMIT, async { tokio::try_join!(clients, cutover) });
        let (clients, ready_at) = both.await.context("wait for the source to become read-only")??;
        let last_commit = clients.iter().map(|(_, at)| *at).max().unwrap_or(began);
        let rate = f64::from(clients.iter().map(|(n, _)| n).sum::<u32>()) / (last_commit - began).as_secs_f64();
        let (downtime, command) = (ready_at - last_commit, ready_at - (began + WARM_UP));
        writeln!(out, "  cutover {round}: downtime {downtime:.2?}, command {command:.2?}, {rate:.0} transactions/s")?;
        downtimes.push(downtime.as_secs_f64());
        rates.push(rate);
        pair.source.execute_as_root(&["SET GLOBAL read_only = OFF"]).await?;
        task.dmctl("resume-task t").await?;
        task.until("the budget to apply again", |it| it.budget.percent() < 100).await?;
    }
    verdicts.add(format!("cutover, {n_rows} rows: downtime"), Goal::AtMost(3.0), " s", downtimes);
    verdicts.add(format!("cutover, {n_rows} rows: transactions before it"), Goal::AtLeast(980.0), "/s", rates);
    Ok(())
}

/// Returns the number of commits and the time of the last one.
async fn write_until_refused(source: &Server, n_rows: u64) -> Result<(u32, Instant)> {
    let mut conn = Conn::new(source.opts_as("app", "app")).await?;
    let mut ticks = interval(Duration::from_secs(1) * N_CLIENTS / TRANSACTIONS_PER_SECOND);
    let (mut n_commits, mut last_commit) = (0, Instant::now());
    loop {
        ticks.tick().await;
        let id = rand::random_range(1..=n_rows);
        match conn.query_drop(format!("UPDATE app.t SET n = n + 1 WHERE id = {id}")).await {
            Ok(()) => (n_commits, last_commit) = (n_commits + 1, Instant::now()),
            Err(mysql_async::Error::Server(error)) if error.code == ER_OPTION_PREVENTS_STATEMENT => {
                return Ok((n_commits, last_commit));
            }
            Err(error) => return Err(error.into()),
        }
    }
}
