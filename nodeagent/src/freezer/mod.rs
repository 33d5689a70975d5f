//! Freezes pods with the cgroup freezer: idle pods that are paused until their next request (the `Freeze` sleep mode),
//! and briefly any pod whose volumes must be copied at one point in time. A frozen process notices nothing but the
//! elapsed time.
//!
//! With cgroup v1, a pod normally has no cgroup in the `freezer` hierarchy, because that would slow every start. It
//! gets one while it is frozen.

mod pause;

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use minipod_component_base::lock;
use minipod_fs::{FileError, file_error};
use minipod_podshim::cgroup::{Cgroups, thaw::V1_FREEZER};

pub use self::pause::PauseError;

/// A process stops when it leaves the kernel. One that waits for a dead file server never does.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(5);
/// Bounds the thaw of a pod that forks constantly. Its empty cgroup then remains until the next freeze.
const MAX_MIGRATION_ROUNDS: usize = 100;
/// A probe that finishes soon after a thaw may have failed because of the freeze. That window is as long as the freeze
/// was, up to this limit.
const PROBE_SLACK: Duration = Duration::from_secs(2);

/// Tracks the pods that are frozen, or were a moment ago. Clones share this state.
#[derive(Debug, Clone)]
pub struct Freezer {
    cgroup_root: String,
    /// By the pod's uid.
    pods: Arc<Mutex<HashMap<String, PodFreeze>>>,
    /// The uids of the pods in a time-limited freeze, see `pause.rs`.
    paused: Arc<Mutex<HashSet<String>>>,
}

#[derive(Debug)]
struct PodFreeze {
    /// The number of callers that need the pod frozen.
    holders: usize,
    began: Instant,
    /// Probe results are ignored until this time.
    settled: Instant,
}

impl PodFreeze {
    fn disturbs(&self) -> bool {
        self.holders > 0 || Instant::now() < self.settled
    }
}

/// A guard that keeps pods frozen until it is dropped.
#[derive(Debug)]
pub struct FrozenPods {
    freezer: Freezer,
    hierarchy: Hierarchy,
    uids: Vec<String>,
}

impl Freezer {
    /// `cgroup_root` is the name of the parent cgroup of all pods.
    #[must_use]
    pub fn new(cgroup_root: &str) -> Self {
        Self { cgroup_root: cgroup_root.to_owned(), pods: Arc::default(), paused: Arc::default() }
    }

