//! Plays one script under writes, with a cluster and a target database of its own.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use dm_proto::pb;
use dm_tests::{
    Server,
    cluster::{Cluster, Options},
    process::Process,
    server::mysqldump,
    wait,
};
use nix::sys::signal::Signal;
use tempfile::NamedTempFile;
use tokio::{sync::Mutex, time::sleep};

use super::{
    application::Application,
    archive,
    measurements::Measurements,
    script::{Script, Setup, Shard, Step},
    traffic::Traffic,
};
use crate::{
    migrate::fixture::{LIMIT, Run},
    tenants::{
        fixture::status_and_locks,
        outcome,
        shards::{Binlog, Shards},
        union::{SHARD_COLUMN, Union},
    },
};

const BETWEEN_WRITES: Duration = Duration::from_millis(150);

/// What outlasts a life.
pub(super) struct Site<'a> {
    pub(super) app: &'a Application,
    pub(super) shards: Shards<'a>,
    pub(super) target: &'a Server,
    /// The folder with DM's programs; empty for those of this build.
    pub(super) programs: &'a Path,
    /// How long a check waits for DM.
    pub(super) limit: Duration,
}

struct Player<'a> {
    site: &'a Site<'a>,
    setup: &'a Setup,
    union: Union<'a>,
    cluster: Cluster,
    traffic: &'a Mutex<Traffic<'a>>,
    dumps: BTreeMap<u32, NamedTempFile>,
    /// The process that is killed or frozen.
    victim: Option<String>,
    is_copying: bool,
    has_archive: bool,
    history: Vec<String>,
    started_at: Instant,
    measurements: Measurements,
}

/// Returns the history. The logs are in `folder`, and after a failure so is the state.
pub(super) async fn play(site: &Site<'_>, script: &Script, folder: &Path) -> Result<String> {
    let Script { setup, steps } = script;
    let Site { app, shards, target, .. } = *site;
    let name = format!("app{}", setup.seed);
    let reference_tables: Vec<&str> = setup.reference_tables.iter().map(String::as_str).collect();
    let traffic = Mutex::new(Traffic::new(app, shards, setup));

    if setup.has_narrow_grants {
        shards.create_account(&setup.account()).await?;
    }

    // The third server is no part of the merge before its step.
    let shards = Shards { added: None, ..shards };
    let fails_over =
        steps.iter().any(|it| matches!(it, Step::KillWorker(_) | Step::FreezeWorker(_)));
    let n_workers = if fails_over { 2 } else { 1 };
    let options = Options {
        n_masters: setup.n_masters,
        n_workers,
        programs: site.programs.to_owned(),
        dmctl_programs: site.programs.to_owned(),
        ..Options::default()
    };

    let mut player = Player {
        site,
        setup,
        union: Union { shards, target, name: &name, reference_tables: &reference_tables },
        cluster: Cluster::start(folder, options).await?,
        traffic: &traffic,
        dumps: BTreeMap::new(),
        victim: None,
        is_copying: true,
        has_archive: false,
        history: Vec::new(),
        started_at: Instant::now(),
        measurements: Measurements::default(),
    };
    let outcome = tokio::select! {
        outcome = Box::pin(player.run(steps)) => outcome,
        outcome = Box::pin(keep_writing(&traffic)) => outcome,
    };

    let history = format!(
        "{}, {} changes: {}",
        if setup.has_shard_column { "shard column" } else { "global ids" },
        traffic.lock().await.n_changed_rows,
        player.history.join(", ")
    );
    if let Err(error) = outcome {
        let state = player.save_state().await.unwrap_or_else(|error| format!("{error:#}"));
        anyhow::bail!("{history}\n{error:#}\n{state}");
    }
    Ok(history)
}

async fn keep_writing(traffic: &Mutex<Traffic<'_>>) -> Result<()> {
    loop {
        sleep(BETWEEN_WRITES).await;
        traffic.lock().await.write_anywhere().await?;
    }
}

