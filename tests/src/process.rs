//! Our own processes in tests: they are started from the build folder and ended by their ids, and
//! their logs are kept until the folder is removed.

pub mod namespaces;

use std::{
    fs::{self, File},
    net::TcpListener,
    ops::Range,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener},
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use dm_runtime::token::TRUSTED_NETWORK_ENV;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use parking_lot::Mutex;

/// A running process with its log file. Dropping it sends SIGKILL.
#[derive(Debug)]
pub struct Process {
    pub name: String,
    pub log: PathBuf,
    child: Child,
}

impl Process {
    /// Starts a program of this build (`dm-master`, `dm-worker`); output goes to
    /// `<folder>/<name>.log`, appended to.
    ///
    /// # Errors
    /// The binary is not built, or cannot be started.
    pub fn start(
        folder: &Path,
        name: &str,
        program: &str,
        args: &[String],
        env: &[(String, String)],
    ) -> Result<Self> {
        Self::start_under(folder, name, &[], program, args, env)
    }

    /// Like [`Process::start`], by a command that becomes the program (`nsenter --net=…`), so that
    /// the pid is the program's.
    ///
    /// # Errors
    /// As `start`.
    pub fn start_under(
        folder: &Path,
        name: &str,
        wrapper: &[String],
        program: &str,
        args: &[String],
        env: &[(String, String)],
    ) -> Result<Self> {
        let binary = binary(program)?;
        let log = folder.join(format!("{name}.log"));
        let file = File::options().create(true).append(true).open(&log).context("open log file")?;

        // Masters must answer heartbeats within 50 ms, although here they share the processors with
        // busy databases.
        let is_preferred = program == "dm-master" && nix::unistd::Uid::current().is_root();
        let nice = if is_preferred {
            ["nice", "-n", "-10"].map(str::to_owned).to_vec()
        } else {
            Vec::new()
        };

        let mut command = match [&nice, wrapper].concat().as_slice() {
            [] => Command::new(&binary),
            [first, rest @ ..] => {
                let mut command = Command::new(first);
                command.args(rest).arg(&binary);
                command
            }
        };

        let child = command
            .args(args)
            .env("DM_PROXY_DATA_DIR", "proxy-data")
            .env("XDG_STATE_HOME", folder)
            // Most tests call the HTTP and gRPC interfaces without a token.
            .env(TRUSTED_NETWORK_ENV, "true")
            .envs(env.iter().map(|(k, v)| (k, v)))
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .current_dir(folder)
            .spawn()
            .with_context(|| format!("start {}", binary.display()))?;

        Ok(Self { name: name.to_owned(), log, child })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal to this pid only.
    ///
    /// # Errors
    /// The process is gone.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(i32::try_from(self.pid()).context("pid fits")?);
        kill(pid, signal).with_context(|| format!("send {signal} to {}", self.name))
    }

    /// SIGKILL, and the process is reaped.
    ///
    /// # Errors
    /// The process cannot be waited for.
    pub fn kill(&mut self) -> Result<()> {
        if self.is_running() {
            self.signal(Signal::SIGKILL)?;
        }
        self.child.wait().context("wait for a killed process")?;
        Ok(())
    }

    /// SIGTERM, then at most `limit` until it has ended. Gives the exit code; `None` when a signal
    /// ended it.
    ///
    /// # Errors
    /// It does not end in time; it is killed then.
    pub fn terminate(&mut self, limit: Duration) -> Result<Option<i32>> {
        self.signal(Signal::SIGTERM)?;
        let start = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status.code());
            }
            if start.elapsed() > limit {
                self.kill()?;
                bail!("{} did not end within {limit:?} after SIGTERM", self.name);
            }

            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// The exit code once it has ended by itself.
    ///
    /// # Errors
    /// It does not end within `limit`.
    pub fn wait_exit(&mut self, limit: Duration) -> Result<Option<i32>> {
        let start = Instant::now();
        while start.elapsed() < limit {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status.code());
            }
            std::thread::sleep(Duration::from_millis(10));
        }

        bail!("{} is still running after {limit:?}; log:\n{}", self.name, self.log_tail(20))
    }

    /// The last lines of its log.
    pub fn log_tail(&self, n_lines: usize) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(n_lines)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_running() {
            let _ = self.kill();
        }
    }
}

/// Where a program of this build lies: beside the running one, or in a folder above a test. An
/// absolute path stays as it is.
///
/// # Errors
/// It is not there: `make build` makes it.
pub fn binary(program: &str) -> Result<PathBuf> {
    let own = std::env::current_exe().context("find own binary")?;
    // A test program is in `build/PACKAGE/HASH/out` of the programs' folder.
    let mut candidates = own.ancestors().skip(1).take(5).map(|folder| folder.join(program));

    candidates.find(|candidate| candidate.is_file()).with_context(|| {
        format!("{program} is not built: run `make build` first (looked beside {})", own.display())
    })
}

/// Copies dm-master, dm-worker and dmctl into `folder`, so that a build during a long test does not
/// replace them. They come from the folder that `DM_PROGRAMS` names, or else from this build.
///
/// # Errors
/// A program is missing.
pub fn copy_programs(folder: &Path) -> Result<()> {
    let chosen = std::env::var_os("DM_PROGRAMS");
    for program in ["dm-master", "dm-worker", "dmctl"] {
        let original = match &chosen {
            Some(programs) => Path::new(programs).join(program),
            None => binary(program)?,
        };
        fs::copy(&original, folder.join(program))
            .with_context(|| format!("copy {}", original.display()))?;
    }

    Ok(())
}

/// The anonymous memory of a process, resident or swapped out; `None` if it has exited. The pages
/// of its program do not count, because the kernel drops them when other processes need memory.
pub fn memory_kib(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field =
        |name: &str| status.split_once(name)?.1.split_whitespace().next()?.parse::<u64>().ok();
    Some(field("RssAnon:")? + field("VmSwap:").unwrap_or(0))
}

/// A free port of 127.0.0.1 that no other test gets while this process lives, so a server can
/// restart on it.
///
/// # Errors
/// All ports are taken.
pub fn free_port() -> Result<u16> {
    /// Below the ephemeral ports of Linux.
    const PORTS: Range<u16> = 12_000..30_000;
    const BLOCK: u16 = 20;
    /// The unused ports of each block of this process, and the abstract socket whose name reserves
    /// the block.
    static RESERVED: Mutex<Vec<(Range<u16>, UnixListener)>> = Mutex::new(Vec::new());

    let mut reserved = RESERVED.lock();
    for _ in PORTS {
        let mut unused = reserved.iter_mut().flat_map(|(ports, _)| ports);
        if let Some(port) = unused.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()) {
            return Ok(port);
        }

        let first = rand::random_range(PORTS) / BLOCK * BLOCK;
        let name = SocketAddr::from_abstract_name(format!("dm-test-ports-{first}"))?;
        if let Ok(reservation) = UnixListener::bind_addr(&name) {
            reserved.push((first..first + BLOCK, reservation));
        }
    }

    bail!("no port in {PORTS:?} is free")
}

/// The first of two adjacent free ports, as `dmctl migrate --port` needs them.
///
/// # Errors
/// As [`free_port`].
pub fn two_free_ports() -> Result<u16> {
    loop {
        let port = free_port()?;
        if free_port()? == port + 1 {
            return Ok(port);
        }
    }
}
