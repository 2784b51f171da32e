//! The demo: a cluster of three masters and two workers merges sharded MariaDB data while writers write. In the
//! meantime the leadership is transferred, three DDLs are rolled over the shards, and the leader and the busy worker
//! are killed. At the end every row is compared.
//!
//! Only the comparison decides the result. If a phase does not end in time, the demo fails, and the folder with all
//! logs is kept.

pub mod appliers;
pub mod environment;
pub mod faults;
pub mod monitoring;
pub mod progress;
pub mod report;
pub mod rollout;
pub mod shop;
pub mod writer;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dm_tests::{Version, rows::Differences};

use dm_tests::probe::{self, Prober};

use self::{
    environment::Environment,
    faults::Faults,
    monitoring::Prometheus,
    progress::{Console, Phase},
    report::Report,
    rollout::Rollout,
    shop::Alter,
    writer::Writer,
};

/// What can be chosen.
#[derive(Debug, Clone)]
pub struct Options {
    /// Rows of each of the eight shards before the task starts.
    pub n_shard_rows: u64,
    /// Upper bound for each of the two writers.
    pub tx_per_second: u32,
    /// Seed of the writers.
    pub seed: u64,
    /// Prometheus watches, and runs the queries of the dashboards and alerts at the end.
    pub is_monitored: bool,
}

/// How long the snapshot may take.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(600);
/// How long the target may need for the last changes.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(300);
/// How long a subtask may stay paused.
const PAUSE_LIMIT: Duration = Duration::from_secs(12);
const POLL: Duration = Duration::from_millis(250);
/// Changes between two faults.
const CALM: Duration = Duration::from_millis(1500);

/// Runs the demo in a place that is there. Leaves the place as it is at the end.
///
/// # Errors
/// A phase did not end in time or a process cannot be had. A difference is not an error but in the report.
pub async fn run(env: &mut Environment, options: &Options, console: &Console) -> Result<Report> {
    let phase = console.phase("filling 8 shards on two MariaDB sources");
    let n_seeded = env.fill(options.n_shard_rows).await?;
    phase.done(&format!("{n_seeded} rows"));

    let phase = console.phase("starting three masters and two workers");
    env.start_cluster().await?;
    let leader = env.cluster()?.wait_leader(Duration::from_secs(30)).await?;
    phase.done(&format!("{leader} leads"));
    let prometheus = if options.is_monitored { Some(Prometheus::start(env.cluster()?).await?) } else { None };

    let begun = Instant::now();
    let writers = start_writers(env, options).await?;
    let prober = Prober::start(probe::masters(&env.cluster()?.master_addrs())?);
    let mut faults = Faults::default();
    let outcome = migrate(env, &writers, console, prober, &mut faults).await;
    // Writers are stopped in any case: their errors may explain a failure.
    let phase = console.phase("stopping the writers");
    let mut written = writer::Counts::default();
    for writer in writers {
        written.add(&writer.stop().await.context("write to a source")?);
    }
    let (snapshot, n_probes) = match outcome {
        Ok(done) => done,
        Err(error) => return Err(env.with_complaints(error).await),
    };
    phase.done(&written.to_string());

    if let Err(error) = wait_for_end(env, console).await {
        return Err(env.with_complaints(error).await);
    }
    let duration = begun.elapsed();

    if let Some(prometheus) = prometheus {
        let phase = console.phase("running the queries of all dashboards and alerts");
        phase.done(&format!("{} queries have data", prometheus.check().await?));
    }
    let phase = console.phase("comparing every row of sources and target");
    let compare_begun = Instant::now();
    let found = compare(env).await?;
    phase.done(&format!("{} rows, {:.1} s", found.n_sources, compare_begun.elapsed().as_secs_f64()));
    let mut proof = None;
    if env.target().version() != Version::TIDB {
        let phase = console.phase("proof: reading all binlogs with the servers' own tools");
        phase.done(&proof.insert(env.prove().await?).to_string());
    }
    Ok(Report {
        n_snapshot_rows: snapshot.n_rows,
        snapshot: snapshot.duration,
        written,
        duration,
        n_probes,
        faults,
        found,
        proof,
    })
}

async fn start_writers(env: &Environment, options: &Options) -> Result<Vec<Writer>> {
    let mut writers = Vec::new();
    for (shop, seed) in shop::SHOPS.iter().zip(options.seed..) {
        let opts = env.source(shop)?.root_opts();
        writers.push(Writer::start(opts, shop, options.n_shard_rows, options.tx_per_second, seed).await?);
    }
    Ok(writers)
}

