//! Packs this build's binaries as signed releases.

use std::path::Path;
use std::process::Command;

use minipod_tests::cluster::{bin_dir, text};

use crate::{NEXT_VERSION, VERSION};

/// Runs a script on the host, in `dir`.
pub fn shell(dir: &Path, script: &str) {
    let output = Command::new("bash").args(["-euo", "pipefail", "-c", script]).current_dir(dir).output().expect("bash");
    assert!(output.status.success(), "{script}: {}", text(&output.stderr));
}

/// Creates the signing key `keys/release.pem` in `downloads`.
pub fn create_key(downloads: &Path) {
    shell(downloads, "mkdir keys; openssl genpkey -algorithm ed25519 -out keys/release.pem");
}

/// Creates the signing key in `downloads`, and packs this build twice: as `release`, and as `new-release`.
pub fn pack_two(downloads: &Path) {
    create_key(downloads);
    std::thread::scope(|scope| {
        scope.spawn(|| pack(downloads, "release", VERSION));
        pack(downloads, "new-release", NEXT_VERSION);
    });
}

/// Packs this build into the directory `name` of `downloads`, signed with the key there.
pub fn pack(downloads: &Path, name: &str, version: &str) {
    pack_with(&bin_dir().join("xtask"), &bin_dir(), downloads, name, version);
}

/// Like [`pack`], for any build. An xtask takes the scripts and units from the source tree that it was built from.
pub fn pack_with(xtask: &Path, binaries: &Path, downloads: &Path, name: &str, version: &str) {
    let mut dist = Command::new(xtask);
    dist.args(["dist", "--version", version, "--programs"]).arg(binaries);
    dist.arg("--to").arg(downloads.join(name)).arg("--sign").arg(downloads.join("keys/release.pem"));

    let packed = dist.output().expect("run `cargo xtask test`");
    assert!(packed.status.success(), "{}", text(&packed.stderr));
}
