//! `dm-worker` with active fail points: it has the same flags, and `DM_FAIL_POINT` configures the
//! faults.
//!
//! This is the only program that calls `arm`. In a test build, `dm-worker` itself may contain the
//! fail points, too, but there they are never active.

use std::process::ExitCode;

use dm_subtask::fail_point;
use dm_worker::{boot, flags, flags::WorkerInvocation};

fn main() -> ExitCode {
    let points: Vec<&str> =
        dm_store::fail_point::POINTS.into_iter().chain(fail_point::POINTS).collect();
    if let Err(error) = dm_store::fail_point::arm(&points) {
        eprintln!("dm-faulty: {error}");
        return ExitCode::from(2);
    }

    let (file, flags) = match flags::parse(std::env::args().collect()) {
        WorkerInvocation::Run { file, flags } => (file, *flags),
        WorkerInvocation::Print(text) => {
            print!("{text}");
            return ExitCode::SUCCESS;
        }
        WorkerInvocation::Refused(text) => {
            eprint!("{text}");
            return ExitCode::from(2);
        }
    };

    match boot::start(file, flags) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("dm-faulty: {error:#}");
            ExitCode::FAILURE
        }
    }
}
