//! `migrate`: from database URLs to a running task, in a cluster of its own or in an existing one.
//!
//! `dm-migration` writes the files and decides how to start; these modules do the I/O. The command keeps no progress of
//! its own, so it may be killed at any point. It writes to no database before the preflight checks have passed.

mod local_cluster;
mod login;
mod preflight;
mod print_config;
mod progress;
mod screen;
mod submit;
mod validated;

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use dm_config::master::LOCAL_ADDR;
use dm_cutover::{rollback_plan, rollback_plan::reverse_name};
use dm_migration::{
    Migration, Request,
    start::{self, History, Intent, Start},
};
use dm_model::error::{Report, Retry};
use dm_proto::pb::QueryStatusListRequest;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};

use self::{
    local_cluster::LocalCluster,
    progress::{Phase, Progress},
    screen::{Screen, labelled, printable},
    submit::Master,
};
use super::{CommandOutput, connect, rpc};
use crate::{
    app::Globals,
    args::migrate::{MigrateArgs, MigrateLimits},
};

/// Workers report twice a second.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A master that takes longer to answer `query-status` is replaced by another one.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(globals: &Globals, args: MigrateArgs) -> Result<CommandOutput> {
    Box::pin(migrate(globals, args)).await.map(CommandOutput::text).map_err(|error| match error.downcast::<Report>() {
        Ok(it) => anyhow!(printable(&format!("{} (error {})\nFix: {}", it.message, it.code, it.workaround))),
        Err(error) => error,
    })
}

/// Returns the last line of the output.
async fn migrate(globals: &Globals, args: MigrateArgs) -> Result<String> {
    let MigrateArgs { urls, name, tables, exclude, merge, copy_only, .. } = args;
    let mut migration = Migration::new(&Request { urls, name, tables, exclude, merge, copy_only })?;
    args.limits.apply(&mut migration.throttle).map_err(|error| Report::of(&error, Retry::Never))?;
    if let Some(directory) = &args.print_config {
        return print_config::run(&migration, directory.as_deref());
    }
    let intent = match (args.start_over, args.take_over) {
        (true, _) => Intent::StartOver,
        (false, true) => Intent::TakeOver,
        (false, false) => Intent::Resume,
    };
    let (mut globals, mut local) = (globals.clone(), None);
    if !globals.names_master() {
        ensure!(globals.tls.is_none(), "--ssl-ca needs --master-addr; for a database, append ?ssl-ca=FILE to its URL");
        let cluster = local.insert(LocalCluster::reserve(&migration, args.state_dir, args.port).await?);
        globals.master_addrs = vec![cluster.master_addr()];
        globals.token = Some(cluster.bearer());
    }
    let servers = login::connect(&mut migration).await?;
    let screen = Screen::new();
    let has_checkpoint = preflight::run(&migration, servers, intent, &screen).await?;
    Session { migration, limits: args.limits, globals, local, screen }.run(intent, has_checkpoint).await
}

/// A migration that has passed the preflight checks, and the cluster that runs it.
struct Session {
    migration: Migration,
    limits: Box<MigrateLimits>,
    globals: Globals,
    local: Option<LocalCluster>,
    screen: Screen,
}

impl Session {
    async fn run(mut self, intent: Intent, has_checkpoint: bool) -> Result<String> {
        // SIGHUP keeps its disposition, so that `nohup` works.
        let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let work = async {
            let (master, start) = self.start(intent, has_checkpoint).await?;
            self.watch(master, start).await
        };
        let outcome = tokio::select! {
            biased;
            _ = interrupt.recv() => None,
            _ = terminate.recv() => None,
            outcome = work => Some(outcome),
        };
        if let Some(local) = &mut self.local {
            self.screen.activity("Stopping");
            tokio::select! {
                biased;
                _ = interrupt.recv() => {}
                () = local.stop() => {}
            }
        }
        outcome.unwrap_or_else(|| {
            let next = match self.local {
                Some(_) => "The same command resumes the migration.",
                None => "A started task keeps running in the cluster. The same command shows it again.",
            };
            ensure!(!self.migration.copy_only, "interrupted before the copy was complete\n{next}");
            Ok(labelled("Interrupted", next))
        })
    }

