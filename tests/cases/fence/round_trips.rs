//! What the first row after a takeover waits for, when both servers are far away.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use dm_tests::{
    Pair, ServerKind, Version,
    server::delay_proxy::{
        DelayProxy,
        trace::{Cost, Trace},
    },
    subtask::LIMIT,
    wait,
};

const ROUND_TRIP: Duration = Duration::from_millis(30);
/// Two seconds are 66 round trips. The masters need seven to notice a killed worker, TLS adds three
/// to the sequential logins, and the row's commit takes up to three.
const MAX_ROUND_TRIPS: usize = 53;
const MAX_LOGINS: usize = 8;
const N_DATABASES: usize = 20;
const N_TABLES: usize = 200;
/// From the first table's row to that of the last. One read for each table would exceed it.
const MAX_CATCH_UP: usize = N_TABLES / 4;
/// On a busy machine, spare connections and definitions that were read ahead expire. No attempt can
/// count too little.
const N_ATTEMPTS: usize = 3;

/// Statements of what runs beside replication: the poll of the binlog's end, the watch of its
/// settings, and the connections of the validator and its sweeps to their meta tables.
const BESIDE: [&str; 3] = ["UNIX_TIMESTAMP(NOW(6))", "'log_replica_updates'", "/*T! + 1 */"];

fn table(idx: usize) -> String {
    format!("app{}.t{idx}", idx % N_DATABASES)
}

async fn many_tables(source: Version, target: Version) -> Result<Pair> {
    let mut pair = Pair::start(source, target, true).await?;
    pair.mode = "all";
    pair.disables_tls = true;
    pair.set_validator("mode: none");

    let databases = (0..N_DATABASES).map(|idx| format!("CREATE DATABASE app{idx}"));
    let tables = (0..N_TABLES)
        .map(|idx| format!("CREATE TABLE {} (id INT PRIMARY KEY, v CHAR(9))", table(idx)));
    pair.on_source(&[&databases.chain(tables).collect::<Vec<_>>().join(";")]).await?;

    Ok(pair)
}

/// Writes a row to each of the first tables while no owner runs, and lets a new owner replicate
/// them from afar. Returns the costs of the first and the last row, and kills that owner.
async fn take_over(pair: &Pair, trace: &Trace, id: usize, n_tables: usize) -> Result<(Cost, Cost)> {
    let insert = |idx| format!("INSERT INTO {} VALUES ({id}, 'row-{idx}.')", table(idx));
    pair.on_source(&[&(0..n_tables).map(insert).collect::<Vec<_>>().join(";")]).await?;

    let trace = trace.since_now();
    let owner = pair.spawn().await?;
    pair.settle(&owner).await?;
    wait::until("the watches beside replication", LIMIT, || async {
        Ok(BESIDE.iter().all(|text| trace.cost_of(text, &[]).is_some()).then_some(()))
    })
    .await?;
    owner.kill().await?;

    let cost = |idx| trace.cost_of(&format!("row-{idx}."), &BESIDE).context("find a row");
    Ok((cost(0)?, cost(n_tables - 1)?))
}

async fn count(source: Version, target: Version, max_logins: usize) -> Result<()> {
    let mut pair = many_tables(source, target).await?;

    // All owners use the same addresses, because a start that finds a new one has to store it.
    let trace = Trace::default();
    let source = DelayProxy::traced(pair.source.port(), ROUND_TRIP, trace.clone()).await?;
    let target = DelayProxy::traced(pair.target.port(), ROUND_TRIP, trace.clone()).await?;
    (pair.source_port, pair.target_port) = (Some(source.port()), Some(target.port()));

    let owner = pair.begin().await?;
    pair.settle(&owner).await?;
    owner.kill().await?;

    let mut attempts = Vec::new();
    for attempt in 0..N_ATTEMPTS {
        // With a backlog, further appliers would log in beside the first row.
        let (first, _) = Box::pin(take_over(&pair, &trace, 2 * attempt, 1)).await?;
        let (begin, end) = Box::pin(take_over(&pair, &trace, 2 * attempt + 1, N_TABLES)).await?;
        let n_catching_up = end.n_round_trips.abs_diff(begin.n_round_trips);
        println!("{first:?}, and {n_catching_up} round trips to catch up");

        if first.n_round_trips <= MAX_ROUND_TRIPS
            && first.n_logins <= max_logins
            && n_catching_up <= MAX_CATCH_UP
        {
            return pair.same(&["app0", "app7"]).await;
        }
        attempts.push((first, n_catching_up));
    }

    bail!("the first row and the catch-up cost too much: {attempts:?}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_of_many_tables_takes_few_round_trips_on_mariadb() -> Result<()> {
    count(ServerKind::MariaDb.into(), ServerKind::MariaDb.into(), MAX_LOGINS).await
}

/// One more connection asks whether the source is a replica, and no row waits for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_of_many_tables_takes_few_round_trips_on_mysql() -> Result<()> {
    count(Version::MYSQL_8_4, Version::MYSQL_8_4, MAX_LOGINS + 1).await
}

/// One more connection is the probe of the tidb-server, and no row waits for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs TiDB"]
async fn a_takeover_of_many_tables_takes_few_round_trips_on_tidb() -> Result<()> {
    count(ServerKind::MariaDb.into(), Version::TIDB, MAX_LOGINS + 1).await
}
