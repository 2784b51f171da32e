//! The validator's main loop: it polls the settings, starts jobs, and saves what they find.
//!
//! A session begins with the stored state and ends at the first failure of a server, so recovery from an error is the
//! same as a takeover.

mod events;
mod jobs;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use dm_model::{Location, TableName};
use dm_mysql::validation::{Selection, ValidationStore, configured_mode};
use dm_runtime::clock;
use dm_validation::{
    ledger::{Ledger, MAX_DIFFERENCES},
    record::{Budget, DifferenceState, Mode, Settings, Status, StoredDifference, TableState},
};
use tokio::time::{Instant, sleep_until};
use tracing::info;

use self::jobs::{JobKind, Jobs};
use crate::{
    catalog::Catalog,
    compare::MAX_KEYS,
    context::Context,
    error::Result,
    follower,
    handle::Inbox,
    scan,
    servers::Servers,
    subtask::{OWN, Replication, Subtask},
};

/// How often settings are read and results saved, normally and while somebody waits for them.
const STEP: Duration = Duration::from_millis(500);
const URGENT_STEP: Duration = Duration::from_millis(100);
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);

pub(crate) struct Session<'a> {
    subtask: Arc<Subtask>,
    context: Arc<Context>,
    inbox: &'a mut Inbox,
    store: ValidationStore,
    is_claimed: bool,
    status: Status,
    saved: Status,
    is_urgent: bool,
    ledger: Ledger,
    /// Whether the catalog is current.
    is_listed: bool,
    jobs: Jobs,
    /// The tables to scan next.
    queue: VecDeque<TableName>,
    /// Tables whose scan has failed, with the time of the next attempt and the reason.
    deferred: BTreeMap<TableName, (Instant, String)>,
    /// Where the binlog ended when the round began, if that was in this session.
    round_start: Option<Location>,
    round_ended_at: Instant,
    /// When open differences were last compared again, and the last ID among them.
    rechecked: (Instant, u64),
}

impl<'a> Session<'a> {
    pub(crate) async fn open(subtask: Arc<Subtask>, inbox: &'a mut Inbox) -> Result<Self> {
        let mut store = Box::pin(ValidationStore::connect(&subtask.config)).await?;
        let status = store.status().await?;
        let mut ledger = Ledger::new(store.tables().await?);
        inbox.waiting.keys().for_each(|table| ledger.reset(table));
        let context = Arc::new(Context::new(Arc::clone(&subtask), inbox.progress.clone()));
        Ok(Self {
            subtask,
            jobs: Jobs::new(Arc::clone(&context)),
            context,
            inbox,
            store,
            is_claimed: false,
            saved: status.clone(),
            status,
            is_urgent: false,
            ledger,
            is_listed: false,
            queue: VecDeque::new(),
            deferred: BTreeMap::new(),
            round_start: None,
            round_ended_at: Instant::now(),
            rechecked: (Instant::now(), 0),
        })
    }

    /// Returns without an error only if the subtask does not replicate, when its round is complete.
    pub(crate) async fn run(mut self) -> Result<()> {
        let Err(error) = Box::pin(self.turn_until_end()).await else { return Ok(()) };
        let failed = Status { error: Some(error.to_report()), ..self.saved.clone() };
        // The target may be the cause. Then only the worker's own status has the error.
        let _ = self.store.save_status(self.subtask.epoch, &failed).await;
        Err(error)
    }

    async fn turn_until_end(&mut self) -> Result<()> {
        loop {
            self.step().await?;
            let is_replicating = self.subtask.is_replicating();
            if !is_replicating && !(self.runs_rounds() && self.ledger.due(Some(self.status.round)).next().is_some()) {
                return Ok(());
            }
            let next_step = Instant::now() + if self.is_urgent || !is_replicating { URGENT_STEP } else { STEP };
            loop {
                tokio::select! {
                    biased;
                    () = sleep_until(next_step) => break,
                    Some(request) = self.inbox.requests.recv() => self.on_request(request),
                    Some((id, event)) = self.jobs.next_event() => self.on_event(id, event).await?,
                }
            }
        }
    }

