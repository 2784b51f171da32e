//! `dmctl cutover`: proves that the target can take over from the sources, and prepares it.
//!
//! A cutover runs on the master that was asked. Everything that depends on the size of the data happens before the
//! sources become read-only. Changes are recorded in an undo log, which runs after a failure, when the client has gone,
//! and when the master shuts down. Only waits, reads and the raising of counters are interrupted.
//! See docs/operations/cutover.md.
//!
//! `Watch` detects writes to the sources between two *looks* at their binlogs. `Proof` waits for the validators, which
//! compare source and target rows. `Inventory` lists the tables, and `Objects` the views and stored programs.
//! *Counters* are AUTO_INCREMENT values and sequences, and the *reverse task* replicates from the target back to the
//! source.

mod advice;
mod counters;
mod duplicates;
mod handover;
mod inventory;
mod job;
mod lag;
mod lock;
mod objects;
mod obstacle;
mod privileges;
mod proof;
mod read_only;
mod reverse;
mod spot_checks;
mod undo;
mod watch;

use std::time::Duration;

use dm_cutover::object::Creation;
use dm_proto::pb::{CutoverReport, TableResult};
use tokio::time::{Instant, sleep};

pub(crate) use self::job::{Command, CutoverJob, LeaderApi};
pub use self::objects::{Restoration, definitions};
use self::{
    handover::Verified,
    inventory::Inventory,
    lock::Lock,
    objects::Objects,
    obstacle::{Failure, Obstacle, require_none},
    proof::Proof,
    read_only::Switch,
    undo::UndoLog,
    watch::Watch,
};

/// The pause between two requests for a status.
const POLL: Duration = Duration::from_millis(100);
/// How often a table must be seen empty on one side only. Replication lag makes a busy queue look like that at times.
const N_PROBES: usize = 8;

/// Runs all steps. The report has what was found until the first step that failed. Must not be cancelled.
pub(crate) async fn run(job: &CutoverJob, leader: &impl LeaderApi) -> CutoverReport {
    let mut report = CutoverReport { dry_run: job.request.dry_run, ..CutoverReport::default() };
    match Box::pin(Lock::take(job)).await {
        Ok(lock) => tokio::select! {
            biased;
            never = Box::pin(lock.hold(job)) => match never {},
            never = Box::pin(proof::keep_urgent(job)) => match never {},
            () = Box::pin(complete_or_undo(job, leader, &mut report)) => {}
        },
        Err(Failure(obstacles)) => report.obstacles = obstacles,
    }
    report.result = report.obstacles.is_empty();
    report.msg = match (report.result, report.dry_run) {
        (true, false) if job.request.reverse => {
            "the target is ready for the application, and the reverse task is running"
        }
        (true, false) if job.stops_task() => "the target is ready for the application, and the task is stopped",
        (true, false) => "the target is ready for the application, and the task is paused",
        (true, true) => "the task is ready for a cutover; nothing was changed",
        (false, false) => "the cutover is not complete: do not move the application",
        (false, true) => "the task is not ready for a cutover; nothing was changed",
    }
    .to_owned();
    tracing::info!(task = job.request.task, is_ready = report.result, is_dry_run = report.dry_run, "cutover ended");
    report
}

async fn complete_or_undo(job: &CutoverJob, leader: &impl LeaderApi, report: &mut CutoverReport) {
    let mut undo = UndoLog::new(job);
    if let Err(Failure(obstacles)) = steps(job, leader, &mut undo, report).await {
        report.obstacles.extend(obstacles);
        report.obstacles.extend(undo.run(leader).await.iter().map(Obstacle::to_message));
        report.created_objects.clear();
    }
}

