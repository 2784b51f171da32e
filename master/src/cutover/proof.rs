//! Establishes that the target's rows equal the sources', before `dmctl cutover` lets the application move.
//!
//! Each source has a *validator* in its worker, which compares rows and stores its results in the target. In mode
//! `full` it scans all tables (a *round*) and also compares every changed row. The cutover lifts its *budget* (load
//! limit), and waits until it has reached the binlog end that `Watch` last saw. `may_compare` is false in a dry run
//! without `--recompare`, which only reads stored results.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use dm_model::{Location, error::Chain, shell_word};
use dm_proto::pb::{self, TableResult};
use dm_runtime::clock;
use dm_store::validation::{Selection, Setting, ValidationStore};
use dm_validation::record::{ChangeCounts, DifferenceState, Mode, Status, TableState};
use jiff::SignedDuration;
use tokio::time::{Instant, sleep};

use super::{
    POLL,
    inventory::Inventory,
    job::{CutoverJob, JobSource, LeaderApi, PROGRESS_INTERVAL},
    lag,
    obstacle::{Failure, Obstacle},
    watch::{Watch, open_transaction},
};

/// How long validators stay without a budget after the cutover has ended, and how often that is renewed.
const URGENT_FOR: Duration = Duration::from_secs(10);
const RENEWAL: Duration = Duration::from_secs(2);

/// In the order of the job's sources.
pub(super) struct Proof(Vec<Validator>);

struct Validator {
    /// Results of earlier rounds do not count.
    min_round: u64,
    /// The subtask is paused or finished, so no worker validates it.
    is_idle: bool,
    /// An earlier cutover has completed.
    is_cut_over: bool,
}

/// Keeps the validators in mode `full` without a budget, until the future is dropped.
pub(super) async fn keep_urgent(job: &CutoverJob) -> Infallible {
    loop {
        for source in if job.may_compare() { job.sources.as_slice() } else { &[] } {
            let renewal =
                async { ValidationStore::connect(&source.config).await?.set(Setting::UrgentFor(URGENT_FOR)).await };
            if let Err(error) = renewal.await {
                tracing::warn!(error = %Chain(&error), "cannot lift the validation budget");
            }
        }
        sleep(RENEWAL).await;
    }
}

impl Proof {
    pub(super) async fn begin(job: &CutoverJob, leader: &impl LeaderApi) -> Result<Self, Failure> {
        let status = leader.status(&job.request.task).await;
        let mut validators = Vec::new();
        for source in &job.sources {
            let mut store = ValidationStore::connect(&source.config).await?;
            let settings = store.settings().await?;
            let min_round = if job.request.recompare { store.request_round().await? } else { settings.min_round };
            validators.push(Validator {
                min_round,
                is_idle: lag::is_idle(source, &status),
                is_cut_over: settings.is_cut_over,
            });
        }
        Ok(Self(validators))
    }

    pub(super) fn is_cut_over(&self) -> bool {
        self.0.iter().any(|validator| validator.is_cut_over)
    }

    pub(super) fn has_idle_subtask(&self) -> bool {
        self.0.iter().any(|validator| validator.is_idle)
    }

    /// Waits until every table has a result that holds at the ends of `watch`.
    pub(super) async fn wait(&self, job: &CutoverJob, watch: &Watch<'_>) -> Result<(), Failure> {
        let ends: Vec<_> = watch.ends().collect();
        for ((validator, (source, end)), server) in self.0.iter().zip(ends).zip(watch.servers()) {
            validator.wait(job, source, server, end).await?;
        }
        Ok(())
    }
}

impl Validator {
    /// The timeout begins anew whenever a scan advances.
    async fn wait(&self, job: &CutoverJob, source: &JobSource, server: &str, end: &Location) -> Result<(), Failure> {
        let mut store = ValidationStore::connect(&source.config).await?;
        let (mut advanced_at, mut said_at, mut n_rows) = (Instant::now(), Instant::now(), 0);
        let patience = if job.may_compare() { job.timeout().max(URGENT_FOR) } else { Duration::ZERO };
        loop {
            let status = store.status().await?;
            let mut n_pending = status.tables.map_or(0, |tables| tables.n_pending);
            if n_pending > 0 && !job.request.skip.is_empty() {
                let tables = store.tables().await?;
                let n_skipped =
                    tables.iter().filter(|it| it.state == TableState::Pending && job.skips(&it.target)).count();
                n_pending = n_pending.saturating_sub(n_skipped as u64);
            }
            let Some(missing) = self.missing(&status, n_pending, server, job.may_compare().then_some(end)) else {
                return Ok(());
            };
            if self.is_idle && job.may_compare() {
                return compare_idle(job, source).await;
            }
            if std::mem::replace(&mut n_rows, status.n_round_rows) != status.n_round_rows {
                advanced_at = Instant::now();
            }
            let has_timed_out = advanced_at.elapsed() >= patience;
            if has_timed_out || said_at.elapsed() >= PROGRESS_INTERVAL {
                // A changed row is not judged while a transaction has changed it again.
                let waits_for_rows = job.may_compare()
                    && n_pending == 0
                    && status.error.is_none()
                    && status.pending != ChangeCounts::default();
                let open = if waits_for_rows { open_transaction(source).await? } else { None };
                let missing = status
                    .error
                    .map(|error| error.message)
                    .or(status.waiting.map(|it| format!("{missing}; validation waits for {it}")))
                    .unwrap_or(missing);
                let obstacle = open.unwrap_or(Obstacle::NotValidated { id: source.id().clone(), missing });
                if has_timed_out {
                    return Err(obstacle.into());
                }
                job.say(format!("waiting: {obstacle}"));
                said_at = Instant::now();
            }
            sleep(POLL).await;
        }
    }

