//! Runs one cell. Owners end or freeze at their fail points while an application writes. A last
//! owner finishes, and the servers are compared.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dm_tests::{
    Server,
    binlog_text::{self, Since, Tail},
    cluster::Dmctl,
    server::{Loss, LossyProxy, mysqldump},
    wait,
    writer::Writer,
};
use nix::sys::signal::Signal;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::matrix::{
    cell::{Action, Cell, FailPoint, Scenario},
    config::{self, Texts},
    environment::{self, Stream},
    load,
    worker_process::WorkerProcess,
};

const SOON: Duration = Duration::from_secs(40);

/// The result of a cell.
pub(crate) struct Done {
    /// The fail points that were reached.
    pub(crate) hits: Vec<FailPoint>,
    pub(crate) took: Duration,
    pub(crate) result: Result<()>,
}

/// Runs a cell. Whatever the result is, all its processes have ended afterwards.
pub(crate) async fn run(stream: &Stream, cell: &Cell) -> Done {
    let begun = Instant::now();
    let mut run = Run::new(stream, cell);
    let result = run.all().await;
    let result = match (result, run.tidy().await) {
        (Ok(()), tidied) => tidied.context("tidy up"),
        (Err(error), _) => Err(run.explain(error)),
    };

    Done { hits: run.hits, took: begun.elapsed(), result }
}

struct Run<'a> {
    stream: &'a Stream,
    cell: &'a Cell,
    source: &'a Server,
    target: &'a Server,
    dmctl: Dmctl,
    schema: String,
    meta: String,
    source_id: String,
    workers: Vec<WorkerProcess>,
    hits: Vec<FailPoint>,
    proxy: Option<LossyProxy>,
    texts: Texts,
}

impl<'a> Run<'a> {
    fn new(stream: &'a Stream, cell: &'a Cell) -> Self {
        let n = cell.number;
        Self {
            stream,
            cell,
            source: stream.servers.source(cell.source),
            target: stream.servers.target(cell.target),
            dmctl: stream.cluster.dmctl(),
            schema: format!("c{n}"),
            meta: format!("meta{n}"),
            source_id: format!("s{n}"),
            workers: Vec::new(),
            hits: Vec::new(),
            proxy: None,
            texts: Texts::default(),
        }
    }

    async fn all(&mut self) -> Result<()> {
        let scenario = self.cell.row.scenario;
        let has_backlog = !scenario.copies() && scenario != Scenario::TableCopy;
        let opts = self.source.root_opts();
        let since = (Since::now(self.source).await?, Since::now(self.target).await?);
        let from = environment::end_of_log(self.source).await?;
        load::create(&opts, &self.schema, scenario).await.context("make the schema")?;

        if self.cell.row.point.starts_with("small-chunks") {
            load::create_small_tables(&opts, &self.schema).await.context("create small tables")?;
        }
        if matches!(scenario, Scenario::LostCommit | Scenario::LostDdl) {
            self.proxy = Some(LossyProxy::start(self.target.port()).await?);
        }

        if has_backlog {
            load::write_backlog(&opts, &self.schema, self.cell.seed)
                .await
                .context("write the backlog")?;
        }

        let backlog = environment::n_appended(self.source, &self.schema).await?;
        let mut load = load::start(&opts, &self.schema, self.cell.seed, has_backlog);
        if scenario.has_short_rounds() {
            load::move_rows(&mut load, &opts, &self.schema, self.cell.seed);
        }

        let armed = self.cell.fail_points_by_worker();
        self.start_worker(armed[0].clone())?;
        self.begin_task(&from).await?;
        self.provoke(&load).await?;

        let last_epoch = self.die_in_turn(&armed, backlog).await?;
        self.wait_owner(last_epoch).await?;
        for worker in &mut self.workers {
            worker.wake()?;
        }

        if !has_backlog {
            // `snapshot.rs` tests tables that change their definition during the copy
            self.wait_sync().await?;
        }

        load.stop().await.context("the application")?;
        environment::settle(self.source, self.target, &self.schema).await?;
        self.end_former().await?;

        if let Some(difference) =
            environment::difference_of(self.source, self.target, &self.schema).await?
        {
            bail!("equal at first, then not: {difference}");
        }

        environment::check_progress_rows(self.target, &self.meta).await?;
        let source = (self.texts.source.as_str(), since.0);
        let verdict = binlog_text::prove(&self.texts.task, [source], since.1, Tail::Settled)
            .await
            .context("prove")?;

        ensure!(verdict.is_proven(), "equal rows, but not proven: {verdict}");
        ensure!(
            verdict.n_later_rounds > 1 || !scenario.has_short_rounds(),
            "too few rounds: {verdict}"
        );
        ensure!(
            verdict.n_table_copies == u64::from(scenario == Scenario::TableCopy),
            "table copies: {verdict:?}"
        );

        Ok(())
    }

