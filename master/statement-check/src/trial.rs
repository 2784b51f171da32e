//! Tries one sample on the source and the target, and collects the outcomes.
//!
//! The sample is prepared in the target, and a refusal counts unless the source refuses the
//! statement too. Only a proven plain read is executed on both servers. A statement that calls a
//! stored or unknown function is not even prepared, because a server evaluates constant expressions
//! during PREPARE. See `prepare_runs_constant_function` and `prepare_evaluates_constant_expression`
//! in `tests/cases/servers/behaviour.txt`.
//!
//! A `Trial` is open until it has an outcome, and then closed. The observation beside an outcome is
//! its evidence for the report, such as the server's error message.

use std::collections::BTreeSet;

use dm_mysql::Result;
use dm_statement::{
    Certainty, PlainRead, Preparable,
    verdict::{
        Diagnosis, ErrorReply, Outcome, Target, TiDb, Unchecked,
        answer::{Answer, Aspect, Comparison, ObservedAnswers},
        plan,
    },
};
use dm_throttle::Limiter;
use dm_workload::{Kind, Sample, SessionMode, SessionStatement};

use crate::{
    catalog::Catalog,
    session::{MAX_ROWS, Reply, TrialConnection},
};

const ROWS_EXAMINED: &str = "SHOW SESSION STATUS LIKE 'Handler_read%'";
/// The observation of a finding that needs no trial.
const KNOWN_OF_TIDB: &str = "this follows from the statement's text and TiDB's global variables";

/// The sessions in both servers, and what is known about them.
pub(crate) struct Servers<'a> {
    pub(crate) source: TrialConnection,
    pub(crate) target: TrialConnection,
    pub(crate) catalog: &'a Catalog,
    /// How the target's settings and collations differ from the source's, to explain a finding.
    pub(crate) differences: &'a Target,
    pub(crate) limiter: &'a Limiter,
    /// The numbers of the errors with which the target has refused session statements.
    pub(crate) explained_errors: BTreeSet<u16>,
}

/// The check of one sample.
pub(crate) struct Trial<'a> {
    pub(crate) kind: &'a Kind,
    pub(crate) sample: &'a Sample,
    /// With its observation. `None` while it is open.
    pub(crate) outcome: Option<(Outcome, String)>,
    /// A second finding, beside `outcome`: the target's plan scans a table, and the source's does
    /// not.
    pub(crate) full_scan: Option<(Outcome, String)>,
    pub(crate) observed: ObservedAnswers,
    /// The target's last error during execution.
    error: Option<ErrorReply>,
}

impl<'a> Trial<'a> {
    pub(crate) fn new(kind: &'a Kind, sample: &'a Sample) -> Self {
        Self {
            kind,
            sample,
            outcome: None,
            full_scan: None,
            observed: ObservedAnswers::default(),
            error: None,
        }
    }

    /// Has no effect if the trial has an outcome.
    pub(crate) fn close(&mut self, outcome: impl Into<Outcome>) {
        self.outcome.get_or_insert((outcome.into(), String::new()));
    }

    /// Replaces an outcome without a finding if TiDB refuses or ignores a clause. It may have
    /// accepted the statement and given an equal answer, or not have been asked.
    pub(crate) fn judge_clauses(&mut self, tidb: &TiDb) {
        let is_settled = matches!(
            self.outcome,
            Some((Outcome::Found(_) | Outcome::Unchecked(Unchecked::RefusedBySource), _))
        );
        if !is_settled && let Some(outcome) = tidb.of_statement(&self.kind.pattern) {
            self.outcome = Some((outcome, KNOWN_OF_TIDB.to_owned()));
        }
    }

    /// As [`Self::judge_clauses`], for a statement that sets session modes. If the target has
    /// refused the statement, what is known of TiDB replaces the outcome, and the error stays as
    /// its observation. Of several modes, the first with a finding is reported.
    pub(crate) fn check_session_modes(&mut self, tidb: &TiDb) {
        let outcomes = SessionMode::of(self.sample)
            .into_iter()
            .map(|session_mode| tidb.of_session_mode(session_mode));
        let Some(known) = outcomes.min_by_key(|outcome| !matches!(outcome, Outcome::Found(_)))
        else {
            return;
        };

        self.outcome = Some(match self.outcome.take() {
            Some((Outcome::Found(_), observation)) if matches!(known, Outcome::Found(_)) => {
                (known, observation)
            }
            Some(
                settled @ (Outcome::Found(_) | Outcome::Unchecked(Unchecked::RefusedBySource), _),
            ) => settled,
            Some(_) | None => (known, KNOWN_OF_TIDB.to_owned()),
        });
    }

    /// Reports a command that TiDB ignores.
    pub(crate) fn judge_command(&mut self, tidb: &TiDb) {
        if let Some(outcome) = tidb.of_command(self.sample.sql.reveal()) {
            self.outcome = Some((outcome, KNOWN_OF_TIDB.to_owned()));
        }
    }

    /// Closes the trial if the target refuses the statement.
    pub(crate) async fn prepare(
        &mut self,
        statement: &Preparable,
        servers: &mut Servers<'_>,
    ) -> Result<()> {
        self.begin(servers).await;
        let Err(refusal) = servers.target.prepare(statement).await? else { return Ok(()) };
        let source_error = servers.source.prepare(statement).await?.err();
        let outcome = self.diagnosis(statement, servers).refusal(&refusal, source_error.as_ref());
        self.outcome = Some((outcome, refusal.observation()));
        Ok(())
    }

