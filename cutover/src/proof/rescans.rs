//! Has tables scanned again before the write block, and reports those that are left out.
//! `dm_validation::rescan_plan` has the rules.
//!
//! The binlog lacks unlogged writes and the rows of cascades, and DM cannot see other writers to
//! every target. Only a new scan compares those. A table keeps its earlier result during such a
//! scan, so one that does not finish in time merely counts as left out.

mod evidence;
mod findings;

use std::time::Duration;

use dm_cutover_machine::checklist::{Finding, Severity};
use dm_store::validation::Setting;
use dm_validation::{
    record::Rescan,
    rescan_plan::{Plan, Shard, TIME_LIMIT, Table},
};
use tokio::time::{Instant, sleep};

pub(super) use self::findings::{add_notes, announcement, findings};
use crate::{
    Failure, Inventory, Migration, Result,
    proof::{
        TaskStatus,
        goal::{Effort, Proof},
        problem::list,
        results::{self, Records},
        validator::Validator,
    },
};

const POLL: Duration = Duration::from_millis(50);
/// How long a validator may take to stop the scans that have not finished.
const STOP_LIMIT: Duration = Duration::from_secs(2);

/// What a cutover would scan now. A rollback scans nothing, because the user is in a hurry.
pub(super) async fn plan(
    proof: &mut Proof,
    migration: &Migration,
    inventory: &Inventory,
    cluster: &impl TaskStatus,
    effort: Effort,
) -> Result<Plan> {
    let mut tables = evidence::stored(proof, migration, inventory, cluster).await?;
    if migration.options.rollback.is_some() {
        return Ok(Plan { rescanned: Vec::new(), left_out: tables });
    }

    let plan = Plan::new(tables.clone());
    if plan.left_out.is_empty() {
        return Ok(plan);
    }

    evidence::add_update_times(&mut tables, proof, migration, cluster, effort).await?;
    Ok(Plan::new(tables))
}

/// Runs the scans, and returns the warning about the tables that are left out. The validators must
/// have caught up since the command began. They store the differences, which the caller must check.
///
/// # Errors
/// A table that is left out blocks the cutover, or a server fails.
pub(super) async fn run(
    proof: &mut Proof,
    migration: &Migration,
    inventory: &Inventory,
    cluster: &impl TaskStatus,
) -> Result<Option<Finding>> {
    // Requests of an interrupted cutover must not run in the outage.
    if migration.options.rollback.is_some() {
        return request(&mut proof.validators, &[]).await.map(|()| None);
    }

    for validator in &mut proof.validators {
        validator.refresh(migration).await?;
    }
    let Plan { rescanned, mut left_out } =
        plan(proof, migration, inventory, cluster, Effort::Compare).await?;
    require_accepted(migration, &left_out)?;

    let mut unfinished = scan(&mut proof.validators, migration, rescanned).await?;
    evidence::add_update_times(&mut unfinished, proof, migration, cluster, Effort::Compare).await?;
    require_accepted(migration, &unfinished)?;
    left_out.append(&mut unfinished);

    Ok(findings::left_out(migration, &left_out, Severity::Warning))
}

fn require_accepted(migration: &Migration, left_out: &[Table]) -> Result<()> {
    let mut findings = findings::objections(migration, left_out);
    findings.retain(|finding| !finding.is_among(&migration.options.accepted));
    Failure::unless_empty(findings)
}

/// Returns the tables whose scans have not finished in time.
async fn scan(
    validators: &mut [Validator],
    migration: &Migration,
    mut tables: Vec<Table>,
) -> Result<Vec<Table>> {
    request(validators, &tables).await?;

    let deadline = Instant::now() + TIME_LIMIT;
    while let Some(names) = list(tables.iter().map(|table| &table.name))
        && Instant::now() < deadline
    {
        migration.say(format!("the comparison of {names} before the write block"));
        sleep(POLL).await;

        let records = results::records(validators).await?;
        tables.retain(|table| table.shards.iter().any(|shard| is_due(shard, &records)));
    }

    request(validators, &[]).await?;

    // A scan that is still running would hold metadata locks, and delay the outage.
    let deadline = Instant::now() + STOP_LIMIT;
    for validator in validators {
        while validator.store.status().await?.n_rescans > 0 && Instant::now() < deadline {
            sleep(POLL).await;
        }
    }

    Ok(tables)
}

fn is_due(shard: &Shard, records: &Records) -> bool {
    let current = records.get(&(shard.source_idx, shard.record.source.clone()));
    current.is_some_and(|current| Rescan::of(&shard.record).is_due(current))
}

/// Replaces all requests, including those of an interrupted cutover.
async fn request(validators: &mut [Validator], tables: &[Table]) -> Result<()> {
    for (source_idx, validator) in validators.iter_mut().enumerate() {
        let shards = tables.iter().flat_map(|table| &table.shards);
        let own = shards.filter(|shard| shard.source_idx == source_idx);
        let wanted: Vec<Rescan> = own.map(|shard| Rescan::of(&shard.record)).collect();
        if validator.store.requests().await?.rescans != wanted {
            validator.store.set(Setting::Rescans(wanted)).await?;
        }
    }

    Ok(())
}
