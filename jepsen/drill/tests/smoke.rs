//! Runs the smoke profile as CI does: a real cluster in network namespaces, a fault of each kind
//! except changes of members, and all checkers.
//!
//! If you are root, it needs namespaces and fails if they are not permitted. Otherwise a run
//! without cuts in the network could be mistaken for a complete one. If you are not root, it makes
//! the reduced run on the loopback interface, and says so. Run `make build` first, because the test
//! needs the masters and workers.

use std::{
    io::{BufRead, BufReader, Read},
    process::{Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, Uid},
};

/// A run takes less than three minutes. If it takes this long, it hangs.
const LIMIT: Duration = Duration::from_secs(480);
/// How long the program may take to end everything after SIGTERM.
const END_LIMIT: Duration = Duration::from_secs(30);

#[test]
fn the_smoke_profile_passes() {
    let out = std::env::temp_dir().join(format!("dm-drill-smoke-{}", std::process::id()));
    let mut command = Command::new(env!("CARGO_BIN_EXE_dm-jepsen"));
    let seed = std::env::var("DM_SEED").unwrap_or_else(|_| "1".to_owned());
    command.args(["run", "smoke", "--seed", &seed, "--out"]).arg(&out);

    if !Uid::effective().is_root() {
        println!("REDUCED: not root, so no namespaces and no cuts in the network");
        command.arg("--loopback");
    }

    let begun = Instant::now();
    let mut run = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("start dm-jepsen");

    let (lines, said) = mpsc::channel();
    let pipes: [Option<Box<dyn Read + Send>>; 2] = [
        run.stdout.take().map(|it| Box::new(it) as _),
        run.stderr.take().map(|it| Box::new(it) as _),
    ];
    for pipe in pipes.into_iter().flatten() {
        let lines = lines.clone();
        std::thread::spawn(move || {
            BufReader::new(pipe).lines().map_while(Result::ok).try_for_each(|line| lines.send(line))
        });
    }

    drop(lines);
    let mut deadline = begun + LIMIT;
    let mut is_late = false;
    let mut failures = Vec::new();

    loop {
        match said.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(line) => {
                println!("{:>4} s  {line}", begun.elapsed().as_secs());
                if !failures.is_empty()
                    || ["  FAIL ", "  UNKNOWN ", "dm-jepsen: "]
                        .iter()
                        .any(|it| line.starts_with(it))
                {
                    failures.push(line);
                }
            }
            Err(RecvTimeoutError::Timeout) if !is_late => {
                is_late = true;
                deadline = Instant::now() + END_LIMIT;
                let pid = i32::try_from(run.id()).expect("a pid");
                kill(Pid::from_raw(pid), Signal::SIGTERM).expect("tell dm-jepsen to end");
            }
            Err(RecvTimeoutError::Timeout) => {
                run.kill().expect("kill dm-jepsen");
                break;
            }
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }

    let status = run.wait().expect("wait for dm-jepsen");
    println!("the smoke profile took {:.0} s", begun.elapsed().as_secs_f64());
    assert!(!is_late, "not over after {LIMIT:?}; what it said until then is above");
    assert!(
        status.success(),
        "the run is not a pass; its files are in {}:\n{}",
        out.display(),
        failures.join("\n")
    );

    std::fs::remove_dir_all(&out).expect("remove the run's folder");
}
