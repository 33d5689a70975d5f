//! The entry point of the program `minictl`.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    minictl::cli::main()
}