    /// Thaws the pods that a crashed agent left frozen.
    pub fn thaw_all(&self) {
        let Ok(hierarchy) = Hierarchy::find(&self.cgroup_root) else { return };
        let entries = std::fs::read_dir(&hierarchy.pods).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.path().is_dir()) {
            hierarchy.thaw(&entry.file_name().to_string_lossy());
        }
    }

    /// Freezes pods. Blocks until all their processes have stopped.
    ///
    /// # Errors
    /// When the machine has no freezer, or a process does not stop. All pods then run again.
    pub fn freeze(&self, uids: &[String]) -> Result<FrozenPods, FileError> {
        let hierarchy = Hierarchy::find(&self.cgroup_root)?;
        let mut pods = lock(&self.pods);
        pods.retain(|_, pod| pod.disturbs());
        let begun = Instant::now();
        for uid in uids {
            pods.entry(uid.clone()).or_insert(PodFreeze { holders: 0, began: begun, settled: begun }).holders += 1;
        }

        drop(pods);
        let frozen = FrozenPods { freezer: self.clone(), hierarchy, uids: uids.to_vec() };
        loop {
            for uid in uids {
                frozen.hierarchy.freeze(uid).map_err(file_error("freeze", &frozen.hierarchy.pods.join(uid)))?;
            }
            if frozen.is_intact() {
                return Ok(frozen);
            }
            if begun.elapsed() > FREEZE_TIMEOUT {
                let stuck = io::Error::new(io::ErrorKind::TimedOut, "a process hangs in the kernel");
                return Err(file_error("freeze the pods in", &frozen.hierarchy.pods)(stuck));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Whether a probe of this pod could fail now because of a freeze.
    #[must_use]
    pub fn may_cause_probe_failure(&self, uid: &str) -> bool {
        lock(&self.pods).get(uid).is_some_and(PodFreeze::disturbs)
    }
}

impl FrozenPods {
    /// Whether every process of the pods is frozen. In cgroup v1, one that an exec or a restart has added is not.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.uids.iter().all(|uid| self.hierarchy.is_frozen(uid))
    }
}

impl Drop for FrozenPods {
    fn drop(&mut self) {
        let mut pods = lock(&self.freezer.pods);
        for uid in &self.uids {
            let Some(pod) = pods.get_mut(uid) else { continue };
            pod.holders -= 1;
            pod.settled = Instant::now() + pod.began.elapsed().min(PROBE_SLACK);
            if pod.holders == 0 {
                self.hierarchy.thaw(uid);
            }
        }
    }
}

/// The cgroup hierarchy that provides the freezer.
#[derive(Debug)]
struct Hierarchy {
    cgroups: Cgroups,
    cgroup_root: String,
    /// The mount point.
    top: PathBuf,
    /// The parent of the pods' cgroups.
    pods: PathBuf,
}

impl Hierarchy {
    fn find(cgroup_root: &str) -> Result<Self, FileError> {
        let cgroups = Cgroups::detect()?;
        let top = match &cgroups {
            Cgroups::V2(top) => top.clone(),
            Cgroups::V1(_) => PathBuf::from(V1_FREEZER),
        };
        let members = top.join("cgroup.procs");
        members.metadata().map_err(file_error("find the cgroup controller freezer at", &members))?;
        Ok(Self { cgroups, cgroup_root: cgroup_root.to_owned(), pods: top.join(cgroup_root), top })
    }

    fn processes(&self, uid: &str) -> Vec<u32> {
        self.cgroups.pod(&self.cgroup_root, uid).processes()
    }

    /// Whether cgroup v1 lacks the pids controller, so that each pod has a freezer cgroup for its whole lifetime.
    fn is_permanent(&self) -> bool {
        matches!(&self.cgroups, Cgroups::V1(all) if all.iter().any(|(name, _)| *name == "freezer"))
    }

    /// The pod's processes that are not in its v1 freezer cgroup.
    fn processes_outside_freezer(&self, uid: &str) -> Vec<u32> {
        if self.is_permanent() {
            return Vec::new();
        }
        let members: HashSet<u32> = members(&self.pods.join(uid)).collect();
        self.processes(uid).into_iter().filter(|pid| !members.contains(pid)).collect()
    }

    fn freeze(&self, uid: &str) -> io::Result<()> {
        let dir = self.pods.join(uid);
        if self.processes(uid).is_empty() {
            return Ok(());
        }
        if matches!(self.cgroups, Cgroups::V2(_)) {
            return std::fs::write(dir.join("cgroup.freeze"), "1");
        }

        std::fs::create_dir_all(&dir)?;
        for pid in self.processes_outside_freezer(uid) {
            // An error means that the process has exited.
            let _ = std::fs::write(dir.join("cgroup.procs"), pid.to_string());
        }
        std::fs::write(dir.join("freezer.state"), "FROZEN")
    }

    fn is_frozen(&self, uid: &str) -> bool {
        let has_line = |file: &str, line: &str| {
            std::fs::read_to_string(self.pods.join(uid).join(file)).is_ok_and(|text| text.lines().any(|it| it == line))
        };
        match self.cgroups {
            _ if self.processes(uid).is_empty() => true,
            Cgroups::V2(_) => has_line("cgroup.events", "frozen 1"),
            Cgroups::V1(_) => has_line("freezer.state", "FROZEN") && self.processes_outside_freezer(uid).is_empty(),
        }
    }

    /// Ignores errors: they mean that the pod or the process has exited.
    fn thaw(&self, uid: &str) {
        self.cgroups.thaw_pod(&self.cgroup_root, uid);
        if matches!(self.cgroups, Cgroups::V2(_)) || self.is_permanent() {
            return;
        }

        // Move the processes out only after thawing them, because that takes milliseconds. They may fork in the
        // meantime.
        let dir = self.pods.join(uid);
        for _ in 0..MAX_MIGRATION_ROUNDS {
            let moves = members(&dir).map(|pid| std::fs::write(self.top.join("cgroup.procs"), pid.to_string()));
            if moves.count() == 0 {
                break;
            }
        }

        let _ = std::fs::remove_dir(&dir);
        let _ = std::fs::remove_dir(&self.pods);
    }
}

fn members(cgroup: &Path) -> impl Iterator<Item = u32> + use<> {
    let text = std::fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect::<Vec<_>>().into_iter()
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command, Stdio};

    use minipod_podshim::protocol::Limits;

    use super::*;

    pub const SHORT: Duration = Duration::from_millis(200);
    pub const LONG: Duration = Duration::from_secs(30);

    /// A pod with one process, which appends to a file continuously.
    pub struct WritingPod {
        pub freezer: Freezer,
        pub uids: [String; 1],
        file: tempfile::NamedTempFile,
        writer: Child,
    }

    impl WritingPod {
        pub fn start(test: &str) -> WritingPod {
            let root = format!("minipod-freezer-{test}-{}", std::process::id());
            let container = Cgroups::detect().expect("cgroups").pod(&root, "pod").child("main.0");
            container.create(&Limits::default()).expect("a cgroup (needs root)");
            let file = tempfile::NamedTempFile::new().expect("a file");
            let mut writer = Command::new("sh");
            writer.args(["-c", "while echo; do :; done"]).stdout(file.reopen().expect("opened")).stdin(Stdio::null());

            let writer = writer.spawn().expect("a shell");
            for (_, dir) in container.directories() {
                std::fs::write(dir.join("cgroup.procs"), writer.id().to_string()).expect("joined");
            }
            WritingPod { freezer: Freezer::new(&root), uids: ["pod".to_owned()], file, writer }
        }

        pub fn writes_within(&self, time: Duration) -> bool {
            let size = || self.file.as_file().metadata().expect("a size").len();
            let before = size();
            let begun = Instant::now();
            while size() == before && begun.elapsed() < time {
                std::thread::sleep(Duration::from_millis(5));
            }
            size() != before
        }
    }

    impl Drop for WritingPod {
        fn drop(&mut self) {
            self.freezer.thaw_all();
            self.writer.kill().and_then(|()| self.writer.wait()).expect("ended");
            Cgroups::detect().expect("cgroups").root(&self.freezer.cgroup_root).remove_when_empty().expect("removed");
        }
    }

    #[test]
    fn a_pod_writes_nothing_until_its_last_holder_or_the_next_agent_thaws_it() {
        let pod = WritingPod::start("holders");
        let WritingPod { freezer, uids, .. } = &pod;
        assert!(pod.writes_within(LONG));

        let first = freezer.freeze(uids).expect("frozen");
        let second = freezer.freeze(uids).expect("frozen twice");
        drop(first);
        assert!(!pod.writes_within(SHORT) && second.is_intact() && freezer.may_cause_probe_failure("pod"));

        drop(second);
        assert!(pod.writes_within(LONG));
        std::mem::forget(freezer.freeze(uids).expect("frozen by an agent that dies"));
        assert!(!pod.writes_within(SHORT));

        Freezer::new(&freezer.cgroup_root).thaw_all();
        assert!(pod.writes_within(LONG));
    }
}
