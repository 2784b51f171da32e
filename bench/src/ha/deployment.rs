//! What is measured: three masters, three workers, two sources, a target, and a writer at each
//! source.
//!
//! Each source has a table of its own; its writer inserts a row every few milliseconds with the
//! time it was written at, and updates an older one. Dropping it ends every process by its id.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerKind, ServerOptions,
    binlog_text::{self, ProofResult, Tail},
    cluster::{Cluster, Options},
    config_text,
    probe::{self, Prober},
    progress_rows::{self, Appliers},
    rows::{Differences, read::TableAt},
    wait,
};
use mysql_async::{Conn, prelude::Queryable};
use tokio::{sync::watch, task::JoinHandle};

use super::netns;

pub const TASK: &str = "ha";
pub const SOURCES: [&str; 2] = ["source-1", "source-2"];
const N_WORKERS: usize = 3;
const PACE: Duration = Duration::from_millis(10);
/// How long recovery may take.
pub const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
/// The fault is over after this many acknowledged writes. It is more than can be in flight.
pub const N_CALM_ACKS: usize = 60;

#[derive(Debug)]
pub struct Deployment {
    pub cluster: Cluster,
    sources: Vec<Server>,
    target: Server,
    task: String,
    writers: Vec<JoinHandle<Result<u64>>>,
    stop: watch::Sender<bool>,
}

impl Deployment {
    /// Starts everything and waits until changes flow.
    ///
    /// # Errors
    /// Something does not start.
    pub async fn start(folder: &Path) -> Result<Self> {
        let server =
            |id| Server::start(ServerKind::MariaDb, ServerOptions::default().with_server_id(id));
        let (first, second, target) = tokio::try_join!(server(11), server(12), server(13))?;
        let sources = vec![first, second];
        for (source, id) in sources.iter().zip(SOURCES) {
            let mut conn = source.root().await?;
            conn.query_drop("CREATE DATABASE ha").await?;

            let table = table_of(id);
            conn.query_drop(format!(
                "CREATE TABLE ha.{table} (id BIGINT AUTO_INCREMENT PRIMARY KEY, \
                 written_ms BIGINT NOT NULL, v INT NOT NULL)"
            ))
            .await?;
            conn.query_drop(format!("INSERT INTO ha.{table} VALUES (1, 0, 0)")).await?;
            conn.disconnect().await?;
        }

        let options = Options {
            n_workers: N_WORKERS,
            first_worker_gid: Some(netns::FIRST_GID),
            raft_profile: "lan",
            ..Options::default()
        };

        let cluster = Cluster::start(&folder.join("cluster"), options).await?;
        let ports =
            cluster.master_addrs().iter().map(|addr| port(addr)).collect::<Result<Vec<_>>>()?;
        netns::watch_workers(N_WORKERS as u32, &ports)?;

        // connections from before the filter carry no mark
        let mut env = Self {
            cluster,
            task: task_yaml(&target),
            sources,
            target,
            writers: Vec::new(),
            stop: watch::Sender::new(false),
        };
        for name in env.cluster.worker_names() {
            env.cluster.process(&name)?.kill()?;
            env.cluster.start_worker(&name)?;
        }

        env.start_task(folder).await?;
        for (source, id) in env.sources.iter().zip(SOURCES) {
            let conn = source.root().await?;
            env.writers.push(tokio::spawn(write(conn, table_of(id), env.stop.subscribe())));
        }
        env.wait_flow().await?;

        Ok(env)
    }

    async fn start_task(&self, folder: &Path) -> Result<()> {
        let dmctl = self.cluster.dmctl();
        for (source, id) in self.sources.iter().zip(SOURCES) {
            let file = folder.join(format!("{id}.yaml"));
            fs::write(&file, source_yaml(id, source)).context("write a source's file")?;
            dmctl.ok(&["operate-source", "create", &file.display().to_string()]).await?;
        }

        let file = folder.join("task.yaml");
        fs::write(&file, &self.task).context("write the task's file")?;
        dmctl.ok(&["start-task", &file.display().to_string()]).await?;

        Ok(())
    }