    /// Executes the statement in the target, and closes the trial.
    pub(crate) async fn configure(
        &mut self,
        statement: &SessionStatement,
        servers: &mut Servers<'_>,
    ) -> Result<()> {
        servers.limiter.pacer().admit(1, 0).await;
        let Err(refusal) = servers.target.configure(statement).await? else {
            self.close(Outcome::Accepted);
            return Ok(());
        };

        let source_error = servers.source.configure(statement).await?.err();
        self.outcome = Some((
            refusal.of_session_statement(statement.sql(), source_error.as_ref()),
            refusal.observation(),
        ));
        servers.explained_errors.insert(refusal.number);

        Ok(())
    }

    pub(crate) async fn compare_plans(
        &mut self,
        read: &PlainRead,
        servers: &mut Servers<'_>,
    ) -> Result<()> {
        self.begin(servers).await;
        let (source, target) =
            tokio::try_join!(servers.source.explain(read), servers.target.explain(read))?;
        let aliases = read.statement().aliases().iter();
        let tables = aliases.filter_map(|(alias, table)| {
            Some((alias.to_lowercase(), servers.catalog.pair(table)?))
        });

        self.full_scan = plan::full_scan(&source, &target, &tables.collect())
            .map(|(it, seen)| (Outcome::Found(it), seen));
        Ok(())
    }

    /// Adds an answer of the target and a later one of the source. Closes the trial if they agree,
    /// or one is missing.
    pub(crate) async fn read(&mut self, read: &PlainRead, servers: &mut Servers<'_>) -> Result<()> {
        self.begin(servers).await;

        // The task's throttle protects the source, so the target's read is charged to no limit.
        let target = match answer(&mut servers.target, read, &Limiter::default()).await? {
            Ok(answer) => answer,
            Err(refusal) => {
                if let Some(unchecked_reason) = refusal.unchecked_reason() {
                    self.outcome = Some((
                        unchecked_reason.into(),
                        format!("in the target, {}", refusal.observation()),
                    ));
                    return Ok(());
                }
                Answer::default().with(Aspect::Error, self.error.insert(refusal).number.into())
            }
        };

        match answer(&mut servers.source, read, servers.limiter).await? {
            Ok(source) => {
                self.observed.add(source, target);
                if self.observed.compare() == Comparison::Equal {
                    // With `Nothing`, two servers with equal rows may answer differently. Agreement
                    // then shows only that the target accepts the statement.
                    self.close(if read.answer().certainty == Certainty::Nothing {
                        Outcome::Accepted
                    } else {
                        Outcome::Equal
                    });
                }
            }
            Err(refusal) => {
                let reason = refusal.unchecked_reason().unwrap_or(Unchecked::RefusedBySource);
                self.outcome =
                    Some((reason.into(), format!("in the source, {}", refusal.observation())));
            }
        }

        Ok(())
    }

    /// Closes an open trial by the observed answers.
    pub(crate) fn conclude(&mut self, read: &PlainRead, servers: &Servers<'_>) {
        let Comparison::Differs(difference) = self.observed.compare() else {
            return self.close(Unchecked::Unstable);
        };

        let diagnosis = self.diagnosis(read.statement(), servers);
        self.outcome.get_or_insert(match &self.error {
            Some(refusal) if difference.aspect == Aspect::Error => {
                (diagnosis.refusal(refusal, None), refusal.observation())
            }
            Some(_) | None => (diagnosis.difference(&difference), difference.observation),
        });
    }

    /// Waits for the throttle, and gives both connections the sample's session variables.
    async fn begin(&self, servers: &mut Servers<'_>) {
        servers.limiter.pacer().admit(1, 0).await;
        servers.source.adopt(&self.sample.settings);
        servers.target.adopt(&self.sample.settings);
    }

    fn diagnosis<'b>(&self, statement: &'b Preparable, servers: &Servers<'b>) -> Diagnosis<'b>
    where
        'a: 'b,
    {
        let own = &self.sample.settings;
        let own = [
            ("sql_mode", own.sql_mode()),
            ("time_zone", own.time_zone()),
            ("collation_connection", own.collation()),
        ];

        Diagnosis {
            text: &self.kind.pattern,
            names: statement.names(),
            tables: statement.tables().iter().filter_map(|it| servers.catalog.pair(it)).collect(),
            target: servers.differences,
            own_settings: own
                .into_iter()
                .filter_map(|(name, value)| value.and(Some(name)))
                .collect(),
        }
    }
}

/// Charges `limiter` with the rows that the server has examined, and the bytes that it has sent.
async fn answer(
    session: &mut TrialConnection,
    read: &PlainRead,
    limiter: &Limiter,
) -> Reply<Answer> {
    let n_before = if limiter.is_limited() { session.sum(ROWS_EXAMINED).await?.ok() } else { None };
    let mut reply = session.read(read).await?.map(|result| {
        limiter.charge(0, result.size_bytes as u64);
        Answer::new(read.answer(), result.columns, &result.rows)
    });

    if let Ok(answer) = &reply
        && read.answer().certainty != Certainty::Nothing
        && read.statement().names().contains("sql_calc_found_rows")
    {
        reply = session
            .sum("SELECT FOUND_ROWS()")
            .await?
            .map(|it| answer.clone().with(Aspect::FoundRows, it));
    }

    if let Some(n_before) = n_before {
        let n_rows = session.sum(ROWS_EXAMINED).await?.unwrap_or(0).saturating_sub(n_before);
        // The counters of a killed session are lost.
        let is_killed =
            reply.as_ref().is_err_and(|it| it.unchecked_reason() == Some(Unchecked::OverLimit));
        limiter.charge(if is_killed { n_rows.max(MAX_ROWS as u64) } else { n_rows }, 0);
    }

    Ok(reply)
}
