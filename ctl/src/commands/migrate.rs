//! `migrate`: from database URLs to a running task, in a cluster of its own or in an existing one.
//!
//! `dm-migration` writes the files and decides how to start; these modules do the I/O. The command
//! keeps no progress of its own, so it may be killed at any point. It starts no task before the
//! preflight checks have passed.
//!
//! The *local cluster* is a dm-master and a dm-worker that run as children of dmctl. `Intent` is
//! what the user's flags ask for (not the intent of a DDL), and `Start` is what follows from it and
//! from the earlier runs.

mod change;
mod choices;
mod cutovers;
mod local_cluster;
mod login;
mod own_command;
mod preflight;
mod print_config;
mod progress;
mod proxy_command;
mod proxy_port;
mod proxy_token;
mod screen;
mod state_directory;
mod submit;
mod validated;
mod watch;

use anyhow::{Result, anyhow, ensure};
use dm_cutover_rules::{rollback_plan, rollback_plan::reverse_name};
use dm_migration::{
    Migration, Request,
    advice::{Audience, Situation},
    departed_shards,
    start::{self, History, Intent, Start},
};
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_proto::pb::{CutoverStatus, ListConfigsResponse};

use self::{
    change::Difference,
    local_cluster::LocalCluster,
    proxy_command::ProxyConstraints,
    proxy_port::ProxyPort,
    screen::{Screen, labelled},
    submit::Master,
};
use super::{CommandOutput, connect};
use crate::{
    app::Globals,
    args::migrate::{ChangeFlags, CopyFinding, MigrateArgs, MigrateLimits},
    out,
    signals::Interrupts,
};

pub(super) async fn run(globals: &Globals, args: MigrateArgs) -> Result<CommandOutput> {
    Box::pin(migrate(globals, args)).await.map(CommandOutput::text).map_err(|error| {
        match error.downcast::<Report>() {
            Ok(it) => anyhow!(out::printable(&format!(
                "{} (error {})\nFix: {}",
                it.message, it.code, it.workaround
            ))),
            Err(error) => error,
        }
    })
}

/// Returns the last line of the output.
async fn migrate(globals: &Globals, args: MigrateArgs) -> Result<String> {
    let MigrateArgs { urls, name, tables, exclude, merge, shard_column, copy_only, .. } = args;
    let mut migration = Migration::new(&Request {
        urls,
        name,
        tables,
        exclude,
        merge,
        shard_column,
        reference_tables: args.reference_tables,
        keep_departed_shards: args.keep_departed_shards,
        copy_only,
    })?;
    migration.set_read_replicas(&args.read_replica)?;
    migration.set_table_ids(&args.table_ids)?;
    migration.row_by_row = args.row_by_row;
    migration.accepts_tool_tables = args.accept.contains(&CopyFinding::ToolTables);
    migration.accepts_no_snapshots = args.accept.contains(&CopyFinding::NoSnapshots);
    args.limits.apply(&mut migration.throttle).map_err(|error| Report::of(&error, Retry::Never))?;

    if let Some(directory) = &args.print_config {
        migration.assume_origins()?;
        return print_config::run(&migration, directory.as_deref());
    }

    let intent = match (args.start_over, args.take_over) {
        (true, _) => Intent::StartOver,
        (false, true) => Intent::TakeOver,
        (false, false) => Intent::Resume,
    };

    ensure!(
        args.proxy_addr.is_none() || !globals.names_master(),
        "--proxy-addr cannot be used with --master-addr; proxies connect to that cluster's \
         masters directly"
    );

    let mut globals = globals.clone();
    let mut local = None;
    if !globals.names_master() {
        ensure!(
            globals.tls.is_none(),
            "--ssl-ca needs --master-addr; for a database, append ?ssl-ca=FILE to its URL"
        );

        let cluster =
            local.insert(LocalCluster::reserve(&migration, args.state_dir, args.port).await?);
        if let Some(addr) = &args.proxy_addr {
            cluster.proxy_port =
                Some(ProxyPort::reserve(addr, &migration, cluster.directory()).await?);
        }

        globals.master_addrs = vec![cluster.master_addr()];
        globals.token = Some(cluster.bearer());
    }

    let mut migration_run = MigrationRun {
        migration,
        limits: args.limits,
        accepted: args.accept,
        globals,
        local,
        screen: Screen::new(),
        selected: Vec::new(),
        cutover: None,
        constraints: ProxyConstraints::default(),
    };

    // An earlier run may have left a cutover, which must not wait for the preflight checks, nor
    // depend on them.
    let mut master = None;
    if migration_run.local.as_ref().is_none_or(LocalCluster::has_run) {
        let opened = migration_run.open_master().await?;
        migration_run.refresh_cutover(master.insert(opened)).await?;
    }

    let plan = match &migration_run.cutover {
        Some(cutover) if cutovers::only_shows(&migration_run.migration, cutover, intent)? => {
            Plan::Show
        }
        _ => Box::pin(migration_run.plan(master.as_mut(), intent, &args.change)).await?,
    };

    migration_run.run(master, plan).await
}

