//! The masters, workers and proxies of a run: starts them in their namespaces, kills, pauses and
//! restarts them.
//!
//! Dropping the value ends the processes. No function waits for the cluster, so one lock for the
//! whole value is enough. The names stay the same when processes are replaced.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write as _,
    net::{Ipv4Addr, SocketAddrV4},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use dm_tests::{
    cluster::{Dmctl, faults::Faults},
    process::Process,
};
use nix::sys::signal::Signal;

use super::{check::votes::EMPTY_DISK, clock::Clocks, data::shop, net::Network, plan::Plan};

pub const API_PORT: u16 = 8261;
pub const PEER_PORT: u16 = 8291;
/// Also that of a proxy's metrics.
pub const WORKER_PORT: u16 = 8262;
pub const PROXY_PORT: u16 = 6033;
/// The proxies of the shop. Faults hit only the first.
pub const PROXIES: [&str; 2] = ["proxy1", "proxy2"];
/// In the folder of the nodes, which is their working directory.
const MASTER_CONFIG: &str = "master.toml";

#[derive(Debug)]
struct Master {
    address: Ipv4Addr,
    /// The number of disks that this name has had.
    disk: u32,
    has_joined: bool,
    process: Option<Process>,
}

/// The address and the process of a master.
#[derive(Debug, Clone)]
pub struct MasterAt {
    pub name: String,
    pub api: SocketAddrV4,
    pub pid: u32,
    pub disk: u32,
}

#[derive(Debug)]
pub struct Nodes {
    folder: PathBuf,
    clocks: Option<Clocks>,
    faults: Option<Faults>,
    workers: BTreeMap<String, Option<Process>>,
    proxies: BTreeMap<String, Process>,
    keepalive_ttl_s: u64,
    masters: BTreeMap<String, Master>,
    /// This must be the last field: namespaces can only be removed when their processes have ended.
    network: Network,
}

impl Nodes {
    /// Starts the masters `master1…` and the workers `worker1…`, without waiting until they are
    /// ready.
    ///
    /// # Errors
    /// A namespace or a process cannot be created.
    pub fn start(
        folder: &Path,
        mut network: Network,
        clocks: Option<Clocks>,
        plan: &Plan,
    ) -> Result<Self> {
        let Plan { n_masters, n_workers, keepalive_ttl_s, is_wan, .. } = *plan;
        fs::create_dir_all(folder).context("make the nodes' folder")?;

        let config = format!("[raft]\nprofile = '{}'\n", if is_wan { "wan" } else { "lan" });
        fs::write(folder.join(MASTER_CONFIG), config)
            .context("write the masters' configuration")?;

        let mut masters = BTreeMap::new();
        for n in 1..=n_masters {
            let name = format!("master{n}");
            let address = network.add_node(&name)?;
            masters.insert(name, Master { address, disk: 0, has_joined: false, process: None });
        }

        let mut workers = BTreeMap::new();
        for n in 1..=n_workers {
            let name = format!("worker{n}");
            network.add_node(&name)?;
            workers.insert(name, None);
        }

        let proxies = BTreeMap::new();
        let mut nodes = Self {
            folder: folder.to_owned(),
            clocks,
            faults: plan
                .needs_preload()
                .then(|| Faults::new(&folder.join("faults")))
                .transpose()?,
            workers,
            proxies,
            keepalive_ttl_s,
            masters,
            network,
        };

        for name in nodes.master_names().into_iter().chain(nodes.worker_names()) {
            nodes.start_node(&name)?;
        }

        Ok(nodes)
    }

    pub fn network(&self) -> &Network {
        &self.network
    }

    pub fn clocks(&self) -> Option<&Clocks> {
        self.clocks.as_ref()
    }

