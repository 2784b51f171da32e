//! Keeps the binlog retention forecast in a subtask's status up to date, whether the subtask runs
//! or is paused.
//!
//! It never affects replication. While the source does not answer, the forecast counts down from
//! the last answer.
//!
//! The *forecast* says how long the source will keep the oldest binlog file that the subtask needs.
//! It is derived from listings: the source's binlog files with its expiry settings.

use std::{sync::Arc, time::Duration};

use dm_config::{SubtaskConfig, db::DbConfig};
use dm_feed::direct;
use dm_insight::retention::{Activity, Forecast, Listing, Risk, Settings, Tracker};
use dm_model::{BinlogPosition, GtidSet, Location, Stage};
use dm_mysql::{
    Connector, Error, Purpose, ServerFacts, connector::background, schema, source::retention,
};
use dm_runtime::shared::Answers;
use dm_subtask::{
    assignment::{Assignment, PasswordKey},
    config::ResolvedSubtask,
    source_connection::{self, Lease, SourceConnection},
    start_queue::StartQueue,
    status::{DetachedState, StatusCell, StatusView},
};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use tracing::{debug, warn};

const TICK: Duration = Duration::from_secs(1);
const MIN_PERIOD: Duration = Duration::from_secs(5);
/// `SHOW BINARY LOGS` opens every file, so a source with many files is asked less often.
const PERIOD_PER_FILE: Duration = Duration::from_millis(250);
const MAX_PERIOD: Duration = Duration::from_secs(60);
const ANSWER_LIMIT: Duration = Duration::from_secs(20);
/// How old another subtask's listing may be. It is below [`MIN_PERIOD`], so that no listing is used
/// twice.
const MAX_AGE: Duration = Duration::from_secs(4);

/// The listings that subtasks share, by the source's configuration and by whether they resume by
/// GTID.
static LISTINGS: Answers<(DbConfig, bool), Listed> = Answers::new();

