//! The servers and processes of the demo: two sources, a target, a cluster, and the folder with
//! configs and logs.
//!
//! Dropping it ends every process by its id and removes its folders, unless [`Environment::keep`]
//! was called. Everything listens on free ports of 127.0.0.1.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use dm_access::session::link_token;
use dm_proto::pb::{QueryStatusResponse, Stage, UnitType, sub_task_status::Status};
use dm_tests::{
    Server, ServerKind, ServerOptions, Version,
    binlog_text::{self, ProofResult, Tail},
    cluster::{self, Cluster, Dmctl},
    process,
    proxy::Proxy,
};
use mysql_async::prelude::Queryable;
use tempfile::TempDir;

use super::shop::{self, SHOPS, Shop};

const SOURCE_YAML: &str = include_str!("../../deploy/demo/source.yaml");
const TASK_YAML: &str = include_str!("../../deploy/demo/task.yaml");
/// The `name` in task.yaml.
pub const TASK: &str = "demo";

#[derive(Debug)]
pub struct Environment {
    folder: Option<TempDir>,
    sources: Vec<Server>,
    target: Option<Server>,
    cluster: Option<Cluster>,
    pub(crate) proxy: Option<Proxy>,
}

/// What query-status says about one subtask.
#[derive(Debug, Clone)]
pub struct Subtask {
    pub source: String,
    pub worker: String,
    pub stage: Stage,
    pub unit: UnitType,
    pub n_loaded: u64,
    pub loaded_percent: u8,
    pub n_synced: u64,
    pub error: String,
}

impl Environment {
    /// Starts the three servers.
    ///
    /// # Errors
    /// A server does not start.
    pub async fn start(target: Version) -> Result<Self> {
        let folder =
            tempfile::Builder::new().prefix("dm-demo-").tempdir().context("make a folder")?;
        let start = |server_id: u32, pool: &str| {
            let options = ServerOptions::default()
                .with_server_id(server_id)
                .with(format!("--innodb-buffer-pool-size={pool}"))
                .with("--innodb-log-file-size=256M")
                .with("--max-connections=200");
            Server::start(ServerKind::MariaDb, options)
        };

        let target = async {
            if target == Version::TIDB {
                Server::start(target, ServerOptions::default()).await
            } else {
                start(13, "512M").await
            }
        };
        let (first, second, target) =
            tokio::try_join!(start(11, "256M"), start(12, "256M"), target)?;

        Ok(Self {
            folder: Some(folder),
            sources: vec![first, second],
            target: Some(target),
            cluster: None,
            proxy: None,
        })
    }

    pub fn folder(&self) -> &Path {
        self.folder.as_ref().map_or(Path::new("."), TempDir::path)
    }

    /// # Errors
    /// There is no such source.
    pub fn source(&self, shop: &Shop) -> Result<&Server> {
        let at = SHOPS.iter().position(|other| other.source_id == shop.source_id);
        at.and_then(|at| self.sources.get(at)).with_context(|| format!("find {}", shop.source_id))
    }

    pub fn target(&self) -> &Server {
        self.target.as_ref().expect("invariant: the target is there until the place is kept")
    }

    /// # Errors
    /// It was not started.
    pub fn cluster(&mut self) -> Result<&mut Cluster> {
        self.cluster.as_mut().context("find the cluster")
    }

    /// # Errors
    /// The cluster was not started.
    pub fn dmctl(&self) -> Result<Dmctl> {
        Ok(self.cluster.as_ref().context("find the cluster")?.dmctl())
    }

    /// Makes tables and first rows on both sources.
    ///
    /// # Errors
    /// A source refuses.
    pub async fn fill(&self, n_shard_rows: u64) -> Result<u64> {
        let mut tasks = Vec::new();
        for shop in &SHOPS {
            tasks.push(shop.fill(self.source(shop)?.root_opts(), n_shard_rows));
        }
        Ok(futures::future::try_join_all(tasks).await?.into_iter().sum())
    }

    /// # Errors
    /// Masters or workers do not come up.
    pub async fn start_cluster(&mut self) -> Result<()> {
        let options = cluster::Options { raft_profile: "lan", ..cluster::Options::default() };
        let cluster = Cluster::start(&self.folder().join("cluster"), options.closed()).await?;
        self.cluster = Some(cluster);
        Ok(())
    }

    /// Writes the configs, adds both sources and starts the task.
    ///
    /// # Errors
    /// dmctl is refused.
    pub async fn start_task(&self) -> Result<()> {
        let dmctl = self.dmctl()?;
        for shop in &SHOPS {
            let text = SOURCE_YAML.replace("${SOURCE_ID}", shop.source_id);
            let file =
                self.write_config(&format!("{}.yaml", shop.source_id), &text, self.source(shop)?)?;
            dmctl.ok(&["operate-source", "create", &file]).await.context("add a source")?;
        }

        let file = self.write_config("task.yaml", TASK_YAML, self.target())?;
        dmctl.ok(&["start-task", &file]).await.context("start the task")?;
        Ok(())
    }

