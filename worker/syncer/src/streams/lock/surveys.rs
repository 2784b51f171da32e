//! Answers the shard-DDL lock's requests for a survey: the definitions that this source's shards
//! have now (internals/shard-lock.md, "Converging"). The loop of `Streams` calls `steer`.
//!
//! The lock may copy shards because of a survey, so one is reported only when it is stable. No
//! shard of the table may be catching up or being copied, two readings must be equal unless the
//! request is urgent, and the main stream must have passed the location at which the binlog ended
//! after the reading. Every DDL that the survey shows has then been read.
//!
//! The servers are read in the background, and again from time to time. A survey is withdrawn as
//! soon as the state of one of its shards changes. Nothing is stored: a new owner is asked again.

mod reading;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_model::{Location, TableName, error::Report};
use dm_mysql::connector::background;
use dm_replication::{
    coordinator::{Coordinator, ShardDescriber, pending_copies},
    table_stream::TableState,
};
use dm_runtime::clock;
use dm_shard::{Member, Reconciliation, ShardReport, Survey, SurveyRequest};
use tokio::{task::JoinSet, time::Instant};
use tracing::{Instrument, debug, warn};

use self::reading::{Reader, Subject};
use crate::{look_ahead::LogAhead, streams::Streams};

/// How often the shards' states are compared with those of the surveys.
const STEP: Duration = Duration::from_millis(250);
/// How long the states of the shards must be unchanged before they are read, and the time between
/// two equal readings. An application that runs several DDLs may pass through definitions that
/// agree.
const QUIET: Duration = Duration::from_secs(2);
/// A lock may wait for hours, so the pause between readings grows up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Surveys {
    requests: Vec<SurveyRequest>,
    tables: BTreeMap<TableName, SettledTable>,
    reading: JoinSet<(Vec<Reading>, LogAhead)>,
    /// Kept between readings, so that each scans only the new part of the binlog.
    log: Option<Box<LogAhead>>,
    steered_at: Option<Instant>,
    is_changed: bool,
}

/// A survey, and the end of the binlog after its definitions were read.
type Reading = (Subject, Result<(Survey, Location), Report>);

/// A merged table whose shards have kept their states from `since` on.
#[derive(Debug)]
struct SettledTable {
    subject: Subject,
    since: Instant,
    /// When the shards are read next.
    due_at: Instant,
    /// The result of the last reading.
    last: Option<Survey>,
    /// `last` is reported once the main stream has passed this location.
    confirmed_at: Option<Location>,
    /// The survey that reports contain.
    reported: Option<Survey>,
}

impl Surveys {
    pub(super) fn set_requests(&mut self, requests: Vec<SurveyRequest>) {
        if requests.is_empty() {
            self.log = None;
        }
        self.requests = requests;
    }

    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Adds the pending copies and the surveys to a new report. A survey is dropped if the report
    /// has other members than those that were surveyed.
    pub(super) fn add_to(&mut self, report: &mut ShardReport, core: &Coordinator) {
        let mut all: BTreeMap<TableName, Reconciliation> = BTreeMap::new();
        for (target, copy) in pending_copies(core) {
            all.entry(target).or_default().pending_copy = Some(copy);
        }

        self.tables.retain(|target, table| members_of(report, target).eq(&table.subject.members));
        for (target, table) in self.tables.iter().filter(|(_, it)| it.reported.is_some()) {
            all.entry(target.clone()).or_default().survey.clone_from(&table.reported);
        }

        report.reconciliations = all.into_iter().collect();
        self.is_changed = false;
    }

    /// Replaces the tables with `subjects`. A table keeps its readings only if the states of its
    /// shards are unchanged.
    fn set_subjects(&mut self, subjects: Vec<Subject>, now: Instant) {
        let mut old = std::mem::take(&mut self.tables);
        for subject in subjects {
            let target = subject.request.target.clone();
            let is_same = old.get(&target).is_some_and(|it| it.subject.has_state_of(&subject));

            let known = if is_same { old.remove(&target) } else { None };
            let table = match known {
                Some(known) if known.subject == subject => known,
                Some(known) => SettledTable { subject, due_at: now, ..known },
                None => SettledTable {
                    due_at: now + if subject.request.is_urgent { STEP } else { QUIET },
                    subject,
                    since: now,
                    last: None,
                    confirmed_at: None,
                    reported: None,
                },
            };
            self.tables.insert(target, table);
        }

        self.is_changed |= old.values().any(|table| table.reported.is_some());
    }

