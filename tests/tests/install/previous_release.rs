//! Upgrades version 0.1.3 to this build. That release has packed itself, and its minictl drives every step.

use std::path::PathBuf;

use crate::round_trip::{self, Release};
use crate::{VERSION, machine, releases};

const PREVIOUS_VERSION: &str = "0.1.3";

#[test]
#[ignore = "needs the binaries that `cargo xtask upgrade-test` builds"]
fn its_minictl_upgrades_a_cluster_to_this_build_and_back() {
    let xtask = path_from("MINIPOD_PREVIOUS_RELEASE_XTASK");
    let binaries = path_from("MINIPOD_PREVIOUS_RELEASE_BIN");

    let downloads = machine::temporary();
    releases::create_key(downloads.path());
    releases::pack_with(&xtask, &binaries, downloads.path(), "release", PREVIOUS_VERSION);
    releases::pack(downloads.path(), "new-release", VERSION);

    let [old, new] = [PREVIOUS_VERSION, VERSION].map(|version| Release { name: version, compiled: version });
    round_trip::run(downloads.path(), &["machine", "machine", "node"], old, new);
}

fn path_from(variable: &str) -> PathBuf {
    let path = std::env::var_os(variable);
    path.unwrap_or_else(|| panic!("{variable} is not set: run `cargo xtask upgrade-test`")).into()
}
