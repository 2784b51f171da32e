//! The task of a [`Pair`] in a cluster of real processes, for tests and measurements of validation.
//!
//! Commands and differences go through dmctl. Progress is polled in the meta tables, which costs no
//! process per poll. Every method fails if a command is refused, a server does not answer, or a
//! wait times out.

use std::{fs, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use dm_config::{SourceConfig, SubtaskConfig, TaskConfig};
use dm_store::validation::ValidationStore;
use dm_validation::record::{Shortfall, Status};
use serde_json::Value;
use tempfile::TempDir;
use tokio::sync::Mutex;

use crate::{
    Pair, Server,
    cluster::{Cluster, Options},
    pair::end_of_log,
    wait,
};

const LIMIT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(100);

/// The task is named `t`. Dropping it kills the cluster.
#[derive(Debug)]
pub struct ValidatedTask {
    cluster: Cluster,
    store: Mutex<ValidationStore>,
    _folder: TempDir,
}

impl ValidatedTask {
    /// Starts one master and the workers, and creates the source.
    pub async fn prepare(pair: &Pair, n_workers: usize) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let task = pair.task_yaml();
        let source = pair.source_yaml();
        fs::write(folder.path().join("task.yaml"), &task)?;
        fs::write(folder.path().join("source.yaml"), &source)?;

        let cluster = Cluster::start(
            folder.path(),
            Options { n_masters: 1, n_workers, ..Options::default() },
        )
        .await?;
        cluster.dmctl().ok(&["operate-source", "create", "source.yaml"]).await?;

        let config = SubtaskConfig::resolve(
            &TaskConfig::parse(&task)?.0,
            &SourceConfig::parse(&source)?.0,
            None,
        )?;

        Ok(Self {
            cluster,
            store: Mutex::new(ValidationStore::connect(&config).await?),
            _folder: folder,
        })
    }

    /// The cluster, whose folder has `task.yaml`.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Starts the task and waits for the end of its copy.
    pub async fn start(&self) -> Result<()> {
        self.dmctl("start-task task.yaml").await?;
        wait::until_every(2 * POLL, "the end of the copy", LIMIT, || async {
            let answer = self.dmctl("query-status t").await?;
            let subtask = &answer["sources"][0]["subTaskStatus"][0];
            wait::always(subtask["stage"] != "Paused", || format!("{subtask:#}"))?;
            Ok((subtask["unit"] == "Sync").then_some(()))
        })
        .await
    }

    /// Runs a command, whose arguments are separated by spaces. It must succeed.
    pub async fn dmctl(&self, command: &str) -> Result<Value> {
        let output = self.cluster.dmctl().run(&command.split(' ').collect::<Vec<_>>()).await?;
        let answer = output.answer()?;
        ensure!(output.code == Some(0) && answer["result"] != false, "dmctl {command}: {output:?}");
        Ok(answer)
    }

    /// The status that the validator saved last.
    pub async fn status(&self) -> Result<Status> {
        Ok(self.store.lock().await.status().await?)
    }

    /// Waits for a status that meets a condition.
    pub async fn until(&self, what: &str, is_so: impl Fn(&Status) -> bool) -> Result<Status> {
        match wait::until_every(POLL, what, LIMIT, || async {
            Ok(Some(self.status().await?).filter(&is_so))
        })
        .await
        {
            Ok(status) => Ok(status),
            Err(error) => {
                let status = self.status().await;
                bail!("{error:#}\n{status:?}\n{}", self.cluster.log_tails())
            }
        }
    }

    /// Waits until every table is compared, and every change that the source has logged by now.
    pub async fn validated(&self, source: &Server) -> Result<Status> {
        let end = end_of_log(source).await?;
        self.until("validation to catch up", |it| it.shortfall(Some(&end)).is_none()).await
    }

    /// Begins a pass and waits for its end.
    pub async fn run_pass(&self) -> Result<Status> {
        self.dmctl("validation start t --mode full --again").await?;
        let pass = self.store.lock().await.settings().await?.min_pass;

        self.until("the end of a pass", |status| {
            status.min_pass >= pass
                && status.finished_pass >= pass
                && status.shortfall(None) != Some(Shortfall::TablesPending)
        })
        .await
    }

    /// What `validation show-error` lists, sorted: the target table, the key, and the columns or
    /// `missing` or `extra`.
    pub async fn differences(&self) -> Result<Vec<String>> {
        let answer = self.dmctl("validation show-error t --error all").await?;
        let lines = answer["error"]
            .as_array()
            .and_then(|all| all.iter().map(describe).collect::<Option<Vec<_>>>());
        let mut lines = lines.with_context(|| format!("read {answer:#}"))?;
        lines.sort();

        Ok(lines)
    }

    /// Kills the subtask's worker, starts it again, and waits for a takeover. Returns the new
    /// process's ID.
    pub async fn kill_owner(&mut self) -> Result<u32> {
        let answer = self.dmctl("query-status t").await?;
        let owner =
            answer["sources"][0]["sourceStatus"]["worker"].as_str().context("find the owner")?;
        let former = self.store.get_mut().owner().await?;
        self.cluster.process(owner)?.kill()?;
        self.cluster.start_worker(owner)?;

        let store = &self.store;
        wait::until("a takeover", LIMIT, || async {
            Ok((store.lock().await.owner().await? != former).then_some(()))
        })
        .await?;

        Ok(self.cluster.process(owner)?.pid())
    }

    /// The cluster, for killing and starting its processes.
    pub fn cluster_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    /// The process IDs of the master and the workers.
    pub fn pids(&mut self) -> Result<Vec<u32>> {
        let names = [self.cluster.master_names(), self.cluster.worker_names()].concat();
        names.iter().map(|name| Ok(self.cluster.process(name)?.pid())).collect()
    }

    /// Fails if a process has logged a panic. The validator survives its own, so nothing else would
    /// show one.
    pub fn ensure_no_panic(&self) -> Result<()> {
        let lines = ["panicked", "ended unexpectedly"]
            .map(|text| self.cluster.log_lines_with(text))
            .concat();
        ensure!(lines.is_empty(), "{lines:#?}");
        Ok(())
    }
}

fn describe(error: &Value) -> Option<String> {
    let what = match error["errorType"].as_str()? {
        "Expected rows not exist" => "missing".to_owned(),
        "Deleted rows exist" => "extra".to_owned(),
        _ => error["columns"]
            .as_array()?
            .iter()
            .filter_map(Value::as_str)
            .collect::<Vec<_>>()
            .join(","),
    };

    Some(format!(
        "{} {} {what}",
        error["dstTable"].as_str()?.replace('`', ""),
        error["key"].as_str()?
    ))
}
