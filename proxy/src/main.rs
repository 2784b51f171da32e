//! The dm-proxy process.

use std::process::ExitCode;

use clap::{Parser, error::ErrorKind};
use dm_proxy::Flags;

/// A session's buffers are allocated on one thread and freed on another.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    dm_runtime::version::set_commit(option_env!("DM_GIT_COMMIT"));
    dm_runtime::shutdown::exit_with_parent();

    let ended = match Flags::try_parse() {
        Ok(flags) => dm_proxy::start(&flags),
        Err(error) if error.kind() == ErrorKind::DisplayVersion => {
            print!("{}", dm_runtime::version::text());
            Ok(())
        }
        Err(error) => error.exit(),
    };
    let Err(error) = ended else { return ExitCode::SUCCESS };
    eprintln!("dm-proxy: {error:#}");

    ExitCode::FAILURE
}
