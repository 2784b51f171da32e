//! Values that are recorded during a run: ticks, epochs, totals and row counters in the target, the
//! status of every master, validator and relay log, and the memory of every node.
//!
//! If a server or a master does not answer, there is no sample, and it is asked again later.

mod memory;
mod relay;
pub mod stability;
pub(crate) mod validation;

use std::{fs::File, path::Path, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use dm_tests::http;
use mysql_async::{Conn, prelude::Queryable};
use parking_lot::Mutex;
use tokio::{task::JoinHandle, time::MissedTickBehavior};

use super::{
    check::{
        self,
        bank::Total,
        control::{EpochSample, MasterSample},
    },
    data::{META, N_SOURCES, TASK},
    environment::{self, Environment},
    workload::Record,
};

const TICK_PACE: Duration = Duration::from_millis(100);
/// An unoptimised master renders all its metrics for each sample.
const MASTER_PACE: Duration = Duration::from_millis(500);
/// For samples that start dmctl.
const STATUS_PACE: Duration = Duration::from_secs(5);
const MEMORY_PACE: Duration = Duration::from_secs(4);
/// Totals and counters are read only at every fifth tick.
const SELDOM: u64 = 5;
const LIMIT: Duration = Duration::from_secs(2);

/// All samples, each kind in the order of time.
#[derive(Debug, Clone, Default)]
pub struct Seen {
    /// The time, and the newest tick of each source in the target.
    pub ticks: Vec<(u64, Vec<u64>)>,
    pub epochs: Vec<EpochSample>,
    pub totals: Vec<Total>,
    /// The time, and the number of rows changed in the target since its start.
    pub rows: Vec<(u64, u64)>,
    pub masters: Vec<MasterSample>,
    pub memory: check::memory::Samples,
    pub relay: check::relay::Observed,
    pub validation: check::validation::Observed,
}

/// The samples, shared by the tasks that collect them and those that read them.
#[derive(Debug, Clone, Default)]
pub struct Samples(Arc<Mutex<Seen>>);

impl Samples {
    pub fn with<T>(&self, f: impl FnOnce(&mut Seen) -> T) -> T {
        f(&mut self.0.lock())
    }

    /// The newest tick of each source in the target.
    pub fn ticks_now(&self) -> Vec<u64> {
        self.with(|seen| seen.ticks.last().map(|(_, ticks)| ticks.clone()).unwrap_or_default())
    }
}

/// Collects samples until the record is stopped.
///
/// # Errors
/// `memory.csv` cannot be created in `out`.
pub fn start(
    env: &Arc<Environment>,
    record: &Record,
    out: &Path,
) -> Result<(Samples, Vec<JoinHandle<()>>)> {
    let csv = memory::create_csv(out)?;
    let samples = Samples::default();
    let target = tokio::spawn(look_at_target(Arc::clone(env), record.clone(), samples.clone()));
    let masters = tokio::spawn(look_at_masters(Arc::clone(env), record.clone(), samples.clone()));
    let status = tokio::spawn(look_at_status(Arc::clone(env), record.clone(), samples.clone()));
    let memory =
        tokio::spawn(look_at_memory(Arc::clone(env), record.clone(), samples.clone(), csv));
    Ok((samples, vec![target, masters, status, memory]))
}

async fn look_at_status(env: Arc<Environment>, record: Record, samples: Samples) {
    while !record.is_stopped() {
        let pause = tokio::time::sleep(record.pace(STATUS_PACE));
        let _unavailable =
            tokio::join!(relay::sample(&env, &samples), validation::sample(&env, &samples), pause);
    }
}

async fn look_at_memory(env: Arc<Environment>, record: Record, samples: Samples, mut csv: File) {
    while !record.is_stopped() {
        memory::sample(&env, &samples, &mut csv).await;
        tokio::time::sleep(MEMORY_PACE).await;
    }
}

async fn look_at_target(env: Arc<Environment>, record: Record, samples: Samples) {
    let mut pace = tokio::time::interval(record.pace(TICK_PACE));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut conn: Option<Conn> = None;
    let mut n = 0;
    while !record.is_stopped() {
        pace.tick().await;

        let mut open = match conn.take() {
            Some(conn) => conn,
            None => match environment::connect(env.target_opts()).await {
                Ok(conn) => conn,
                Err(_) => continue,
            },
        };

        n += 1;
        if let Ok(Ok(())) =
            tokio::time::timeout(LIMIT, look(&mut open, &env, &samples, n % SELDOM == 0)).await
        {
            conn = Some(open);
        }
    }
}

async fn look(
    conn: &mut Conn,
    env: &Environment,
    samples: &Samples,
    also_seldom: bool,
) -> Result<()> {
    let questions: Vec<String> =
        (1..=N_SOURCES).map(|k| format!("COALESCE((SELECT n FROM bank_{k}.ticks), 0)")).collect();
    let sql = format!("SELECT CONCAT_WS(' ', {})", questions.join(", "));
    let text: String = conn.query_first(sql).await?.context("read ticks")?;
    let ticks: Vec<u64> = text.split(' ').filter_map(|n| n.parse().ok()).collect();
    let at_ms = env.now_ms();
    samples.with(|seen| seen.ticks.push((at_ms, ticks)));

    let sql = format!(
        "SELECT source, MAX(epoch) FROM {META}.dm_applier_progress WHERE task = '{TASK}' \
         GROUP BY source"
    );
    let epochs: Vec<(String, u64)> = conn.query(sql).await?;
    let at_ms = env.now_ms();
    samples.with(|seen| {
        seen.epochs.extend(epochs.into_iter().map(|(source, epoch)| EpochSample {
            at_ms,
            source,
            epoch,
        }));
    });

    if !also_seldom {
        return Ok(());
    }

    // A single statement is a consistent read.
    let sql = "SELECT COUNT(*), CAST(COALESCE(SUM(balance), 0) AS SIGNED) FROM bank.accounts";
    let (n_accounts, money): (u64, i64) = conn.query_first(sql).await?.context("read the total")?;
    let sql = "SELECT CAST(SUM(variable_value) AS UNSIGNED) FROM information_schema.global_status \
               WHERE variable_name IN ('HANDLER_WRITE', 'HANDLER_UPDATE', 'HANDLER_DELETE')";
    let n_rows: Option<Option<u64>> = conn.query_first(sql).await?;

    let at_ms = env.now_ms();
    samples.with(|seen| {
        seen.totals.push(Total { at_ms, n_accounts, money });
        if let Some(n_rows) = n_rows.flatten() {
            seen.rows.push((at_ms, n_rows));
        }
    });

    Ok(())
}

async fn look_at_masters(env: Arc<Environment>, record: Record, samples: Samples) {
    let mut pace = tokio::time::interval(record.pace(MASTER_PACE));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);

    while !record.is_stopped() {
        pace.tick().await;
        let masters = env.nodes().masters();
        let asked = masters.iter().map(|master| http::get(master.api, "/metrics"));
        let answers = futures::future::join_all(asked).await;

        // A process that was started in the meantime may have answered.
        let now = env.nodes().masters();
        let at_ms = env.now_ms();
        for (master, answer) in masters.into_iter().zip(answers) {
            let Ok(answer) = answer else { continue };
            if !now.iter().any(|still| still.name == master.name && still.pid == master.pid) {
                continue;
            }

            let number = |name| answer.metric(name).unwrap_or_default() as u64;
            if number("dm_raft_voters") == 0 {
                // The process has just started and has not measured anything yet, so its zeros have
                // no meaning.
                continue;
            }

            let sample = MasterSample {
                at_ms,
                master: master.name,
                pid: master.pid,
                disk: master.disk,
                is_leader: number("dm_raft_is_leader") == 1,
                term: number("dm_raft_term"),
                committed: number("dm_raft_committed_index"),
                applied: number("dm_raft_applied_index"),
                n_differing: number("dm_raft_states_differing"),
            };
            samples.with(|seen| seen.masters.push(sample));
        }
    }
}
