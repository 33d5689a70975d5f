//! The API server's program for the chaos tests. The variable `FAILPOINTS` plants bugs in it, see `planted.rs`. With
//! `MINIPOD_STORE_DISK=volatile`, its embedded store loses unsynced writes when the process is killed.

fn main() -> std::process::ExitCode {
    let _failpoints = fail::FailScenario::setup();
    minipod_apiserver::program::main(std::env::args_os().collect())
}