/// Runs until it is dropped, and starts over when the source's configuration changes.
pub async fn follow(
    mut desired: watch::Receiver<Assignment>,
    key: PasswordKey,
    cell: StatusCell,
    starts: StartQueue,
) -> ! {
    loop {
        sleep(TICK).await;
        starts.yield_to_starts().await;

        let assignment = desired.borrow().clone();
        let key = key.clone();

        let source_yaml = assignment.source_yaml.clone();
        let resolved = spawn_blocking(move || {
            ResolvedSubtask::of(&assignment, &key).ok().map(|subtask| subtask.config)
        })
        .await;
        let watched = async {
            match resolved.ok().flatten().filter(|config| config.mode.has_sync()) {
                Some(config) => {
                    let connection = SourceConnection::of(&config.from);
                    Watcher { config, connection, known: None, round: None }.run(&cell).await
                }
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            never = watched => match never {},
            _ = desired.wait_for(|it| it.source_yaml != source_yaml) => {}
        }
    }
}

struct Watcher {
    config: SubtaskConfig,
    connection: Arc<SourceConnection>,
    known: Option<Binlogs>,
    /// The position of the full copy's current round, and when it was first seen.
    round: Option<(BinlogPosition, Instant)>,
}

/// What the source has answered.
struct Binlogs {
    tracker: Tracker,
    /// The time of the last answer, by our clock and by the source's.
    listed_at: (Instant, u64),
    /// Read only if the subtask resumes by GTID.
    purged: Option<GtidSet>,
}

/// One answer of the source.
struct Listed {
    facts: ServerFacts,
    listing: Listing,
    answered_at: Instant,
    purged: Option<GtidSet>,
}

impl Watcher {
    async fn run(mut self, cell: &StatusCell) -> ! {
        let mut due = Instant::now();
        let mut is_denied = false;
        loop {
            let view = cell.read();

            // Repeated failures of the handshake may block this host.
            let may_ask = Instant::now() >= due && (!is_denied || view.stage == Stage::Running);
            if let Some(needed) = needed_of_source(cell, &view)
                && may_ask
                && relayed(cell, &view).is_none()
            {
                let answer =
                    timeout(ANSWER_LIMIT, background::run(self.poll(&needed, view.stage))).await;
                let answer =
                    answer.unwrap_or(Err(Error::Timeout { seconds: ANSWER_LIMIT.as_secs() }));
                is_denied = answer.as_ref().is_err_and(source_connection::is_rejection);

                let answer =
                    answer.inspect_err(|error| debug!(%error, "cannot read the binlog retention"));
                due = Instant::now() + answer.unwrap_or(MIN_PERIOD);
            }

            self.show(cell);

            // The forecast of a subtask that has caught up changes only with the source's files.
            let is_steady = self.known.is_some()
                && view.stage == Stage::Running
                && view.replication().is_some_and(|sync| sync.is_synced);
            sleep(if is_steady { MIN_PERIOD } else { TICK }).await;
        }
    }

    /// Returns the time until the next poll.
    async fn poll(&mut self, needed: &Location, stage: Stage) -> dm_mysql::Result<Duration> {
        let source = Connector::new(&self.config.from, Purpose::Check);
        let by_gtid = self.config.enable_gtid;
        let max_age = if self.known.is_some() { MAX_AGE } else { Duration::ZERO };
        let key = (self.config.from.clone(), by_gtid);
        let listed =
            LISTINGS.get(key, max_age, Box::pin(list(&self.connection, stage, by_gtid))).await?;
        let facts = &listed.facts;

        let listing = listed.listing.clone();
        let n_files = u32::try_from(listing.files.len()).unwrap_or(u32::MAX);
        let period = (PERIOD_PER_FILE * n_files).clamp(MIN_PERIOD, MAX_PERIOD);
        let listed_at = (listed.answered_at, listing.at);
        let tracker = match self.known.take() {
            Some(Binlogs { mut tracker, .. }) => {
                tracker.observe(listing);
                tracker
            }
            None => Tracker::new(listing),
        };

        let known =
            self.known.insert(Binlogs { tracker, listed_at, purged: listed.purged.clone() });

        // Read the creation times that the forecast still lacks, from the files' first events.
        for file in known.tracker.undated(known.resume_position(needed)) {
            // A binlog stream needs a connection of its own.
            source_connection::spread_login(stage).await;
            if let Some(at) = direct::created_at(&source, facts, &file).await? {
                known.tracker.set_created(file, at);
            }
        }

        Ok(period)
    }

    /// The previous forecast stays until the age of a new file is known.
    fn show(&mut self, cell: &StatusCell) {
        let view = cell.read();
        let activity = self.activity(&view);
        let Some(forecast) =
            relayed(cell, &view).or_else(|| self.known.as_ref()?.forecast(cell, &view, activity))
        else {
            return cell.update(|view| {
                drop(
                    view.source
                        .binlog_retention
                        .take_if(|retention| retention.risk == Risk::Relayed),
                )
            });
        };

        if forecast.risk.needs_action()
            && view.source.binlog_retention.is_none_or(|shown| shown.risk != forecast.risk)
        {
            warn!(
                detail = forecast.summary,
                advice = forecast.advice,
                "the binlog retention is too short"
            );
        }

        cell.update(|view| view.source.binlog_retention = Some(forecast));
    }

    /// What the subtask is doing, for the forecast. A table that is suspended or waits for the
    /// shard-DDL lock counts as a pause, because it keeps needing its old position.
    fn activity(&mut self, view: &StatusView) -> Activity {
        let previous = self.round.take();
        let waits = [DetachedState::Suspended, DetachedState::WaitingForLock];
        if view.stage != Stage::Running
            || waits.into_iter().any(|state| view.detached(state).next().is_some())
        {
            return Activity::Paused;
        }

        let Some(load) = view.load() else { return Activity::Replicating };
        if !view.is_in_round() {
            return Activity::Replicating;
        }

        let position = &load.location.position;
        let remaining = load.eta_seconds.map(Duration::from_secs);
        if self.config.mode.reads_dump() {
            return Activity::Copying { remaining };
        }

        let since = previous
            .filter(|(seen, _)| seen == position)
            .map_or_else(Instant::now, |(_, since)| since);
        self.round = Some((position.clone(), since));

        Activity::in_round(remaining, since.elapsed(), self.config.dump.max_view_age)
    }
}

impl Binlogs {
    /// With GTIDs, a purged file is no loss if the subtask has all its transactions.
    fn resume_position<'a>(&'a self, needed: &'a Location) -> &'a BinlogPosition {
        let has_all = needed
            .gtid
            .as_ref()
            .zip(self.purged.as_ref())
            .is_some_and(|(read, purged)| read.contains_set(purged));
        if !has_all {
            return &needed.position;
        }

        self.tracker.oldest_if_purged(&needed.position).unwrap_or(&needed.position)
    }

    fn forecast(
        &self,
        cell: &StatusCell,
        view: &StatusView,
        activity: Activity,
    ) -> Option<Forecast> {
        let now = self.listed_at.1.saturating_add(self.listed_at.0.elapsed().as_secs());
        self.tracker.forecast(self.resume_position(&needed_of_source(cell, view)?), activity, now)
    }
}

async fn list(source: &SourceConnection, stage: Stage, by_gtid: bool) -> dm_mysql::Result<Listed> {
    let mut lease = source.lease(stage).await?;
    let listed = read_listing(&mut lease, by_gtid).await;
    lease.end(listed)
}

async fn read_listing(lease: &mut Lease<'_>, by_gtid: bool) -> dm_mysql::Result<Listed> {
    let facts = lease.facts.clone();
    let conn = &mut lease.conn;

    let settings = Settings::parse(facts.flavor, &retention::settings(conn).await?);
    let at = retention::now(conn).await?;
    let files = schema::binary_logs(conn).await?;
    let purged = match files.first() {
        Some(oldest) if by_gtid && facts.has_gtid() => {
            retention::purged_gtids(conn, facts.flavor, &oldest.name).await?
        }
        Some(_) | None => None,
    };

    let files =
        files.into_iter().map(|file| BinlogPosition::new(file.name, file.n_bytes)).collect();
    let listing = Listing { server: facts.server_uuid.clone(), at, settings, files };

    Ok(Listed { facts, listing, answered_at: Instant::now(), purged })
}

/// The forecast if a running relay log has the oldest needed file, so that the source's retention
/// does not matter.
fn relayed(cell: &StatusCell, view: &StatusView) -> Option<Forecast> {
    let needed = &view.oldest_needed_binlog()?.position;
    (cell.relay().is_writing() && cell.relay().end_after(&needed.file).is_some())
        .then(|| Forecast::relayed(&needed.file))
}

/// While the relay log is paused or fails, the source must keep only what follows it.
fn needed_of_source(cell: &StatusCell, view: &StatusView) -> Option<Location> {
    let needed = view.oldest_needed_binlog()?;
    Some(cell.relay().end_after(&needed.position.file).unwrap_or_else(|| needed.clone()))
}