    async fn step(&mut self) -> Result<()> {
        let settings = self.store.settings().await?;
        self.apply(&settings);
        self.note_detachments();
        if self.status.mode != Mode::None || self.status.tables.is_some() {
            self.status.differences = self.store.difference_counts().await?;
        }
        if self.has_work() {
            self.claim().await?;
            self.start_follower().await?;
            self.turn_round().await?;
            self.list().await?;
            self.fill_queue();
            self.start_scans().await?;
            self.start_recheck().await?;
        }
        self.context.close_idle_connections();
        self.save().await
    }

    fn apply(&mut self, settings: &Settings) {
        let config = &self.subtask.config;
        self.is_urgent = settings.is_urgent || self.subtask.replication == Replication::Idle;
        let (mut mode, budget) = if self.is_urgent {
            (Mode::Full, Budget::UNLIMITED)
        } else {
            let budget = settings.budget.or(Budget::from_percent(config.validate.budget_percent));
            (settings.mode.unwrap_or(configured_mode(config)), budget.unwrap_or_default())
        };
        if mode.follows_changes() && !self.subtask.is_replicating() {
            mode = Mode::Once;
        }
        if mode.follows_changes() && !self.status.mode.follows_changes() {
            self.status.validated = None;
        }
        (self.status.mode, self.status.budget, self.status.is_stopped) =
            (mode, budget, settings.is_stopped && !self.is_urgent);
        let share = if mode == Mode::Full { budget.half() } else { budget };
        self.context.scan_pace.set_budget(share);
        self.context.change_pace.set_budget(share);
        if settings.min_round > self.status.min_round {
            self.status.min_round = settings.min_round;
            self.reset(|_| true);
        }
        let (follows, runs_rounds) = (self.follows(), self.runs_rounds());
        self.jobs.retain(|kind| match kind {
            JobKind::Follower => follows,
            JobKind::Scan { table, .. } if self.inbox.waiting.contains_key(table) => true,
            JobKind::Scan { table, .. } => {
                runs_rounds && (!(self.is_urgent && follows) || self.ledger.is_pending(table))
            }
            JobKind::Recheck => true,
        });
        self.queue.clear();
    }

    fn follows(&self) -> bool {
        self.status.mode.follows_changes() && !self.status.is_stopped
    }

    fn runs_rounds(&self) -> bool {
        self.status.mode.has_rounds() && !self.status.is_stopped
    }

    fn rechecks(&self) -> bool {
        self.status.differences.n_open > 0 && !self.status.is_stopped
    }

    fn has_work(&self) -> bool {
        let Status { round, min_round, finished_round, .. } = self.status;
        let has_scans =
            || finished_round < round.max(min_round).max(1) || self.ledger.due(Some(round)).next().is_some();
        self.follows() || self.rechecks() || !self.inbox.waiting.is_empty() || (self.runs_rounds() && has_scans())
    }

    async fn start_follower(&mut self) -> Result<()> {
        if !self.follows() || self.jobs.has(&JobKind::Follower) {
            return Ok(());
        }
        let (uuid, mut start) = self.source_end().await?;
        match &self.status.validated {
            Some(validated) if uuid == self.status.source_uuid => start.clone_from(validated),
            Some(_) | None => {
                // No round will cover replication's backlog.
                if self.status.mode == Mode::Fast && self.status.source_uuid.is_empty() {
                    start.clone_from(&self.inbox.progress.borrow().applied.location);
                }
                info!(location = %start, "validation of changes begins, and earlier results are discarded");
                self.reset(|_| true);
                (self.status.validated, self.status.source_uuid, self.is_listed) = (Some(start.clone()), uuid, false);
            }
        }
        self.list().await?;
        self.jobs.spawn(JobKind::Follower, |job| follower::run(job, start));
        Ok(())
    }

