//! The dm-worker process.

use std::process::ExitCode;

use dm_model::error::{Report, Retry};
use dm_worker::{
    boot,
    flags::{self, WorkerInvocation},
};

/// Rows are allocated on one thread and freed on another, which is slow with the allocators of
/// glibc and musl.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    dm_mysql::packet_buffers::limit();
    dm_runtime::version::set_commit(option_env!("DM_GIT_COMMIT"));
    dm_runtime::shutdown::exit_with_parent();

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
            let report = error.chain().find_map(|cause| {
                let of_config = cause.downcast_ref::<dm_config::Error>();
                let of_token = cause.downcast_ref::<dm_runtime::token::Error>();
                of_config
                    .map(|coded| Report::of(coded, Retry::Never))
                    .or_else(|| of_token.map(|coded| Report::of(coded, Retry::Never)))
            });
            match report {
                Some(report) => eprintln!("dm-worker: {error}: {report}"),
                None => eprintln!("dm-worker: {error:#}"),
            }
            tracing::error!(error = format!("{error:#}"), "dm-worker ends");
            ExitCode::FAILURE
        }
    }
}
