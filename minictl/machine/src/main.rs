//! The entry point of the `minictl` binary for Linux.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    minictl_machine::main(std::env::args_os().collect())
}
