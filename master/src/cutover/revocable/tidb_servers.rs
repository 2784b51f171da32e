//! The tidb-servers of a cutover's target, from the cutover until after its rollback.
//!
//! A rollback must end the application's sessions on every tidb-server. A server is *absent* if DM
//! cannot do that, because it does not answer or has dropped out of TiDB's own list. It may only be
//! frozen, and its sessions can write again when it returns.
//!
//! While the cutover is in force, the leader therefore keeps a list of its own, the
//! [`KnownServers`]. A rollback stores those that are absent, and every later leader watches for
//! their return, to end their sessions and report their writes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_cutover::{
    Inventory, Migration, Result,
    tidb::{self, Cluster},
    write_block::AbsentServers,
};
use dm_cutover_machine::{
    Cutover, Event, Secret,
    checklist::{Finding, Severity},
};
use dm_cutover_rules::{
    known_servers::{Absent, KnownServers},
    rollback_plan::reverse_name,
};
use dm_model::{Revision, TaskName, human};
use dm_mysql::connector::background;
use dm_state::{State, record::CutoverRecord};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::sleep;
use tracing::{debug, error, info, warn};

use crate::{
    context::Context,
    cutover::{
        outdated,
        problem::DriverProblem,
        revocable,
        run::{self, Run},
    },
    leader_state::LeaderState,
};

/// The file of a cutover to TiDB that has its [`KnownServers`].
const KNOWN: &str = "tidb-servers";
/// The file of a rollback or a discarded cutover with the absent servers, one on each line.
const ABSENT: &str = "absent-tidb-servers";
/// The pause between two probes of the tidb-servers. [`KnownServers`] recognizes a shutdown by a
/// server leaving TiDB's list soon after its last answer, so the last answer must be recent.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// The pause between two checks for returned servers. It is short, because the old sessions on such
/// a server can write until the next check.
const RETURN_INTERVAL: Duration = Duration::from_millis(500);

/// What the leader does for a record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    /// The cutover to TiDB is in force: keep its [`KnownServers`] current.
    TrackServers,
    /// The application has left TiDB: end the sessions on absent servers when these return.
    AwaitAbsent,
}

/// Stores the first known servers of a cutover to TiDB. Also stores the names of the migrated
/// tables, because a later discard may be unable to ask TiDB for them.
pub(in crate::cutover) async fn begin(
    run: &Run<'_>,
    cutover: &Cutover,
    inventory: &Inventory,
) -> Result<()> {
    run.migration.say("the list of tidb-servers");
    run.store(run::SUMMARY, &AbsentServers::summary_for_discard(inventory)).await?;

    update(run.context, run.leading, cutover, &Cluster::new(&run.migration.target)).await
}

/// The absent servers of the target of `cutover`; empty unless it is TiDB. If the probe itself
/// fails, all known servers count as absent.
pub(in crate::cutover) async fn absent(
    context: &Context,
    leading: &LeaderState,
    cutover: &Cutover,
    cluster: &Cluster,
) -> Absent {
    if !is_to_tidb(cutover) {
        return Absent::default();
    }

    let probed = probe_for_absent(context, leading, cutover, cluster).await;
    probed.unwrap_or_else(|_| {
        with_known_servers(context, leading, cutover, |known| known.all_silent())
    })
}

/// As [`absent`], for a `migration` that rolls a cutover back. Its write block then covers exactly
/// the other servers.
pub(in crate::cutover) async fn absent_from_block(
    context: &Context,
    leading: &LeaderState,
    migration: &Migration,
) -> Result<Absent> {
    // A rollback runs under the reverse task's name, with TiDB as its source. The known servers are
    // in the record of the cutover that it takes back.
    let task = TaskName::parse(reverse_name(migration.task.as_str())).ok();
    let forward = task.and_then(|task| leading.cluster.local().revocable_cutover(&task).cloned());
    let Some(forward) = forward.filter(|record| is_to_tidb(&record.cutover)) else {
        return Ok(Absent::default());
    };

    migration.say("an answer of each tidb-server");
    probe_for_absent(context, leading, &forward.cutover, &migration.sources[0].tidb).await
}

/// Fails if a server is absent that the rollback's checklist has not named.
pub(in crate::cutover) async fn require_planned(run: &Run<'_>, rollback: &Cutover) -> Result<()> {
    let absent = absent_from_block(run.context, run.leading, &run.migration).await?;
    let unplanned = &absent.names() - &stored_absent(rollback);
    if unplanned.is_empty() {
        return Ok(());
    }

    Err(DriverProblem::UnplannedAbsence { servers: human::short_list(unplanned) }.into())
}

