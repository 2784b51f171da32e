//! The dmctl program. Its commands are in the library of this crate.

use std::process::ExitCode;

fn main() -> ExitCode {
    dm_runtime::version::set_commit(option_env!("DM_GIT_COMMIT"));
    dmctl::main()
}
