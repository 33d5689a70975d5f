//! Special binaries for chaos tests: daemons with failpoints, and an old pod supervisor (shim).

use std::path::{Path, PathBuf};
use std::process::Command;

use minipod_tests::cluster::bin_dir;

use crate::network::output;

const WITH_FAILPOINTS: [&str; 2] = ["minipod-apiserver", "minipod-nodeagent"];

fn cargo(dir: &Path) -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    // Some build scripts read the environment variables that cargo has set for this test, and cargo would then run them
    // again.
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
        cargo.env_remove(name);
    }
    cargo.current_dir(dir).args(["build", "--quiet"]);
    cargo
}

/// A directory with the daemons under their usual names, in which API server and agent have failpoints.
pub fn with_failpoints() -> PathBuf {
    let dir = bin_dir().join("with-failpoints");
    std::fs::create_dir_all(&dir).expect("created");
    let programs = WITH_FAILPOINTS.map(|name| (name, format!("{name}-failpoints")));
    for (name, program) in programs.into_iter().chain([("minipod-scheduler", "minipod-scheduler".to_owned())]) {
        let program = bin_dir().join(program);
        assert!(program.is_file(), "{} is missing: run the test with `cargo xtask chaos`", program.display());
        // The link may exist from an earlier run. If it is missing, cluster startup reports that.
        let _ = std::os::unix::fs::symlink(program, dir.join(name));
    }

    dir
}

/// The supervisor of version 0.1.0, built from its source in `testdata`.
pub fn first_supervisor() -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("first-supervisor");
    std::fs::create_dir_all(&dir).expect("created");

    // Tests in other processes may build it at the same time.
    let lock = std::fs::File::create(dir.join("lock")).expect("created");
    lock.lock().expect("locked");
    let program = dir.join("minipod-podshim");
    if !program.exists() {
        let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/0.1.0/supervisor.tar.gz");
        output(Command::new("tar").args(["xzf", archive]).current_dir(&dir));

        // The archive has only one crate of the workspace.
        let workspace = std::fs::read_to_string(dir.join("Cargo.toml")).expect("the workspace");
        let (_, rest) = workspace.split_once("[workspace.package]").expect("the shared fields");
        let workspace =
            format!("[workspace]\nresolver = \"3\"\nmembers = [\"nodeagent/podshim\"]\n[workspace.package]{rest}");
        std::fs::write(dir.join("Cargo.toml"), workspace).expect("written");

        let mut build = cargo(&dir);
        let report =
            output(build.args(["--target-dir=target", "--message-format=json"]).env("RUSTC_WORKSPACE_WRAPPER", ""));
        let messages = report.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let built = messages.filter_map(|message| message["executable"].as_str().map(PathBuf::from)).next_back();
        std::fs::rename(built.expect("cargo names the program"), &program).expect("moved");
    }

    program
}