    /// Ends the round if it is complete, or begins one if that is due.
    async fn turn_round(&mut self) -> Result<()> {
        let Status { round, finished_round, min_round, mode, .. } = self.status;
        let has_rested = self.round_ended_at.elapsed() >= self.subtask.config.validate.validate_interval;
        let repeats = finished_round == round && mode == Mode::Full && has_rested && !self.is_urgent;
        if self.runs_rounds() && (round < min_round.max(1) || repeats) {
            let end = self.source_end().await;
            // A source that is only copied needs neither a binlog nor the privilege to read it.
            let (uuid, end) = if self.subtask.is_replicating() { Some(end?) } else { end.ok() }.unzip();
            if !mode.follows_changes() {
                (self.status.validated, self.status.source_uuid) = (end.clone(), uuid.unwrap_or_default());
            }
            self.round_start = end.filter(|_| self.ledger.tables().all(|table| table.cursor.is_none()));
            (self.status.round, self.is_listed) = (min_round.max(round + 1), false);
        } else if finished_round < round && self.is_listed && self.is_round_complete() {
            (self.status.finished_round, self.round_ended_at) = (round, Instant::now());
            if finished_round == 0 {
                info!(n_differences = self.status.differences.n_open, "first validation round finished");
            }
            self.skip_scanned_changes();
        }
        Ok(())
    }

    /// Detached tables do not keep the others from their next round.
    fn is_round_complete(&self) -> bool {
        let (progress, repeats) = (self.inbox.progress.borrow(), self.status.mode == Mode::Full);
        self.ledger.tables().all(|it| it.round >= self.status.round || (repeats && progress.is_detached(&it.source)))
    }

    /// A follower that is a whole round behind skips what the round has compared.
    fn skip_scanned_changes(&mut self) {
        let (Some(start), Some(validated)) = (self.round_start.take(), &self.status.validated) else { return };
        // Within one binlog file, reading on is cheap.
        if validated.position < start.position && validated.position.file != start.position.file {
            self.status.validated = Some(start);
            self.jobs.retain(|kind| *kind != JobKind::Follower);
        }
    }

    async fn source_end(&mut self) -> Result<(String, Location)> {
        let mut sources = self.context.new_sources();
        let source = sources.get(OWN).await?;
        Ok((source.facts().server_uuid.clone(), source.binlog_end().await?))
    }

    async fn list(&mut self) -> Result<()> {
        if self.is_listed {
            return Ok(());
        }
        let mut servers = Servers::connect(self.context.new_sources()).await?;
        let (catalog, former) = (Arc::new(Catalog::list(&self.subtask, &mut servers).await?), self.context.catalog());
        self.reset(|name| match (former.tables.get(name), catalog.tables.get(name)) {
            (Some(old), Some(new)) => {
                (old.leads_group() || new.leads_group() || !new.is_merged()) && old.group != new.group
            }
            (_, new) => new.is_none(),
        });
        let routes = catalog.tables.iter().map(|(name, entry)| (name.clone(), entry.shard.target.clone())).collect();
        for table in self.ledger.set_tables(routes) {
            let selection = Selection { table: Some(&table), ..Selection::default() };
            self.store.resolve(self.subtask.epoch, selection, "the task no longer has this table").await?;
            self.store.remove_table(self.subtask.epoch, &table).await?;
        }
        for (table, replies) in std::mem::take(&mut self.inbox.waiting) {
            match catalog.find(&table) {
                Some(entry) => self.inbox.waiting.entry(entry.shard.name.clone()).or_default().extend(replies),
                None => replies.into_iter().for_each(|reply| drop(reply.send(None))),
            }
        }
        self.status.n_estimated_rows = catalog.tables.values().map(|entry| entry.n_rows).sum();
        (self.context.shared().catalog, self.is_listed) = (catalog, true);
        Ok(())
    }

    fn fill_queue(&mut self) {
        self.deferred.retain(|_, (until, _)| *until > Instant::now());
        self.queue = self.inbox.waiting.keys().cloned().collect();
        if self.runs_rounds() {
            let round = Some(self.status.round).filter(|_| !self.is_urgent || !self.subtask.is_replicating());
            self.queue.extend(self.ledger.due(round).cloned());
        }
    }

