//! Cutovers through dm-proxy under load. The clients neither retry nor reconnect, so the first
//! error or closed connection fails the run. A stall is the duration of a whole transaction.

use std::{cell::Cell, io::Write, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{Server, wait};
use futures::future::try_join_all;
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::{Instant, interval_at, sleep, timeout};

use super::{Deployment, Pair};
use crate::ratios::{
    Options,
    cutover::{TRANSACTIONS_PER_SECOND, cut_over, outage_text},
    measurements::{Goal, Series, Verdicts},
};

const N_CLIENTS: u32 = 200;
/// How long the application runs on a server before the next command.
const STAY: Duration = Duration::from_secs(1);
const LIMIT: Duration = Duration::from_secs(120);

#[derive(Default)]
struct Application {
    n_commits: Cell<u64>,
    longest_stall: Cell<Duration>,
    is_stopped: Cell<bool>,
}

/// # Errors
/// A cutover fails, a client gets an error, or a write is lost or doubled.
pub async fn run(options: &Options, out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let rate = options.cutover_rate.unwrap_or(TRANSACTIONS_PER_SECOND);
    for &pair in &options.proxy_servers {
        let deployment = Box::pin(Deployment::start(pair)).await?;
        let servers = &deployment.servers;
        let n_repetitions = options.n_repetitions.unwrap_or(if options.quick { 2 } else { 20 });
        let (n_cutovers, flags, current): (_, &[&str], _) = match pair {
            Pair::Mysql | Pair::Mariadb => (n_repetitions, &["--reverse"], &servers[..]),
            Pair::MariadbMysql => (
                n_repetitions,
                &["--reverse", "--accept-items=accounts,settings,substitutes"],
                &servers[..],
            ),
            Pair::MysqlTidb => (
                1,
                &["--no-reverse", "--accept-items=accounts,settings,substitutes"],
                &servers[1..],
            ),
        };

        let what = format!("dm-proxy, {} to {}", servers[0].version(), servers[1].version());
        writeln!(out, "{what}: {N_CLIENTS} connections, {rate} transactions/s")?;

        let application = Application::default();
        let sessions = deployment.connect(N_CLIENTS).await?;
        let began = Instant::now();
        let clients = try_join_all(
            sessions.into_iter().zip(0..).map(|(conn, id)| application.client(conn, id, rate)),
        );

        let cutovers = Box::pin(move_repeatedly(&deployment, &application, n_cutovers, flags, out));
        let logs = || deployment.cluster.log_tails() + &deployment.proxy.process.log_tail(20);
        let (_, stalls) = tokio::try_join!(clients, cutovers).with_context(logs)?;
        let n_commits = application.n_commits.get();
        let achieved = Series::from_iter([n_commits as f64 / began.elapsed().as_secs_f64()]);

        try_join_all(current.iter().map(|server| verify(server, n_commits))).await?;
        writeln!(
            out,
            "  {n_commits} transactions: no error, no closed connection, no lost or doubled write"
        )?;

        verdicts.add(
            format!("{what}: longest stall"),
            Goal::AtMost(500.0),
            " ms",
            Series::from_iter([stalls.max()]),
        );
        verdicts.add(format!("{what}: stall, ms"), Goal::None, "", stalls);

        // A rate above the default is meant to saturate the machine.
        let expected = f64::from(rate.min(TRANSACTIONS_PER_SECOND));
        verdicts.add(
            format!("{what}: transactions"),
            Goal::AtLeast(0.98 * expected),
            "/s",
            achieved,
        );
    }

    Ok(())
}

/// Returns the longest stall from the start of each command to the next, in milliseconds, and stops
/// the application.
async fn move_repeatedly(
    deployment: &Deployment,
    application: &Application,
    n_cutovers: usize,
    flags: &[&str],
    out: &mut dyn Write,
) -> Result<Series> {
    let mut stalls = Series::default();
    let mut witness = deployment.connect(1).await?.remove(0);
    sleep(STAY).await;
    writeln!(
        out,
        "  before the first cutover: longest stall {:.0?}",
        application.longest_stall.take()
    )?;

    let [source, target] = &deployment.servers;
    for (verb, server) in
        [("cutover", target), ("rollback", source)].into_iter().cycle().take(n_cutovers)
    {
        let began = Instant::now();
        let report = cut_over(&deployment.cluster, verb, flags).await?;
        let took = began.elapsed();
        let port = server.number("SELECT @@port").await?;
        ensure!(
            witness.query_first("SELECT @@port").await? == Some(port),
            "the proxy has not changed sides"
        );

        sleep(STAY).await;
        let stall_ms = application.longest_stall.take().as_secs_f64() * 1000.0;
        stalls.push(stall_ms);
        writeln!(
            out,
            "  {verb}: longest stall {stall_ms:.0} ms; command {took:.1?}; {}",
            outage_text(&report)
        )?;
    }

    application.is_stopped.set(true);

    Ok(stalls)
}

impl Application {
    /// The clients are evenly spread in time, and catch up after a stall.
    async fn client(&self, mut conn: Conn, id: u32, rate: u32) -> Result<()> {
        let gap = Duration::from_secs(1) / rate;
        let mut ticks = interval_at(Instant::now() + gap * id, gap * N_CLIENTS);
        for n in (0..).take_while(|_| !self.is_stopped.get()) {
            ticks.tick().await;
            let began = Instant::now();
            let written =
                timeout(LIMIT, write(&mut conn, id, n)).await.context("a client hangs")?;
            written.with_context(|| format!("transaction {n} of client {id}"))?;
            self.longest_stall.set(self.longest_stall.get().max(began.elapsed()));
            self.n_commits.set(self.n_commits.get() + 1);
        }

        Ok(())
    }
}

/// Half of the clients use a prepared statement, and half of each kind use autocommit.
async fn write(conn: &mut Conn, id: u32, n: u32) -> Result<()> {
    let is_prepared = id & 1 == 0;
    let is_explicit = id & 2 == 0;
    if is_explicit {
        conn.query_drop("BEGIN").await?;
    }

    if is_prepared {
        conn.exec_drop("INSERT INTO orders (client, n) VALUES (?, ?)", (id, n)).await?;
    } else {
        conn.query_drop(format!("INSERT INTO orders (client, n) VALUES ({id}, {n})")).await?;
    }

    if is_explicit {
        conn.query_drop("COMMIT").await?;
    }

    Ok(())
}

async fn verify(server: &Server, n_commits: u64) -> Result<()> {
    wait::until("every write, once", LIMIT, || async {
        let n_distinct = server.number("SELECT COUNT(DISTINCT client, n) FROM app.orders").await?;
        let n_rows = server.number("SELECT COUNT(*) FROM app.orders").await?;
        ensure!(
            [n_rows, n_distinct] == [n_commits; 2],
            "{n_commits} writes left {n_rows} rows, {n_distinct} distinct"
        );
        Ok(Some(()))
    })
    .await
}
