//! Makes the tables of a former source equal to those of the target, for a rollback by comparison
//! (ADR 111). Throughout this module `source` is the former source, which is written to, and
//! `target` is only read. It is unrelated to reconciled tasks.
//!
//! It is the validator's scan and repair with the direction of the writes reversed. No replication
//! runs, so it needs neither a window nor a pause of replication: a suspect is simply read again
//! from both sides, written, and read back. It stores nothing, and every run derives its writes
//! from the rows, so it can be repeated after any failure.
//!
//! `Mode::Compare` changes nothing, `FirstPass` repairs while the application still writes to the
//! target, and `FinalPass` after it has stopped. The two carry a token, which the leader revokes to
//! fence their writes. Every pass begins with a [`dry_run`] of all tables. `Compare` then makes a
//! [`trial`] of the differences in a temporary table. The others [`walk`] through them and write,
//! unless that would be a large loss (`LARGE_LOSS_ROWS`) without the operator's consent.

mod differences;
mod dry_run;
mod error;
mod statements;
mod trial;
mod walk;

use std::{collections::BTreeSet, sync::Arc};

use dm_config::{SubtaskConfig, subtask::Rules};
use dm_model::{
    TableName,
    error::{Chain, Coded, Report, Retry},
};
use dm_store::repair_fence::Writer;
use dm_validation::reconciliation::{
    LARGE_LOSS_ROWS, Mode, Reconciliation, Request, TableJob, TableOutcome, TablePair, Tally,
};
use tokio::time::Instant;
use tracing::info;

use self::{
    differences::{ReaderPair, Suspects},
    dry_run::DryRunResult,
    error::{Error, Result},
    statements::Table,
    walk::{End, Walk},
};
use crate::servers::Connection;

const TRIGGERS: &str =
    "SELECT event_object_schema, event_object_table FROM information_schema.triggers";

/// An error, with the index of its table in the request.
type Failed = (Option<usize>, Error);

/// What all reader pairs of a job share.
struct Pass {
    config: SubtaskConfig,
    rules: Rules,
    request: Request,
}

/// A table with its two definitions.
struct Subject {
    job: TableJob,
    table: Table,
    source_sql: String,
    target_sql: String,
}

/// Compares the tables of `request`, and gives the source of `config` the target's rows unless it
/// only compares.
///
/// # Errors
/// A server fails, the leader has revoked the token, or the source cannot hold a row of the target.
pub async fn reconcile(
    mut config: SubtaskConfig,
    request: Request,
) -> std::result::Result<Reconciliation, Report> {
    config.from = config.from.server_at(&request.source_address).unwrap_or(config.from);
    let rules = config.rules().map_err(|error| Report::of(&error, Retry::Never))?;

    let verb = if request.mode == Mode::Compare { "compare" } else { "repair" };
    let pass = Arc::new(Pass { config, rules, request });

    let result = Box::pin(pass.run()).await.map_err(|(table_idx, error)| {
        let table = table_idx.map(|idx| format!("{} in ", pass.request.tables[idx].pair.source));
        let table = table.unwrap_or_default();
        let message = format!("cannot {verb} {table}the former source: {}", Chain(&error));
        Report::new(error.code(), Retry::Never, message)
    })?;

    let task = &pass.config.id.task;
    let is_stopped = result.tables.iter().any(|table| table.has_stopped_job);
    let tally = result.tally();
    info!(%task, action = verb, %tally, is_stopped, "former source compared with the target");

    Ok(result)
}

impl Pass {
    async fn run(self: &Arc<Self>) -> std::result::Result<Reconciliation, Failed> {
        let Request { tables: jobs, mode, .. } = &self.request;
        let began = Instant::now();
        let mut reader_pairs = Vec::new();
        let mut table_idxs: Vec<usize> = (0..jobs.len()).collect();
        let mut dry_run_results = dry_run::run(self, &table_idxs, &mut reader_pairs).await?;
        let compared_in = began.elapsed();

        // A TRUNCATE during the dry run shows only in the chunks that were read after it. So the
        // tables with many deletes are counted again, to see the whole loss.
        if matches!(mode, Mode::FirstPass(_)) {
            table_idxs.retain(|idx| {
                !jobs[*idx].may_lose && dry_run_results[idx].tally.n_deleted >= LARGE_LOSS_ROWS
            });
            dry_run_results.extend(dry_run::run(self, &table_idxs, &mut reader_pairs).await?);
        }

        let mut tables = Vec::new();
        let mut differing = Vec::new();
        for (idx, DryRunResult { tally, new_columns, gets_other_key, suspects, subject }) in
            dry_run_results
        {
            let has_stopped_job = *mode != Mode::Compare && jobs[idx].forbids(tally);
            let untried = gets_other_key.then(|| trial::OTHER_KEY.to_owned());
            tables.push(TableOutcome {
                tally,
                new_columns,
                has_stopped_job,
                untried,
                ..Default::default()
            });
            differing.extend(subject.map(|subject| (idx, subject, suspects)));
        }

        if tables.iter().any(|table| table.has_stopped_job) {
            return Ok(Reconciliation { tables, compared_in });
        }

        let mut reader_pair =
            self.reader_pair(reader_pairs.pop()).await.map_err(|error| (None, error))?;
        let mut writer =
            Box::pin(self.writer(&mut reader_pair)).await.map_err(|error| (None, error))?;

        for (idx, subject, suspects) in differing {
            let outcome = &mut tables[idx];
            let done = if let Some(writer) = &mut writer {
                Box::pin(self.repair(idx, &subject, suspects, &mut reader_pair, writer, outcome))
                    .await
            } else {
                Box::pin(trial::run(self, &subject, suspects, &mut reader_pair, outcome)).await
            };

            done.map_err(|error| (Some(idx), error))?;
            if outcome.has_stopped_job {
                break;
            }
        }

        Ok(Reconciliation { tables, compared_in })
    }