    pub(crate) async fn start_proxy(&mut self, task: &str) -> Result<&Proxy> {
        let proxy = Proxy::start(self.cluster()?, task, "proxy1", &[]).await?;
        Ok(self.proxy.insert(proxy))
    }

    /// The link to each master's web console, on indented lines.
    ///
    /// # Errors
    /// The cluster has not been started.
    pub fn console_urls(&mut self) -> Result<String> {
        let cluster = self.cluster()?;
        let token = link_token(fs::read_to_string(cluster.token_file())?.trim());
        Ok(cluster
            .master_addrs()
            .iter()
            .map(|addr| format!("  http://{addr}/dashboard/?token={token}"))
            .collect::<Vec<_>>()
            .join("\n"))
    }

    pub(crate) fn write_config(&self, name: &str, text: &str, server: &Server) -> Result<String> {
        let file = self.folder().join(name);
        fs::write(&file, filled(text, server)).with_context(|| format!("write {name}"))?;
        Ok(file.display().to_string())
    }

    /// Shows from the servers' binlogs that every change took effect once (`dm-checker`).
    ///
    /// # Errors
    /// A binlog cannot be read. What it says is in the verdict.
    pub async fn prove(&self) -> Result<ProofResult> {
        let mut sources = Vec::new();
        for shop in &SHOPS {
            let server = self.source(shop)?;
            sources.push((
                filled(&SOURCE_YAML.replace("${SOURCE_ID}", shop.source_id), server),
                server,
            ));
        }

        let task = filled(TASK_YAML, self.target());
        let sources = sources.iter().map(|(text, server)| (text.as_str(), *server));
        binlog_text::prove(&task, sources, self.target(), Tail::Settled).await
    }

    /// The state of all subtasks.
    ///
    /// # Errors
    /// dmctl is refused.
    pub async fn subtasks(&self) -> Result<Vec<Subtask>> {
        let answer = self.dmctl()?.status(TASK).await?;
        anyhow::ensure!(answer.result, "query-status was refused: {}", answer.msg);
        Ok(answer.sources.iter().map(subtask).collect())
    }

    /// The worker that carries a source.
    ///
    /// # Errors
    /// Nobody does.
    pub async fn worker_of(&self, source: &str) -> Result<String> {
        let subtasks = self.subtasks().await?;
        let found = subtasks
            .into_iter()
            .find(|subtask| subtask.source == source && !subtask.worker.is_empty());
        Ok(found.with_context(|| format!("find who carries {source}"))?.worker)
    }

    /// Adds what query-status says about subtasks that do not run to an error.
    pub async fn with_complaints(&self, error: anyhow::Error) -> anyhow::Error {
        let states = match self.subtasks().await {
            Ok(states) => states,
            Err(no_answer) => {
                return error.context(format!("query-status does not answer: {no_answer:#}"));
            }
        };
        let stopped = states.iter().filter(|state| state.stage != Stage::Running);

        stopped.fold(error, |error, state| {
            error.context(format!(
                "the subtask of {} is {}: {}",
                state.source,
                state.stage.as_str_name(),
                state.error
            ))
        })
    }

