//! Runs commands and code in the network namespace of a machine, a router or a pod.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use nix::sched::{CloneFlags, setns};

use crate::cluster::text;
use crate::kernel;

/// A network namespace. Commands in it see the host's binaries and files.
#[derive(Debug, Clone)]
pub struct Netns(PathBuf);

impl Netns {
    /// The namespace that `ip netns` knows by this name.
    #[must_use]
    pub fn named(name: &str) -> Netns {
        Netns(Path::new("/run/netns").join(name))
    }

    /// The namespace of a pod. The value is valid while the pod's containers run.
    ///
    /// # Errors
    /// When the pod has no running container.
    pub fn of_pod(pod: &Pod) -> Result<Netns, String> {
        let process = kernel::containers(pod.uid()).into_values().next();
        let process = process.ok_or_else(|| format!("pod {} has no process: {:?}", pod.name(), pod.status()))?;
        Ok(Netns(format!("/proc/{}/ns/net", process.pid).into()))
    }

    /// The namespace of a process. The value is valid while the process runs.
    #[must_use]
    pub fn of_process(pid: u32) -> Netns {
        Netns(format!("/proc/{pid}/ns/net").into())
    }

    /// A command that runs in the namespace.
    #[must_use]
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.0.display())).args(["--", program]);
        command.env_remove("http_proxy").stdin(Stdio::null());
        command
    }

    /// Runs a shell script, and returns its standard output.
    ///
    /// # Errors
    /// When a command of the script fails. The error includes the script and its output.
    pub fn try_run(&self, script: &str) -> Result<String, String> {
        let output = self.command("sh").args(["-ec", script]).output().map_err(|error| format!("nsenter: {error}"))?;
        let printed = text(&output.stdout);
        let errors = text(&output.stderr);
        if output.status.success() {
            Ok(printed)
        } else {
            Err(format!("$ {script}\n{printed}{errors}{}", output.status))
        }
    }

    /// As [`Netns::try_run`], for a script that must succeed.
    ///
    /// # Panics
    /// When the script fails.
    pub fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|failure| panic!("in {}: {failure}", self.0.display()))
    }

    /// Moves the calling thread into the namespace. Sockets, threads and processes that it creates afterwards inherit
    /// the namespace.
    ///
    /// # Panics
    /// When the namespace is gone.
    pub fn enter(&self) {
        let file = File::open(&self.0).unwrap_or_else(|error| panic!("open {}: {error}", self.0.display()));
        setns(file, CloneFlags::CLONE_NEWNET).unwrap_or_else(|error| panic!("enter {}: {error}", self.0.display()));
    }

    /// Calls `work` in the namespace. The sockets and threads that it creates stay there.
    ///
    /// # Panics
    /// When the namespace is gone, or `work` panics.
    pub fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            self.enter();
            work()
        };
        std::thread::scope(|scope| scope.spawn(inside).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}
