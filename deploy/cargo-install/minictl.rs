//! Replaces the symbolic link `minictl` after `cargo install`, which cannot create links. It runs `minipod` under the
//! name `minictl`.
#![forbid(unsafe_code)]

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    let program = std::env::current_exe().unwrap_or_default().with_file_name("minipod");
    let error = Command::new(&program).arg0("minictl").args(std::env::args_os().skip(1)).exec();
    eprintln!("minictl: start {}: {error}", program.display());
    ExitCode::FAILURE
}