    fn start_worker(&mut self, fail_points: Vec<FailPoint>) -> Result<()> {
        let name = format!("w{}-{}", self.cell.number, self.workers.len());
        self.workers.push(WorkerProcess::start(&self.stream.cluster, &name, fail_points)?);
        Ok(())
    }

    /// Waits until the fail point of a worker is reached.
    async fn hit(&mut self, worker: usize) -> Result<Action> {
        let fail_points =
            self.cell.fail_points_by_worker().get(worker).cloned().unwrap_or_default();
        let action = self.workers[worker].hit().await?;
        self.hits.extend(fail_points);
        Ok(action)
    }

    /// Each of these workers ends or freezes, and the next one starts. Returns the newest epoch at
    /// the time when the last one started.
    async fn die_in_turn(&mut self, armed: &[Vec<FailPoint>], backlog: [u64; 2]) -> Result<u64> {
        let mut epoch = 0;
        for (idx, _) in armed.iter().enumerate() {
            self.hit(idx).await?;
            if idx == 0 && !self.cell.row.scenario.copies() {
                self.check_in_flight(backlog).await?;
            }
            epoch = environment::newest_epoch(self.target, &self.meta).await?;
            self.start_worker(armed.get(idx + 1).cloned().unwrap_or_default())?;
        }

        Ok(epoch)
    }

    /// Checks that the owner has ended with transactions in flight: the target lacks a part of the
    /// backlog.
    async fn check_in_flight(&self, backlog: [u64; 2]) -> Result<()> {
        let applied = environment::n_appended(self.target, &self.schema).await?;
        println!(
            "matrix: {}: the owner had applied {applied:?} rows, of a backlog of {backlog:?}",
            self.cell
        );

        let is_behind = applied.iter().zip(&backlog).any(|(applied, written)| applied < written);
        ensure!(
            is_behind || !self.cell.row.interrupts_backlog(),
            "the fail point hit an owner without a backlog"
        );

        Ok(())
    }

    /// Does what the situation needs in addition to fail points: loses packets, orders a copy, or
    /// shuts the owner down.
    async fn provoke(&mut self, load: &Writer) -> Result<()> {
        let mut rng = StdRng::seed_from_u64(self.cell.seed);
        match self.cell.row.scenario {
            Scenario::LostCommit | Scenario::LostDdl => {
                self.wait_rows().await?;
                let Some(proxy) = &self.proxy else { return Ok(()) };
                let loss = if rng.random_bool(0.7) { Loss::Answer } else { Loss::Statement };
                if self.cell.row.scenario == Scenario::LostCommit {
                    // the first lost packet may belong to a connection that is just being
                    // registered
                    let script = [loss, Loss::Pass, Loss::Pass, loss, Loss::Pass, Loss::Pass, loss];
                    proxy.play("COMMIT", script);
                } else {
                    // Matches the command itself, not the intent that contains its text. A lost
                    // statement is simply sent again, so only a lost answer reaches the fail point.
                    proxy.play("*/ ALTER TABLE", [loss, Loss::Answer]);
                }
            }
            Scenario::Drain => {
                self.wait_rows().await?;
                let n_done = load.n_done();
                wait::until("a few transactions more", SOON, || async {
                    Ok((load.n_done() > n_done + 5).then_some(()))
                })
                .await?;
                self.workers[0].process.signal(Signal::SIGTERM)?;
            }
            Scenario::TableCopy => {
                self.wait_rows().await?;
                let dmctl = self.stream.cluster.dmctl();
                let task = self.schema.clone();
                // The owner may reach its fail point before it answers.
                tokio::spawn(async move {
                    dmctl.run(&["table", "copy", &task, &format!("{task}.big")]).await
                });
            }
            Scenario::Sync
            | Scenario::Rounds
            | Scenario::Copy
            | Scenario::Load
            | Scenario::Indexes
            | Scenario::Keyless
            | Scenario::Takeover
            | Scenario::TakeoverIntent
            | Scenario::Blocked => {}
        }

        Ok(())
    }

    /// Waits until new rows arrive.
    async fn wait_rows(&self) -> Result<()> {
        let sql = format!("SELECT COUNT(*) FROM {}.log", self.schema);
        wait::until("rows in the target", SOON, || async {
            let n_rows = environment::column(self.target, &sql)
                .await
                .ok()
                .and_then(|found| found.first()?.parse::<u64>().ok());
            Ok(n_rows.filter(|n| *n > 5))
        })
        .await?;

        Ok(())
    }

