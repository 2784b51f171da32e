//! Where the time of `dmctl cutover` and `dmctl rollback` goes, for a validated task whose
//! application writes through dm-proxy. The clients neither retry nor reconnect.

use std::{cell::Cell, cmp::Reverse, collections::BTreeMap, io::Write, time::Duration};

use anyhow::{Context, Result};
use dm_proto::pb::{ListCutoversRequest, master_client::MasterClient};
use dm_tests::{cluster::Cluster, probe};
use futures::future::try_join_all;
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::{Instant, sleep};

use super::{Deployment, Pair, workload::Workload};
use crate::ratios::{
    cutover::{cut_over, steps_text},
    measurements::{Goal, Series, Verdicts},
};

/// Each with its number of clients.
const CASES: [(&str, Pair, Workload, u32); 3] = [
    ("warehouse", Pair::Mysql, Workload::Warehouse, 2),
    ("warehouse into TiDB", Pair::MysqlTidb, Workload::Warehouse, 1),
    ("1,000 tables", Pair::Mysql, Workload::Tables(1000), 2),
];
/// How long the application runs before each command. Validation is back within its budget after
/// ten seconds, and then falls behind.
const STAY: Duration = Duration::from_secs(20);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const N_SHOWN_WAITS: usize = 8;

#[derive(Default)]
struct Application {
    n_commits: Cell<u32>,
    longest_transaction: Cell<Duration>,
}

/// # Errors
/// A command fails, or a client gets an error.
pub async fn run(out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let has_tidb = ["TIDB_SERVER", "TIDB_ADDR"].iter().any(|name| std::env::var_os(name).is_some());

    for (name, pair, workload, n_clients) in CASES {
        if pair == Pair::MysqlTidb && !has_tidb {
            writeln!(out, "{name}: not measured without TIDB_SERVER or TIDB_ADDR")?;
            continue;
        }

        let deployment = Box::pin(Deployment::with_tables(pair, &workload.schema())).await?;
        let cluster = &deployment.cluster;
        let sessions = deployment.connect(n_clients).await?;
        let flags =
            ["--dry-run", "--recompare", "--accept-items=accounts,settings,substitutes,rollback"];
        cut_over(cluster, "cutover", &flags).await?;

        let application = Application::default();
        let clients = sessions.into_iter().map(|conn| application.client(conn, workload));
        let commands = async {
            // TiDB has no reverse replication. The part `rollback` measures the comparison.
            let rollback = (pair != Pair::MysqlTidb).then_some("rollback");
            for verb in ["cutover"].into_iter().chain(rollback) {
                sleep(STAY).await;
                measure(cluster, &application, (name, verb), out, verdicts).await?;
            }
            anyhow::Ok(())
        };

        let outcome = tokio::select! {
            biased;
            Err(error) = try_join_all(clients) => Err(error),
            outcome = Box::pin(commands) => outcome,
        };
        outcome.with_context(|| cluster.log_tails())?;
    }

    Ok(())
}

async fn measure(
    cluster: &Cluster,
    application: &Application,
    (name, verb): (&str, &str),
    out: &mut dyn Write,
    verdicts: &mut Verdicts,
) -> Result<()> {
    let earlier_analysis = analysis_time(cluster);
    let mut waits = BTreeMap::new();
    application.n_commits.take();
    application.longest_transaction.take();

    let began = Instant::now();
    let report = tokio::select! {
        biased;
        report = cut_over(cluster, verb, &[]) => report?,
        Err(error) = sample_waits(cluster, &mut waits) => return Err(error),
    };
    let took = began.elapsed();
    let analysis = analysis_time(cluster).saturating_sub(earlier_analysis);
    let rate = f64::from(application.n_commits.get()) / took.as_secs_f64();

    writeln!(out, "{name}, {verb}: {took:.1?}, ANALYZE {analysis:.1?}, {rate:.0} transactions/s")?;
    writeln!(out, "  steps, ms: {}", steps_text(&report, |_| true))?;
    let mut waits: Vec<_> = waits.into_iter().collect();
    waits.sort_by_key(|(_, time)| Reverse(*time));
    for (wait, time) in waits.iter().take(N_SHOWN_WAITS) {
        writeln!(out, "  {:5.1} s for {wait}", time.as_secs_f64())?;
    }

    for (what, limit, time) in [
        ("command beside ANALYZE", 15_000.0, took.saturating_sub(analysis)),
        ("longest transaction", 500.0, application.longest_transaction.get()),
    ] {
        let time = Series::from_iter([time.as_secs_f64() * 1000.0]);
        verdicts.add(format!("{name}, {verb}: {what}"), Goal::AtMost(limit), " ms", time);
    }

    Ok(())
}

/// The duration of all ANALYZE TABLE statements in the master's log.
fn analysis_time(cluster: &Cluster) -> Duration {
    let millis = |line: &String| {
        let (_, rest) = line.split_once("[duration_ms=")?;
        rest.split_once(']')?.0.parse::<u64>().ok()
    };
    Duration::from_millis(cluster.log_lines_with("ANALYZE ").iter().filter_map(millis).sum())
}

/// Adds up what the status says that the cutover waits for, without the numbers in those texts.
async fn sample_waits(cluster: &Cluster, waits: &mut BTreeMap<String, Duration>) -> Result<!> {
    let mut master = MasterClient::new(probe::channel(&cluster.master_addrs()[0])?);
    loop {
        let began = Instant::now();
        sleep(SAMPLE_INTERVAL).await;

        let listed = master.list_cutovers(ListCutoversRequest::default()).await?.into_inner();
        if let Some(last) = listed.cutovers.last() {
            let wait = last.waiting_for.split([':', '(', ';']).next().unwrap_or_default();
            *waits.entry(wait.replace(char::is_numeric, "")).or_default() += began.elapsed();
        }
    }
}

impl Application {
    async fn client(&self, mut conn: Conn, workload: Workload) -> Result<!> {
        loop {
            let began = Instant::now();
            for sql in workload.transaction() {
                conn.query_drop(&sql).await.context(sql)?;
            }

            self.longest_transaction.set(self.longest_transaction.get().max(began.elapsed()));
            self.n_commits.set(self.n_commits.get() + 1);
            sleep(workload.think_time()).await;
        }
    }
}
