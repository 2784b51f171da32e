//! The rollback by comparison: makes the former source's rows equal to the target's, without a
//! binlog of the target (ADR 111). The [`Migration`] is always that of the cutover, so its source
//! is the former source. If that has several sources, each has a [`Repair`] of its own, for its
//! [part](Destinations::split) of the migration.
//!
//! 1. The cutover stores a [`baseline`] with the table definitions of its two sides.
//! 2. [`Repair::plan`] evaluates the safeguards, and [`Repair::measure`] compares all rows. Neither
//!    changes anything.
//! 3. The caller records in Raft that a repair has begun, and stops the reverse task.
//!    [`Repair::begin`] drops the former source's triggers and relaxes its schema.
//!    [`Repair::first_pass`] repairs the rows and completes the schema, while the application still
//!    writes to the target.
//! 4. The caller blocks the target. [`Repair::finish`] compares and repairs again, and raises the
//!    counters.
//! 5. The caller creates the triggers again, and opens the former source.
//!
//! A [`Worker`] reads and writes the rows (ADR 76). It keeps no state, so after any failure the
//! steps can be repeated from the second on. Whoever opens the former source after a failure calls
//! [`revoke`] first.
//!
//! *Relaxing* the schema means the changes that let the target's rows fit, such as dropping
//! constraints and adding columns. *Completing* it means the rest: new constraints, and drops.

mod changes;
mod counters;
mod definitions;
mod destinations;
mod foreign_keys;
mod problem;
mod programs;
mod readiness;
mod rows;
mod schema_plan;
mod trial;
mod uncovered;

use std::{collections::BTreeSet, time::Duration};

use dm_cutover_machine::{
    CommitPoint, Cutover,
    checklist::{Finding, FindingId, Severity},
    plan::{Program, Role, WriteBlock},
};
use dm_ddl::table::engine_without_transactions;
use dm_model::{TableName, error::Report, human::plural};
use dm_mysql::inspector::Inspector;
use dm_proto::pb::{ComparedTable, RepairPlan};
use dm_store::repair_fence;
use dm_validation::reconciliation::{Mode, TablePair};
pub use dm_validation::reconciliation::{Reconciliation, Request, Tally};

use self::{
    changes::Changes,
    definitions::{Definitions, Planned},
    problem::RepairProblem,
    rows::RowPlan,
    schema_plan::SchemaPlan,
};
pub use self::{
    definitions::created_tables,
    destinations::{Destinations, OWN_OBJECTS},
    programs::restore_programs,
    readiness::ineligibility,
    rows::MAX_MISFITS,
    uncovered::{TARGET_DATABASES, new_databases, target_databases},
};
use crate::{
    Blockers, Failure, Inventory, Migration, Result, Source, checklist, proof,
    write_block::{self, LateWriteScanner, LateWrites},
};

/// The comment by which DM's scan for late writes recognizes DM's own statements in the former
/// source's binlog.
const MARK: &str = "/* dm:rollback */";
/// A pass reads its rows at different times, so they may violate a new unique key that the
/// target's rows never have. Another pass repairs those.
const MAX_FIRST_PASSES: usize = 3;
/// The key in `Cutover::files` of the [id](dm_store::cutover_id) that the cutover writes to its
/// target. It shows later that the target is still the same server.
pub const IDENTITY: &str = "identity";

/// Runs the job that compares and writes rows.
pub trait Worker: Sync {
    /// Dropping the future ends the job. The inner error is the worker's own.
    fn reconcile(
        &self,
        request: Request,
    ) -> impl Future<Output = Result<std::result::Result<Reconciliation, Report>>> + Send;
}

/// What the cutover has recorded.
#[derive(Debug, Clone, Copy)]
pub struct Recorded<'a> {
    pub point: &'a CommitPoint,
    pub programs: &'a [Program],
    /// The result of [`baseline`].
    pub baseline: &'a str,
    /// The file [`IDENTITY`]. The cutovers of earlier versions have none.
    pub identity: Option<&'a str>,
}

/// A planned repair of the former source. It holds no connection.
pub struct Repair {
    findings: Vec<Finding>,
    tables: Vec<TablePair>,
    /// Whether the former source's TIMESTAMP range ends in 2038.
    ends_in_2038: bool,
    /// The former source's triggers that the cutover can create again.
    triggers: Vec<Program>,
    /// The target's table definitions when the plan was made.
    planned: Planned,
    schema: SchemaPlan,
    late_write_scanner: LateWriteScanner,
    rows: RowPlan,
}

