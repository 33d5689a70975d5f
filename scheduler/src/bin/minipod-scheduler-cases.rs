//! `minipod-scheduler-cases DIR`: checks the scheduler's decisions against the test cases in a directory's `*.jsonl`
//! files. Prints the id and result of each case, and a total.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use minipod_scheduler::cases;

/// Runs scheduling test cases (see scheduler/testdata/README.md).
#[derive(Debug, Parser)]
struct Flags {
    /// Directory with *.jsonl files.
    directory: PathBuf,
}

fn main() -> ExitCode {
    match cases::run_directory(&Flags::parse().directory) {
        Ok(verdicts) => {
            print!("{}", cases::report(&verdicts));
            if verdicts.iter().all(|verdict| verdict.difference.is_none()) {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }
        Err(error) => {
            eprintln!("minipod-scheduler-cases: {error}");
            ExitCode::FAILURE
        }
    }
}
