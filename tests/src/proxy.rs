//! A dm-proxy process of a test's cluster. It keeps its ports across restarts, and is killed when
//! it is dropped.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_proto::pb::{GetMirrorRequest, MirrorRequest, master_client::MasterClient};
use mysql_async::OptsBuilder;

use crate::{
    cluster::Cluster,
    http,
    process::{Process, free_port},
    wait,
};

const LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Proxy {
    /// The application's port on 127.0.0.1.
    pub port: u16,
    pub process: Process,
    /// The address of the probes and metrics.
    pub status_addr: String,
    program: String,
    args: Vec<String>,
}

impl Proxy {
    /// Starts a proxy, and waits until it is ready. Its log is `<name>.log` in the cluster's
    /// folder.
    ///
    /// # Errors
    /// It does not get ready; the text has its log.
    pub async fn start(cluster: &Cluster, task: &str, name: &str, flags: &[&str]) -> Result<Self> {
        Self::start_program("dm-proxy", cluster, task, name, flags).await
    }

    /// Like [`Proxy::start`], with the absolute path of another version.
    ///
    /// # Errors
    /// As `start`.
    pub async fn start_program(
        program: &str,
        cluster: &Cluster,
        task: &str,
        name: &str,
        flags: &[&str],
    ) -> Result<Self> {
        let port = free_port()?;
        let status_addr = format!("127.0.0.1:{}", free_port()?);
        let masters = cluster.master_addrs().join(",");
        let listen = port.to_string();
        let own = ["--master-addr", &masters, "--task", task, "--name", name, "--listen", &listen];

        let all = [&own[..], &["--status-addr", &status_addr], flags].concat();
        let args: Vec<_> = all.into_iter().map(str::to_owned).collect();
        let process = Process::start(cluster.folder(), name, program, &args, &[])?;
        let proxy = Self { port, process, status_addr, program: program.to_owned(), args };
        proxy.wait_for("/readyz", "ok\n").await?;
        Ok(proxy)
    }

    /// Kills the process if it runs, and starts another one without waiting for it.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn restart(&mut self) -> Result<()> {
        self.process.kill()?;
        self.replace().map(drop)
    }

    /// Starts another process with the same flags and log, and returns the previous one.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn replace(&mut self) -> Result<Process> {
        let folder = self.process.log.parent().context("the log is in no folder")?;
        let next = Process::start(folder, &self.process.name, &self.program, &self.args, &[])?;
        Ok(std::mem::replace(&mut self.process, next))
    }

    /// Waits until the answer of the status port at `path` contains `text`.
    ///
    /// # Errors
    /// It does not within a minute.
    pub async fn wait_for(&self, path: &str, text: &str) -> Result<()> {
        let has = || async {
            Ok(http::get_within(LIMIT, &self.status_addr, path).await?.body.find(text).map(drop))
        };
        wait::until(&format!("`{text}` in {path}"), LIMIT, has)
            .await
            .with_context(|| self.process.log_tail(20))
    }

    /// For a client of the proxy. By default, the library would go on through the server's Unix
    /// socket.
    pub fn opts_as(&self, user: &str, password: &str) -> OptsBuilder {
        let opts = OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(self.port)
            .prefer_socket(false);
        opts.user(Some(user)).pass(Some(password))
    }
}

/// Starts a mirror of ten minutes, and waits until the task's proxies run it.
/// `dmctl mirror TASK --stop` gets its report.
///
/// # Errors
/// The master refuses it, or no proxy answers within a minute.
pub async fn start_mirror(cluster: &Cluster, task: &str) -> Result<()> {
    let address = cluster.master_addrs().pop().context("the cluster has no master")?;
    let mut master = MasterClient::connect(format!("http://{address}")).await?;
    let started = master
        .mirror(MirrorRequest { task: task.to_owned(), ..Default::default() })
        .await?
        .into_inner();
    ensure!(started.result, "{}", started.msg);

    let runs = || async {
        let request = GetMirrorRequest { task: task.to_owned(), with_statements: false };
        let report =
            master.clone().get_mirror(request).await?.into_inner().mirror.unwrap_or_default();
        wait::always(report.state == "running", || format!("{report:?}"))?;
        Ok((!report.proxies.is_empty()).then_some(()))
    };

    wait::until("the start of the mirror", LIMIT, runs).await
}