/// What is done with the task.
enum Plan {
    /// It has passed the preflight checks, and the user has agreed to the difference.
    Start { start: Start, stored: ListConfigsResponse, difference: Box<Difference> },
    /// The task belongs to a cutover, so it is only shown, and not started or changed.
    Show,
}

/// A migration and the cluster that runs it.
struct MigrationRun {
    migration: Migration,
    /// The tables of each source, once the preflight checks have listed them.
    selected: Vec<Vec<TableName>>,
    limits: Box<MigrateLimits>,
    accepted: Vec<CopyFinding>,
    globals: Globals,
    local: Option<LocalCluster>,
    screen: Screen,
    /// The newest cutover in either direction, as last seen.
    cutover: Option<CutoverStatus>,
    constraints: ProxyConstraints,
}

impl MigrationRun {
    /// `master` is `None` if it has not been started yet.
    async fn run(mut self, master: Option<Master>, plan: Plan) -> Result<String> {
        let mut interrupts = Interrupts::listen()?;
        let work = async {
            let mut master = match master {
                Some(master) => master,
                None => self.open_master().await?,
            };
            let start = match plan {
                Plan::Start { start, stored, difference } => {
                    Box::pin(self.start(&mut master, start, &stored, &difference)).await?;
                    start
                }
                Plan::Show => self.start_worker(&mut master).await.map(|()| Start::Resume)?,
            };
            self.announce(start);

            self.watch(master, start).await
        };

        let outcome = tokio::select! {
            biased;
            () = interrupts.any() => None,
            outcome = work => Some(outcome),
        };

        if self.local.is_some() {
            tokio::select! {
                biased;
                () = interrupts.ctrl_c() => {}
                () = self.stop() => {}
            }
        }

        if self.local.is_some() && self.cutover.as_ref().is_some_and(cutovers::is_running) {
            let warning = "The cutover has not ended, and the application may be unable to write.";
            self.screen.print(
                "Warning",
                &format!("{warning}\nRun the same command now: it finishes or undoes the cutover."),
            );
        }

        outcome.unwrap_or_else(|| {
            let next = match self.local {
                _ if self.is_finished() => {
                    "The same command shows the migration again, and resumes a reverse task."
                }
                Some(_) => "The same command resumes the migration.",
                None => {
                    "A started task keeps running in the cluster, and so do its proxies. \
                     The same command shows it again."
                }
            };
            ensure!(!self.migration.copy_only, "interrupted before the copy was complete\n{next}");

            Ok(labelled("Interrupted", next))
        })
    }

    async fn open_master(&mut self) -> Result<Master> {
        self.screen.activity("Starting");
        match &mut self.local {
            Some(local) => local.start_master(&self.globals).await,
            None => connect(&self.globals).await,
        }
    }

    async fn start_worker(&mut self, master: &mut Master) -> Result<()> {
        match &mut self.local {
            Some(local) => local.start_worker(master).await,
            None => Ok(()),
        }
    }

    /// Stops the local cluster.
    async fn stop(&mut self) {
        self.screen.activity("Stopping");

        // The port of a master that is not ready may belong to somebody else, who must not receive
        // the token.
        if self.local.as_mut().is_some_and(LocalCluster::is_ready) {
            let _master_has_ended = self.settle_cutover().await;
            let _master_has_ended = self.announce_proxies().await;
        }

        if let Some(local) = &mut self.local {
            local.stop().await;
        }
    }