    /// A connection to the target.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn target(&self) -> Result<Conn> {
        self.target.root().await
    }

    /// A stream of writes to all masters.
    ///
    /// # Errors
    /// An address is none.
    pub fn probe(&self) -> Result<Prober> {
        Ok(Prober::start(probe::masters(&self.cluster.master_addrs())?))
    }

    /// Until both sources have more changes in the target than now.
    ///
    /// # Errors
    /// One stands still.
    pub async fn wait_flow(&self) -> Result<()> {
        let conn = tokio::sync::Mutex::new(self.target().await?);
        let mut before = BTreeMap::new();
        for id in SOURCES {
            before.insert(
                id,
                self.appliers(&mut *conn.lock().await, id)
                    .await?
                    .map_or(0, |appliers| appliers.low_watermark),
            );
        }

        wait::until("changes of both sources in the target", RECOVERY_LIMIT, || async {
            let mut conn = conn.lock().await;
            let mut flows = true;
            for (id, before) in &before {
                flows &= self
                    .appliers(&mut conn, id)
                    .await?
                    .is_some_and(|appliers| appliers.low_watermark > *before);
            }

            Ok(flows.then_some(()))
        })
        .await
    }

    /// # Errors
    /// The target does not answer.
    pub async fn appliers(&self, conn: &mut Conn, source: &str) -> Result<Option<Appliers>> {
        progress_rows::read(conn, TASK, source).await
    }

    /// The epochs of both subtasks: they change when an owner does.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn epochs(&self) -> Result<Vec<Option<u64>>> {
        let mut conn = self.target().await?;
        let mut epochs = Vec::new();
        for id in SOURCES {
            epochs.push(self.appliers(&mut conn, id).await?.map(|appliers| appliers.epoch));
        }

        conn.disconnect().await?;
        Ok(epochs)
    }

    /// The worker that has a source.
    ///
    /// # Errors
    /// Nobody has it.
    pub async fn worker_of(&self, source: &str) -> Result<String> {
        let status = self.cluster.dmctl().status(TASK).await?;
        Ok(status
            .worker_of(source)
            .with_context(|| format!("nobody has {source}: {status:?}"))?
            .to_owned())
    }

    /// How old the newest change in the target is, per source, in order.
    ///
    /// # Errors
    /// The target does not answer.
    pub async fn lags(&self, conn: &mut Conn) -> Result<Vec<Duration>> {
        let mut lags = Vec::new();
        for id in SOURCES {
            let newest: Option<i64> = conn
                .query_first(format!(
                    "SELECT written_ms FROM ha.{} ORDER BY id DESC LIMIT 1",
                    table_of(id)
                ))
                .await?;
            let newest = newest.context("read the newest row")?;
            lags.push(Duration::from_millis(u64::try_from(now_ms() - newest).unwrap_or_default()));
        }

        Ok(lags)
    }

    /// All workers are known and alive, all masters vote and have what the leader has.
    ///
    /// # Errors
    /// They are not in time.
    pub async fn wait_whole(&self) -> Result<()> {
        let dmctl = self.cluster.dmctl();
        let whole = wait::until("all masters and workers", RECOVERY_LIMIT, || async {
            let members = dmctl.members().await?;
            let n_workers = members.workers().filter(|worker| worker.is_online()).count();
            let n_masters = members.masters().filter(|master| master.alive).count();
            Ok((n_workers == N_WORKERS && n_masters == 3).then_some(()))
        });

        whole.await
    }

    /// Stops writing, waits for the last change, compares all rows and proves the rest from the
    /// binlogs.
    ///
    /// # Errors
    /// A change is missing, doubled or wrong.
    pub async fn finish(mut self) -> Result<String> {
        let _stopped_already = self.stop.send(true);
        let mut n_written = 0;
        for writer in self.writers.drain(..) {
            n_written += writer.await.context("end a writer")??;
        }

        let mut found = Differences::default();
        for (source, id) in self.sources.iter().zip(SOURCES) {
            let table = table_of(id);
            let at = |server: &Server| TableAt::new(server.root_opts(), "ha", table.clone());
            let state = |server: &Server| {
                let opts = server.root_opts();
                let table = table.clone();

                async move {
                    let mut conn = Conn::new(opts).await?;
                    let sql = format!("SELECT COUNT(*), SUM(v), MAX(written_ms) FROM ha.{table}");
                    let state: Option<(u64, i64, i64)> = conn.query_first(sql).await?;
                    conn.disconnect().await?;
                    anyhow::Ok(state)
                }
            };

            wait::until("the last change in the target", RECOVERY_LIMIT, || async {
                Ok((state(source).await? == state(&self.target).await?).then_some(()))
            })
            .await?;
            found.add(dm_tests::rows::read::keyed(&[at(source)], &at(&self.target), "id").await?);
        }

        ensure!(found.is_equal(), "rows differ: {found:?}");
        let verdict = self.prove().await?;
        ensure!(verdict.is_proven(), "not proven: {verdict}");

        Ok(format!(
            "{n_written} transactions written, {} rows compared: equal\n{verdict}",
            found.n_target
        ))
    }

    async fn prove(&self) -> Result<ProofResult> {
        let texts: Vec<(String, &Server)> = self
            .sources
            .iter()
            .zip(SOURCES)
            .map(|(server, id)| (source_yaml(id, server), server))
            .collect();
        let sources = texts.iter().map(|(text, server)| (text.as_str(), *server));

        binlog_text::prove(&self.task, sources, &self.target, Tail::Settled).await
    }
}

/// The port of `host:port`.
///
/// # Errors
/// There is none.
pub fn port(addr: &str) -> Result<u16> {
    let (_, port) = addr.rsplit_once(':').with_context(|| format!("find the port of {addr}"))?;
    port.parse().with_context(|| format!("read the port of {addr}"))
}

fn table_of(source: &str) -> String {
    source.replace("source-", "t")
}

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// Inserts a row and updates an older one in one transaction, again and again. Gives the number of
/// transactions.
async fn write(mut conn: Conn, table: String, stop: watch::Receiver<bool>) -> Result<u64> {
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    let mut n_written = 0;
    while !*stop.borrow() {
        pace.tick().await;
        conn.query_drop("BEGIN").await?;
        conn.query_drop(format!("INSERT INTO ha.{table} (written_ms, v) VALUES ({}, 0)", now_ms()))
            .await?;

        conn.query_drop(format!(
            "UPDATE ha.{table} SET v = v + 1 WHERE id = {}",
            1 + n_written % 97
        ))
        .await?;
        conn.query_drop("COMMIT").await?;
        n_written += 1;
    }

    conn.disconnect().await?;

    Ok(n_written)
}

fn source_yaml(id: &str, server: &Server) -> String {
    config_text::source(id, &config_text::database(server.port()), true)
}

fn task_yaml(target: &Server) -> String {
    let instances: String = SOURCES
        .iter()
        .map(|id| {
            format!(
                "  - {{source-id: {id}, block-allow-list: all, syncer-config-name: s, \
                 validator-config-name: v}}\n"
            )
        })
        .collect();

    let head = config_text::task_head(TASK, "all", &config_text::database(target.port()));
    format!(
        "{head}mysql-instances:\n{instances}block-allow-list:\n  all:\n    do-dbs: [\"ha\"]\n\
         syncers:\n  s: {{worker-count: 2, batch: 100}}\nvalidators: {{v: {{mode: none}}}}\n"
    )
}
