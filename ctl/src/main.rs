//! The dmctl program. Its commands are in the library of this crate.

use std::process::ExitCode;

fn main() -> ExitCode {
    dmctl::main()
}
