//! Checks a workload against one source and the target: tries each sample once, and repeats those
//! whose answers differ after replication has caught up.
//!
//! This is the core of `dmctl check-statements`. A `Trial` is the check of one sample; it is closed
//! once it has an outcome. A suspect is a read whose answers have differed so far, perhaps only
//! because replication lags. A round is one repetition of all suspects on both servers, and has
//! nothing to do with the full copy.

use std::{sync::Arc, time::Duration};

use dm_cutover::{
    Inventory, Migration, Result, checklist,
    proof::{TaskStatus, wait_until_applied},
};
use dm_model::{Location, Product};
use dm_mysql::{ServerFacts, inspector::Inspector};
use dm_statement::{
    Analysis, PlainRead, Reason, Side,
    verdict::{
        Example, Outcome, ReportBuilder, Statement, Target, TiDb, Unchecked,
        answer::ObservedAnswers, uuid,
    },
};
use dm_throttle::Limiter;
use dm_workload::{Form, Kind, Workload};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    catalog::Catalog,
    digests::is_own,
    session::TrialConnection,
    trial::{Servers, Trial},
};

/// Under writes, a difference must survive this many rounds. A value that flips at random between
/// two states, which is the worst case, does so with a probability of 2 / 4^12.
const N_ROUNDS: usize = 12;
/// The number of rounds that suffice if the source's binlog has not grown since the first one.
const N_QUIET_ROUNDS: usize = 3;
/// Spreads the rounds over more time than a commit takes.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// Suspects are repeated this often, and not only at the end. If the check reaches its time limit,
/// only the statements that come last, which are the rarest, then lack an outcome.
const CONFIRM_EVERY: Duration = Duration::from_secs(3);
/// A target that is further behind is not compared.
const MAX_LAG: Duration = Duration::from_secs(30);
/// The statements that can use a table without the word FROM.
const WRITE_VERBS: [&str; 4] = ["INSERT", "UPDATE", "REPLACE", "CALL"];
const TIDB_VARIABLES: &str = "SHOW GLOBAL VARIABLES LIKE 'tidb%'";

/// Whose statements a workload has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clients {
    /// Those of dm-proxy, through which DM never connects.
    Application,
    /// A log and `performance_schema` also have DM's own sessions, which have no default database.
    All,
}

pub(crate) struct Run<'a, S> {
    pub(crate) migration: &'a Migration,
    pub(crate) source_idx: usize,
    /// DM's own connection to the source.
    pub(crate) server: Inspector,
    pub(crate) cluster: &'a S,
    pub(crate) clients: Clients,
    pub(crate) deadline: Instant,
}