/// How the snapshot went.
#[derive(Debug)]
struct Snapshot {
    n_rows: u64,
    duration: Duration,
}

/// From the first source to the last fault. Also gives the number of the prober's writes.
async fn migrate(
    env: &mut Environment,
    writers: &[Writer],
    console: &Console,
    prober: Prober,
    faults: &mut Faults,
) -> Result<(Snapshot, usize)> {
    let phase = console.phase("adding the sources, starting the task");
    env.start_task().await?;
    phase.done("all + routes into shop.orders and shop.events");

    let begun = Instant::now();
    let n_rows = snapshot(env, console, &prober, faults).await?;
    let snapshot = Snapshot { n_rows, duration: begun.elapsed() };
    // Its writes keep three unoptimised masters busy. On a small machine, the workers would wait for them.
    let mut n_probes = prober.stop().await;

    Rollout::begin(Alter::AddPriority, env, writers, console).await?.finish(env).await?;

    let rename = Rollout::begin(Alter::RenameNote, env, writers, console).await?;
    let phase = console.phase("killing the leader (SIGKILL)");
    let prober = Prober::start(probe::masters(&env.cluster()?.master_addrs())?);
    faults.kill_leader(env, &prober).await?;
    n_probes += prober.stop().await;
    phase.done(&faults.last_line());
    let phase = console.phase("waiting until changes flow again");
    appliers::wait_flow(env, CALM).await?;
    phase.done("they do");
    rename.show_lock(env, "the new leader has the lock").await?;
    rename.finish(env).await?;

    let drop_column = Rollout::begin(Alter::DropAttributes, env, writers, console).await?;
    let phase = console.phase("killing the worker of source-1 (SIGKILL)");
    faults.kill_worker(env, "source-1").await?;
    phase.done(&faults.last_line());
    let phase = console.phase("waiting until changes flow again");
    appliers::wait_flow(env, CALM).await?;
    phase.done("they do");
    drop_column.finish(env).await?;
    Ok((snapshot, n_probes))
}

/// Watches the snapshot until both subtasks replicate; moves the leadership in the middle of it. Gives the rows copied.
async fn snapshot(env: &mut Environment, console: &Console, prober: &Prober, faults: &mut Faults) -> Result<u64> {
    let bars = console.bars(shop::SHOPS.iter().map(|shop| shop.source_id));
    let begun = Instant::now();
    let mut n_rows = 0;
    let mut transferred = false;
    let mut last_seen = String::new();
    let mut paused_since: Option<Instant> = None;
    loop {
        anyhow::ensure!(
            begun.elapsed() < SNAPSHOT_LIMIT,
            "the snapshot did not end within {SNAPSHOT_LIMIT:?}; last seen: {last_seen}"
        );
        tokio::time::sleep(POLL).await;
        let states = match env.subtasks().await {
            Ok(states) => states,
            Err(error) => {
                last_seen = format!("{error:#}");
                continue;
            }
        };
        last_seen = format!("{states:?}");
        bars.show(&states);
        n_rows = n_rows.max(states.iter().map(|state| state.n_loaded).sum());
        match states.iter().find(|state| state.stage == "Paused") {
            None => paused_since = None,
            // Automatic resume may end the pause.
            Some(failed) => anyhow::ensure!(
                paused_since.get_or_insert_with(Instant::now).elapsed() < PAUSE_LIMIT,
                "the subtask of {} is paused: {}",
                failed.source,
                failed.error
            ),
        }
        if !transferred && states.iter().any(|state| state.unit == "Load" && state.n_loaded > 0) {
            transferred = true;
            faults.transfer_leader(env, prober).await?;
            bars.line(&faults.last_line());
            continue;
        }
        if states.len() == shop::SHOPS.len()
            && states.iter().all(|state| state.unit == "Sync" && state.stage == "Running")
        {
            break;
        }
    }
    bars.finish();
    if !transferred {
        // The snapshot was too small to do something in the middle of it.
        faults.transfer_leader(env, prober).await?;
        console.line(&faults.last_line());
    }
    let n_target = env.count_target().await?;
    Ok(n_rows.max(n_target))
}

/// Until the target has the last transaction of both sources.
async fn wait_for_end(env: &Environment, console: &Console) -> Result<()> {
    let phase: Phase = console.phase("waiting until the target has the last transaction of both sources");
    let ends = shop::write_markers(env).await?;
    shop::wait_markers(env, CATCH_UP_LIMIT).await?;
    appliers::wait_low(env, &ends, CATCH_UP_LIMIT).await?;
    phase.done("it has");
    Ok(())
}

async fn compare(env: &Environment) -> Result<Differences> {
    shop::compare(env).await
}