async fn steps(
    job: &CutoverJob,
    leader: &impl LeaderApi,
    undo: &mut UndoLog<'_>,
    report: &mut CutoverReport,
) -> Result<(), Failure> {
    let (proof, planned) = job.interruptible(Box::pin(prepare(job, leader, report))).await?;
    if job.request.dry_run {
        return Ok(());
    }
    let began = Instant::now();
    let schedulers: Vec<usize> = planned.running_events.into_keys().filter(|_| job.request.set_read_only).collect();
    if job.request.set_read_only {
        read_only::switch_schedulers(job, &schedulers, Switch::Off, undo).await?;
        read_only::set_in_sources(job, undo).await?;
    }
    let verified = job.interruptible(Box::pin(verify(job, leader, &proof, report))).await?;
    Box::pin(handover::run(job, leader, verified, &schedulers, undo, report)).await?;
    if job.request.set_read_only {
        report.read_only_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    }
    Ok(())
}

/// Everything that can be checked while the application writes. A dry run does no more than this.
async fn prepare(
    job: &CutoverJob,
    leader: &impl LeaderApi,
    report: &mut CutoverReport,
) -> Result<(Proof, Objects), Failure> {
    let watch = Watch::begin(job).await?;
    report.sources = watch.positions();
    job.say("checking replication, tables and objects");
    let mut obstacles = wait_for_target(job, leader, &watch).await;
    let inventory = Inventory::read(job).await?;
    let objects = plan_objects(job, &inventory, report).await?;
    report.warnings = [inventory.warnings(), objects.warnings(job), duplicates::warnings(job).await?].concat();
    report.warnings.extend(objects.send_account_script(job).await);
    report.warnings.extend(objects.compare_existing(job).await?);
    report.warnings.extend(spot_checks::missing_unique_keys(&inventory));
    report.warnings.extend(privileges::rollback_warning(job).await?);
    obstacles.extend(privileges::obstacles(job, &inventory, &objects).await?);
    obstacles.extend(reverse::obstacle(job, &inventory, &objects).await?);
    obstacles.extend(objects.obstacles(job));
    // Otherwise the wait for the end of the writes gives a replica time to reconnect.
    if job.request.dry_run || job.request.set_read_only || !obstacles.is_empty() {
        obstacles.extend(watch::stuck_replicas(job).await?);
    }
    if job.request.dry_run {
        report.counters = counters::statements(job, &inventory).await?;
    }
    if job.may_compare() {
        require_none(&obstacles)?;
    }
    // Stored results cost nothing to read, so a plain dry run goes on and lists everything that is missing.
    report.obstacles.extend(obstacles.iter().map(Obstacle::to_message));
    let proof = Proof::begin(job, leader).await?;
    // An idle subtask can be compared only after the writes have ended.
    if job.request.dry_run || !proof.has_idle_subtask() {
        job.say("checking the results of validation");
        proof.wait(job, &watch).await?;
        report.tables = proof::tables(job, &inventory).await?;
        require_none(&of_tables(job, &proof, report))?;
    }
    if !job.request.recompare && obstacles.is_empty() {
        report.warnings.extend(proof::age_warning(job).await?);
        Box::pin(require_none_emptied(job, leader, &inventory)).await?;
    }
    if job.request.set_read_only && !job.request.dry_run {
        // Changes have piled up during the scans.
        require_none(&wait_for_target(job, leader, &Watch::begin(job).await?).await)?;
    }
    Ok((proof, objects))
}

/// Fails if a table that counts as equal stays empty on one side while replication catches up.
async fn require_none_emptied(job: &CutoverJob, leader: &impl LeaderApi, inventory: &Inventory) -> Result<(), Failure> {
    let results = proof::tables(job, inventory).await?;
    let mut suspects: Vec<_> = inventory.tables.values().zip(&results).collect();
    for _ in 0..N_PROBES {
        suspects = spot_checks::one_sided(job, suspects).await?;
        if suspects.is_empty() {
            return Ok(());
        }
        require_none(&wait_for_target(job, leader, &Watch::begin(job).await?).await)?;
    }
    let names: Vec<String> = suspects.iter().map(|(table, _)| table.name.to_string()).collect();
    Err(Obstacle::Emptied { tables: names.join(", ") }.into())
}

