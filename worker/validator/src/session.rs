//! The validator's main loop: it polls the settings, starts jobs, and saves what they find.
//!
//! A validator session begins with the stored state and ends at the first failure of a server, so
//! recovery from an error is the same as a takeover. It also ends when it has had no work for some
//! seconds; see `standby`.
//!
//! Mode `Once` runs one pass, `Fast` the follower, and `Full` the follower and repeated passes.
//!
//! `status.validated` is the location before which the follower has compared all changes, and
//! `status.watched` the position up to which the target's binlog was searched for other writers.

mod events;
mod headroom;
mod jobs;
mod leftovers;
mod other_writers;
mod postponed;
mod schedule;
pub(crate) mod standby;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use dm_model::{Location, TableName};
use dm_runtime::clock;
use dm_store::validation::{Requests, ValidationStore, configured_mode};
use dm_validation::{
    record::{Budget, Mode, Replicated, Settings, Status, TableState, TargetWatch, Urgency},
    table_results::{CascadeTracker, TableResults},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};

use self::{
    jobs::{JobKind, Jobs},
    other_writers::WatchFailures,
};
use crate::{
    context::Context,
    error::Result,
    handle::{Applied, Inbox, ScanRequest, covers},
    subtask::{Replication, Subtask},
};

/// How often settings are read and results saved, normally and while somebody waits for them.
const STEP: Duration = Duration::from_millis(500);
const URGENT_STEP: Duration = Duration::from_millis(100);
/// While a cutover waits only for changed rows, progress is saved after this time. It adds to the
/// outage.
const PROMPT_STEP: Duration = Duration::from_millis(10);
/// Beside replication, a session ends when it has had no work for this long.
const STANDBY_AFTER: Duration = Duration::from_secs(5);

pub(crate) struct Session<'a> {
    subtask: Arc<Subtask>,
    context: Arc<Context>,
    /// Input from replication: its progress, and its requests to scan a table.
    inbox: &'a mut Inbox,
    /// The validator's tables in the target: settings, status, and differences.
    store: ValidationStore,
    /// Whether this session has stored its epoch, which locks out earlier validators.
    is_claimed: bool,
    status: Status,
    /// The status as last written to `store`.
    saved: Status,
    /// A cutover (the switch of applications to the target) waits for the result, so the mode is
    /// `Full` and the budget unlimited.
    is_urgent: bool,
    /// Scans exceed the budget while the servers have headroom.
    uses_headroom: bool,
    /// The result and scan progress of each table.
    table_results: TableResults,
    /// Whether the list of tables to compare is current. Clearing it has the list read again.
    is_listed: bool,
    jobs: Jobs,
    /// The tables to scan next.
    queue: VecDeque<TableName>,
    /// The tables that have got a result since `queue` was filled. Their entries there are skipped.
    finished: BTreeSet<TableName>,
    /// Tables whose scan has failed, with the time of the next attempt and the reason.
    deferred: BTreeMap<TableName, (Instant, String)>,
    /// Where the binlog ended when the pass began, if that was in this session.
    pass_start: Option<Location>,
    pass_ended_at: Instant,
    /// When open differences were last compared again, and the last ID among them.
    rechecked: (Instant, u64),
    watch_failures: WatchFailures,
}