impl Player<'_> {
    async fn run(&mut self, steps: &[Step]) -> Result<()> {
        for (step, line) in steps.iter().zip(2..) {
            self.step(step).await.with_context(|| format!("line {line} of the script"))?;
        }
        Ok(())
    }

    async fn step(&mut self, step: &Step) -> Result<()> {
        let shards = self.site.shards;
        match step {
            Step::Event(event) => self.record(event).await?,
            Step::Migrate(flags) => self.migrate(flags).await?,
            Step::AddServer => {
                self.union.shards = shards;
                self.migrate("--yes").await?;
            }
            Step::Grant(shard) => {
                shards.grant(shard.server_idx, shard.tenant, &self.setup.account()).await?;
            }
            Step::Create(shard, sql) => {
                shards.create(shard.server_idx, shard.tenant, &self.prepare(*shard, sql)).await?;
            }
            Step::Sql(shard, sql) => {
                self.traffic.lock().await.in_maintenance = Some(*shard);
                shards.on(shard.server_idx, shard.tenant, &self.prepare(*shard, sql)).await?;
                self.traffic.lock().await.in_maintenance = None;
            }
            Step::Template(shard, sql) => {
                let Shard { server_idx, tenant } = *shard;
                let templates = Shards { prefix: "template_", ..shards };
                templates.create(server_idx, tenant, &self.prepare(*shard, sql)).await?;
                self.dumps.insert(tenant, templates.dump(tenant, &[]).await?);
                templates.on(server_idx, tenant, "DROP DATABASE template_{t}").await?;
            }
            Step::Dump(shard, table) => {
                let dump = shards.dump(shard.tenant, table.as_deref().as_slice()).await?;
                self.dumps.insert(shard.tenant, dump);
            }
            Step::Load(shard) => self.load(*shard, Binlog::On).await?,
            Step::LoadUnlogged(shard) => self.load(*shard, Binlog::Off).await?,
            Step::Open(shard) => self.traffic.lock().await.open(*shard).await?,
            Step::Close(shard) => self.traffic.lock().await.close(*shard),
            Step::SleepMs(pause_ms) => sleep(Duration::from_millis(*pause_ms)).await,
            Step::SleepUntilMs(time_ms) => {
                let time = Duration::from_millis(*time_ms);
                sleep(time.saturating_sub(self.started_at.elapsed())).await;
            }
            Step::Measure => {
                let elapsed = self.started_at.elapsed();
                let target = self.site.target;
                Box::pin(self.measurements.take(elapsed, &mut self.cluster, target)).await?;
            }
            Step::KillWorker(server_idx) => self.choose_worker(*server_idx).await?.kill()?,
            Step::FreezeWorker(server_idx) => {
                self.choose_worker(*server_idx).await?.signal(Signal::SIGSTOP)?;
            }
            Step::KillLeader => self.choose_leader().await?.kill()?,
            Step::FreezeLeader => self.choose_leader().await?.signal(Signal::SIGSTOP)?,
            Step::Heal => self.heal().await?,
            Step::Archive(shard) => {
                Box::pin(archive::plant(&self.union, *shard, self.setup.has_shard_column)).await?;
                self.has_archive = true;
            }
            Step::Check => {
                let _no_writes = self.traffic.lock().await;
                let began = Instant::now();
                outcome::merged(&self.cluster.dmctl(), &self.union, self.site.limit).await?;
                if self.has_archive {
                    archive::check(&self.union, self.setup.has_shard_column).await?;
                }
                self.history.push(format!("equal after {} s", began.elapsed().as_secs()));
                self.is_copying = false;
            }
            Step::Checklist => {
                let _no_writes = self.traffic.lock().await;
                archive::remove(&self.union).await?;
                outcome::accepted(&self.cluster.dmctl(), self.union.name, self.site.limit).await?;
            }
        }
        Ok(())
    }

    /// The history says which events have really met the full copy.
    async fn record(&mut self, event: &str) -> Result<()> {
        let mut entry = event.to_owned();
        if self.is_copying && self.victim.is_none() {
            let status = self.cluster.dmctl().status(self.union.name).await?;
            let mut subtasks = status.sources.iter().flat_map(|source| &source.sub_task_status);
            if subtasks.any(|it| matches!(it.unit(), pb::UnitType::Dump | pb::UnitType::Load)) {
                entry += " (during the copy)";
            }
        }

        self.history.push(entry);
        Ok(())
    }

    /// The task keeps running in the cluster without dmctl.
    async fn migrate(&self, flags: &str) -> Result<()> {
        let url = |account: &str, server: &Server| {
            format!("mysql://{account}:dm@127.0.0.1:{}", server.port())
        };
        let sources = self.union.shards.all_servers().map(|it| url(&self.setup.account(), it));
        let urls: Vec<String> = sources.chain([url("dm", self.site.target)]).collect();
        let mut line = format!(
            "migrate {} --merge t_*.*={}.* --master-addr {} {flags}",
            urls.join(" "),
            self.union.name,
            self.cluster.master_addrs().join(",")
        );
        if self.setup.has_shard_column {
            line += &format!(" --shard-column {SHARD_COLUMN}");
        }
        for table in &self.setup.reference_tables {
            line += &format!(" --reference-tables {table}");
        }

        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let name = format!("migrate-{}-servers", urls.len() - 1);
        let program = self.site.programs.join("dmctl").display().to_string();
        let dmctl = Process::start(self.cluster.folder(), &name, &program, &args, &[])?;
        Run(dmctl).prints("It keeps running").await.map(drop)
    }

    fn prepare(&self, shard: Shard, sql: &str) -> String {
        format!("SET sql_mode = DEFAULT, @base = {}; {sql}", self.setup.first_id(shard.tenant))
    }

    async fn load(&self, shard: Shard, binlog: Binlog) -> Result<()> {
        let dump = self.dumps.get(&shard.tenant).context("the tenant has no dump")?;
        self.site.shards.load(shard.server_idx, shard.tenant, dump, binlog).await
    }

    /// Makes the worker of a server's source the victim.
    async fn choose_worker(&mut self, server_idx: usize) -> Result<&mut Process> {
        let worker = wait::until("the source's worker", LIMIT, || async {
            let status = self.cluster.dmctl().status(self.union.name).await?;
            let source =
                status.sources.get(server_idx).and_then(|source| source.source_status.as_ref());
            let worker = &source.context("no status")?.worker;
            Ok(self.cluster.worker_names().into_iter().find(|name| name == worker))
        })
        .await?;

        self.cluster.process(self.victim.insert(worker))
    }

    async fn choose_leader(&mut self) -> Result<&mut Process> {
        let leader = self.cluster.wait_leader(LIMIT).await?;
        self.cluster.process(self.victim.insert(leader))
    }

    async fn heal(&mut self) -> Result<()> {
        let Some(name) = self.victim.take() else { return Ok(()) };
        let process = self.cluster.process(&name)?;
        if process.is_running() {
            process.signal(Signal::SIGCONT)
        } else if name.starts_with("worker") {
            self.cluster.start_worker(&name)
        } else {
            self.cluster.start_master(&name)?;
            self.cluster.wait_leader(LIMIT).await.map(drop)
        }
    }

    /// Returns the status and the locks.
    async fn save_state(&self) -> Result<String> {
        let folder = self.cluster.folder();
        let state = status_and_locks(&self.cluster.dmctl(), self.union.name).await?;
        fs::write(folder.join("state.txt"), &state)?;

        let args = ["--skip-single-transaction", "--skip-opt", "-B", "dm_meta", self.union.name];
        let _may_not_exist =
            mysqldump::run(self.site.target, &folder.join("target.sql"), &args).await;
        Ok(state)
    }
}