    /// # Errors
    /// The plan has no fault of a disk or a route.
    pub fn faults(&self) -> Result<Faults> {
        self.faults.clone().context("the nodes were started without the library for faults")
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn master_names(&self) -> Vec<String> {
        self.masters.keys().cloned().collect()
    }

    pub fn worker_names(&self) -> Vec<String> {
        self.workers.keys().cloned().collect()
    }

    pub fn api_addrs(&self) -> Vec<String> {
        self.masters.values().map(|master| format!("{}:{API_PORT}", master.address)).collect()
    }

    pub fn dmctl(&self) -> Dmctl {
        Dmctl::new(self.api_addrs(), self.folder.clone())
    }

    /// All masters that were started.
    pub fn masters(&self) -> Vec<MasterAt> {
        let there = self
            .masters
            .iter()
            .filter_map(|(name, master)| Some((name, master, master.process.as_ref()?)));

        there
            .map(|(name, master, process)| MasterAt {
                name: name.clone(),
                api: SocketAddrV4::new(master.address, API_PORT),
                pid: process.pid(),
                disk: master.disk,
            })
            .collect()
    }

    /// The address of a node's API.
    ///
    /// # Errors
    /// There is no such node.
    pub fn api(&self, name: &str) -> Result<SocketAddrV4> {
        let port = if self.workers.contains_key(name) || PROXIES.contains(&name) {
            WORKER_PORT
        } else {
            API_PORT
        };
        Ok(SocketAddrV4::new(self.network.address(name)?, port))
    }

    /// Starts a node, or starts it again.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start_node(&mut self, name: &str) -> Result<()> {
        if PROXIES.contains(&name) {
            self.start_proxy(name)
        } else if self.workers.contains_key(name) {
            self.start_worker(name)
        } else {
            self.start_master(name)
        }
    }

    fn env(&self, name: &str) -> Result<Vec<(String, String)>> {
        let of_faults = self.faults.as_ref().map_or(Ok(Vec::new()), |faults| faults.env(name))?;
        let of_clocks = self.clocks.as_ref().map_or(Ok(Vec::new()), |clocks| clocks.env(name))?;

        // Both set LD_PRELOAD, which is a list.
        let mut lists: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (key, value) in of_faults.into_iter().chain(of_clocks) {
            lists.entry(key).or_default().push(value);
        }
        Ok(lists.into_iter().map(|(key, values)| (key, values.join(":"))).collect())
    }

    fn start_proxy(&mut self, name: &str) -> Result<()> {
        let address = self.network.add_node(name)?;
        let args = [
            format!("--name={name}"),
            format!("--task={}", shop::TASKS[0]),
            format!("--listen={address}:{PROXY_PORT}"),
            format!("--status-addr={address}:{WORKER_PORT}"),
            format!("--master-addr={}", self.api_addrs().join(",")),
        ];

        let wrapper = self.network.wrapper(name);
        let env = self.env(name)?;
        let process = Process::start_under(&self.folder, name, &wrapper, "dm-proxy", &args, &env)?;
        self.proxies.insert(name.to_owned(), process);

        Ok(())
    }

    fn start_worker(&mut self, name: &str) -> Result<()> {
        let address = self.network.address(name)?;
        let args = [
            format!("--name={name}"),
            format!("--worker-addr={address}:{WORKER_PORT}"),
            format!("--advertise-addr={address}:{WORKER_PORT}"),
            format!("--join={}", self.api_addrs().join(",")),
            format!("--keepalive-ttl={}", self.keepalive_ttl_s),
        ];

        let env = self.env(name)?;
        let wrapper = self.network.wrapper(name);
        let process = Process::start_under(&self.folder, name, &wrapper, "dm-worker", &args, &env)?;
        self.workers.insert(name.to_owned(), Some(process));

        Ok(())
    }

