//! The operating system of a simulated machine: a Debian with systemd and the real firewalls (`boot.sh`). It shares
//! only its network namespace with the node's agent.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use minipod_tests::cluster::{image, text};
use minipod_tests::netns::Netns;
use minipod_tests::wait;
use tempfile::TempDir;

const BOOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/encryption/firewalls/boot.sh");
/// Shell functions that every script can call.
const PROGRAMS: &str = include_str!("programs.sh");

/// A running system. Dropping it kills its processes and discards its files, but leaves its rules in the namespace.
pub struct Host {
    /// The parent process of systemd.
    parent: Child,
    cgroup: PathBuf,
    _work: TempDir,
}

impl Host {
    /// Boots a system without any active firewall. It dies with the calling thread, even if the test is killed.
    pub fn boot(netns: &Netns) -> Host {
        let debian = image("busybox").with_file_name("debian-firewalls");
        assert!(debian.is_dir(), "{} is missing: run `cargo xtask test encryption::firewalls`", debian.display());

        let work = tempfile::Builder::new().prefix("test-host-").tempdir().expect("a directory");
        let cgroup = cgroup_root().join(work.path().file_name().expect("a name"));
        fs::create_dir(&cgroup).expect("a cgroup");

        let mut boot = netns.command("setpriv");
        boot.args(["--pdeathsig=KILL", "bash", BOOT]);
        boot.env("DEBIAN", debian).env("WORK", work.path()).env("CGROUP", &cgroup);
        let mut host = Host { parent: boot.spawn().expect("nsenter starts"), cgroup, _work: work };

        wait::blocking("systemd to boot", || {
            assert!(host.parent.try_wait().expect("a child").is_none(), "boot.sh has failed");
            host.try_run("systemctl is-active multi-user.target")
        });
        host
    }

    /// Runs a script as root, and returns its standard output.
    pub fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|failure| panic!("on the host: {failure}"))
    }

    fn try_run(&self, script: &str) -> Result<String, String> {
        let parent = self.parent.id();
        let init = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap_or_default();

        // Early in its boot, the system still sees the real machine's files. The first line protects them.
        let guarded = format!("[ -e /etc/test-machine ] || exit 99\nset -eo pipefail\n{PROGRAMS}\n{script}");
        let mut enter = Command::new("nsenter");
        enter.args(["--target", init.trim(), "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup"]);
        enter.args(["timeout", "120", "bash", "-c", &guarded]).stdin(Stdio::null());
        enter.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");

        let output = enter.output().expect("nsenter starts");
        let printed = text(&output.stdout);
        if output.status.success() {
            Ok(printed)
        } else {
            Err(format!("$ {script}\n{printed}{}{}", text(&output.stderr), output.status))
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.parent.kill();
        let _ = self.parent.wait();

        // The kernel needs a moment to kill the other processes.
        let start = Instant::now();
        while !remove_cgroup(&self.cgroup) && start.elapsed() < wait::WAIT_TIMEOUT {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// The mount point of cgroup v2.
fn cgroup_root() -> PathBuf {
    let mounts = fs::read_to_string("/proc/self/mounts").expect("the mounts");
    let point = mounts.lines().find_map(|line| match line.split(' ').collect::<Vec<_>>()[..] {
        [_, point, "cgroup2", ..] => Some(PathBuf::from(point)),
        _ => None,
    });
    point.expect("systemd needs a mounted cgroup2 file system")
}

/// Removes a cgroup and its descendants. Returns whether it is gone.
fn remove_cgroup(dir: &Path) -> bool {
    for child in fs::read_dir(dir).into_iter().flatten().flatten().filter(|entry| entry.path().is_dir()) {
        remove_cgroup(&child.path());
    }
    fs::remove_dir(dir).is_ok() || !dir.exists()
}
