//! A cluster of our own processes on loopback: masters, workers, and dmctl to speak with them.

pub mod dmctl;
mod fake_worker;
pub mod faults;
mod membership;
mod repair;
pub mod replica_set;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use dm_runtime::token::TRUSTED_NETWORK_ENV;

use crate::{
    http,
    process::{Process, free_port},
    wait,
};
pub use dmctl::Dmctl;
pub use fake_worker::FakeWorker;
use faults::Faults;

/// What a cluster is made of.
#[derive(Debug, Clone)]
pub struct Options {
    pub n_masters: usize,
    pub n_workers: usize,
    /// The masters' `raft.profile`. The default here is `wan`: at the heartbeat rate of `lan`,
    /// three idle, unoptimised masters take 40 % of a core, and a busy machine causes elections. If
    /// it is empty, masters get no configuration file.
    pub raft_profile: &'static str,
    /// Further sections of every master's configuration file.
    pub master_sections: String,
    /// Added to every worker's flags.
    pub worker_args: Vec<String>,
    /// Added to every master's flags.
    pub master_args: Vec<String>,
    /// The ports of `--web-addr` for `master1…`; a master without one has no such address.
    pub web_ports: Vec<u16>,
    /// Environment of masters.
    pub master_env: Vec<(String, String)>,
    /// Environment of workers, for fail points.
    pub worker_env: Vec<(String, String)>,
    /// Added to the flags of every program: `--ssl-ca` and so on.
    pub tls_args: Vec<String>,
    /// Workers run in groups of their own from this one on, so that a packet filter can tell them
    /// apart. Only root can.
    pub first_worker_gid: Option<u32>,
    /// Whether [`Cluster::faults`] can break the disks and routes of the processes.
    pub has_faults: bool,
    /// The absolute path of a folder with dm-master and dm-worker; empty for those of this build.
    pub programs: PathBuf,
    /// The same for dmctl.
    pub dmctl_programs: PathBuf,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            n_masters: 3,
            n_workers: 2,
            raft_profile: "wan",
            master_sections: String::new(),
            worker_args: Vec::new(),
            master_args: Vec::new(),
            web_ports: Vec::new(),
            master_env: Vec::new(),
            worker_env: Vec::new(),
            tls_args: Vec::new(),
            first_worker_gid: None,
            has_faults: false,
            programs: PathBuf::new(),
            dmctl_programs: PathBuf::new(),
        }
    }
}

impl Options {
    /// Does not trust the network, so that only the token file admits a caller, as by default.
    pub fn closed(mut self) -> Self {
        let setting = (TRUSTED_NETWORK_ENV.to_owned(), "false".to_owned());
        self.master_env.push(setting.clone());
        self.worker_env.push(setting);
        self
    }

    /// One master, one worker and dmctl from the absolute path `programs`. They get their default
    /// settings, and only flags that the original DM has too.
    pub fn plain(programs: &Path) -> Self {
        let dmctl_programs = programs.to_owned();
        let programs = programs.to_owned();

        Self {
            n_masters: 1,
            n_workers: 1,
            raft_profile: "",
            programs,
            dmctl_programs,
            ..Self::default()
        }
    }
}

/// The folder with the original DM's programs, which `REAL_DM` names.
///
/// # Errors
/// The variable is not set, or a program is missing.
pub fn real_dm() -> Result<PathBuf> {
    let fix = "set REAL_DM to the folder with dm-master, dm-worker and dmctl of the original DM";
    let folder = std::path::absolute(std::env::var_os("REAL_DM").context(fix)?).context(fix)?;
    for program in ["dm-master", "dm-worker", "dmctl"] {
        ensure!(folder.join(program).is_file(), "{} has no {program}: {fix}", folder.display());
    }
    Ok(folder)
}

#[derive(Debug, Clone)]
struct MasterPorts {
    client_port: u16,
    peer_port: u16,
}

/// Running masters and workers. Dropping it kills them all.
#[derive(Debug)]
pub struct Cluster {
    folder: PathBuf,
    options: Options,
    masters: BTreeMap<String, MasterPorts>,
    workers: BTreeMap<String, u16>,
    processes: BTreeMap<String, Process>,
    dmctl_flags: Vec<String>,
    faults: Option<Faults>,
}

