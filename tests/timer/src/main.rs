//! `dm-timer PROGRAM [ARGUMENT…]` runs a test, and appends its times to the log of `tests/times`.
//!
//! The CPU time includes every process that the test has started. The shell's `time` would miss
//! orphans, such as the master and the worker of a `dmctl migrate` that the test has killed, so
//! this program adopts them. It exits as the test does, and reports a signal as a shell would.

use std::{
    env,
    fs::File,
    io::Write,
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Command, ExitCode},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use nix::sys::{
    prctl,
    resource::{UsageWho, getrusage},
    time::TimeValLike,
    wait::{WaitPidFlag, WaitStatus, waitpid},
};

/// The time of a process counts only once it has exited, which an orphan does within this limit.
const ORPHAN_LIMIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(10);

fn main() -> Result<ExitCode> {
    let words: Vec<String> = env::args().skip(1).collect();
    let [program, arguments @ ..] = words.as_slice() else {
        bail!("usage: dm-timer PROGRAM [ARGUMENT…]");
    };

    let log = env::var_os("DM_TIMES").context("set DM_TIMES to the path of the log")?;

    prctl::set_child_subreaper(true).context("adopt orphans")?;
    let start = Instant::now();
    let status = Command::new(program).args(arguments).status().context("start the test")?;
    reap_orphans();

    if !arguments.iter().any(|argument| argument == "--list") {
        let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
        let cpu_seconds = (usage.user_time() + usage.system_time()).num_milliseconds() as f64 / 1e3;
        let wall_seconds = start.elapsed().as_secs_f64();
        let name = test_name(program, arguments);

        // One write, because many tests append at once.
        let line = format!("test\t{name}\t{wall_seconds:.2}\t{cpu_seconds:.2}\n");
        File::options().create(true).append(true).open(log)?.write_all(line.as_bytes())?;
    }

    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(ExitCode::from(u8::try_from(code.context("read the test's exit status")?)?))
}

fn reap_orphans() {
    let deadline = Instant::now() + ORPHAN_LIMIT;

    // The call fails once no child is left.
    while let Ok(status) = waitpid(None, Some(WaitPidFlag::WNOHANG))
        && Instant::now() < deadline
    {
        if status == WaitStatus::StillAlive {
            thread::sleep(POLL);
        }
    }
}

/// `cases::sync::dml::rows_arrive`, or only the program's name if it runs several tests.
fn test_name(program: &str, arguments: &[String]) -> String {
    let file = Path::new(program).file_name().unwrap_or_default().to_string_lossy();
    let without_hash = file.rsplit_once('-').map_or(&*file, |(name, _)| name);

    match arguments {
        [flag, test, ..] if flag == "--exact" => format!("{without_hash}::{test}"),
        _ => without_hash.to_owned(),
    }
}
