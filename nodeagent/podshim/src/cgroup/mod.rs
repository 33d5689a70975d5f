//! The cgroups of a pod, in every hierarchy that minipod uses. `<root>/<uid>/<container>.<attempt>` is for one run of a
//! container, and `<root>/<uid>/pause` for the process that holds the pod's namespaces. The pod supervisor (shim),
//! which starts these processes, stays in its parent's cgroup.
//!
//! minipod uses cgroup v2 if it has the memory and pids controllers. Otherwise it uses cgroup v1, with the controllers
//! cpu, cpuacct, memory, pids and cpuset, if they are mounted. Java reads its limits only if it finds cpu, cpuacct,
//! memory and cpuset. So a container gets cgroups for these controllers even if they limit nothing.
//!
//! While a container is being killed, either the pids or the freezer controller must keep it from forking. minipod uses
//! freezer only if pids is missing, because each hierarchy costs time: creating, joining and removing a cgroup take
//! machine-wide kernel locks.

mod capacity;
mod dirs;
mod hierarchies;
mod limits;
pub mod thaw;

use std::collections::HashSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use minipod_fs::{FileError, file_error};

use self::capacity::UNLIMITED_BYTES;
use self::dirs::{
    create_v1, create_v2, enable_controllers, find_process, has_enabled_controllers, is_busy, pids, remove_dir, thaw,
    write_value,
};
pub use self::hierarchies::Cgroups;
use self::limits::{fill_cpuset, has_cpuset, removals, settings_of};
use crate::process::Pidfd;
use crate::protocol::Limits;

/// How long killed processes may take to leave their cgroup. They leave it when they exit, so only a process that hangs
/// in the kernel takes longer.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Open files that a new process needs to join a cgroup before it runs anything else.
#[derive(Debug, Default)]
pub struct JoinFiles {
    /// Cgroup v2: the cgroup's directory, for clone3.
    pub into: Option<OwnedFd>,
    /// Cgroup v1: the `tasks` file of each hierarchy, to which the process writes `0`. The process must have only one
    /// thread. `cgroup.procs` would be slower by some 10 ms: it takes a lock that all forks and exits on the machine
    /// share, after waiting for an RCU grace period. A thread that moves only itself needs neither the lock nor the
    /// wait.
    pub tasks: Vec<OwnedFd>,
}

/// A cgroup, with its directory in each hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CgroupHandle {
    v2: bool,
    dirs: Vec<(&'static str, PathBuf)>,
}

