//! The API server binary for chaos tests. The environment variable `FAILPOINTS` injects bugs. With
//! `MINIPOD_STORE_DISK=volatile`, the embedded datastore loses unsynced writes when the process is killed.

fn main() -> std::process::ExitCode {
    let _failpoints = fail::FailScenario::setup();
    minipod_apiserver::program::main(std::env::args_os().collect())
}