impl Cluster {
    /// Starts masters `master1…` and workers `worker1…` in a folder and waits until a leader
    /// answers and every worker is known.
    ///
    /// # Errors
    /// A binary is not built, a process ends early, or nothing answers within 30 s.
    pub async fn start(folder: &Path, mut options: Options) -> Result<Self> {
        fs::create_dir_all(folder).context("make the cluster's folder")?;
        if !options.raft_profile.is_empty() {
            let config = folder.join("masters.toml");
            fs::write(
                &config,
                format!(
                    "[raft]\nprofile = \"{}\"\n{}",
                    options.raft_profile, options.master_sections
                ),
            )?;
            options.master_args.push(format!("--config={}", config.display()));
        }

        let mut masters = BTreeMap::new();
        for i in 1..=options.n_masters {
            let place = MasterPorts { client_port: free_port()?, peer_port: free_port()? };
            masters.insert(format!("master{i}"), place);
        }

        let mut workers = BTreeMap::new();
        for i in 1..=options.n_workers {
            workers.insert(format!("worker{i}"), free_port()?);
        }

        // whom to let in is no question of dmctl's
        let dmctl_flags = options
            .tls_args
            .iter()
            .chain(&options.master_args)
            .filter(|flag| flag.starts_with("--ssl-"))
            .cloned()
            .collect();

        let faults = options.has_faults.then(|| Faults::new(&folder.join("faults"))).transpose()?;
        let processes = BTreeMap::new();
        let mut cluster = Self {
            folder: folder.to_owned(),
            options,
            masters,
            workers,
            processes,
            dmctl_flags,
            faults,
        };
        for name in cluster.master_names() {
            cluster.start_master(&name)?;
        }

        cluster.wait_leader(Duration::from_secs(30)).await?;
        for name in cluster.worker_names() {
            cluster.start_worker(&name)?;
        }
        cluster.wait_workers().await?;

        Ok(cluster)
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The file of the owner token, which the first master has created.
    pub fn token_file(&self) -> PathBuf {
        self.folder.join("dm/token")
    }

    pub fn master_names(&self) -> Vec<String> {
        self.masters.keys().cloned().collect()
    }

    pub fn worker_names(&self) -> Vec<String> {
        self.workers.keys().cloned().collect()
    }

    /// Client addresses of all masters, in order of name.
    pub fn master_addrs(&self) -> Vec<String> {
        self.masters.values().map(|place| format!("127.0.0.1:{}", place.client_port)).collect()
    }

    pub fn master_addr(&self, name: &str) -> Result<String> {
        let place = self.masters.get(name).with_context(|| format!("find master {name}"))?;
        Ok(format!("127.0.0.1:{}", place.client_port))
    }

    /// See [`Options::web_ports`].
    pub fn web_addr(&self, name: &str) -> Option<String> {
        let idx = self.masters.keys().position(|other| other == name)?;
        Some(format!("127.0.0.1:{}", self.options.web_ports.get(idx)?))
    }

    /// Where a master listens for other masters.
    pub fn peer_addr(&self, name: &str) -> Result<String> {
        let place = self.masters.get(name).with_context(|| format!("find master {name}"))?;
        Ok(format!("127.0.0.1:{}", place.peer_port))
    }

    pub fn worker_addr(&self, name: &str) -> Result<String> {
        let port = self.workers.get(name).with_context(|| format!("find worker {name}"))?;
        Ok(format!("127.0.0.1:{port}"))
    }

    /// Starts a master, again or for the first time, on its own data folder.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start_master(&mut self, name: &str) -> Result<()> {
        let place = self.masters.get(name).with_context(|| format!("find master {name}"))?;
        let initial: Vec<String> = self
            .masters
            .iter()
            .map(|(n, p)| format!("{n}=http://127.0.0.1:{}", p.peer_port))
            .collect();
        let mut args = vec![
            format!("--name={name}"),
            format!("--master-addr=127.0.0.1:{}", place.client_port),
            format!("--advertise-addr=127.0.0.1:{}", place.client_port),
            format!("--peer-urls=http://127.0.0.1:{}", place.peer_port),
            format!("--advertise-peer-urls=http://127.0.0.1:{}", place.peer_port),
            format!("--data-dir={}", self.folder.join(format!("{name}.data")).display()),
            format!("--initial-cluster={}", initial.join(",")),
        ];
        args.extend(self.options.tls_args.iter().chain(&self.options.master_args).cloned());
        args.extend(self.web_addr(name).map(|addr| format!("--web-addr={addr}")));

        let process = Process::start(
            &self.folder,
            name,
            &self.program("dm-master"),
            &args,
            &self.env(name, &self.options.master_env)?,
        )?;
        self.processes.insert(name.to_owned(), process);

        Ok(())
    }

    /// Starts a worker, again or for the first time.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start_worker(&mut self, name: &str) -> Result<()> {
        let port = self.workers.get(name).with_context(|| format!("find worker {name}"))?;
        let mut args = vec![
            format!("--name={name}"),
            format!("--worker-addr=127.0.0.1:{port}"),
            format!("--advertise-addr=127.0.0.1:{port}"),
            format!("--join={}", self.master_addrs().join(",")),
        ];
        args.extend(self.options.tls_args.iter().chain(&self.options.worker_args).cloned());

        let at = self.workers.keys().position(|other| other == name).unwrap_or_default();
        let wrapper: Vec<String> = match self.options.first_worker_gid {
            Some(first) => {
                vec![
                    "setpriv".into(),
                    format!("--regid={}", first + at as u32),
                    "--clear-groups".into(),
                    "--".into(),
                ]
            }
            None => Vec::new(),
        };

        let env = &self.env(name, &self.options.worker_env)?;
        let process = Process::start_under(
            &self.folder,
            name,
            &wrapper,
            &self.program("dm-worker"),
            &args,
            env,
        )?;
        self.processes.insert(name.to_owned(), process);

