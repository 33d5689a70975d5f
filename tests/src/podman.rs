//! Runs Debian's podman, the baseline for the benchmarks. podman gets separate storage, so it does not touch other
//! containers on this machine.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::cluster::images;

/// podman's settings. It uses runc, because crun 1.8 refuses hosts that have both cgroup versions. The ulimits are low,
/// because root without CAP_SYS_RESOURCE cannot raise them. podman writes events to a file, because the machine may
/// have no journal.
const SETTINGS: &str = r#"[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
"#;

/// podman with its storage in a temporary directory.
#[derive(Debug)]
pub struct Podman {
    dir: PathBuf,
}

impl Podman {
    /// Loads the image and starts and removes one pod. For this first pod, podman also builds its pause image, so the
    /// measured starts do not include this work.
    ///
    /// # Panics
    /// When podman is missing or fails.
    pub fn prepare() -> Podman {
        let dir = std::env::temp_dir().join(format!("minipod-podman-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a temporary directory can be made");
        std::fs::write(dir.join("containers.conf"), SETTINGS).expect("written");
        let podman = Podman { dir };
        let busybox = images().remove(0);
        podman.run(&["load", "--input", &busybox.to_string_lossy()]);
        podman.start_pod("warm-up");
        podman.remove_pod("warm-up");
        podman
    }

    /// Starts a pod with an infra container and two containers. Returns the time until podman has started them all.
    ///
    /// # Panics
    /// When podman fails.
    pub fn start_pod(&self, name: &str) -> Duration {
        let manifest = format!(
            "apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  containers:
  - {{name: one, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, infinity]}}
  - {{name: two, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, infinity]}}
"
        );

        let file = self.dir.join("pod.yaml");
        std::fs::write(&file, manifest).expect("written");
        let start = Instant::now();
        self.run(&["play", "kube", &file.to_string_lossy()]);
        start.elapsed()
    }

    /// Removes a pod without a grace period.
    ///
    /// # Panics
    /// When podman fails.
    pub fn remove_pod(&self, name: &str) {
        self.run(&["pod", "rm", "--force", "--time", "0", name]);
    }

    /// Removes images, storage and settings.
    ///
    /// # Panics
    /// When podman fails.
    pub fn clean_up(self) {
        // `podman system reset` sometimes fails because of files that it removes at the same time. A second attempt
        // works.
        let reset = || self.try_run(&["system", "reset", "--force"]);
        reset().or_else(|_| reset()).unwrap_or_else(|error| panic!("{error}"));
        // podman may have removed the directory already.
        let _ = std::fs::remove_dir_all(&self.dir);
    }

    fn run(&self, arguments: &[&str]) {
        self.try_run(arguments).unwrap_or_else(|error| panic!("{error}"));
    }

    fn try_run(&self, arguments: &[&str]) -> Result<(), String> {
        let mut command = Command::new("podman");
        command.arg("--root").arg(self.dir.join("storage")).arg("--runroot").arg(self.dir.join("run"));
        command.args(arguments).env("CONTAINERS_CONF", self.dir.join("containers.conf")).stdin(Stdio::null());
        let output = command.output().unwrap_or_else(|error| panic!("start podman: {error}; apt-get install podman"));
        let errors = String::from_utf8_lossy(&output.stderr);
        output.status.success().then_some(()).ok_or_else(|| format!("podman {}: {errors}", arguments.join(" ")))
    }
}
