//! Determines what limits a subtask that replicates the binlog, from its `Profile`: a summary of
//! what the main stream has waited for in the last ten seconds.

use std::time::Duration;

use dm_model::{
    TableName,
    human::{count, duration, example, plural},
};

use super::{
    bottleneck::{Bottleneck, Cause, NextCommand},
    throttled,
};
use crate::{
    cascade::RunningCascade,
    profile::{Profile, StatementSample, Trend, Wait},
    throttle::{Gauge, Work},
};

/// A smaller lag needs no explanation: binlog timestamps have whole seconds.
pub(super) const NORMAL_LAG: Duration = Duration::from_secs(3);
/// A stream never blocks on I/O, so it misses its queue samples for this long only while it
/// computes or waits for a CPU.
const SAMPLE_OVERDUE: Duration = Duration::from_secs(3);
/// A target transaction of this age is reported before it ends.
const STALL: Duration = Duration::from_secs(5);
/// Above these averages the target is the cause even if transactions also wait for each other.
const SLOW_COMMIT: Duration = Duration::from_millis(200);
const SLOW_ROW: Duration = Duration::from_millis(10);

const DDL_ADVICE: &str = "Wait for it, or end the transaction that blocks it. SHOW PROCESSLIST in \
                          the target, or ADMIN SHOW DDL JOBS in TiDB, shows its progress.";

const STATEMENT_ADVICE: &str = "Check the target's CPU and disk load. DM sees waits for row locks \
                                only if it has the PROCESS privilege there.";

const CHANGE_BUFFER_ADVICE: &str = " If these tables have secondary indexes and exceed the \
                                    target's buffer pool, set `innodb_change_buffering` \
                                    to `all` there.";

const ROW_BY_ROW: &str = "The task has `row-by-row: true`, so each row change takes its own \
                          statement. To combine them, set it to `false` with \
                          `config task update`, or repeat `migrate` with `--row-by-row=false`.";

/// The measurements of a subtask that replicates.
#[derive(Debug, Clone)]
pub struct Replication<'a> {
    /// Of the tables that are not detached.
    pub lag: Option<Duration>,
    pub profile: &'a Profile,
    /// The time since the stream's last queue sample.
    pub sample_age: Duration,
    /// A description of a DDL that the target is executing.
    pub running_ddl: Option<&'a str>,
    pub cascade: Option<&'a RunningCascade>,
    /// What the binlog reader waits for.
    pub blocked_on: Option<&'a str>,
    /// Why the source does not answer.
    pub source_error: Option<&'a str>,
    pub throttle: &'a [Gauge],
    /// The target has a change buffer, and has switched it off.
    pub lacks_change_buffering: bool,
    /// The task's `row-by-row`.
    pub is_row_by_row: bool,
    /// The most urgent group first.
    pub detached: Vec<DetachedGroup<'a>>,
}

/// Tables that are detached from the main stream for the same reason.
#[derive(Debug, Clone)]
pub struct DetachedGroup<'a> {
    pub cause: Cause,
    /// The table that has been detached longest, and for how long.
    pub oldest: &'a TableName,
    pub age: Duration,
    pub n_others: usize,
}