    async fn start(&mut self, intent: Intent, has_checkpoint: bool) -> Result<(Master, Start)> {
        self.screen.activity("Starting");
        let mut master = match &mut self.local {
            Some(local) => local.start_master(&self.globals).await?,
            None => connect(&self.globals).await?,
        };
        let stored = submit::stored_files(&mut master).await?;
        let task = stored.tasks.get(&self.migration.name).map(String::as_str);
        let history = History { task, has_checkpoint, is_own_cluster: self.local.is_some() };
        // After `cutover --reverse`, starting the original task again would send changes round in a circle.
        let is_reversed = [self.migration.name.clone(), reverse_name(&self.migration.name)]
            .iter()
            .any(|name| stored.tasks.get(name).is_some_and(|file| file.starts_with(rollback_plan::HEADER)));
        let start = if is_reversed { Start::Resume } else { start::decide(&self.migration, intent, history)? };
        if start != Start::Resume {
            submit::remove(&mut master, &self.migration, &stored).await?;
        }
        // Only now, because a worker would at once run the task that was refused or removed above.
        if let Some(local) = &mut self.local {
            local.start_worker(&mut master).await?;
        }
        if start != Start::Resume {
            self.screen.activity("Checking");
            submit::create(&mut master, &self.migration, start, &self.screen).await?;
        } else if !is_reversed {
            let mut file = None;
            if self.local.is_some() {
                file = submit::update_logins(&mut master, &self.migration, &stored).await?;
            }
            submit::update_limits(&mut master, file.as_deref().or(task).unwrap_or_default(), &self.limits).await?;
        }
        self.announce(start);
        Ok((master, start))
    }

    fn announce(&self, start: Start) {
        let label = match start {
            Start::Copy | Start::CopyAgain => "Started",
            Start::Resume | Start::TakeOver => "Resumed",
        };
        let place = match &self.local {
            Some(local) => format!(
                "with state and logs in {}\nCtrl-C pauses the migration. The same command resumes it.",
                local.directory().display()
            ),
            None => {
                format!("in the cluster at {}\nIt keeps running after Ctrl-C.", self.globals.master_addrs.join(","))
            }
        };
        self.screen.print(label, &format!("task {}, {place}", self.migration.name));
        let scheme = if self.globals.tls.is_some() { "https" } else { "http" };
        let remote = self.globals.master_addrs.first().map(|addr| format!("{scheme}://{addr}/dashboard/"));
        if let Some(url) = self.local.as_ref().map(LocalCluster::console_url).or(remote) {
            self.screen.print("Console", &url);
        }
    }

    /// Shows the task until it is finished or stopped. An error of a replicating task does not end this: the commands
    /// that fix it need the cluster.
    async fn watch(&mut self, mut master: Master, start: Start) -> Result<String> {
        let mut name = self.migration.name.clone();
        let dmctl = match self.globals.master_addrs.join(",").as_str() {
            LOCAL_ADDR => "dmctl".to_owned(),
            addrs => format!("dmctl --master-addr {addrs}"),
        };
        let (began, mut progress) = (Instant::now(), Progress::new(&name, dmctl.clone(), start));
        loop {
            self.local.as_mut().map(LocalCluster::check).transpose()?;
            let request = QueryStatusListRequest { name: name.clone(), sources: Vec::new() };
            match timeout(STATUS_TIMEOUT, master.query_status(request)).await.map(rpc) {
                Ok(Ok(status)) if status.result => {
                    let update = progress.update(&status, began.elapsed());
                    update.news.iter().for_each(|(label, text)| self.screen.print(label, text));
                    match update.phase {
                        Phase::Finished => {
                            self.screen.print(update.phase.label(), &update.text);
                            return validated::of_copy(&mut master, &name).await;
                        }
                        Phase::Failed if self.migration.copy_only && self.local.is_some() => {
                            bail!("the copy has failed\nRemove the cause. The same command then resumes the copy.")
                        }
                        Phase::Failed if self.migration.copy_only => bail!("the copy is paused {}", update.text),
                        phase => self.screen.status(phase.label(), &update.text, &update.bars),
                    }
                }
                Ok(Ok(_)) if submit::task_names(&mut master).await.is_some_and(|tasks| !tasks.contains(&name)) => {
                    let Some(others) = submit::task_names(&mut master).await else { continue };
                    if others.contains(&reverse_name(&name)) {
                        name = reverse_name(&name);
                        self.screen.print("Reversed", &format!("task {name} replicates in the other direction"));
                        progress = Progress::new(&name, dmctl.clone(), Start::Resume);
                        continue;
                    }
                    ensure!(!self.migration.copy_only, "task {name} was stopped before the copy was complete");
                    let removed = format!("task {name} was removed by stop-task");
                    if self.local.is_none() || others.is_empty() {
                        return Ok(labelled("Stopped", &removed));
                    }
                    let others = printable(&Vec::from_iter(others).join(", "));
                    self.screen.status("Running", &format!("for other tasks: {others}; {removed}"), &[]);
                }
                Ok(_) | Err(_) => {
                    self.screen.status("Waiting", "for a dm-master", &[]);
                    master = connect(&self.globals).await.unwrap_or(master);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