impl<S: TaskStatus> Run<'_, S> {
    /// Returns whether any statement [uses the task](uses_task).
    pub(crate) async fn check(
        mut self,
        inventory: &Inventory,
        workload: &Workload,
        limiter: &Limiter,
        builder: &mut ReportBuilder,
    ) -> Result<bool> {
        let migration = self.migration;
        let source = &self.migration.sources[self.source_idx];
        migration.say(format!("the analysis of the statements of {}", source.side()));

        let mut target = migration.connect_target().await?;
        let catalog = Arc::new(
            Catalog::read(inventory, (self.source_idx, source), &mut self.server, &mut target)
                .await?,
        );

        let tables: Vec<_> = catalog.pairs.values().collect();
        let gains_uuid_type = has_uuid(target.facts()) && !has_uuid(self.server.facts());
        let cause =
            if gains_uuid_type { uuid::type_is_new(&tables) } else { uuid::type_is_lost(&tables) };

        // A rollback needs no such finding, because it returns to the server for which the
        // application has written its UUIDs.
        if migration.options.rollback.is_none()
            && let Some(cause) = cause
        {
            builder.add_cause(cause);
        }

        let mut trials = self.analyze(workload, &catalog).await;
        if trials.is_empty() {
            return Ok(false);
        }

        let collations = tables.iter().flat_map(|it| it.collations()).collect();
        let known: Vec<String> =
            target.query("SELECT collation_name FROM information_schema.collations").await?;
        let settings =
            checklist::session_differences(&mut self.server, &mut target, collations).await?;

        let tidb = if target.facts().product() == Product::TiDb {
            Some(TiDb::new(target.query::<(String, String)>(TIDB_VARIABLES).await?))
        } else {
            None
        };
        let mut servers = Servers {
            source: TrialConnection::new(&source.config.from, Side::Source),
            target: TrialConnection::new(&migration.target, Side::Target),
            catalog: &catalog,
            differences: &Target { settings, collations: known.into_iter().collect(), tidb },
            limiter,
            explained_errors: [].into(),
        };

        let deadline = self.deadline;
        let tried = Box::pin(self.try_all(&mut trials, &mut servers, target.facts().product()));
        // Reaching the deadline is no error: `add_outcomes` reports the open trials as `OutOfTime`.
        timeout_at(deadline, tried).await.unwrap_or(Ok(()))?;

        for (sql, refusal) in &servers.target.refused_settings {
            // The statement that has assigned the setting usually has its own finding.
            if !servers.source.refused_settings.contains_key(sql)
                && !servers.explained_errors.contains(&refusal.number)
            {
                builder.add_cause(refusal.of_setting(sql));
            }
        }

        if let Some(tidb) = &servers.differences.tidb {
            for (trial, analysis) in &mut trials {
                match analysis.as_ref() {
                    Some(Analysis::Session(_) | Analysis::Unchecked(Reason::Setting)) => {
                        trial.check_session_modes(tidb)
                    }
                    // DM's own copy locks tables, too.
                    Some(Analysis::Unchecked(Reason::Command))
                        if !self.clients.may_be_dm(trial.kind) =>
                    {
                        trial.judge_command(tidb)
                    }
                    // A statement that the parser cannot read may still have a clause that TiDB
                    // refuses or ignores: the parser lacks ASC and DESC in GROUP BY, which is such
                    // a clause (TiDB manual, "System Variables", `tidb_enable_noop_functions`).
                    Some(Analysis::Unchecked(Reason::Syntax)) => trial.judge_clauses(tidb),
                    Some(analysis) if uses_task(analysis) => trial.judge_clauses(tidb),
                    Some(_) | None => {}
                }
            }
        }

        add_outcomes(&trials, builder);
        add_sessions(&trials, self.clients, builder);

        Ok(trials.iter().filter_map(|it| it.1.as_ref()).any(uses_task))
    }

    /// The samples that concern the task, each with its analysis. Analysis gets half of the
    /// remaining time, and the samples that it has not reached by then have `None`.
    async fn analyze<'w>(
        &self,
        workload: &'w Workload,
        catalog: &Arc<Catalog>,
    ) -> Vec<(Trial<'w>, Option<Analysis>)> {
        let kinds = workload.kinds();
        let mut trials = Vec::new();
        let mut analyses = Arc::clone(catalog).analyze(kinds.iter().copied().cloned().collect());
        let deadline = Instant::now() + self.remaining() / 2;
        let mut is_late = false;

        for kind in kinds {
            for sample in &kind.samples {
                let analysis = if is_late {
                    None
                } else {
                    timeout_at(deadline, analyses.recv()).await.ok().flatten()
                };

                is_late = analysis.is_none();
                if !matches!(analysis, Some(Analysis::Irrelevant)) {
                    trials.push((Trial::new(kind, sample), analysis));
                }
            }
        }

        trials
    }

    async fn try_all(
        &mut self,
        trials: &mut [(Trial<'_>, Option<Analysis>)],
        servers: &mut Servers<'_>,
        target: Product,
    ) -> Result<()> {
        // Answers are compared only if the target has caught up. Before that, two empty answers
        // would prove nothing.
        let is_current = self.catch_up().await?.is_some();
        let n_trials = trials.len();
        let mut suspects = Vec::new();
        let mut confirmed_at = Instant::now();

        for (trial_idx, (trial, analysis)) in trials.iter_mut().enumerate() {
            self.migration.say(format!("the check of statement {} of {n_trials}", trial_idx + 1));
            match &*analysis {
                None | Some(Analysis::Irrelevant) => {}
                Some(Analysis::Unchecked(reason)) => {
                    trial.close(Unchecked::Unproven(reason.clone()))
                }
                Some(Analysis::Session(statement)) => trial.configure(statement, servers).await?,
                Some(Analysis::Prepare(statement))
                    if target == Product::TiDb && !statement.is_inert_on_tidb() =>
                {
                    trial.close(Unchecked::EvaluatedByTiDb);
                }
                Some(Analysis::Prepare(statement)) => {
                    trial.prepare(statement, servers).await?;
                    trial.close(match trial.sample.form {
                        _ if !statement.is_select() || statement.tables().is_empty() => {
                            Outcome::Accepted
                        }
                        Form::Complete => Unchecked::NoPlainRead.into(),
                        Form::Digest | Form::Truncated => Unchecked::NoValues.into(),
                    });
                }
                Some(Analysis::Read(read)) => {
                    trial.prepare(read.statement(), servers).await?;
                    if !is_current {
                        trial.close(Unchecked::NotCaughtUp);
                    }

                    if trial.outcome.is_none() {
                        trial.compare_plans(read, servers).await?;
                        if read.statement().tables().iter().any(|it| servers.catalog.is_shard(it)) {
                            trial.close(Unchecked::Merged);
                        } else {
                            trial.read(read, servers).await?;
                        }
                    }

                    suspects.extend(trial.outcome.is_none().then_some((trial, read)));
                }
            }

            if confirmed_at.elapsed() >= CONFIRM_EVERY {
                self.confirm(std::mem::take(&mut suspects), servers).await?;
                confirmed_at = Instant::now();
            }
        }

        self.confirm(suspects, servers).await
    }

    /// Repeats the suspects until their answers agree or the rounds are used up, and closes their
    /// trials. Before each round, the target applies all that the source has written so far.
    async fn confirm(
        &mut self,
        mut suspects: Vec<(&mut Trial<'_>, &PlainRead)>,
        servers: &mut Servers<'_>,
    ) -> Result<()> {
        // The target's first answer may have been stale.
        suspects.iter_mut().for_each(|(trial, _)| trial.observed = ObservedAnswers::default());
        let mut first_end = None;
        for round in 0..N_ROUNDS {
            suspects.retain(|(trial, _)| trial.outcome.is_none());
            if suspects.is_empty() {
                break;
            }
            let Some(end) = self.catch_up().await? else {
                suspects.iter_mut().for_each(|(trial, _)| trial.close(Unchecked::NotCaughtUp));
                break;
            };

            // A source without writes needs only a few rounds: a commit is in the binlog just
            // before it is visible.
            if *first_end.get_or_insert_with(|| end.position.clone()) == end.position
                && round >= N_QUIET_ROUNDS
            {
                break;
            }

            for (trial, read) in &mut suspects {
                trial.read(read, servers).await?;
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }

        suspects.into_iter().for_each(|(trial, read)| trial.conclude(read, servers));

        Ok(())
    }

    /// Waits until the target has applied the current end of the source's binlog, and returns that
    /// location. `None` if the source is not replicated, has no binlog, or the wait times out.
    async fn catch_up(&mut self) -> Result<Option<Location>> {
        let source = &self.migration.sources[self.source_idx];
        self.migration.say(format!("the replication of {}", source.side()));

        let end = if source.is_replicated() { self.server.binlog_end().await? } else { None };
        let Some(end) = end else { return Ok(None) };
        let end = (self.server.facts().server_uuid.clone(), end);
        let waited = timeout(
            MAX_LAG.min(self.remaining() / 2),
            Box::pin(wait_until_applied(source, &end, self.cluster)),
        )
        .await;
        Ok((waited == Ok(true)).then_some(end.1))
    }

    fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

impl Clients {
    fn may_be_dm(self, kind: &Kind) -> bool {
        self == Self::All && kind.database.is_empty()
    }
}

/// Whether the server has MariaDB's column type `UUID`.
fn has_uuid(server: &ServerFacts) -> bool {
    server.product() == Product::MariaDb && server.is_at_least(10, 7)
}

/// Adds each digest to the report, with the outcomes of its samples.
fn add_outcomes(trials: &[(Trial, Option<Analysis>)], builder: &mut ReportBuilder) {
    for of_kind in trials.chunk_by(|(one, _), (other, _)| std::ptr::eq(one.kind, other.kind)) {
        let kind = of_kind[0].0.kind;
        let mut outcomes = Vec::new();
        for (trial, analysis) in of_kind {
            // A workload that consists of accepted settings must not count as checked.
            if matches!(
                (analysis, &trial.outcome),
                (Some(Analysis::Session(_)), Some((Outcome::Accepted, _)))
            ) {
                continue;
            }

            let outcome =
                trial.outcome.clone().unwrap_or((Unchecked::OutOfTime.into(), String::new()));
            for (outcome, observation) in trial.full_scan.clone().into_iter().chain([outcome]) {
                outcomes.push((
                    outcome,
                    Example { sql: trial.sample.sql.reveal().to_owned(), observation },
                ));
            }
        }

        let database = kind.database.clone();
        let text = kind.pattern.clone();
        builder.add(
            &Statement { database, text, n_calls: kind.n_calls, example: Example::default() },
            outcomes,
        );
    }
}

/// Counts the statements that may use the task's tables, including those that DM could not analyse.
/// Others often precede the session's SET, and DM's own sessions are no part of the application.
fn add_sessions(
    trials: &[(Trial, Option<Analysis>)],
    clients: Clients,
    builder: &mut ReportBuilder,
) {
    for (Trial { kind, sample, .. }, analysis) in trials {
        let pattern = kind.pattern.to_ascii_uppercase();
        let verb = pattern.split([' ', '(']).find(|word| !word.is_empty()).unwrap_or_default();
        let is_opaque = matches!(analysis, None | Some(Analysis::Unchecked(_)));
        let has_table = WRITE_VERBS.contains(&verb) || pattern.contains("FROM");
        let may_use_task = analysis.as_ref().is_some_and(uses_task) || (is_opaque && has_table);
        if clients.may_be_dm(kind) && is_own(verb, sample.sql.reveal()) {
            continue;
        }

        builder.add_sample((*sample).clone());
        if may_use_task {
            builder.add_sessions(kind.own_variables);
        }
    }
}

/// False for what drivers and health checks send, such as `SELECT 1`.
fn uses_task(analysis: &Analysis) -> bool {
    match analysis {
        Analysis::Read(read) => !read.statement().tables().is_empty(),
        Analysis::Prepare(statement) => !statement.tables().is_empty(),
        Analysis::Unchecked(reason) => {
            matches!(reason, Reason::Routine(_) | Reason::NotInTarget(_) | Reason::View(_))
        }
        Analysis::Session(_) | Analysis::Irrelevant => false,
    }
}
