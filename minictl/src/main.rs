//! The entry point of `minictl-client`: minictl without the commands that need a Linux machine.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    minictl::cli::main(std::env::args_os().collect(), &minictl::machine::ClientOnly)
}