impl Replication<'_> {
    pub(super) fn explain(&self) -> Bottleneck {
        let mut detached = self.detached.iter().map(|group| self.explain_detached(group));
        let bottleneck = match self.lag {
            Some(lag) if lag < NORMAL_LAG => detached.next().unwrap_or_else(|| {
                Bottleneck::new(Cause::None, "Replication keeps up with the source.")
            }),
            Some(lag) => with_trend(self.explain_wait(), lag, self.profile.trend),
            None => self.explain_wait(),
        };

        let others = [Work::Copy, Work::Validation]
            .into_iter()
            .filter_map(|it| throttled::explain(self.throttle, it));
        let mut notes: Vec<String> = detached.chain(others).map(|it| it.summary).collect();
        notes.extend(self.hot_tables());

        if self.is_row_by_row && self.lag.is_some_and(|lag| lag >= NORMAL_LAG) {
            notes.push(ROW_BY_ROW.to_owned());
        }

        Bottleneck { notes, ..bottleneck }
    }

    /// A note for each table that would be a hotspot in TiDB. There is none while replication
    /// catches up, because its rates are then higher than the application's.
    fn hot_tables(&self) -> Vec<String> {
        if matches!(self.profile.trend, Trend::Shrinking { .. }) {
            return Vec::new();
        }

        let note = |(table, rate): &(TableName, u64)| {
            format!(
                "{table} gets {} inserts a second at a rising key, and TiDB writes them all to one \
                 region. To spread them, add `{}.{}=scattered` to `table-ids` or `--table-ids`, \
                 and run `table copy` before the cutover.",
                count(*rate),
                table.schema,
                table.table,
            )
        };

        self.profile.hot_tables.iter().map(note).collect()
    }

    /// Explains a lag that is above normal, or not known, by what the main stream waits for.
    fn explain_wait(&self) -> Bottleneck {
        if let Some(error) = self.source_error {
            return Bottleneck::new(Cause::Source, format!("The source does not answer: {error}."))
                .advise("Check the source, and the network between it and the worker.");
        }

        // A lock wait or a missing index needs a person, even within a cascade.
        if let Some(cascade) = self.cascade
            && matches!(self.profile.statement, None | Some(StatementSample::Executing))
        {
            return explain_cascade(cascade);
        }

        // The reader also runs into its limit while it fills the queues in front of a slower
        // target.
        let waits_for_target = matches!(self.profile.wait, Some((Wait::Ddl | Wait::Target, _)));
        if !waits_for_target
            && let Some(limited) = throttled::explain(self.throttle, Work::Replication)
        {
            return limited;
        }

        let overloaded = (self.sample_age >= SAMPLE_OVERDUE).then_some((Wait::Decoder, 100));
        let Some((wait, percent)) = overloaded.or(self.profile.wait) else {
            let is_shrinking = matches!(self.profile.trend, Trend::Shrinking { .. });
            let cause = if is_shrinking { Cause::CatchingUp } else { Cause::Measuring };
            return Bottleneck::new(cause, "No single bottleneck stands out.");
        };

        match wait {
            Wait::Ddl => {
                let summary = self.running_ddl.map_or_else(
                    || format!("The target executes DDLs {percent} % of the time."),
                    |ddl| format!("Replication waits for {ddl}."),
                );
                Bottleneck::new(Cause::Ddl, summary).advise(DDL_ADVICE)
            }
            Wait::Target => {
                let mut found = explain_target(self.profile);
                if found.cause == Cause::TargetStatements && self.lacks_change_buffering {
                    found.advice += CHANGE_BUFFER_ADVICE;
                }
                found
            }
            Wait::Decoder => {
                let summary = format!(
                    "Binlog events wait for the worker to decode them {percent} % of the time."
                );
                let advice = "Give the worker more CPU, or move the source to an idle worker \
                              with `transfer-source`. One subtask decodes on one core: \
                              if that is the limit, split the tables over several tasks.";

                Bottleneck::new(Cause::WorkerCpu, summary)
                    .advise(advice)
                    .suggest(NextCommand::ListWorkers)
            }
            Wait::Source => {
                let summary = format!(
                    "The source has more binlog, but the worker waits for it {percent} \
                     % of the time."
                );
                Bottleneck::new(Cause::Source, summary).advise(
                    "Check the source's disk and CPU, and the bandwidth between the source \
                     and the worker.",
                )
            }
            Wait::Other => {
                let awaited = self.blocked_on.unwrap_or("table definitions or another stream");
                Bottleneck::new(Cause::Waiting, format!("The binlog reader waits for {awaited}."))
            }
        }
    }

    pub(super) fn explain_detached(&self, group: &DetachedGroup<'_>) -> Bottleneck {
        let DetachedGroup { cause, oldest, age, n_others } = *group;
        let tables = example(oldest, n_others);
        let has_been = |state: &str| {
            Bottleneck::new(cause, format!("For {}, {tables} has been {state}.", duration(age)))
        };

        match cause {
            Cause::SuspendedTables => has_been("suspended")
                .advise(
                    "Fix the cause that `query-status` shows, then run `table resume` or \
                     `table copy`.",
                )
                .suggest(NextCommand::QueryStatus),
            Cause::ShardLock => has_been("waiting at a shard DDL")
                .advise(
                    "`shard-ddl-lock` says what the lock waits for, and prints the DDL if a \
                     shard has yet to run it.",
                )
                .suggest(NextCommand::ListLocks),
            Cause::Ddl => has_been(&format!(
                "waiting for {}",
                self.running_ddl.unwrap_or("a DDL in the target")
            ))
            .advise(DDL_ADVICE),
            other => has_been(other.title()),
        }
    }
}