    /// Replaces the dry run's changes in `outcome` with those that were made.
    async fn repair(
        self: &Arc<Self>,
        table_idx: usize,
        subject: &Subject,
        suspects: Suspects,
        reader_pair: &mut ReaderPair,
        writer: &mut Writer,
        outcome: &mut TableOutcome,
    ) -> Result<()> {
        let Subject { job, table, .. } = subject;
        let Tally { n_compared, n_present, .. } = outcome.tally;
        outcome.tally = Tally { n_compared, n_present, ..Tally::default() };
        let mut end =
            Walk::new(table, suspects, reader_pair, writer).run(job, &mut outcome.tally).await?;

        // The walk has deleted rows that blocked each other's unique values. A second dry run finds
        // them missing, and a second walk inserts them.
        if end == End::Evicted {
            let again = dry_run::run(self, &[table_idx], &mut Vec::new()).await;
            let again = again
                .map_err(|(_, error)| error)?
                .remove(&table_idx)
                .expect("invariant: a dry run has a result for each of its tables");

            // The first walk has counted these rows.
            let mut tally = outcome.tally;
            end =
                Walk::new(table, again.suspects, reader_pair, writer).run(job, &mut tally).await?;
            outcome.tally.n_lost = tally.n_lost;
        }

        outcome.has_stopped_job = end == End::Stopped;

        // The first walk has left no wrong row that could be in the way of the second.
        if end == End::Evicted { Err(Error::Duplicate) } else { Ok(()) }
    }

    /// The `idle` reader pair, or else a new one.
    async fn reader_pair(&self, idle: Option<ReaderPair>) -> Result<ReaderPair> {
        match idle {
            Some(reader_pair) => Ok(reader_pair),
            None => Box::pin(ReaderPair::connect(&self.config, self.request.mode)).await,
        }
    }

    /// `None` if the job only compares.
    async fn writer(&self, reader_pair: &mut ReaderPair) -> Result<Option<Writer>> {
        let (Mode::FirstPass(token) | Mode::FinalPass(token)) = self.request.mode else {
            return Ok(None);
        };
        require_no_trigger(&mut reader_pair.source, &self.request.tables).await?;

        let max_packet_bytes = reader_pair.source.facts().max_allowed_packet;
        Ok(Some(Writer::connect(&self.config, token, max_packet_bytes).await?))
    }

    /// How the rows of `job` are written to the former source's table `name`.
    fn table(
        &self,
        reader_pair: &ReaderPair,
        job: &TableJob,
        name: &TableName,
        [source_sql, target_sql]: [&str; 2],
    ) -> Result<Table> {
        Table::new(
            &TablePair { source: name.clone(), ..job.pair.clone() },
            [(source_sql, reader_pair.source.facts()), (target_sql, reader_pair.target.facts())],
            self.rules.ignored_columns.of(&job.pair.source),
            self.request.ends_in_2038,
        )
    }
}

/// Fails if a table of the former source has a trigger. The repair would fire it, although the
/// target's rows already include what triggers have written.
async fn require_no_trigger(source: &mut Connection, tables: &[TableJob]) -> Result<()> {
    let mut with_triggers = BTreeSet::new();
    let add = |row: &[Option<&[u8]>]| {
        if let [Some(schema), Some(table)] = row {
            let schema = String::from_utf8_lossy(schema);
            let table = String::from_utf8_lossy(table);
            with_triggers.insert(TableName::new(schema, table));
        }
    };
    source.query(TRIGGERS, add).await?;

    match tables.iter().find(|job| with_triggers.contains(&job.pair.source)) {
        Some(job) => Err(Error::Trigger { table: job.pair.source.clone() }),
        None => Ok(()),
    }
}
