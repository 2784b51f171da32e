//! The servers, the cluster and the task files of the fleet. Dropping it ends every process.
//!
//! Every binlog stream reads all that is written to its server. So the few tasks that are written
//! to continuously, the *canaries*, have a server of their own, and the others share three.

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Context, Result};
use dm_tests::{
    Server, ServerKind, ServerOptions,
    cluster::{Cluster, Options},
    config_text,
};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

pub(super) const N_WORKERS: usize = 4;
const N_SOURCE_SERVERS: usize = 4;
const CANARY_SERVER_IDX: usize = 0;
/// Every task with such a distance is a canary. Sources are placed in turn, so it has no divisor in
/// common with [`N_WORKERS`].
const CANARY_DISTANCE: usize = 25;
/// The rows of a table whose copy is timed.
const N_COPIED_ROWS: usize = 200_000;

/// A task with one table, `t`. Its source and its database have the same name as the task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Task {
    pub(super) name: String,
    pub(super) server_idx: usize,
}

impl Task {
    /// The path is relative to the cluster's folder, in which dmctl runs.
    pub(super) fn file(&self) -> String {
        format!("task-{}.yaml", self.name)
    }

    pub(super) fn source_file(&self) -> String {
        format!("source-{}.yaml", self.name)
    }

    pub(super) fn is_canary(&self) -> bool {
        self.server_idx == CANARY_SERVER_IDX
    }
}

pub(super) struct Fleet {
    pub(super) cluster: Cluster,
    pub(super) sources: Vec<Server>,
    pub(super) target: Server,
    pub(super) tasks: Vec<Task>,
    /// Further tasks that are checked, started and stopped while the others run; one for each
    /// worker.
    pub(super) spares: Vec<Task>,
    /// Further tasks with a large table: one is copied beside one task, and one beside all.
    pub(super) copies: [Task; 2],
}

impl Fleet {
    /// Starts the servers and the cluster, and creates the databases and the files. The cluster has
    /// no source yet.
    pub(super) async fn start(folder: &Path, n_tasks: usize) -> Result<Self> {
        // The servers and the workers inherit the limit.
        let (_, max_files) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, max_files, max_files)
            .context("raise the limit of open files")?;

        let servers =
            (1..=N_SOURCE_SERVERS as u32 + 1).map(|server_id| start_server(server_id, n_tasks));
        let mut sources = try_join_all(servers).await?;
        let target = sources.pop().context("find the target")?;

        let options = Options {
            n_workers: N_WORKERS,
            raft_profile: "lan",
            master_args: vec!["--openapi".to_owned()],
            ..Options::default()
        };

        let task = |kind: &str, idx: usize, server_idx: usize| Task {
            name: format!("{kind}_{idx:05}"),
            server_idx,
        };

        let server_of = |idx: usize| {
            if idx.is_multiple_of(CANARY_DISTANCE) {
                CANARY_SERVER_IDX
            } else {
                1 + idx % (N_SOURCE_SERVERS - 1)
            }
        };
        let fleet = Self {
            cluster: Cluster::start(folder, options).await?,
            sources,
            target,
            tasks: (0..n_tasks).map(|idx| task("fleet", idx, server_of(idx))).collect(),
            spares: (0..N_WORKERS).map(|idx| task("spare", idx, 1)).collect(),
            copies: [0, 1].map(|idx| task("copy", idx, 1)),
        };
        try_join_all((0..N_SOURCE_SERVERS).map(|server_idx| fleet.prepare(server_idx))).await?;

        Ok(fleet)
    }

    /// Creates the databases of one server before any stream reads its binlog, and writes their
    /// tasks' files.
    async fn prepare(&self, server_idx: usize) -> Result<()> {
        let server = &self.sources[server_idx];
        let folder = self.cluster.folder();
        let from = config_text::database(server.port());
        let to = config_text::database(self.target.port());

        let mut conn = server.root().await?;
        let all = self.tasks.iter().chain(&self.spares).chain(&self.copies);
        for task in all.filter(|task| task.server_idx == server_idx) {
            let name = &task.name;
            let n_rows = if self.copies.contains(task) { N_COPIED_ROWS } else { 1 };
            conn.query_drop(format!("CREATE DATABASE {name}")).await?;
            conn.query_drop(format!("CREATE TABLE {name}.t (id BIGINT PRIMARY KEY)")).await?;
            conn.query_drop(format!(
                "INSERT INTO {name}.t SELECT seq FROM {name}.seq_1_to_{n_rows}"
            ))
            .await?;
            fs::write(folder.join(task.source_file()), config_text::source(name, &from, true))?;

            let head = config_text::task_head(name, "all", &to);
            let text = format!(
                "{head}mysql-instances: [{{source-id: {name}, block-allow-list: own}}]\n\
                 block-allow-list: {{own: {{do-dbs: [{name}]}}}}\n"
            );
            fs::write(folder.join(task.file()), text)?;
        }

        // MariaDB finds a stream's first GTID by reading its binlog file from the beginning.
        conn.query_drop("FLUSH BINARY LOGS").await?;
        conn.disconnect().await?;

        Ok(())
    }

    /// The tasks of each worker that has any.
    pub(super) async fn placement(&self) -> Result<BTreeMap<String, Vec<Task>>> {
        let answer = self.cluster.dmctl().ok(&["operate-source", "show"]).await?;
        let sources = answer["sources"].as_array().context("read the list of sources")?;
        let workers: BTreeMap<&str, &str> = sources
            .iter()
            .filter_map(|source| source["source"].as_str().zip(source["worker"].as_str()))
            .collect();

        let mut placement: BTreeMap<String, Vec<Task>> = BTreeMap::new();
        for task in &self.tasks {
            if let Some(worker) =
                workers.get(task.name.as_str()).filter(|worker| !worker.is_empty())
            {
                placement.entry((*worker).to_owned()).or_default().push(task.clone());
            }
        }

        Ok(placement)
    }

    /// The Raft term, which every election raises.
    pub(super) async fn term(&self) -> Result<usize> {
        let answer = self.cluster.dmctl().ok(&["list-member", "--leader"]).await?;
        let term =
            answer["members"][0]["leader"]["term"].as_str().and_then(|term| term.parse().ok());
        term.with_context(|| format!("read the term in {answer}"))
    }
}

async fn start_server(server_id: u32, n_tasks: usize) -> Result<Server> {
    let options = ServerOptions::default()
        .with_server_id(server_id)
        .with(format!("--max-connections={}", 10 * n_tasks + 200))
        .with(format!("--table-open-cache={}", 4 * n_tasks + 400))
        .with(format!("--table-definition-cache={}", 2 * n_tasks + 400))
        .with("--innodb-file-per-table=0");
    Box::pin(Server::start(ServerKind::MariaDb, options)).await
}