    fn start_master(&mut self, name: &str) -> Result<()> {
        let master = self.masters.get(name).with_context(|| format!("find {name}"))?;
        let address = master.address;
        let others = self
            .masters
            .iter()
            .filter(|(other, master)| *other != name && master.process.is_some());
        let cluster = if master.has_joined {
            let others: Vec<String> =
                others.map(|(_, other)| format!("{}:{API_PORT}", other.address)).collect();
            format!("--join={}", others.join(","))
        } else {
            let first = self.masters.iter().filter(|(_, master)| !master.has_joined);
            let initial: Vec<String> =
                first.map(|(n, m)| format!("{n}=http://{}:{PEER_PORT}", m.address)).collect();
            format!("--initial-cluster={}", initial.join(","))
        };

        let args = [
            format!("--name={name}"),
            format!("--master-addr={address}:{API_PORT}"),
            format!("--advertise-addr={address}:{API_PORT}"),
            format!("--peer-urls=http://{address}:{PEER_PORT}"),
            format!("--advertise-peer-urls=http://{address}:{PEER_PORT}"),
            format!("--data-dir={}", self.folder.join(format!("{name}.data")).display()),
            format!("--config={MASTER_CONFIG}"),
            cluster,
        ];

        let env = self.env(name)?;
        let wrapper = self.network.wrapper(name);
        let process = Process::start_under(&self.folder, name, &wrapper, "dm-master", &args, &env)?;
        if let Some(master) = self.masters.get_mut(name) {
            master.process = Some(process);
        }

        Ok(())
    }

    /// Starts a master with an empty disk, which joins the others.
    ///
    /// # Errors
    /// The namespace, the disk or the process cannot be created.
    pub fn join_master(&mut self, name: &str) -> Result<()> {
        let address = self.network.add_node(name)?;
        let disk = self.masters.get(name).map_or(0, |master| master.disk + 1);
        self.forget_master(name)?;

        // From here on, the votes in its log belong to another disk.
        let log = self.folder.join(format!("{name}.log"));
        let log = File::options().create(true).append(true).open(log);
        writeln!(log.context("open a log")?, "{EMPTY_DISK}").context("mark a log")?;
        self.masters
            .insert(name.to_owned(), Master { address, disk, has_joined: true, process: None });
        self.start_master(name)
    }

    /// Ends a master for ever and deletes its disk.
    ///
    /// # Errors
    /// The disk cannot be deleted.
    pub fn forget_master(&mut self, name: &str) -> Result<()> {
        self.masters.remove(name);
        let disk = self.folder.join(format!("{name}.data"));
        if disk.exists() {
            fs::remove_dir_all(disk).context("wipe a disk")?;
        }
        Ok(())
    }

    /// # Errors
    /// There is no such process.
    pub fn process(&mut self, name: &str) -> Result<&mut Process> {
        let process = match self.workers.get_mut(name) {
            Some(process) => process.as_mut(),
            None => self.masters.get_mut(name).and_then(|master| master.process.as_mut()),
        };
        process
            .or(self.proxies.get_mut(name))
            .with_context(|| format!("find the process of {name}"))
    }

    /// Sends SIGKILL and returns the process id.
    ///
    /// # Errors
    /// There is no such process.
    pub fn kill(&mut self, name: &str) -> Result<u32> {
        let process = self.process(name)?;
        let pid = process.pid();
        process.kill()?;
        Ok(pid)
    }

    /// # Errors
    /// There is no such process.
    pub fn signal(&mut self, name: &str, signal: Signal) -> Result<u32> {
        let process = self.process(name)?;
        process.signal(signal)?;
        Ok(process.pid())
    }

    /// The processes that have ended although nobody ended them.
    pub fn not_running(&mut self) -> Vec<String> {
        let workers =
            self.workers.iter_mut().filter_map(|(name, process)| Some((name, process.as_mut()?)));
        let masters = self
            .masters
            .iter_mut()
            .filter_map(|(name, master)| Some((name, master.process.as_mut()?)));

        workers
            .chain(masters)
            .filter_map(|(name, process)| (!process.is_running()).then(|| name.clone()))
            .collect()
    }

    /// The name and the text of every node's log.
    pub fn logs(&self) -> Vec<(String, String)> {
        let entries =
            fs::read_dir(&self.folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let logs =
            entries.filter(|path| path.extension().is_some_and(|extension| extension == "log"));

        logs.map(|path| {
            let name = path
                .file_stem()
                .map(|name| name.to_string_lossy().into_owned())
                .unwrap_or_default();
            (name, String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned())
        })
        .collect()
    }
}

/// The state of a process as a letter, from `/proc`; `None` if it does not exist any more.
pub fn state_of(pid: u32) -> Option<char> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may contain any character.
    text.rsplit_once(')')?.1.split_whitespace().next()?.chars().next()
}