/// The result of [`Repair::measure`].
#[derive(Debug, Clone, Copy)]
pub struct Measurement {
    pub tally: Tally,
    /// The duration of the comparison, which is about that of [`Repair::finish`] after a first
    /// pass.
    pub elapsed: Duration,
}

/// The table definitions of the two sides before a cutover, and which of the `compared`
/// tables may differ in their rows, for [`Recorded::baseline`]. Empty for a task that cannot be
/// rolled back by comparison.
///
/// # Errors
/// A server does not answer.
pub async fn baseline(
    migration: &Migration,
    inventory: &Inventory,
    compared: &[ComparedTable],
) -> Result<String> {
    if ineligibility(migration, inventory).is_some() {
        return Ok(String::new());
    }

    let definitions = Box::pin(Definitions::read(migration, inventory, &BTreeSet::new())).await?;
    let mut lines = definitions.to_baseline();
    lines.extend(Box::pin(programs::uses(former_source(migration), inventory)).await?);
    let unproven = compared.iter().filter(|table| !proof::is_proven(table));
    lines.extend(unproven.map(|table| readiness::unproven_line(&table.table)));

    Ok(lines.into_iter().collect::<Vec<_>>().join("\n"))
}

/// The key of the [`baseline`] of `source` in `Cutover::files`.
pub fn baseline_file(source: &Source) -> String {
    format!("baseline-{}", source.id())
}

/// The [`baseline`] that `cutover` has stored for `source`.
pub fn stored_baseline<'a>(cutover: &'a Cutover, source: &Source) -> &'a str {
    cutover.files.get(&baseline_file(source)).map_or("", String::as_str)
}

/// What to append to `baseline`, if the last changes of these target tables were not compared.
pub fn baseline_suffix(baseline: &str, uncompared: &[TableName]) -> String {
    let lines: Vec<String> =
        uncompared.iter().map(|table| readiness::unproven_line(&table.to_string())).collect();
    let separator = if baseline.is_empty() { "" } else { "\n" };

    format!("{separator}{}", lines.join("\n"))
}

/// Ends the permission of any worker to write to the former source, on which `session` is. A
/// transaction of a worker that is under way commits before this returns, or never. It can be
/// repeated, and needs no earlier repair.
///
/// # Errors
/// The former source refuses that, or does not answer.
pub async fn revoke(migration: &Migration, session: &mut Inspector) -> Result<()> {
    Ok(repair_fence::revoke(session, &former_source(migration).config).await?)
}

impl Repair {
    /// Evaluates the safeguards. The repair may begin only if its [`findings`](Self::findings)
    /// allow that. The operator has `consented` to these [losses](Finding::of_loss).
    ///
    /// # Errors
    /// The task's [`ineligibility`], or a server does not answer.
    pub async fn plan(
        migration: &Migration,
        recorded: Recorded<'_>,
        consented: &BTreeSet<FindingId>,
    ) -> Result<Self> {
        migration.say("the comparison of the table definitions");
        let inventory = Box::pin(Inventory::read(migration)).await?;
        Failure::unless_empty(
            ineligibility(migration, &inventory).into_iter().collect::<Vec<_>>(),
        )?;
        let baseline: BTreeSet<String> = recorded.baseline.lines().map(str::to_owned).collect();
        let definitions = Box::pin(Definitions::read(migration, &inventory, &baseline)).await?;
        let Changes { schema, mut findings, ends_in_2038 } =
            Box::pin(changes::plan(migration, &definitions, &baseline, consented)).await?;

        let source = former_source(migration);
        let tables = definitions.tables();
        let triggers: Vec<Program> = recorded
            .programs
            .iter()
            .filter(|program| program.role == Role::SourceTrigger)
            .cloned()
            .collect();
        findings.extend(readiness::of_tables(migration, &inventory, consented));
        findings.extend(
            Box::pin(readiness::of_server(source, &definitions, &schema, &triggers)).await?,
        );

        let is_unproven =
            |table: &TableName| baseline.contains(&readiness::unproven_line(&table.to_string()));
        let unproven = tables.iter().map(|pair| pair.target.clone()).filter(is_unproven).collect();
        let rows = RowPlan::new(recorded.identity, unproven, consented);
        findings.splice(..0, Box::pin(rows.identify(migration)).await?);

        migration.say(format!(
            "the binlog of {}, in which DM looks for writes since the cutover",
            source.side()
        ));
        let mut late_write_scanner =
            LateWriteScanner::since(source, recorded.point, without_transactions(&inventory));
        let written = Box::pin(late_write_problems(source, &mut late_write_scanner)).await?;
        findings.extend(written.iter().map(|problem| Finding::of_loss(problem, consented)));
        let planned = definitions.to_planned(&baseline);
        Ok(Self {
            findings,
            tables,
            ends_in_2038,
            triggers,
            planned,
            schema,
            late_write_scanner,
            rows,
        })
    }