    async fn start_scans(&mut self) -> Result<()> {
        let (catalog, parallelism) = (self.context.catalog(), self.subtask.parallelism());
        // Requests have places of their own, so that they do not wait for large tables.
        while let Some(next) = self.queue.front()
            && self.jobs.n_scans() < parallelism * (1 + usize::from(self.inbox.waiting.contains_key(next)))
            && let Some(table) = self.queue.pop_front()
        {
            let must_wait = self.deferred.contains_key(&table) || self.inbox.progress.borrow().is_detached(&table);
            let is_ready = !must_wait && self.jobs.round_of_scan(&table).is_none();
            let Some(entry) = catalog.tables.get(&table).filter(|_| is_ready).cloned() else { continue };
            let open = self
                .open_differences(Selection { table: Some(&table), ..Selection::default() }, 2 * MAX_DIFFERENCES)
                .await?;
            let cursor = self.ledger.begin_scan(&table, clock::wall());
            self.jobs
                .spawn(JobKind::Scan { table, round: self.status.round }, |job| scan::run(job, entry, cursor, open));
        }
        Ok(())
    }

    async fn start_recheck(&mut self) -> Result<()> {
        let (at, after_id) = self.rechecked;
        if self.rechecks() && at.elapsed() > RECHECK_INTERVAL && !self.jobs.has(&JobKind::Recheck) {
            let open = self.open_differences(Selection { after_id, ..Selection::default() }, MAX_KEYS).await?;
            self.rechecked = (Instant::now(), open.get(MAX_KEYS - 1).map_or(0, |last| last.id));
            self.jobs.spawn(JobKind::Recheck, |job| scan::recheck(job, open));
        }
        Ok(())
    }

    async fn open_differences(&mut self, selection: Selection<'_>, limit: usize) -> Result<Vec<StoredDifference>> {
        if self.status.differences.n_open == 0 {
            return Ok(Vec::new());
        }
        Ok(self.store.differences(Selection { states: Some(&DifferenceState::OPEN), ..selection }, limit).await?)
    }

    /// Discards the results and the running scans of some tables.
    fn reset(&mut self, is_affected: impl Fn(&TableName) -> bool) {
        let names: Vec<TableName> =
            self.ledger.tables().map(|it| &it.source).filter(|it| is_affected(it)).cloned().collect();
        names.iter().for_each(|name| self.ledger.reset(name));
        self.jobs.stop_scans(is_affected);
    }

    /// A subtask that never validates writes nothing.
    async fn claim(&mut self) -> Result<()> {
        if !std::mem::replace(&mut self.is_claimed, true) {
            self.store.claim(self.subtask.epoch).await?;
        }
        Ok(())
    }

    async fn save(&mut self) -> Result<()> {
        let (status, context) = (&mut self.status, &self.context);
        if self.is_listed || status.tables.is_some() {
            self.ledger.summarize(status);
        }
        let has_given_up = |state: &TableState| matches!(state, TableState::Different(_) | TableState::NotCompared(_));
        context.shared().given_up =
            self.ledger.tables().filter(|it| has_given_up(&it.state)).map(|it| it.source.clone()).collect();
        status.busy_ms += context.scan_pace.take_busy_ms() + context.change_pace.take_busy_ms();
        (self.status.waiting, self.status.error) = (self.obstacle(), None);
        // This counter alone is not worth a write.
        self.saved.busy_ms = self.status.busy_ms;
        let tables = self.ledger.take_unsaved();
        if self.status != self.saved || !tables.is_empty() {
            self.claim().await?;
            self.store.save_tables(self.subtask.epoch, &tables).await?;
            self.store.save_status(self.subtask.epoch, &self.status).await?;
            self.saved.clone_from(&self.status);
        }
        self.inbox.status.send_replace(self.status.clone());
        Ok(())
    }

    fn obstacle(&self) -> Option<String> {
        if self.context.is_stalled() {
            return Some("replication to catch up".to_owned());
        }
        let progress = self.inbox.progress.borrow();
        let detached = self.ledger.due(None).find(|table| progress.is_detached(table));
        let deferred = || self.deferred.values().next().map(|(_, reason)| reason.clone());
        detached.map(|table| format!("{table} to return to the main stream")).or_else(deferred)
    }
}