/// Proves that the writes have ended and that the target has them all, and raises the counters.
async fn verify<'a>(
    job: &'a CutoverJob,
    leader: &impl LeaderApi,
    proof: &Proof,
    report: &mut CutoverReport,
) -> Result<Verified<'a>, Failure> {
    let mut watch = Watch::begin(job).await?;
    wait_for_quiet(job, &mut watch).await?;
    job.say("waiting until the last changes are applied and validated");
    require_none(&wait_for_target(job, leader, &watch).await)?;
    let inventory = Inventory::read(job).await?;
    // Objects are worth downtime only if the cutover changes them.
    let objects = if job.stops_task() { plan_objects(job, &inventory, report).await? } else { Objects::default() };
    require_none(&objects.obstacles(job))?;
    require_none(reverse::obstacle(job, &inventory, &objects).await?.as_slice())?;
    proof.wait(job, &watch).await?;
    report.tables = proof::tables(job, &inventory).await?;
    require_none(&of_tables(job, proof, report))?;
    report.counters = counters::raise(job, &inventory).await?;
    require_none(&watch.look().await?)?;
    require_none(&wait_for_target(job, leader, &watch).await)?;
    report.sources = watch.positions();
    report.warnings.extend(watch.warnings());
    Ok(Verified { inventory, objects, watch })
}

async fn plan_objects(job: &CutoverJob, inventory: &Inventory, report: &mut CutoverReport) -> Result<Objects, Failure> {
    let objects = Objects::read(job, inventory).await?;
    objects.send_scripts(job).await;
    report.missing_objects = objects.missing.iter().map(Creation::title).collect();
    report.missing_objects.extend_from_slice(&inventory.unscripted_objects);
    Ok(objects)
}

/// Waits until nobody writes to the task's tables. The first quiet time ends as soon as all sources are read-only.
async fn wait_for_quiet(job: &CutoverJob, watch: &mut Watch<'_>) -> Result<(), Failure> {
    job.say("checking that nobody writes to the source");
    let (begun, mut is_first) = (Instant::now(), true);
    loop {
        let quiet_at = Instant::now() + job.quiet_time();
        while Instant::now() < quiet_at && !(is_first && job.are_sources_read_only().await?) {
            sleep(POLL).await;
        }
        let obstacles = watch.look().await?;
        match obstacles.first() {
            Some(first) if begun.elapsed() < job.timeout() => job.say(format!("waiting: {first}")),
            Some(_) | None => return require_none(&obstacles),
        }
        is_first = false;
    }
}

/// Waits until the target has everything that the sources had at the last look.
async fn wait_for_target(job: &CutoverJob, leader: &impl LeaderApi, watch: &Watch<'_>) -> Vec<Obstacle> {
    let begun = Instant::now();
    let mut said_at = begun;
    loop {
        let status = leader.status(&job.request.task).await;
        let obstacles: Vec<Obstacle> = watch.ends().filter_map(|(source, end)| lag::of(source, end, &status)).collect();
        let Some(first) = obstacles.first() else { return obstacles };
        if begun.elapsed() >= job.timeout() || obstacles.iter().any(|it| matches!(it, Obstacle::Paused { .. })) {
            return obstacles;
        }
        if said_at.elapsed() >= job::PROGRESS_INTERVAL {
            job.say(format!("waiting: {first}"));
            said_at = Instant::now();
        }
        sleep(POLL).await;
    }
}

fn of_tables(job: &CutoverJob, proof: &Proof, report: &CutoverReport) -> Vec<Obstacle> {
    let count = |result| report.tables.iter().filter(|table| table.result() == result).count();
    let (n_different, n_not_compared) = (count(TableResult::Different), count(TableResult::NotCompared));
    let obstacles = [
        report.tables.is_empty().then_some(Obstacle::NoTables),
        (n_different > 0).then_some(Obstacle::Different { n_tables: n_different, is_cut_over: proof.is_cut_over() }),
        (n_not_compared > 0 && !job.request.accept_incomplete)
            .then_some(Obstacle::Incomplete { n_tables: n_not_compared }),
    ];
    obstacles.into_iter().flatten().collect()
}
