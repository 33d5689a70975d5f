//! Special binaries for chaos tests: daemons with failpoints.

use std::path::PathBuf;

use minipod_tests::cluster::bin_dir;

const WITH_FAILPOINTS: [&str; 2] = ["minipod-apiserver", "minipod-nodeagent"];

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