/// Refines a wait for the target. A sampled lock wait or table scan comes first, then a transaction
/// that does not finish, then hot rows, and last the average times.
fn explain_target(profile: &Profile) -> Bottleneck {
    let Profile { times, n_appliers_busy, n_appliers, oldest_batch_age, .. } = *profile;
    let per_commit = times.commits.div_f64(times.n_commits.max(1) as f64);
    let per_row = times.statements.div_f64(times.n_rows.max(1) as f64);
    let is_mostly_commit = times.commits > times.statements;
    let is_slow = if is_mostly_commit { per_commit >= SLOW_COMMIT } else { per_row >= SLOW_ROW };
    let names: Vec<String> = profile.tables.iter().map(ToString::to_string).collect();
    let tables = if names.is_empty() { "the task's tables".to_owned() } else { names.join(", ") };

    let busy = format!("with {n_appliers_busy} of {n_appliers} appliers busy");
    // More appliers may help only if most are busy and DM cannot add any by itself.
    let is_capped = n_appliers_busy * 2 > n_appliers && !profile.has_spare_appliers;
    let scale =
        if is_capped { " If the target has spare capacity, raise `worker-count`." } else { "" };

    // The times of a transaction are known only when it ends, so they say nothing about one that is
    // far older.
    let per_transaction = (times.commits + times.statements).div_f64(times.n_commits.max(1) as f64);
    let is_outlier = oldest_batch_age > per_transaction * 4 && oldest_batch_age >= STALL;
    let is_unfinished = is_outlier || times.n_rows == 0;
    let age = duration(oldest_batch_age);

    if let Some(StatementSample::LockWait { holders }) = &profile.statement {
        explain_lock(&tables, holders)
    } else if let Some(StatementSample::Scan { table, add_index }) = &profile.statement {
        let summary = format!("The target scans {table} to find the rows that DM changes.");

        // The appliers read the target's indexes when they start.
        Bottleneck::new(Cause::MissingIndex, summary).advise(format!(
            "Add this index in the target, then pause and resume the task: {add_index};"
        ))
    } else if is_unfinished && profile.statement.is_some() {
        let summary = format!("The target has been executing a transaction on {tables} for {age}.");
        Bottleneck::new(Cause::TargetStatements, summary).advise(STATEMENT_ADVICE)
    } else if is_unfinished {
        let summary = format!("A transaction on {tables} has not finished after {age}.");
        Bottleneck::new(Cause::TargetStalled, summary)
            .advise("Check that the target is reachable, and look at its process list.")
    } else if profile.is_serialized && !is_slow {
        let summary = format!(
            "Transactions change the same rows of {tables}, so they are applied in order, {busy}."
        );
        Bottleneck::new(Cause::HotRows, summary).advise(
            "More appliers do not help. Raise `batch` in the task's `syncers` section, \
             or run the worker closer to the target.",
        )
    } else if is_mostly_commit {
        let summary = format!("A COMMIT takes {} in the target, {busy}.", duration(per_commit));
        Bottleneck::new(Cause::TargetCommit, summary).advise(format!(
            "Check the target's disk latency and synchronous replication. \
             A larger `batch` needs fewer COMMITs.{scale}"
        ))
    } else {
        let row_ms = per_row.as_secs_f64() * 1_000.0;
        let summary = format!(
            "Statements take {row_ms:.2} ms per row in the target, mostly on {tables}, {busy}."
        );

        Bottleneck::new(Cause::TargetStatements, summary)
            .advise(format!("{STATEMENT_ADVICE}{scale}"))
    }
}

fn explain_cascade(RunningCascade { table, n_rows }: &RunningCascade) -> Bottleneck {
    let progress = match *n_rows {
        0 => String::new(),
        n_rows => format!(", and has changed about {} so far", plural(n_rows, "row")),
    };
    let summary = format!(
        "A foreign key cascade has reached {table}{progress}. It is one transaction, as in the \
         source, so it starts over if the task is paused."
    );

    Bottleneck::new(Cause::Cascade, summary)
}

fn explain_lock(tables: &str, holders: &[String]) -> Bottleneck {
    let summary = format!("A transaction on {tables} waits for a lock in the target.");
    let advice = if holders.is_empty() {
        "Find the lock's holder in the target's process list, and end it.".to_owned()
    } else {
        format!("End the transaction that holds it, probably that of {}.", holders.join(" or "))
    };

    Bottleneck::new(Cause::TargetLock, summary).advise(advice)
}

fn with_trend(mut bottleneck: Bottleneck, lag: Duration, trend: Trend) -> Bottleneck {
    let trend_note = match trend {
        Trend::Steady => String::new(),
        Trend::Growing => " and growing".to_owned(),
        Trend::Shrinking { time_left } => {
            bottleneck.needs_action = false;
            format!(" and shrinking: about {} left", duration(time_left))
        }
    };
    bottleneck.summary += &format!(" The lag is {}{trend_note}.", duration(lag));
    bottleneck
}