    /// Rows of the target's tables.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn count_target(&self) -> Result<u64> {
        let mut conn = shop::connect(self.target().root_opts()).await?;
        let sql = "SELECT (SELECT COUNT(*) FROM shop.orders) + (SELECT COUNT(*) FROM shop.events)";
        let n: Option<u64> = conn.query_first(sql).await?;
        conn.disconnect().await?;
        n.context("count the target's rows")
    }

    /// The folder stays when the processes end, with the servers' logs.
    ///
    /// # Errors
    /// A log cannot be copied.
    pub fn keep_folder(mut self) -> Result<PathBuf> {
        let folder = self.folder().to_owned();
        for (name, server) in
            self.servers().into_iter().filter(|(_, server)| server.pid().is_some())
        {
            let log = folder.join(format!("{name}.error.log"));
            fs::copy(server.dir().join("error.log"), log)
                .with_context(|| format!("keep the log of {name}"))?;
        }

        if let Some(folder) = self.folder.take() {
            let _kept = folder.keep();
        }

        Ok(folder)
    }

    fn servers(&self) -> Vec<(String, &Server)> {
        let sources = SHOPS
            .iter()
            .zip(&self.sources)
            .map(|(shop, server)| (shop.source_id.to_owned(), server));
        sources.chain(self.target.iter().map(|server| ("target".to_owned(), server))).collect()
    }

    /// Leaves everything running. Returns instructions for using and ending it.
    ///
    /// # Errors
    /// A program was moved.
    pub fn keep(mut self) -> Result<String> {
        let folder = self.folder().to_owned();
        let mut text = String::new();
        let mut pids = Vec::new();
        let mut folders = vec![folder.display().to_string()];
        let cluster = self.cluster.as_mut().context("find the cluster")?;
        let dmctl = format!(
            "{} --master-addr={} --token-file={}",
            process::binary("dmctl")?.display(),
            cluster.master_addrs().join(","),
            cluster.token_file().display()
        );

        for name in cluster.master_names().into_iter().chain(cluster.worker_names()) {
            pids.push(cluster.process(&name)?.pid().to_string());
        }

        text.push_str(&format!(
            "The cluster keeps running; its files are in {}\n\nTry:\n",
            folder.display()
        ));

        for command in [
            "list-member",
            &format!("query-status {TASK}"),
            "transfer-leader",
            "operate-source show",
        ] {
            text.push_str(&format!("  {dmctl} {command}\n"));
        }

        text.push_str(&format!("\nOpen the web console:\n{}\n", self.console_urls()?));

        let client = format!("{} --no-defaults", dm_tests::tool::find("mariadb")?);
        text.push_str("\nChange a row in a source, and find it in the target:\n");

        for (name, server) in self.servers() {
            text.push_str(&format!(
                "  {client} -h127.0.0.1 -P{} -uroot    # {name}\n",
                server.port()
            ));
            pids.extend(server.pid().map(|pid| pid.to_string()));
            folders.push(server.dir().display().to_string());
        }

        if let Some(Proxy { port, process, .. }) = &self.proxy {
            text.push_str(&format!(
                "\nConnect through dm-proxy:\n  {client} -h127.0.0.1 -P{port} -uapp -papp tickets\n"
            ));
            pids.push(process.pid().to_string());
        }

        text.push_str(&format!(
            "\nStop and remove everything:\n  kill -9 {}; rm -rf {}\n",
            pids.join(" "),
            folders.join(" ")
        ));

        if let Some(folder) = self.folder.take() {
            let _kept = folder.keep();
        }

        // Their destructors would end the processes.
        std::mem::forget((self.cluster.take(), self.proxy.take()));
        self.sources.drain(..).for_each(std::mem::forget);
        std::mem::forget(self.target.take());

        Ok(text)
    }
}

/// A configuration for a server.
fn filled(text: &str, server: &Server) -> String {
    text.replace("${PORT}", &server.port().to_string())
        .replace("${USER}", &server.config().user)
        .replace("${PASSWORD}", Server::DM_PASSWORD)
}

fn subtask(answer: &QueryStatusResponse) -> Subtask {
    let source = answer.source_status.clone().unwrap_or_default();
    let status = answer.sub_task_status.first().cloned().unwrap_or_default();
    let errors = status.result.iter().chain(&source.result).flat_map(|result| &result.errors);
    let error = errors.map(|error| format!("{error:?}")).collect::<String>();
    let (n_loaded, loaded_percent) = match &status.status {
        Some(Status::Load(load)) => (load.finished_rows.unsigned_abs(), load.copied().percent()),
        _ => (0, 0),
    };

    Subtask {
        source: source.source,
        worker: source.worker,
        stage: status.stage(),
        unit: status.unit(),
        n_loaded,
        loaded_percent,
        n_synced: status.sync().map_or(0, |sync| sync.total_rows.unsigned_abs()),
        error: if error.is_empty() { answer.msg.clone() } else { error },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_status_is_read_as_dmctl_prints_it() {
        let answer = serde_json::json!({
            "result": true, "msg": "",
            "sourceStatus": {"source": "source-1", "worker": "worker2", "result": null},
            "subTaskStatus": [{"name": "demo", "stage": "Running", "unit": "Load", "result": null,
                "load": {"finishedRows": "12", "estimateTotalRows": "30"}}]
        });

        let read = subtask(&dm_proto::json::read("pb.QueryStatusResponse", &answer).unwrap());
        assert_eq!((read.source.as_str(), read.worker.as_str()), ("source-1", "worker2"));
        assert_eq!((read.stage, read.unit), (Stage::Running, UnitType::Load));
        assert_eq!((read.n_loaded, read.loaded_percent, read.n_synced), (12, 40, 0));
        assert_eq!(read.error, "");
    }

    #[test]
    fn every_blank_of_the_templates_is_filled() {
        for text in [SOURCE_YAML.replace("${SOURCE_ID}", "source-1"), TASK_YAML.to_owned()] {
            let filled = text
                .replace("${PORT}", "3306")
                .replace("${USER}", "dm")
                .replace("${PASSWORD}", "dm");
            let blanks =
                filled.lines().filter(|line| !line.starts_with('#') && line.contains("${"));
            assert_eq!(blanks.count(), 0);
        }
        assert!(TASK_YAML.contains(&format!("name: \"{TASK}\"")));
    }
}
