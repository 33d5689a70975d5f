//! The agent binary for the crash tests. The environment variable `FAILPOINTS` says where it kills itself, see
//! `pod/failpoints.rs`.

fn main() -> std::process::ExitCode {
    minipod_nodeagent::program::main(std::env::args_os().collect())
}