    /// What the safeguards have found.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// What the repair would change, for the operator. The field `lose_command` stays empty. The
    /// misfits contain row values.
    pub fn to_plan(&self) -> RepairPlan {
        let losses = self.findings.iter().filter_map(Finding::open_loss);
        RepairPlan {
            losses: losses.map(ToString::to_string).collect(),
            statements: self.schema.statements(),
            ..self.rows.shown.clone()
        }
    }

    /// Compares all rows, and adds large losses and rows that do not fit to the findings. It
    /// changes no server. Rows that the application is changing count as different.
    ///
    /// # Errors
    /// No worker answers, or it cannot read a table.
    pub async fn measure(
        &mut self,
        migration: &Migration,
        worker: &impl Worker,
    ) -> Result<Measurement> {
        let measured = self.run(migration, worker, Mode::Compare).await?;
        let measurement = Measurement { tally: measured.tally(), elapsed: measured.compared_in };

        let findings = self.rows.on_measured(migration, &self.tables, measured.tables).await?;
        self.findings.extend(findings);
        Ok(measurement)
    }

    /// Lets DM write to the former source, on which `session` is, while `block` keeps the
    /// application out, drops the triggers there, and makes the schema changes that precede the
    /// rows. The connections that proxies have `held` stay open.
    ///
    /// # Errors
    /// The former source refuses a change, or does not answer.
    pub async fn begin(
        &self,
        migration: &Migration,
        session: &mut Inspector,
        block: &WriteBlock,
        held: &BTreeSet<u64>,
    ) -> Result<()> {
        Box::pin(write_block::admit_reverse(session, block, held)).await?;
        repair_fence::create(session, &former_source(migration).config).await?;

        for trigger in &self.triggers {
            migration.say_held_up(
                format!("the metadata lock to remove {}", trigger.title),
                Blockers::Sources,
            );
            checklist::remove(session, trigger).await?;
        }

        // A job of an earlier attempt must not write to tables whose definitions change.
        revoke(migration, session).await?;
        Box::pin(self.schema.relax(migration, session)).await
    }

    /// Repairs the former source while the application writes to the target, so that little is left
    /// for the outage. Then it adds the new constraints, and drops what the target has dropped.
    ///
    /// # Errors
    /// As [`finish`](Self::finish), except that rows may remain different.
    pub async fn first_pass(
        &mut self,
        migration: &Migration,
        session: &mut Inspector,
        worker: &impl Worker,
    ) -> Result<Tally> {
        let tally = Box::pin(self.write(migration, session, worker, Mode::FirstPass)).await?;
        let mut n_passes = 1;
        while let Some(violation) = Box::pin(self.schema.complete(migration, session)).await? {
            if n_passes == MAX_FIRST_PASSES {
                return Err(violation.into());
            }

            n_passes += 1;
            Box::pin(self.write(migration, session, worker, Mode::FirstPass)).await?;
        }

        // The outage then neither alters tables whose counters stand still, nor reads the binlog of
        // this pass.
        let inventory = Box::pin(as_planned(migration, &self.planned)).await?;
        Box::pin(counters::raise(migration, &inventory, session)).await?;
        self.require_no_late_write(migration).await?;
        Ok(tally)
    }

