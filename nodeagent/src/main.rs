//! The program `minipod-nodeagent`. The program `minipod` runs the same code.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    minipod_nodeagent::program::main(std::env::args_os().collect())
}