impl<'a> Session<'a> {
    pub(crate) async fn open(subtask: Arc<Subtask>, inbox: &'a mut Inbox) -> Result<Self> {
        let mut store = Box::pin(ValidationStore::connect(&subtask.config)).await?;
        let context = Arc::new(Context::new(Arc::clone(&subtask), inbox));
        // A first pass with the default budget may run its scans in parallel, so their connections
        // are opened in advance.
        let is_default = configured_mode(&subtask.config).has_passes()
            && subtask.config.validate.budget_percent.is_none();
        if is_default && !inbox.lacks_connections && store.status().await?.pass == 0 {
            context.pool.fill().await?;
        }

        if subtask.is_replicating() {
            inbox.replication_started().await;
        }

        let status = store.status().await?;
        let mut table_results = TableResults::new(store.tables().await?);
        *context.cascades.lock() = CascadeTracker::resume(&mut table_results, clock::wall());
        context.set_miscomputed(&table_results);

        // Replication's requests outlive a session. Their answers must not come from a stored
        // result or a resumed scan.
        let is_requested =
            |name: &TableName| inbox.unanswered.keys().any(|table| covers(table, name));
        let requested: Vec<TableName> =
            table_results.tables().map(|table| table.source.clone()).filter(is_requested).collect();
        requested.iter().for_each(|table| table_results.reset(table));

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
            uses_headroom: false,
            table_results,
            is_listed: false,
            queue: VecDeque::new(),
            finished: BTreeSet::new(),
            deferred: BTreeMap::new(),
            pass_start: None,
            pass_ended_at: Instant::now(),
            rechecked: (Instant::now(), 0),
            watch_failures: WatchFailures::default(),
        })
    }

    /// Returns the last settings when there is no more work. Without replication, that is when the
    /// pass is complete.
    pub(crate) async fn run(mut self) -> Result<Settings> {
        let error = match Box::pin(self.run_event_loop()).await {
            Ok(settings) => return Ok(settings),
            Err(error) => error,
        };
        let failed = Status { error: Some(error.to_report()), ..self.saved.clone() };

        // The target may be the cause. Then only the worker's own status has the error.
        let _ = self.store.save_status(self.subtask.epoch, &failed).await;
        Err(error)
    }

    async fn run_event_loop(&mut self) -> Result<Settings> {
        // The first session ends at once if it finds no work, because hundreds of subtasks may be
        // starting. Later ones stay, or an outdated overview would end the standby again and again.
        let mut worked_at =
            std::mem::replace(&mut self.inbox.has_had_session, true).then(Instant::now);
        loop {
            let settings = self.store.settings().await?;
            self.step(&settings).await?;

            let is_replicating = self.subtask.is_replicating();
            let is_done = || {
                !self.runs_passes()
                    || self.table_results.due(Some(self.status.pass)).next().is_none()
            };
            if !is_replicating && is_done() {
                return Ok(settings);
            }

            if !self.is_idle() {
                worked_at = Some(Instant::now());
            } else if is_replicating && worked_at.is_none_or(|at| at.elapsed() >= STANDBY_AFTER) {
                return Ok(settings);
            }

            // The result of the last scan is saved at once.
            let stepped_at = Instant::now();
            let was_scanning = self.jobs.n_scans() > 0;
            let mut next_step =
                stepped_at + if self.is_urgent || !is_replicating { URGENT_STEP } else { STEP };

            while !was_scanning || self.jobs.n_scans() > 0 {
                tokio::select! {
                    biased;
                    () = sleep_until(next_step) => break,
                    Some(request) = self.inbox.requests.recv() => self.on_request(request),
                    Some((id, event)) = self.jobs.next_event() => self.on_event(id, event).await?,
                }

                let has_advanced = || {
                    self.status.validated != self.saved.validated
                        || self.status.postponed != self.saved.postponed
                        || self.status.watched != self.saved.watched
                };
                if settings.urgency == Urgency::Cutover && !was_scanning && has_advanced() {
                    next_step = stepped_at + PROMPT_STEP;
                }
            }
        }
    }

    async fn step(&mut self, settings: &Settings) -> Result<()> {
        let is_requested = settings.urgency.is_urgent() && self.subtask.is_replicating();
        let Requests { postponed, rescans } =
            if is_requested { self.store.requests().await? } else { Requests::default() };
        self.table_results.set_rescans(rescans);

        self.apply(settings);
        self.note_detachments();

        if !self.status.is_stopped {
            // Scan the tables in which replication has missed a row. Nobody waits for the reply.
            for table in self.inbox.take_suspects() {
                self.on_request(ScanRequest { table, reply: oneshot::channel().0 });
            }
        }

        postponed::apply(self, postponed);

        // In every mode, replication may record the row that blocks a suspended table.
        let has_detached = !self.inbox.progress.borrow().applied.detached.is_empty();
        if self.status.is_in_use() || has_detached {
            self.status.differences = self.store.difference_counts().await?;
        }

        if self.has_work() {
            self.claim().await?;
            self.start_jobs().await?;
        }
        self.context.pool.close_expired();

        self.save().await
    }

    /// Puts the operator's settings into effect over those of the task file, and stops jobs that
    /// are no longer wanted.
    fn apply(&mut self, settings: &Settings) {
        let config = &self.subtask.config;
        let is_idle = self.subtask.replication == Replication::Idle;
        let urgency =
            if is_idle { settings.urgency.max(Urgency::Checklist) } else { settings.urgency };
        let was_urgent = self.inbox.urgency.send_replace(urgency).is_urgent();
        let is_urgent = urgency.is_urgent();
        self.is_urgent = is_urgent;

        // When a cutover begins or ends, the target's binlog is tried again at once. When one
        // begins, the tables are also listed again.
        if is_urgent != was_urgent {
            self.watch_failures = WatchFailures::default();
            self.is_listed &= !is_urgent;
        }

        // A cutover can do without the scans that it repeats, so they keep the user's rate limits.
        let is_rescanning = self.table_results.rescans().next().is_some();
        self.subtask.limiter.set_lifted(is_urgent && !is_rescanning);

        let (mut mode, given_budget) = if self.is_urgent {
            (Mode::Full, Some(Budget::UNLIMITED))
        } else {
            let budget =
                settings.budget.or(config.validate.budget_percent.and_then(Budget::from_percent));
            (settings.mode.unwrap_or(configured_mode(config)), budget)
        };
        let budget = given_budget.unwrap_or_default();

        if mode.follows_changes() && !self.subtask.is_replicating() {
            mode = Mode::Once;
        }

        // Changes were not followed until now, so the follower has no binlog location (`validated`)
        // to resume from.
        if mode.follows_changes() && !self.status.mode.follows_changes() {
            self.status.validated = None;
        }

        (self.status.mode, self.status.budget, self.status.is_stopped) =
            (mode, budget, settings.is_stopped && !self.is_urgent);
        self.status.cutover.clone_from(&settings.cutover);

        // In `Full`, scans and the follower both run, and get half of the budget each.
        let share = if mode == Mode::Full { budget.half() } else { budget };
        self.context.change_pace.set_budget(share);

        // The target may have wrong rows until replication's comparisons and the repairs end.
        let is_awaited = !self.inbox.unanswered.is_empty() || self.jobs.has(&JobKind::Repair);
        let is_lifted = is_awaited && given_budget.is_none();
        self.context.scan_pace.set_budget(if is_lifted { Budget::AWAITED } else { share });

        // An operator requests a fresh pass by raising `min_pass`.
        if settings.min_pass > self.status.min_pass {
            self.status.min_pass = settings.min_pass;
            self.reset(|_| true);
            self.forget_miscomputed(|_| true);
        }

        let follows = self.follows();
        let runs_passes = self.runs_passes();
        let watches = self.watches();
        // Only a first pass with the default budget may exceed it, and only if no server has
        // refused the additional connections.
        self.uses_headroom = given_budget.is_none()
            && !self.inbox.lacks_connections
            && runs_passes
            && self.status.is_first_pass();

        if self.uses_headroom && self.context.scan_pace.is_unlimited() {
            self.status.budget = Budget::UNLIMITED;
        }
        if !watches {
            self.status.target_watch = TargetWatch::Off;
        }

        self.jobs.retain(|kind| match kind {
            JobKind::Follower => follows,
            JobKind::TargetWatch => watches,
            JobKind::Headroom => self.uses_headroom,
            JobKind::Scan { .. } | JobKind::Bundle { .. } | JobKind::Recheck | JobKind::Repair => {
                true
            }
        });

        self.jobs.stop_scans(|table| {
            // A cutover needs scans only of tables without a current result; the follower keeps the
            // others current.
            let is_needed = !(is_urgent && follows)
                || self.table_results.is_pending(table)
                || self.table_results.is_outdated(table)
                || self.table_results.is_rescanned(table);
            !((runs_passes && is_needed) || self.inbox.unanswered.contains_key(table))
        });
        self.queue.clear();
    }

    fn follows(&self) -> bool {
        self.status.mode.follows_changes() && !self.status.is_stopped
    }

    /// Whether tables are scanned in passes. `Fast` runs only a `recovery_pass`, after the follower
    /// has missed changes.
    fn runs_passes(&self) -> bool {
        let Status { mode, finished_pass, recovery_pass, is_stopped, .. } = self.status;
        (mode.has_passes() || (mode == Mode::Fast && finished_pass < recovery_pass)) && !is_stopped
    }

    /// Whether there are unresolved (*open*) differences to compare again.
    fn rechecks(&self) -> bool {
        self.status.differences.n_open > 0 && !self.status.is_stopped
    }

    fn has_work(&self) -> bool {
        let Status { pass, min_pass, finished_pass, .. } = self.status;
        let has_scans = || {
            finished_pass < pass.max(min_pass).max(1)
                || self.table_results.due(Some(pass)).next().is_some()
        };

        self.follows()
            || self.status.differences.n_open > 0
            || !self.inbox.unanswered.is_empty()
            || leftovers::all(self).next().is_some()
            || (self.runs_passes() && has_scans())
    }

    /// Whether only new settings or updates from replication can lead to work or to another status.
    fn is_idle(&self) -> bool {
        let is_waiting = self.is_urgent || self.status.waiting.is_some();
        !is_waiting && !self.has_work() && self.jobs.is_empty() && !self.inbox.has_updates()
    }

    /// Discards the results and the running scans of some tables.
    fn reset(&mut self, is_affected: impl Fn(&TableName) -> bool) {
        let names: Vec<TableName> = self
            .table_results
            .tables()
            .map(|it| &it.source)
            .filter(|it| is_affected(it))
            .cloned()
            .collect();
        names.iter().for_each(|name| self.table_results.reset(name));
        self.jobs.stop_scans(is_affected);
    }

    /// Has the miscomputed virtual columns of some tables compared again, because the operator may
    /// have changed their expressions.
    fn forget_miscomputed(&mut self, is_affected: impl Fn(&TableName) -> bool) {
        let tables = self.table_results.tables().filter(|it| it.miscomputed().next().is_some());
        let names: Vec<_> = tables.map(|it| it.source.clone()).filter(is_affected).collect();
        if !names.is_empty() {
            names.iter().for_each(|name| self.table_results.forget_miscomputed(name));
            self.context.set_miscomputed(&self.table_results);
        }
    }

    /// Locks out validators with older epochs. This is done on demand, so a subtask that never
    /// validates writes nothing.
    async fn claim(&mut self) -> Result<()> {
        if !std::mem::replace(&mut self.is_claimed, true) {
            self.store.claim(self.subtask.epoch).await?;
        }
        Ok(())
    }

    async fn save(&mut self) -> Result<()> {
        if !self.runs_passes() {
            self.status.progress = None;
        } else if self.is_listed {
            // A cutover does not wait for tables that have a result of an earlier pass.
            let pass = if self.is_urgent { 0 } else { self.status.pass };
            let catalog = self.context.catalog();
            self.status.progress = self.context.meter.measure(&self.table_results, &catalog, pass);
        }

        let status = &mut self.status;
        let context = &self.context;

        // The validated location must not be saved without the cascades and events before it.
        context.cascades.lock().settle(&mut self.table_results);
        for (table, read_at) in std::mem::take(&mut *context.last_events.lock()) {
            self.table_results.note_event(&table, read_at);
        }
        if self.is_listed || status.tables.is_some() {
            self.table_results.summarize(status);
        }

        // The follower ignores tables that differ as a whole or cannot be compared.
        let has_given_up = |state: &TableState| {
            matches!(state, TableState::Different(_) | TableState::NotCompared(_))
        };
        let given_up = self.table_results.tables().filter(|table| has_given_up(&table.state));
        context.set_given_up(given_up.map(|table| table.source.clone()).collect());
        status.busy_ms += context.scan_pace.take_busy_ms() + context.change_pace.take_busy_ms();
        (self.status.waiting, self.status.error) = (self.obstacle(), None);

        self.status.replicated = self.follows().then(|| {
            let Applied { location, detached, n_unchecked, prepared } =
                self.inbox.progress.borrow().applied.clone();
            Replicated { location, n_detached: detached.len() + n_unchecked, prepared }
        });

        // This counter alone is not worth a write.
        self.saved.busy_ms = self.status.busy_ms;
        let tables = self.table_results.take_unsaved();
        if self.is_worth_saving() || !tables.is_empty() {
            self.claim().await?;
            self.store.save_tables(self.subtask.epoch, &tables).await?;
            self.store.save_status(self.subtask.epoch, &self.status).await?;
            self.saved.clone_from(&self.status);
        }

        self.inbox.status.send_replace(self.status.clone());

        Ok(())
    }

    /// Each write moves the end of the target's binlog, and thereby `watched`. So only a cutover
    /// gets that promptly.
    fn is_worth_saving(&self) -> bool {
        let unwatched = || Status { watched: self.saved.watched.clone(), ..self.status.clone() };
        self.status != self.saved && (self.is_urgent || unwatched() != self.saved)
    }

    /// What validation is waiting for, as shown in its status.
    fn obstacle(&self) -> Option<String> {
        if self.context.is_stalled() {
            return Some("replication to catch up".to_owned());
        }

        let progress = self.inbox.progress.borrow();

        // `due(None)` yields the tables without a result. The scans of a *stuck* table keep being
        // interrupted.
        let detached = self.table_results.due(None).find(|table| progress.is_detached(table));
        let deferred = || self.deferred.values().next().map(|(_, reason)| reason.clone());
        let stuck = self.table_results.due(None).find(|table| self.table_results.is_stuck(table));
        let stuck = stuck.map(|table| format!("an uninterrupted scan of {table}"));

        let swept = leftovers::all(self).map(|it| &it.omissions).find(|it| it.is_pending);
        let sweep = swept.map(|it| format!("the deletion of leftover rows in {}", it.target));

        detached
            .map(|table| format!("{table} to catch up with the other tables"))
            .or_else(deferred)
            .or(stuck)
            .or(sweep)
    }
}