    /// Waits until the copy has finished.
    async fn wait_sync(&self) -> Result<()> {
        let meta = &self.meta;
        let sql = format!(
            "SELECT COUNT(*) FROM {meta}.dm_applier_progress WHERE low_watermark_file <> '' \
             AND NOT EXISTS (SELECT 1 FROM {meta}.dm_snapshot_chunk WHERE state <> 'done') \
             AND NOT EXISTS (SELECT 1 FROM {meta}.dm_deferred_index) \
             AND NOT EXISTS (SELECT 1 FROM {meta}.dm_table_stream WHERE NOT (stream <=> 0))"
        );

        wait::until("the end of the copy", SOON, || async {
            Ok((self.target.number(&sql).await? > 0).then_some(()))
        })
        .await
    }

    /// Waits until the target has a newer epoch than `epoch`.
    async fn wait_owner(&self, epoch: u64) -> Result<()> {
        wait::until("a new owner of the target", SOON, || async {
            Ok((environment::newest_epoch(self.target, &self.meta).await? > epoch).then_some(()))
        })
        .await
    }

    async fn begin_task(&mut self, from: &(String, u64, String)) -> Result<()> {
        let by_gtid = self.cell.by_gtid;
        self.texts = Texts {
            source: config::source(&self.source_id, by_gtid, self.source),
            task: config::task(&config::Task {
                schema: &self.schema,
                meta: &self.meta,
                source_id: &self.source_id,
                from: (!self.cell.row.scenario.copies()).then_some(from),
                by_gtid,
                target_port: self.proxy.as_ref().map_or(self.target.port(), LossyProxy::port),
                chunk_rows: if self.cell.row.point.starts_with("chunk")
                    && self.cell.row.scenario == Scenario::Copy
                {
                    100_000
                } else if self.cell.row.scenario.has_short_rounds() {
                    load::N_ROWS_IN_ROUNDS / 3
                } else {
                    12_000
                },
            }),
        };

        if self.cell.row.scenario == Scenario::Load {
            // Cells share their sources, where two global read locks under writes can wait for each
            // other.
            static DUMPING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

            let _alone = DUMPING.lock().await;
            let file = self.stream.cluster.folder().join(format!("{}.sql", self.schema));
            mysqldump::run(self.source, &file, &["--master-data=2", "--databases", &self.schema])
                .await?;

            let loader = format!("dir: '{}', pool-size", file.display());
            self.texts.task = self
                .texts
                .task
                .replace("mode: all", "mode: load&sync")
                .replace("pool-size", &loader);
        }

        if self.cell.row.point == "page" {
            self.texts.task += "throttle: {copy-rows-per-second: 10000}\n";
        }

        if self.cell.row.scenario.has_short_rounds() {
            self.texts.task =
                self.texts.task.replace("threads: 2", "max-view-age: 300ms, threads: 2");
            self.texts.task += "throttle: {copy-rows-per-second: 1000}\n";
        }

        config::begin(self.stream, &self.schema, &self.source_id, &self.texts).await
    }

    /// Waits until the owners that were frozen have learned that they own nothing. Then ends all
    /// workers except the last.
    async fn end_former(&mut self) -> Result<()> {
        let last = self.workers.len().saturating_sub(1);
        for (idx, worker) in self.workers.iter_mut().enumerate() {
            if idx == last {
                continue;
            }

            if worker.was_frozen && worker.process.is_running() {
                worker.wake()?;
                worker.has_ended_its_work().await?;
            }
            worker.process.kill()?;
        }

        Ok(())
    }

    async fn tidy(&mut self) -> Result<()> {
        let stopped = self.dmctl.ok(&["stop-task", &self.schema]).await;
        let removed = self.dmctl.ok(&["operate-source", "stop", &self.source_id]).await;

        for worker in &mut self.workers {
            worker.process.kill()?;
        }

        for server in [self.source, self.target] {
            environment::execute(server, &format!("DROP DATABASE IF EXISTS {}", self.schema))
                .await?;
        }

        environment::execute(self.target, &format!("DROP DATABASE IF EXISTS {}", self.meta))
            .await?;
        stopped.context("stop the task")?;
        removed.context("remove the source")?;

        Ok(())
    }

    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let logs: String = self.workers.iter().map(WorkerProcess::log_tail).collect();
        error.context(format!("{logs}{}", self.stream.cluster.log_tails()))
    }
}