impl CgroupHandle {
    /// A cgroup below this one.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        Self { v2: self.v2, dirs: self.dirs.iter().map(|(controller, dir)| (*controller, dir.join(name))).collect() }
    }

    /// The existing directories of this cgroup, each with its controller. In cgroup v2 there is one directory, and the
    /// controller's name is empty.
    #[must_use]
    pub fn directories(&self) -> Vec<(String, PathBuf)> {
        let existing = self.dirs.iter().filter(|(_, dir)| dir.is_dir());
        existing.map(|(controller, dir)| ((*controller).to_owned(), dir.clone())).collect()
    }

    /// Creates the cgroup and sets its limits. If it exists already, only sets the limits.
    ///
    /// # Errors
    /// If a directory cannot be created or a limit cannot be set.
    pub fn create(&self, limits: &Limits) -> Result<(), FileError> {
        let mut pids_max_to_reset = None;
        for (controller, dir) in &self.dirs {
            if self.v2 {
                create_v2(dir)?;
                continue;
            }

            match create_v1(dir) {
                Ok(false) if *controller == "pids" && limits.pids_limit.is_none() => {
                    pids_max_to_reset = Some(dir.join("pids.max"))
                }
                // This cgroup enforces no limit and only exposes values. If it cannot be created, containers run
                // without it.
                Err(_) if is_informational(controller, limits) => {}
                result => {
                    result?;
                }
            }
        }

        self.set_limits(limits)?;
        // The cgroup existed before, so `kill` may have set `pids.max` to 0. Allow new processes again.
        pids_max_to_reset.map_or(Ok(()), |path| write_value(&path, "max").map_err(file_error("set", &path)))
    }

    /// Enables the cgroup v2 controllers for future children of this cgroup, which then cannot have processes itself.
    ///
    /// systemd disables a controller at the top of the hierarchy when its own units no longer need it, for example
    /// `cpu` after the last user has logged out. The kernel prevents that only while a child has enabled it too.
    ///
    /// # Errors
    /// If a controller cannot be enabled.
    pub fn retain_controllers(&self) -> Result<(), FileError> {
        if !self.v2 {
            return Ok(());
        }
        self.dirs.iter().try_for_each(|(_, dir)| create_v2(dir).and_then(|()| enable_controllers(dir)))
    }

    /// Sets limits of an existing cgroup.
    ///
    /// # Errors
    /// If a limit cannot be set. Later limits are not set then.
    pub fn set_limits(&self, limits: &Limits) -> Result<(), FileError> {
        for (controller, dir) in &self.dirs {
            for setting in settings_of(controller, self.v2, limits) {
                setting.write(dir)?;
            }

            if *controller == "cpuset"
                && dir.is_dir()
                && let Err(error) = fill_cpuset(dir, limits)
            {
                if !is_informational(controller, limits) {
                    return Err(error);
                }
                // No process can join a cgroup with an empty cpuset, so remove the cgroup. Removal fails if a process
                // joined the cgroup while its cpuset still had CPUs.
                let _ = fs::remove_dir(dir);
            }
        }

        Ok(())
    }

    /// Replaces the limits of an existing cgroup. An absent CPU quota or memory limit removes the cgroup's current
    /// quota or limit.
    ///
    /// # Errors
    /// If a limit cannot be set. Later limits are not set then.
    pub fn replace_limits(&self, limits: &Limits) -> Result<(), FileError> {
        let mut settings = Vec::new();
        for (controller, dir) in &self.dirs {
            let of_controller =
                settings_of(controller, self.v2, limits).into_iter().chain(removals(controller, self.v2, limits));
            settings.extend(of_controller.map(|setting| (dir, setting)));
        }

        // Cgroup v1: the memory+swap limit may never be below the memory limit. So when the limits increase, the
        // combined limit must be set first.
        let is_increase = match (limits.memory_limit_bytes, self.memory_limit_bytes()) {
            (None, _) => true,
            (Some(new), Some(old)) => new > old,
            (Some(_), None) => false,
        };
        if is_increase {
            settings.sort_by_key(|(_, setting)| setting.file != "memory.memsw.limit_in_bytes");
        }

        settings.into_iter().try_for_each(|(dir, setting)| setting.write(dir))
    }

    /// A copy of `limits` whose CPU quota and memory limit are raised to the cgroup's current values if they are lower.
    /// An absent value means unlimited, so it counts as the highest.
    #[must_use]
    pub fn at_least(&self, limits: &Limits) -> Limits {
        let larger = |new: Option<u64>, old: Option<u64>| new.zip(old).map(|(new, old)| new.max(old));
        Limits {
            cpu_quota_us: larger(limits.cpu_quota_us, self.cpu_quota_us()),
            memory_limit_bytes: larger(limits.memory_limit_bytes, self.memory_limit_bytes()),
            ..limits.clone()
        }
    }

    /// Memory usage minus inactive file pages, which the kernel can reclaim immediately. The kubelet uses the same
    /// definition.
    #[must_use]
    pub fn working_set_bytes(&self) -> u64 {
        let (usage, inactive) = if self.v2 {
            ("memory.current", "inactive_file ")
        } else {
            ("memory.usage_in_bytes", "total_inactive_file ")
        };

        let number = |text: &str| text.trim().parse::<u64>().ok();
        let used = self.read("memory", usage).as_deref().and_then(number).unwrap_or(0);
        let stat = self.read("memory", "memory.stat").unwrap_or_default();
        let inactive = stat.lines().find_map(|line| number(line.strip_prefix(inactive)?)).unwrap_or(0);
        used.saturating_sub(inactive)
    }

    /// The CPU time that the processes have used, in microseconds. `None` if the cgroup is gone, or no controller
    /// accounts for its CPU time.
    #[must_use]
    pub fn cpu_used_us(&self) -> Option<u64> {
        if self.v2 {
            let stat = self.read("cpuacct", "cpu.stat")?;
            return stat.lines().find_map(|line| line.strip_prefix("usage_usec ")?.parse().ok());
        }
        self.read("cpuacct", "cpuacct.usage")?.trim().parse::<u64>().ok().map(|ns| ns / 1_000)
    }

    /// The number of processes and threads in the cgroup and below it, or 0 if no controller counts them.
    #[must_use]
    pub fn tasks(&self) -> u64 {
        self.read("pids", "pids.current").and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    /// The memory limit, if there is one.
    #[must_use]
    pub fn memory_limit_bytes(&self) -> Option<u64> {
        let text = self.read("memory", if self.v2 { "memory.max" } else { "memory.limit_in_bytes" })?;
        text.trim().parse::<u64>().ok().filter(|limit| *limit < UNLIMITED_BYTES)
    }

    /// The CPU quota per period in microseconds, if there is one.
    #[must_use]
    pub fn cpu_quota_us(&self) -> Option<u64> {
        let file = if self.v2 { "cpu.max" } else { "cpu.cfs_quota_us" };
        self.read("cpu", file)?.split_ascii_whitespace().next()?.parse().ok()
    }

    /// Reads a file of a controller. `None` if the cgroup lacks the controller or the file.
    fn read(&self, controller: &str, file: &str) -> Option<String> {
        fs::read_to_string(self.dir_of(controller)?.join(file)).ok()
    }

    fn dir_of(&self, controller: &str) -> Option<&PathBuf> {
        self.dirs.iter().find(|(known, _)| self.v2 || *known == controller).map(|(_, dir)| dir)
    }

    /// Opens the files that a new process needs to join this cgroup.
    ///
    /// # Errors
    /// If the cgroup does not exist.
    pub fn join_files(&self) -> Result<JoinFiles, FileError> {
        let mut cgroup_files = JoinFiles::default();
        for (index, (controller, dir)) in self.dirs.iter().enumerate() {
            if self.v2 {
                cgroup_files.into = Some(File::open(dir).map_err(file_error("open", dir))?.into());
                continue;
            }

            // Controllers of the same hierarchy share one directory, so join it only once.
            if self.dirs.iter().take(index).any(|(_, known)| known == dir) {
                continue;
            }

            let path = dir.join("tasks");
            match OpenOptions::new().write(true).open(&path) {
                Ok(file) => cgroup_files.tasks.push(file.into()),
                Err(error) if ["cpuset", "cpuacct"].contains(controller) && error.kind() == io::ErrorKind::NotFound => {
                }
                Err(error) => return Err(file_error("open", &path)(error)),
            }
        }

        Ok(cgroup_files)
    }

    /// As [`CgroupHandle::join_files`], for a new process in the same container as `pid`. A container with Docker
    /// or systemd moves its processes to child cgroups and enables controllers for them. In cgroup v2 no process can
    /// join this cgroup then, so the new process joins the child cgroup of `pid`.
    ///
    /// # Errors
    /// If the cgroup does not exist.
    pub fn join_files_beside(&self, pid: u32) -> Result<JoinFiles, FileError> {
        let below = self
            .dirs
            .iter()
            .filter(|(_, dir)| self.v2 && has_enabled_controllers(dir))
            .find_map(|(_, dir)| find_process(dir, pid));
        let Some(dir) = below else { return self.join_files() };
        Ok(JoinFiles { into: Some(File::open(&dir).map_err(file_error("open", &dir))?.into()), ..JoinFiles::default() })
    }

    /// The number of OOM kills in this cgroup, excluding its descendants.
    #[must_use]
    pub fn oom_kills(&self) -> u64 {
        let file = if self.v2 { "memory.events" } else { "memory.oom_control" };
        let text = self.read("memory", file).unwrap_or_default();
        text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok()).unwrap_or(0)
    }

    /// The processes in the cgroup and below it, as PIDs in this process's PID namespace.
    #[must_use]
    pub fn processes(&self) -> Vec<u32> {
        // A new process joins the hierarchies in order, so the first one lists every process.
        self.dirs.first().map(|(_, dir)| pids(dir)).unwrap_or_default()
    }

    /// Whether there is no process in the cgroup or below it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.dirs.iter().all(|(_, dir)| pids(dir).is_empty())
    }

    /// Kills every process in the cgroup and below it. Afterwards no new process can be created there until the cgroup
    /// is created again. A process that was created during this call may survive; the next call kills it.
    pub fn kill(&self) {
        for (controller, dir) in &self.dirs {
            if self.v2 && write_value(&dir.join("cgroup.kill"), "1").is_ok() {
                continue;
            }
            if *controller == "pids" {
                let _ = write_value(&dir.join("pids.max"), "0");
            }

            let freezer = *controller == "freezer";
            if freezer {
                let _ = write_value(&dir.join("freezer.state"), "FROZEN");
            }

            let processes: Vec<(u32, Pidfd)> =
                pids(dir).into_iter().filter_map(|pid| Some((pid, Pidfd::open(pid).ok()?))).collect();

            // List the processes again: a PID may have been reused by a process outside the cgroup before its pidfd was
            // opened.
            let members: HashSet<u32> = pids(dir).into_iter().collect();
            for (_, process) in processes.iter().filter(|(pid, _)| members.contains(pid)) {
                let _ = process.signal(libc::SIGKILL);
            }
            if freezer {
                thaw(dir);
            }
        }
    }

    /// Kills every process and waits until the cgroup is empty. Zombies do not count, so the caller need not reap its
    /// children first.
    ///
    /// # Errors
    /// If a process does not exit in time.
    pub fn kill_until_empty(&self) -> Result<(), FileError> {
        let began = Instant::now();
        while !self.is_empty() {
            self.kill();
            if began.elapsed() > LEAVE_TIMEOUT {
                let dir = self.dirs.iter().map(|(_, dir)| dir.as_path()).find(|dir| !pids(dir).is_empty());
                let stuck = io::Error::new(io::ErrorKind::TimedOut, "a killed process does not end");
                return Err(file_error("empty cgroup", dir.unwrap_or(Path::new("")))(stuck));
            }
            sleep(Duration::from_millis(1));
        }

        Ok(())
    }

    /// Removes the cgroup and all cgroups below it. A cgroup that does not exist is not an error.
    ///
    /// # Errors
    /// If it still contains a process.
    pub fn remove(&self) -> Result<(), FileError> {
        self.dirs.iter().try_for_each(|(_, dir)| remove_dir(dir).map_err(file_error("remove cgroup", dir)))
    }

    /// As [`CgroupHandle::remove`], but waits for killed processes that have not left yet.
    ///
    /// # Errors
    /// If a process does not leave in time.
    pub fn remove_when_empty(&self) -> Result<(), FileError> {
        let began = Instant::now();
        loop {
            match self.remove() {
                Err(error) if began.elapsed() < LEAVE_TIMEOUT && is_busy(&error.source) => {
                    sleep(Duration::from_millis(1));
                }
                result => return result,
            }
        }
    }
}