    fn on_read(&mut self, (subject, outcome): Reading, now: Instant) {
        let target = &subject.request.target;
        let Some(table) = self.tables.get_mut(target).filter(|it| it.subject == subject) else {
            return;
        };

        let previous = table.last.take();

        // The pause is a tenth of the time for which the shards have been unchanged.
        table.due_at = now + ((now - table.since) / 10).clamp(QUIET, LONGEST_PAUSE);

        match outcome {
            Ok((survey, end)) => {
                let is_quiet = subject.request.is_urgent
                    || previous.is_some_and(|it| it.definitions == survey.definitions);
                if is_quiet {
                    table.confirmed_at = Some(end);
                } else {
                    table.due_at = now + QUIET;
                }
                table.last = Some(survey);
            }
            Err(error) => warn!(table = %target, %error, "cannot read the present shards"),
        }

        if table.confirmed_at.is_none() {
            self.is_changed |= table.reported.take().is_some();
        }
    }
}

/// Collects the readings that have ended, and starts those that are due.
pub(in crate::streams) fn steer(streams: &mut Streams) {
    let now = Instant::now();
    if streams.lock.surveys.steered_at.is_some_and(|at| now < at + STEP) {
        return;
    }

    let subjects = subjects(streams);
    let surveys = &mut streams.lock.surveys;
    surveys.steered_at = Some(now);
    surveys.set_subjects(subjects, now);

    if let Some(Ok((readings, log))) = surveys.reading.try_join_next() {
        surveys.log = Some(Box::new(log));
        readings.into_iter().for_each(|reading| surveys.on_read(reading, now));
    }

    let Some(main) = streams.running.main() else { return };
    let mut due = Vec::new();
    for (target, table) in &mut surveys.tables {
        let has_passed = table.confirmed_at.take_if(|end| main.status.has_passed(end)).is_some();
        if has_passed && table.reported != table.last {
            debug!(table = %target, "reporting the present shards to the shard-DDL lock");
            table.reported.clone_from(&table.last);
            surveys.is_changed = true;
        }

        if surveys.reading.is_empty() && table.confirmed_at.is_none() && table.due_at <= now {
            due.push(table.subject.clone());
        }
    }

    if !due.is_empty() {
        let mut reader = Reader::new(Arc::clone(&streams.ownership), Arc::clone(&streams.config));
        if let Some(log) = surveys.log.take() {
            reader.log = *log;
        }

        let read_all = async move {
            let mut readings = Vec::new();
            for subject in due {
                let outcome = Box::pin(reader.read(&subject)).await;
                readings.push((subject, outcome));
            }
            (readings, reader.log)
        };
        surveys.reading.spawn(background::run(read_all).in_current_span());
    }
}

/// The requested tables whose shards have all settled.
fn subjects(streams: &Streams) -> Vec<Subject> {
    let Streams { core, lock, rounds, running, commands, .. } = streams;
    if !streams.config.merges.can_converge || lock.surveys.requests.is_empty() {
        return Vec::new();
    }

    // The shards that are retrying a duplicate key, and have not passed its transaction yet.
    let at_key = core.rows().filter(|row| {
        let wait = core.key_wait(&row.table);
        wait.is_some_and(|wait| running.restart_point(row).0 < wait.transaction)
    });
    let at_key = at_key.map(|row| row.table.clone()).collect();

    let describer = ShardDescriber::new(core, at_key, clock::wall());
    let key_waits = rounds.copier.key_waits();
    let settled = |table: &TableName| {
        describer.settled(table, rounds.is_unfinished(table), |own| key_waits.contains_key(own))
    };

    // An operator has taken such a shard out of the lock.
    let is_excluded = |member: &Member| {
        let row = core.row(&member.table);
        row.is_some_and(|row| matches!(row.reason.state, TableState::NeedsCopy(_)))
    };

    let subject = |request: &SurveyRequest| {
        let target = &request.target;
        let members: Vec<Member> = members_of(lock.reports.last(), target).cloned().collect();
        let shards = members
            .iter()
            .filter(|member| !is_excluded(member))
            .map(|member| settled(&member.table))
            .collect::<Option<_>>()?;

        let obstacle = if core.refusal_of(target).is_some() && !lock.refusals.resolves(target) {
            Some("the target has refused the DDL for a reason that a copy does not remove")
        } else if !commands.operators().is_empty() {
            Some("a copy could skip a pending `binlog` command")
        } else {
            None
        };

        Some(Subject { request: request.clone(), members, shards, obstacle })
    };

    // A task that is not reconciled only lets its locks finish what they have begun.
    let is_answered = |request: &&SurveyRequest| {
        streams.config.merges.is_reconciled || lock.outdated.contains(&request.target)
    };
    lock.surveys.requests.iter().filter(is_answered).filter_map(subject).collect()
}

fn members_of<'a>(
    report: &'a ShardReport,
    target: &'a TableName,
) -> impl Iterator<Item = &'a Member> {
    report.members.iter().filter(move |member| member.target == *target)
}
