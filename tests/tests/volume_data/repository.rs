//! A backup destination in a local directory, and the real restic as an independent reader of its repositories.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;

use super::user::{User, both};

/// The directory of the destination `default`.
pub struct Destination {
    root: TempDir,
}

impl Destination {
    pub fn create(admin: &User, node: &str) -> Destination {
        let destination = Destination { root: tempfile::tempdir().expect("a directory") };
        fs::create_dir(destination.path()).expect("a directory");
        admin.ok(&format!("backup destination default --directory {node}:{}", destination.path().display()));
        destination
    }

    pub fn path(&self) -> PathBuf {
        self.beside("backups")
    }

    /// A path outside the destination, which is deleted together with it.
    pub fn beside(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub fn largest_pack(&self, repository: &str) -> PathBuf {
        let entries = |dir: PathBuf| fs::read_dir(dir).expect("a directory").flatten().map(|entry| entry.path());
        let packs = entries(self.path().join(repository).join("data")).flat_map(entries);
        packs.max_by_key(|pack| pack.metadata().expect("a file").len()).expect("a pack")
    }

    /// `name` is `cluster` or `namespaces/NAME`.
    pub fn repository(&self, name: &str, password: &str) -> Repository {
        Repository { path: self.path().join(name), password: password.trim().to_owned() }
    }
}

pub struct Repository {
    path: PathBuf,
    password: String,
}

impl Repository {
    pub fn restic(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new("restic");
        command.args(["--no-cache", "--repo"]).arg(&self.path).args(arguments);
        command.env("RESTIC_PASSWORD", &self.password).stdin(Stdio::null());
        command.output().expect("restic is missing: run `cargo xtask setup`")
    }

    #[track_caller]
    pub fn ok(&self, arguments: &[&str]) -> String {
        let output = self.restic(arguments);
        assert!(output.status.success(), "restic {arguments:?}: {}", both(&output));
        both(&output)
    }

    /// Restores one PVC from a backup into `target/claims/CLAIM`.
    pub fn restore_claim(&self, backup: &str, claim: &str, target: &Path) {
        let tag = format!("--tag=backup={backup}");
        let path = format!("--path=/claims/{claim}");
        self.ok(&["restore", "latest", &tag, &path, "--target", &target.to_string_lossy()]);
    }

    /// The objects of a backup, as JSON.
    pub fn objects(&self, backup: &str) -> String {
        self.ok(&["dump", &format!("--tag=backup={backup}"), "latest", "/objects.jsonl"])
    }
}