/// The finding that names the absent servers and their risk. `None` if no server is absent.
pub(in crate::cutover) fn finding(absent: &Absent) -> Option<Finding> {
    let problem = DriverProblem::AbsentServers { servers: absent.describe()? };
    Some(Finding::new(Severity::NotChecked, &problem))
}

/// Replaces the servers whose return is awaited after the rollback.
pub(in crate::cutover) async fn store_absent(
    leading: &LeaderState,
    cutover: &Cutover,
    names: BTreeSet<String>,
) -> Result<()> {
    store(leading, cutover, ABSENT, names.into_iter().map(|name| name + "\n").collect()).await
}

/// Performs the job of each record for as long as it has one.
pub(in crate::cutover) async fn watch_all(context: &Context, leading: &LeaderState) -> ! {
    let mut watches = FuturesUnordered::new();
    let mut watched = BTreeSet::new();

    loop {
        let state = leading.cluster.local();
        for record in state.cutovers() {
            if let Some(job) = job_of(&state, record)
                && watched.insert((record.cutover.id, job))
            {
                watches.push(background::run(watch(context, leading, Arc::clone(record), job)));
            }
        }

        tokio::select! {
            biased;
            Some(ended) = watches.next() => drop(watched.remove(&ended)),
            () = sleep(RETURN_INTERVAL) => {}
        }
    }
}

/// The job that the leader has for `record` now, if any.
fn job_of(state: &State, record: &CutoverRecord) -> Option<Job> {
    let cutover = &record.cutover;
    let is_in_force = state.cutover_in_force(&cutover.task).is_some();

    if is_in_force && !cutover.is_rollback() {
        is_to_tidb(cutover).then_some(Job::TrackServers)
    } else if is_in_force || cutover.is_discarded() {
        (!stored_absent(cutover).is_empty()).then_some(Job::AwaitAbsent)
    } else {
        None
    }
}

/// Performs `job` for one record, and returns its key in [`watch_all`].
///
/// The work is dropped as soon as the record no longer has that job. It must not go on killing
/// sessions after the next cutover has moved the application to TiDB again.
async fn watch(
    context: &Context,
    leading: &LeaderState,
    record: Arc<CutoverRecord>,
    job: Job,
) -> (Revision, Job) {
    let Cutover { task, id, .. } = &record.cutover;
    let current = || {
        let state = leading.cluster.local();
        let now = state.cutover(task).filter(|now| now.cutover.id == *id)?;
        (job_of(&state, now) == Some(job)).then(|| Arc::clone(now))
    };

    let work = async {
        let migration = revocable::migration(context, &record).ok()?;
        if job == Job::TrackServers {
            // A rollback reads the table definitions, which include the AUTO_INCREMENT counters.
            // These watches keep it from waiting for a frozen tidb-server that owns the counters.
            let meta_schema = &migration.sources.first()?.config.meta_schema;
            let _watches = tidb::watch_with_counters(&migration.target, meta_schema);

            let cluster = Cluster::new(&migration.target);
            loop {
                let now = current()?;
                if let Err(error) = update(context, leading, &now.cutover, &cluster).await {
                    debug!(%task, %error, "cannot list the tidb-servers");
                }
                sleep(PROBE_INTERVAL).await;
            }
        }

        let summary = record.cutover.files.get(run::SUMMARY)?;
        let mut absent_servers = AbsentServers::new(&migration, &record.cutover, summary)?;
        while let Some(now) = current() {
            if let Err(error) =
                clean_up_returned(context, leading, &now.cutover, &mut absent_servers).await
            {
                warn!(%task, %error, "cannot end the sessions of a tidb-server yet");
            }
            sleep(RETURN_INTERVAL).await;
        }

        Some(())
    };

    let mut applied = leading.cluster.node().revision();
    let ended = async { while current().is_some() && applied.changed().await.is_ok() {} };
    tokio::select! {
        biased;
        () = ended => {}
        _ = Box::pin(work) => {}
    }

    // `work` ends at once if this master cannot read the record's configuration. `watch_all` then
    // starts the job again, and this pause keeps that from becoming a busy loop.
    sleep(PROBE_INTERVAL).await;
    (*id, job)
}