    /// What the validator has yet to do, as a message; `None` if its results are complete up to `end`.
    fn missing(&self, status: &Status, n_pending: u64, server: &str, end: Option<&Location>) -> Option<String> {
        // An idle subtask is compared only on request, so a dry run accepts its last round.
        let is_last_round = self.is_idle && end.is_none() && status.mode == Mode::Once;
        if (status.mode != Mode::Full || status.is_stopped) && !is_last_round {
            return Some("validation is not running in mode `full`".to_owned());
        }
        if status.tables.is_none() || status.min_round < self.min_round {
            return Some("the comparison has not begun".to_owned());
        }
        if n_pending > 0 {
            return Some(format!(
                "{n_pending} tables are pending, {} of about {} rows are compared",
                status.n_round_rows, status.n_estimated_rows
            ));
        }
        let Some(end) = end else { return status.error.as_ref().map(|error| error.message.clone()) };
        // MariaDB's GTID position forgets the last GTID of `end` as soon as another server ID writes to its domain.
        let is_past = |it: &Location| {
            it.mariadb_gtids().is_some() && status.source_uuid == server && end.position.is_before(&it.position)
        };
        let has_reached = status.validated.as_ref().is_some_and(|it| it.has_reached(end) || is_past(it));
        (!has_reached).then(|| format!("changes up to {end} are still to be compared"))
    }
}

async fn compare_idle(job: &CutoverJob, source: &JobSource) -> Result<(), Failure> {
    job.say(format!("source {} is not replicating: comparing all its rows", source.id()));
    let compared = Box::pin(crate::jobs::compare_idle(&job.context, &source.config.id)).await?;
    compared.map_err(|error| Obstacle::NotValidated { id: source.id().clone(), missing: error.message }.into())
}

/// A warning with the age of the oldest scan on which the results rest.
pub(super) async fn age_warning(job: &CutoverJob) -> Result<Option<String>, Failure> {
    let mut times = Vec::new();
    for source in &job.sources {
        times.extend(ValidationStore::connect(&source.config).await?.status().await?.oldest_comparison);
    }
    Ok(times.into_iter().min().map(|oldest| {
        let age = SignedDuration::from_secs(clock::wall().0.saturating_sub(oldest.0).max(0) / 1000);
        format!("the oldest table scan began {age:#} ago: only --recompare finds what others have changed in the target since")
    }))
}

/// The result of each target table, which is the worst of its shards'.
pub(super) async fn tables(job: &CutoverJob, inventory: &Inventory) -> Result<Vec<pb::ComparedTable>, Failure> {
    let mut results = BTreeMap::new();
    for (source_idx, source) in job.sources.iter().enumerate() {
        let mut store = ValidationStore::connect(&source.config).await?;
        let counts = store.difference_counts().await?;
        for mut table in store.tables().await? {
            let open =
                Selection { table: Some(&table.source), states: Some(&DifferenceState::OPEN), ..Selection::default() };
            if counts.n_open > 0 && !store.differences(open, 1).await?.is_empty() {
                table.state = TableState::Different(format!(
                    "see `dmctl validation show-error {}`",
                    shell_word(&job.request.task)
                ));
            }
            let ignored = Selection {
                table: Some(&table.source),
                states: Some(&[DifferenceState::Ignored]),
                ..Selection::default()
            };
            if counts.n_ignored > 0 && !store.differences(ignored, 1).await?.is_empty() {
                table.notes.push("except for differences that were ignored".to_owned());
            }
            results.insert((source_idx, table.source.clone()), table);
        }
    }
    let messages = inventory.tables.values().map(|table| {
        let mut message = pb::ComparedTable { table: table.name.to_string(), ..pb::ComparedTable::default() };
        message.set_result(TableResult::Equal);
        for shard in &table.shards {
            let status = results.get(&(shard.source_idx, shard.name.clone()));
            message.source_tables.push(format!("{}: {}", job.sources[shard.source_idx].id(), shard.name));
            message.source_rows += status.map_or(0, |it| it.n_rows);
            message.notes.extend(status.into_iter().flat_map(|it| it.notes.clone()));
            let (result, reason) = match status.map(|it| &it.state) {
                _ if job.skips(&table.name) => (TableResult::NotCompared, "left out by --skip"),
                Some(TableState::Compared) => continue,
                Some(TableState::Different(reason)) => (TableResult::Different, reason.as_str()),
                Some(TableState::NotCompared(reason)) => (TableResult::NotCompared, reason.as_str()),
                Some(TableState::Pending) | None => (TableResult::NotCompared, "validation has no result yet"),
            };
            if message.result() != TableResult::Different {
                message.set_result(result);
                reason.clone_into(&mut message.msg);
            }
        }
        message.notes.sort();
        message.notes.dedup();
        message
    });
    Ok(messages.collect())
}