        Ok(())
    }

    /// Starts the next worker of `worker1…`, and waits until every worker has a session.
    ///
    /// # Errors
    /// It cannot be started, or a worker stays offline.
    pub async fn add_worker(&mut self) -> Result<()> {
        let name = format!("worker{}", self.workers.len() + 1);
        self.workers.insert(name.clone(), free_port()?);
        self.start_worker(&name)?;
        self.wait_workers().await
    }

    /// # Errors
    /// The name is unknown or the process was never started.
    pub fn process(&mut self, name: &str) -> Result<&mut Process> {
        self.processes.get_mut(name).with_context(|| format!("find process {name}"))
    }

    /// Flags that are added to those of workers started from now on, in place of the present ones.
    pub fn worker_args(&mut self, args: Vec<String>) {
        self.options.worker_args = args;
    }

    /// The environment of masters started from now on.
    pub fn master_env(&mut self, env: Vec<(String, String)>) {
        self.options.master_env = env;
    }

    /// Replaces [`Options::programs`] for the processes that are started from now on.
    pub fn set_programs(&mut self, folder: PathBuf) {
        self.options.programs = folder;
    }

    /// Breaks disks and routes of single processes.
    ///
    /// # Errors
    /// The cluster was started without [`Options::has_faults`].
    pub fn faults(&self) -> Result<Faults> {
        self.faults.clone().context("start the cluster with `has_faults`")
    }

    fn env(&self, name: &str, of_role: &[(String, String)]) -> Result<Vec<(String, String)>> {
        let mut env = of_role.to_vec();
        if let Some(faults) = &self.faults {
            env.extend(faults.env(name)?);
        }
        Ok(env)
    }

    fn program(&self, name: &str) -> String {
        self.options.programs.join(name).display().to_string()
    }

    /// Flags of dmctl from now on, in place of those all programs share.
    pub fn dmctl_flags(&mut self, flags: Vec<String>) {
        self.dmctl_flags = flags;
    }

    pub fn dmctl(&self) -> Dmctl {
        Dmctl::new(self.master_addrs(), self.folder.clone())
            .with_flags(self.dmctl_flags.clone())
            .with_programs(&self.options.dmctl_programs)
    }

    /// The name of the leader as `list-member` tells it.
    ///
    /// # Errors
    /// Nobody leads within `limit`.
    pub async fn wait_leader(&mut self, limit: Duration) -> Result<String> {
        let dmctl = self.dmctl();
        let leader = wait::until("a leader", limit, || async {
            let answer = dmctl.json(&["list-member", "--leader"]).await?;
            let name = answer["members"][0]["leader"]["name"].as_str().unwrap_or_default();
            Ok(Some(name.to_owned()).filter(|name| answer["result"] == true && !name.is_empty()))
        })
        .await;

        match leader {
            Ok(name) => Ok(name),
            Err(error) => bail!("{error:#}\n{}", self.log_tails()),
        }
    }

    /// Waits until every worker has a session.
    ///
    /// # Errors
    /// One stays offline.
    pub async fn wait_workers(&mut self) -> Result<()> {
        let dmctl = self.dmctl();
        let n_workers = self.workers.len();
        let seen = wait::until("all workers", Duration::from_secs(20), || async {
            let answer = dmctl.json(&["list-member", "--worker"]).await?;
            let empty = Vec::new();
            let workers = answer["members"][0]["worker"]["workers"].as_array().unwrap_or(&empty);
            let n_alive = workers.iter().filter(|worker| worker["stage"] != "offline").count();
            Ok((n_alive == n_workers).then_some(()))
        })
        .await;

        match seen {
            Ok(()) => Ok(()),
            Err(error) => bail!("{error:#}\n{}", self.log_tails()),
        }
    }

    /// Waits until a master or a worker passes its readiness probe, as a rolling restart does
    /// before it stops the next process.
    ///
    /// # Errors
    /// The name is unknown, or the process is not ready within a minute.
    pub async fn wait_ready(&self, name: &str) -> Result<()> {
        let addr = self.master_addr(name).or_else(|_| self.worker_addr(name))?;
        wait::until(&format!("{name} to be ready"), Duration::from_secs(60), || async {
            Ok(http::get_within(Duration::from_secs(5), &addr, "/readyz")
                .await?
                .is_ok()
                .then_some(()))
        })
        .await
    }

    /// The log lines of all processes that contain `text`.
    pub fn log_lines_with(&self, text: &str) -> Vec<String> {
        let logs: Vec<String> =
            self.processes.values().map(|process| process.log_tail(usize::MAX)).collect();
        logs.iter()
            .flat_map(|log| log.lines())
            .filter(|line| line.contains(text))
            .map(str::to_owned)
            .collect()
    }

    /// The last lines of every process, for a failing test's message.
    pub fn log_tails(&self) -> String {
        self.processes.values().map(|p| format!("--- {}\n{}\n", p.name, p.log_tail(15))).collect()
    }
}
