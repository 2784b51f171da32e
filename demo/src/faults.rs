//! The faults in the demo, and how long each interrupted writes or replication.
//!
//! Every fault concerns one process and is undone at the end: the process is started again. The interruption is
//! measured from outside. It fails when the cluster does not recover in time.

use std::{
    cell::RefCell,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use dm_tests::wait;

use dm_tests::probe::Prober;

use super::{
    appliers,
    environment::Environment,
    shop::{self},
};

/// How long recovery may take.
const RECOVERY_LIMIT: Duration = Duration::from_secs(30);
/// The fault is over after this many acknowledged writes. It is more than can be in flight.
const N_CALM_ACKS: usize = 60;

/// One fault.
#[derive(Debug, Clone)]
pub struct Fault {
    pub what: String,
    pub gap: Duration,
    /// What the gap is, and further measurements.
    pub note: String,
}

/// All faults of a run in order.
#[derive(Debug, Clone, Default)]
pub struct Faults {
    pub list: Vec<Fault>,
    /// Subtasks that got another epoch while the leadership moved; `None` where that could not be seen.
    pub n_restarts: Option<u64>,
}

impl Faults {
    pub fn last_line(&self) -> String {
        self.list
            .last()
            .map(|fault| format!("{}: gap {} ms ({})", fault.what, ms(fault.gap), fault.note))
            .unwrap_or_default()
    }

    /// Moves the leadership to another master, as an operator does.
    ///
    /// # Errors
    /// dmctl is refused, or writes do not go on.
    pub async fn transfer_leader(&mut self, env: &mut Environment, prober: &Prober) -> Result<()> {
        let epochs = appliers::epochs(env).await?;
        let leader = env.cluster()?.wait_leader(RECOVERY_LIMIT).await?;
        let others: Vec<String> = env.cluster()?.master_names().into_iter().filter(|name| *name != leader).collect();
        let dmctl = env.dmctl()?;
        // If a master is slightly behind, it is refused as the next leader. Then the other one is tried, as an operator
        // would do.
        let tries = RefCell::new(others.iter().cycle());
        let begun = Instant::now();
        let (next, answer) = wait::until("the leadership to move", RECOVERY_LIMIT, || async {
            let Some(next) = tries.borrow_mut().next() else { bail!("there is only one master") };
            let answer = dmctl.ok(&["transfer-leader", next]).await.context("transfer the leadership")?;
            Ok(Some((next, answer)))
        })
        .await?;
        prober.wait_acks(N_CALM_ACKS, RECOVERY_LIMIT).await?;
        let own = answer["writeGapMs"].as_f64().unwrap_or_default();
        self.list.push(Fault {
            what: format!("leadership moved {leader} → {next} during the snapshot"),
            gap: prober.longest_gap(begun),
            note: format!("no write acknowledged; the leader's own measure {own:.1} ms"),
        });
        self.count_restarts(env, &epochs).await
    }

    /// SIGKILL of the leader; it is started again when another leads.
    ///
    /// # Errors
    /// Nobody leads in time.
    pub async fn kill_leader(&mut self, env: &mut Environment, prober: &Prober) -> Result<()> {
        let epochs = appliers::epochs(env).await?;
        let leader = env.cluster()?.wait_leader(RECOVERY_LIMIT).await?;
        prober.wait_acks(N_CALM_ACKS, RECOVERY_LIMIT).await?;
        let begun = Instant::now();
        env.cluster()?.process(&leader)?.kill()?;
        let dmctl = env.dmctl()?;
        let next = wait::until("another leader", RECOVERY_LIMIT, || async {
            let answer = dmctl.json(&["list-member", "--leader"]).await?;
            let name = answer["members"][0]["leader"]["name"].as_str().unwrap_or_default();
            Ok(Some(name.to_owned()).filter(|name| !name.is_empty() && *name != leader))
        })
        .await?;
        prober.wait_acks(N_CALM_ACKS, RECOVERY_LIMIT).await?;
        let gap = prober.longest_gap(begun);
        env.cluster()?.start_master(&leader)?;
        let what = format!("leader {leader} killed, {next} leads");
        self.list.push(Fault { what, gap, note: "no write acknowledged; the killed master is back".to_owned() });
        self.count_restarts(env, &epochs).await
    }

    /// SIGKILL of the worker that carries a source; it is started again when another carries on.
    ///
    /// # Errors
    /// Nobody carries on in time.
    pub async fn kill_worker(&mut self, env: &mut Environment, source: &str) -> Result<()> {
        let worker = env.worker_of(source).await?;
        let mut conn = shop::connect(env.target().root_opts()).await?;
        let before = appliers::read(&mut conn, source).await?.context("find progress rows")?;
        let begun = Instant::now();
        env.cluster()?.process(&worker)?.kill()?;
        let mut taken_over = None;
        let gap = loop {
            let appliers = appliers::read(&mut conn, source).await?.context("find progress rows")?;
            if appliers.epoch > before.epoch {
                let (at, n_transactions) = *taken_over.get_or_insert((begun.elapsed(), appliers.n_transactions));
                if appliers.n_transactions > n_transactions {
                    break (begun.elapsed(), at);
                }
            }
            if begun.elapsed() > RECOVERY_LIMIT {
                bail!(
                    "nobody applies changes of {source} {RECOVERY_LIMIT:?} after {worker} was killed; appliers: {appliers:?}"
                );
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        conn.disconnect().await?;
        let next = env.worker_of(source).await.unwrap_or_else(|_| "another".to_owned());
        env.cluster()?.start_worker(&worker)?;
        self.list.push(Fault {
            what: format!("{worker}, which carried {source}, killed; {next} carries on"),
            gap: gap.0,
            note: format!("until the first transaction of the new owner; target taken over after {} ms", ms(gap.1)),
        });
        Ok(())
    }

    async fn count_restarts(&mut self, env: &Environment, before: &[Option<u64>]) -> Result<()> {
        let after = appliers::epochs(env).await?;
        let seen: Vec<_> =
            before.iter().zip(&after).filter_map(|(before, after)| Some(((*before)?, (*after)?))).collect();
        if !seen.is_empty() {
            let n = seen.iter().filter(|(before, after)| before != after).count() as u64;
            self.n_restarts = Some(self.n_restarts.unwrap_or(0) + n);
        }
        Ok(())
    }
}

/// Milliseconds with one digit.
pub(crate) fn ms(duration: Duration) -> String {
    format!("{:.1}", duration.as_secs_f64() * 1000.0)
}
