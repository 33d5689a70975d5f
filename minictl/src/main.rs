//! The entry point of the `minictl` binary.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    minictl::cli::main()
}