    /// Checks the servers, and asks the user whatever must be asked. It changes nothing. `master`
    /// is `None` before the first run of a local cluster.
    async fn plan(
        &mut self,
        master: Option<&mut Master>,
        intent: Intent,
        flags: &ChangeFlags,
    ) -> Result<Plan> {
        let stored = match master {
            Some(master) => submit::stored_files(&self.globals, master).await?,
            None => ListConfigsResponse::default(),
        };
        if self.is_reversed(&stored, intent)? {
            return Ok(Plan::Show);
        }

        let task = stored.tasks.get(&self.migration.name).map(String::as_str);
        let is_own_cluster = self.local.is_some();
        if let Some(task) = task {
            start::can_keep(&self.migration, intent, task, is_own_cluster)?;
        }

        self.screen.clear();
        let mut servers = login::connect(&mut self.migration).await?;
        self.constraints = ProxyConstraints::of(&mut servers).await;
        for (source, server) in self.migration.sources.iter_mut().zip(&mut servers.sources) {
            source.separate_twins(&server.case_sensitive_names().await?)?;
        }

        let continues = intent == Intent::TakeOver || (intent == Intent::Resume && task.is_some());
        let difference = if continues {
            Difference::find(&mut self.migration, &mut servers, &stored, flags).await?
        } else {
            Difference::default()
        };

        let departed_in_target = match intent {
            Intent::TakeOver => Some(servers.target.departed_shards(&self.migration.name).await?),
            Intent::Resume | Intent::StartOver => None,
        };

        let (has_checkpoint, selected) =
            preflight::run(&mut self.migration, servers, intent, &self.screen).await?;
        self.selected = selected;

        let history = History { task, has_checkpoint, is_own_cluster };
        let start = start::decide(&self.migration, intent, history)?;

        // The setting for departed shards is kept from the earlier run, unless the user starts
        // over.
        let former = match start {
            Start::TakeOver => departed_in_target,
            Start::CopyAgain if intent == Intent::StartOver => None,
            Start::Resume | Start::Copy | Start::CopyAgain => task.map(departed_shards::of_file),
        };
        if let Some(former) = former {
            departed_shards::inherit(&mut self.migration, former);
        }
        if let Some(text) = departed_shards::plan(&self.migration, "add --keep-departed-shards") {
            self.screen.print("Shards", &text);
        }

        difference.agree(start, flags, &self.screen)?;

        // For a resumed task, `update` checks this later, when the sources that leave have caught
        // up.
        if start != Start::Resume {
            difference.check_replacements(&self.migration).await?;
        }

        Ok(Plan::Start { start, stored, difference: Box::new(difference) })
    }

    /// Whether a cutover has replaced the task, so that it can only be shown.
    fn is_reversed(&self, stored: &ListConfigsResponse, intent: Intent) -> Result<bool> {
        let is_reverse_task = |name: &str| {
            stored.tasks.get(name).is_some_and(|file| file.starts_with(rollback_plan::HEADER))
        };

        // Starting the original task beside the reverse task would send changes round in a circle.
        // The task that a rollback has started has the original direction, so a new copy may
        // replace it.
        let is_reversed = is_reverse_task(&reverse_name(&self.migration.name))
            || (is_reverse_task(&self.migration.name) && intent != Intent::StartOver);
        if is_reversed && intent != Intent::Resume {
            return Err(cutovers::refusal(
                &self.migration,
                "has been cut over, and its reverse task exists",
            )
            .into());
        }

        Ok(is_reversed)
    }

    async fn start(
        &mut self,
        master: &mut Master,
        start: Start,
        stored: &ListConfigsResponse,
        difference: &Difference,
    ) -> Result<()> {
        self.screen.activity("Starting");
        if start != Start::Resume {
            submit::remove(&self.globals, &self.migration, stored).await?;
        }

        // The worker starts only now, because it would at once run an earlier task that the checks
        // have refused, or that was removed above.
        self.start_worker(master).await?;
        if start != Start::Resume {
            self.screen.activity("Checking");
            let audience = self.audience();
            submit::create(&self.globals, &self.migration, start, audience, &self.screen).await?;
            // The cluster keeps the record, from which the next cutover learns how a rollback has
            // blocked the target.
            self.cutover = None;
        } else {
            self.update(master, stored, difference).await?;
        }

        Ok(())
    }

    /// The reader of the task's errors and warnings.
    fn audience(&self) -> Audience {
        let situation = match self.local {
            // An error ends such a run, and its cluster with it.
            Some(_) if self.migration.copy_only => Situation::NoTask,
            Some(_) => Situation::OwnCluster,
            None => Situation::SharedCluster,
        };

        Audience { task: self.migration.name.clone(), situation, ..own_command::refused_user() }
    }

    fn announce(&self, start: Start) {
        let label = match start {
            Start::Copy | Start::CopyAgain => "Started",
            Start::Resume | Start::TakeOver => "Resumed",
        };

        let cluster_text = match &self.local {
            Some(local) => format!(
                "with state and logs in {}\n\
                 Ctrl-C pauses the migration. The same command resumes it.",
                local.directory().display()
            ),
            None => {
                format!(
                    "in the cluster at {}\nIt keeps running after Ctrl-C.",
                    self.globals.master_addrs.join(",")
                )
            }
        };

        self.screen.print(label, &format!("task {}, {cluster_text}", self.migration.name));
        for rule in &self.migration.reference_tables {
            self.screen.print("Reference", &out::printable(&rule.to_string()));
        }

        match self.migration.row_by_row {
            Some(true) => self.screen.print("Batching", "off, until you give --row-by-row=false"),
            Some(false) => self.screen.print("Batching", "on"),
            None => {}
        }

        let scheme = if self.globals.tls.is_some() { "https" } else { "http" };
        let remote =
            self.globals.master_addrs.first().map(|addr| format!("{scheme}://{addr}/dashboard/"));
        let link = self.local.as_ref().map(LocalCluster::console_url);
        if let Some(url) = link.or_else(|| self.globals.console_link()).or(remote) {
            self.screen.print("Console", &url);
        }
    }
}