    /// Succeeds only if the former source has exactly the target's rows, and gives out no ID that
    /// the target has used. Nobody may write to the target meanwhile. No worker can write to the
    /// former source afterwards.
    ///
    /// # Errors
    /// A row cannot be repaired, a table definition has changed since the plan, somebody else has
    /// written to the former source, or a server or the worker does not answer.
    pub async fn finish(
        &mut self,
        migration: &Migration,
        session: &mut Inspector,
        worker: &impl Worker,
    ) -> Result<Tally> {
        let planned = self.planned.clone();
        let unchanged = as_planned(migration, &planned);

        let written = self.write(migration, session, worker, Mode::FinalPass);
        let (inventory, tally) = tokio::try_join!(Box::pin(unchanged), Box::pin(written))?;
        Box::pin(counters::raise(migration, &inventory, session)).await?;
        self.require_no_late_write(migration).await?;

        Ok(tally)
    }

    /// Runs a job that writes. Each has a token of its own, so an abandoned job cannot disturb a
    /// later one.
    async fn write(
        &mut self,
        migration: &Migration,
        session: &mut Inspector,
        worker: &impl Worker,
        mode: fn(u64) -> Mode,
    ) -> Result<Tally> {
        let token: u64 = rand::random();
        self.require_no_late_write(migration).await?;
        self.rows.require_identity(migration).await?;

        repair_fence::grant(session, &former_source(migration).config, token).await?;
        let written = self.run(migration, worker, mode(token)).await?;
        revoke(migration, session).await?;

        self.rows.on_written(&self.tables, &written.tables)?;
        Ok(written.tally())
    }

    async fn run(
        &self,
        migration: &Migration,
        worker: &impl Worker,
        mode: Mode,
    ) -> Result<Reconciliation> {
        migration
            .say(format!("the comparison of {} by a worker", plural(self.tables.len(), "table")));

        let job = |pair: &TablePair| {
            let relaxations = self.schema.relaxations.get(&pair.source);
            self.rows.job(pair, relaxations.cloned().unwrap_or_default())
        };
        let request = Request {
            source_address: former_source(migration).config.from.address(),
            tables: self.tables.iter().map(job).collect(),
            ends_in_2038: self.ends_in_2038,
            mode,
        };

        worker.reconcile(request).await?.map_err(problem::of_worker)
    }

    /// The operator has consented only to the writes that the plan has reported.
    async fn require_no_late_write(&mut self, migration: &Migration) -> Result<()> {
        let found =
            Box::pin(late_write_problems(former_source(migration), &mut self.late_write_scanner))
                .await?;
        Failure::unless_empty(
            found.iter().map(|problem| Finding::new(Severity::Fatal, problem)).collect(),
        )
    }
}

/// A repair has the [part](Destinations::split) of one source.
fn former_source(migration: &Migration) -> &Source {
    &migration.sources[0]
}

/// Reads the tables, whose definitions in the target must be the `planned` ones.
async fn as_planned(migration: &Migration, planned: &Planned) -> Result<Inventory> {
    let inventory = Box::pin(Inventory::read(migration)).await?;
    if !Box::pin(planned.holds(migration, &inventory)).await? {
        return Err(RepairProblem::Changed.into());
    }

    Ok(inventory)
}

/// Reports a write of somebody else to the former source since the last scan, and a gap in its
/// binlog.
async fn late_write_problems(
    source: &Source,
    late_write_scanner: &mut LateWriteScanner,
) -> Result<Vec<RepairProblem>> {
    let server = source.side();
    let since = late_write_scanner.position().clone();
    let LateWrites { last, has_gap } = late_write_scanner.find_write(source).await?;
    let gone =
        has_gap.then(|| RepairProblem::BinlogGone { server: source.side(), since: since.clone() });
    let written = last.map(|write| RepairProblem::Written {
        server,
        since,
        what: write.what,
        position: write.position,
    });

    Ok(written.into_iter().chain(gone).collect())
}

/// The former source's tables and sequences whose changes are logged apart from the transaction
/// that makes them.
fn without_transactions(inventory: &Inventory) -> BTreeSet<TableName> {
    let shards = inventory.tables.values().flat_map(|table| &table.shards);
    let tables = shards.filter(|shard| {
        definitions::parse(&shard.create_sql)
            .is_some_and(|def| engine_without_transactions(&def).is_some())
    });
    let sequences = inventory.sequences.iter().map(|sequence| sequence.name.clone());
    tables.map(|shard| shard.name.clone()).chain(sequences).collect()
}