/// Ends the application's sessions on the absent servers that answer again, and records what they
/// have written. A server that needs no more watching is removed from the record.
async fn clean_up_returned(
    context: &Context,
    leading: &LeaderState,
    cutover: &Cutover,
    absent_servers: &mut AbsentServers,
) -> Result<()> {
    let task = &cutover.task;
    let absent = stored_absent(cutover);
    if may_be_outdated(context, leading, cutover) || !absent_servers.has_any_returned(&absent).await
    {
        return Ok(());
    }

    // A deposed leader or restored masters may not know that TiDB is the primary again.
    Box::pin(outdated::examine(context, leading, task.as_str(), outdated::SHORT_LIMIT)).await;
    if may_be_outdated(context, leading, cutover) || leading.read().await.is_err() {
        return Ok(());
    }

    let mut cleared = Box::pin(absent_servers.clear()).await?;
    cleared.findings.retain(|finding| !cutover.findings.contains(finding));
    for Finding { severity, code, text, .. } in &cleared.findings {
        if *severity == Severity::Warning {
            info!(%task, code, finding = text, "a tidb-server has returned after the rollback");
        } else {
            error!(%task, code, finding = text, "a tidb-server has returned after the rollback");
        }
    }

    if !cleared.findings.is_empty() {
        run::propose(leading, cutover, Event::Found(cleared.findings)).await?;
    }
    store_absent(leading, cutover, &absent - &cleared.settled).await
}

/// Probes the tidb-servers, and stores the known ones in the record if they have changed.
async fn update(
    context: &Context,
    leading: &LeaderState,
    cutover: &Cutover,
    cluster: &Cluster,
) -> Result<()> {
    probe_for_absent(context, leading, cutover, cluster).await?;

    // If the servers contradict the record, it must not be changed: the leader remembers such a
    // conflict only as long as the record stays the same.
    if may_be_outdated(context, leading, cutover) {
        return Ok(());
    }

    let encoded = with_known_servers(context, leading, cutover, |known| known.encode());
    store(leading, cutover, KNOWN, encoded).await
}

/// Probes the tidb-servers, updates the known ones in the leader's memory, and returns the absent
/// ones. A server that has left TiDB's list but still accepts clients has not shut down.
async fn probe_for_absent(
    context: &Context,
    leading: &LeaderState,
    cutover: &Cutover,
    cluster: &Cluster,
) -> Result<Absent> {
    let mut probe = cluster.probe_servers().await?;
    for name in with_known_servers(context, leading, cutover, |known| known.leaving(&probe)) {
        if tidb::accepts_clients(&name).await {
            probe.silent.insert(name);
        }
    }

    Ok(with_known_servers(context, leading, cutover, |known| known.observe(&probe)))
}

/// Runs `change` on the list in the leader's memory, which starts as the list in the record.
fn with_known_servers<T>(
    context: &Context,
    leading: &LeaderState,
    cutover: &Cutover,
    change: impl FnOnce(&mut KnownServers) -> T,
) -> T {
    let stored =
        || cutover.files.get(KNOWN).and_then(|file| KnownServers::decode(file)).unwrap_or_default();
    context.cutovers.with_known_servers(cutover, leading.token.term, stored, change)
}

/// Whether the cutover's target is TiDB. Earlier releases stored no list of servers, so their
/// cutovers are recognized by TiDB's timestamp in the commit point.
pub(in crate::cutover) fn is_to_tidb(cutover: &Cutover) -> bool {
    cutover.files.contains_key(KNOWN)
        || cutover.commit_point.as_ref().is_some_and(|point| point.target_timestamp.is_some())
}

/// Whether the database servers contradict the record, or could not confirm it; see [`outdated`].
fn may_be_outdated(context: &Context, leading: &LeaderState, cutover: &Cutover) -> bool {
    context.cutovers.record_problem(cutover, leading.token.term).is_some()
}

fn stored_absent(cutover: &Cutover) -> BTreeSet<String> {
    cutover.files.get(ABSENT).map_or("", String::as_str).lines().map(str::to_owned).collect()
}

/// Replaces the record's file `name` with `text` in one Raft log entry, unless it has that text
/// already.
async fn store(leading: &LeaderState, cutover: &Cutover, name: &str, text: String) -> Result<()> {
    if cutover.files.get(name).map_or("", String::as_str) == text {
        return Ok(());
    }

    let file = Event::File { name: name.to_owned(), offset: 0, text: Secret(text.clone()) };
    run::propose(leading, cutover, file).await?;
    info!(task = %cutover.task, list = name, servers = text.trim(), "tidb-servers recorded");

    Ok(())
}