/// Whether this controller's cgroup enforces no limit, and exists only for applications that read its values.
fn is_informational(controller: &str, limits: &Limits) -> bool {
    controller == "cpuacct" || controller == "cpuset" && !has_cpuset(limits)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::{Child, Command};

    use super::*;

    /// A cgroup in the machine's real hierarchies. Dropping it kills its processes and removes it.
    struct LiveCgroup(CgroupHandle);

    impl LiveCgroup {
        fn create(test: &str, limits: &Limits) -> Self {
            let name = format!("minipod-test-{test}-{}", std::process::id());
            let group = Cgroups::detect().expect("cgroups are mounted").root(&name);
            group.create(limits).expect("create (needs root and a writable /sys/fs/cgroup)");
            Self(group)
        }

        /// Runs a shell script whose process has joined the cgroup first, and waits until it has printed a line.
        fn start(&self, script: &str) -> Child {
            let script = format!("for dir; do echo $$ >$dir/cgroup.procs; done; {script}");
            let mut shell = Command::new("sh");
            shell.args(["-c", &script, "sh"]).args(self.0.directories().into_iter().map(|(_, dir)| dir));
            let mut child = shell.stdout(std::process::Stdio::piped()).spawn().expect("a shell");

            io::Read::read_exact(child.stdout.as_mut().expect("a pipe"), &mut [0]).expect("a line");
            child
        }
    }

    impl Drop for LiveCgroup {
        fn drop(&mut self) {
            let _ = self.0.kill_until_empty();
            let _ = self.0.remove_when_empty();
        }
    }

    fn cpu_and_memory() -> Limits {
        Limits { cpu_quota_us: Some(50_000), memory_limit_bytes: Some(64 << 20), ..Limits::default() }
    }

    /// The top cgroup of a container is like that.
    #[test]
    fn a_cgroup_with_forking_processes_gets_children_with_limits() {
        let top = LiveCgroup::create("busy", &Limits::default());
        let mut shell = top.start("echo; while sleep 0; do :; done");

        let pod = top.0.child("pods").child("pod");
        pod.create(&cpu_and_memory()).expect("create");
        assert_eq!((pod.cpu_quota_us(), pod.memory_limit_bytes()), (Some(50_000), Some(64 << 20)));
        assert!(top.0.processes().contains(&shell.id()) && pod.is_empty());

        drop(top);
        shell.wait().expect("killed");
    }

    #[test]
    fn systemd_cannot_take_a_controller_away_before_the_first_pod() {
        let top = LiveCgroup::create("retain", &Limits::default());
        let all_pods = top.0.child("pods");
        all_pods.create(&Limits::default()).expect("create");

        // This happens both before and after the agent's start. Cgroup v1 has no such file.
        let disable_cpu = || write_value(&top.0.dirs[0].1.join("cgroup.subtree_control"), "-cpu").is_ok();
        assert_eq!(disable_cpu(), top.0.v2);
        all_pods.retain_controllers().expect("retain");
        assert!(!disable_cpu());

        let pod = all_pods.child("pod");
        pod.create(&cpu_and_memory()).expect("create");
        assert_eq!(pod.cpu_quota_us(), Some(50_000));
    }

    #[test]
    fn a_live_cgroup_reports_its_limits_and_usage() {
        let limits =
            Limits { pids_limit: Some(50), cpuset_cpus: "0".into(), cpuset_mems: "0".into(), ..cpu_and_memory() };
        let live = LiveCgroup::create("usage", &limits);
        let group = &live.0;
        let mut shell = live.start("text=$(yes | head -c 1000000); sleep 1000 & echo; wait");

        assert_eq!(group.effective_memory_limit_bytes(), Some(64 << 20));
        assert_eq!((group.cpu_limit_milli(), group.processors(), group.pids_limit()), (Some(500), Some(1), Some(50)));
        assert_eq!((group.tasks(), group.oom_kills()), (2, 0));
        assert!(group.cpu_used_us() > Some(0));
        for bytes in [group.working_set_bytes(), group.unreclaimable_bytes()] {
            assert!((500_000..32 << 20).contains(&bytes), "{bytes}");
        }

        group.remove_pids_limit().expect("remove the limit");
        assert_eq!(group.pids_limit(), None);
        drop(live);
        shell.wait().expect("killed");
    }

    /// `cgroup.kill` came with Linux 5.14, and `memory.swap.max` needs swap accounting.
    #[test]
    fn version_2_works_without_the_files_that_some_kernels_lack() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut child = Command::new("sleep").arg("60").spawn().expect("sleep");
        for (name, content) in [("cgroup.procs", child.id().to_string()), ("memory.max", String::new())] {
            fs::write(dir.path().join(name), content).expect("a file");
        }

        let group = Cgroups::V2(dir.path().to_owned()).root("");
        group.kill();
        assert_eq!(child.wait().expect("wait").signal(), Some(libc::SIGKILL));

        let limits = Limits { memory_limit_bytes: Some(4096), oom_group: true, ..Limits::default() };
        group.set_limits(&limits).expect("set");
        assert_eq!(group.memory_limit_bytes(), Some(4096));
        assert!(group.set_limits(&cpu_and_memory()).is_err(), "cpu.max is required");
    }

    /// Uses the machine's real hierarchies, of either version.
    #[test]
    fn limits_of_a_live_cgroup_can_be_raised_lowered_and_removed() {
        let cgroups = Cgroups::detect().expect("cgroups are mounted");
        let root = format!("minipod-test-resize-{}", std::process::id());
        let group = cgroups.pod(&root, "pod");
        let limits = |quota: Option<u64>, memory: Option<u64>| Limits {
            cpu_quota_us: quota,
            memory_limit_bytes: memory,
            cpu_shares: Some(100),
            cpu_weight: Some(10),
            ..Limits::default()
        };
        group.create(&limits(Some(50_000), Some(64 << 20))).expect("create (needs root and a writable /sys/fs/cgroup)");

        let mut seen = Vec::new();
        for (quota, memory) in [
            (Some(80_000), Some(128 << 20)),
            (Some(20_000), Some(32 << 20)),
            (None, None),
            (Some(30_000), Some(48 << 20)),
        ] {
            let wanted = limits(quota, memory);
            let before = (group.cpu_quota_us(), group.memory_limit_bytes());
            let least = group.at_least(&wanted);
            seen.push((before, (least.cpu_quota_us, least.memory_limit_bytes)));
            group.replace_limits(&wanted).expect("reset");
            assert_eq!((group.cpu_quota_us(), group.memory_limit_bytes()), (quota, memory));
        }

        cgroups.pod(&root, "").remove_when_empty().expect("remove");
        let mib = |quota: u64, mebibytes: u64| (Some(quota), Some(mebibytes << 20));
        assert_eq!(
            seen,
            [
                (mib(50_000, 64), mib(80_000, 128)),
                (mib(80_000, 128), mib(80_000, 128)),
                (mib(20_000, 32), (None, None)),
                ((None, None), (None, None)),
            ]
        );
    }

    #[test]
    fn a_cgroup_is_created_and_removed_with_its_processes() {
        let cgroups = Cgroups::detect().expect("cgroups are mounted");
        let root = format!("minipod-test-{}", std::process::id());
        let pod = cgroups.pod(&root, "pod");
        let limits = Limits { pids_limit: Some(50), memory_limit_bytes: Some(64 << 20), ..Limits::default() };
        pod.create(&limits).expect("create (needs root and a writable /sys/fs/cgroup)");

        let group = pod.child("x.0");
        group.create(&Limits { cpu_shares: Some(2), cpu_weight: Some(1), ..Limits::default() }).expect("create");
        group.create(&Limits::default()).expect("create again");
        let mut child = std::process::Command::new("sleep").arg("1000").spawn().expect("sleep");
        for (_, dir) in &group.dirs {
            if dir.exists() {
                write_value(&dir.join("cgroup.procs"), &child.id().to_string()).expect("join");
            }
        }

        assert!(!pod.is_empty() && group.remove().is_err());
        pod.kill_until_empty().expect("empty");
        child.wait().expect("wait");
        pod.remove_when_empty().expect("remove");
        pod.remove_when_empty().expect("remove what is gone");
        cgroups.pod(&root, "").remove_when_empty().expect("remove root");
        assert!(group.dirs.iter().all(|(_, dir)| !dir.exists()));
    }
}
