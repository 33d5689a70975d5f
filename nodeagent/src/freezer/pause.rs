//! Freezes pods for a limited time, whatever happens to the agent. During such a *pause*, a separate watchdog process
//! thaws the pods if the agent dies or the time limit expires. The pod supervisor (shim) cannot do that, because it may
//! be from an earlier release. systemd leaves the watchdog running, as it does the supervisors.

use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use minipod_component_base::lock;
use minipod_fs::FileError;
use minipod_podshim::cgroup::Cgroups;

use super::{Freezer, Hierarchy};

const SHELL: &str = "/bin/sh";
/// The arguments are the timeout in seconds, the value that thaws a cgroup, and the files to write it to. A line of
/// input dismisses the watchdog, and only then is its exit code 0. A shell starts faster than the agent binary, and
/// needs less memory.
const WATCHDOG_SCRIPT: &str = r#"trap '' HUP INT TERM
timeout -s KILL "$1" /bin/sh -c 'read -r line' && exit 0
word=$2
shift 2
for file; do echo "$word" > "$file"; done
exit 1"#;
/// How often to check whether another caller's pause has finished.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why the pods did not stay frozen for the whole operation.
#[derive(Debug, thiserror::Error)]
pub enum PauseError {
    /// The operation exceeded the time limit.
    #[error("the time for which the pods may be frozen is over")]
    Exceeded,
    /// A process has started, or something has thawed the pods.
    #[error("a process has run while the PVCs' pods were frozen")]
    Broken,
    /// Another pause did not finish within the time limit.
    #[error("the PVCs' pods are frozen for another backup or standby copy")]
    Busy,
    /// The watchdog or its thread cannot start.
    #[error("start the guard of a freeze")]
    Watchdog(#[from] io::Error),
    /// The pods cannot be frozen.
    #[error(transparent)]
    Freeze(#[from] FileError),
}

/// An exclusive lock for pausing some pods. If a pod were paused twice, one watchdog could thaw it without the other
/// noticing.
struct PauseLock<'a> {
    freezer: &'a Freezer,
    uids: &'a [String],
}

impl Drop for PauseLock<'_> {
    fn drop(&mut self) {
        lock(&self.freezer.paused).retain(|uid| !self.uids.contains(uid));
    }
}

impl Freezer {
    /// Runs `work` while pods are frozen. They are thawed after `limit`, rounded up to seconds, even if `work` hangs.
    /// `work` is passed that deadline.
    ///
    /// # Errors
    /// When a process of the pods may have run during the work.
    pub fn pause<T>(&self, uids: &[String], limit: Duration, work: impl FnOnce(Instant) -> T) -> Result<T, PauseError> {
        let hierarchy = Hierarchy::find(&self.cgroup_root)?;
        let guard = self.lock_pods(uids, limit)?;
        let deadline = Instant::now() + limit;
        let (mut watchdog, mut dismissal) = start_watchdog(SHELL, &hierarchy, uids, limit)?;
        let frozen = Mutex::new(Some(self.freeze(uids).inspect_err(|_| {
            let _ = dismissal.write_all(b"\n");
            watchdog.wait();
        })?));
        let take_frozen = || lock(&frozen).take();
        std::thread::scope(|scope| {
            let waiter = std::thread::Builder::new().name("pause".to_owned()).spawn_scoped(scope, || {
                let is_dismissed = watchdog.wait();
                if !is_dismissed {
                    drop(take_frozen());
                    self.refreeze_sleeping_pods(&hierarchy, uids);
                }
                drop(guard);
                is_dismissed
            })?;

            let result = work(deadline);
            // The pods thaw here. The watchdog must keep running until then.
            let is_intact = take_frozen().is_some_and(|frozen| frozen.is_intact());
            let _ = dismissal.write_all(b"\n");
            match waiter.join() {
                Ok(true) if is_intact => Ok(result),
                _ if Instant::now() >= deadline => Err(PauseError::Exceeded),
                _ => Err(PauseError::Broken),
            }
        })
    }

    fn lock_pods<'a>(&'a self, uids: &'a [String], wait_timeout: Duration) -> Result<PauseLock<'a>, PauseError> {
        let begun = Instant::now();
        loop {
            let mut paused = lock(&self.paused);
            if !uids.iter().any(|uid| paused.contains(uid)) {
                paused.extend(uids.iter().cloned());
                return Ok(PauseLock { freezer: self, uids });
            }

            drop(paused);
            if begun.elapsed() > wait_timeout {
                return Err(PauseError::Busy);
            }
            std::thread::sleep(LOCK_POLL_INTERVAL);
        }
    }

    /// The watchdog also thaws pods that were frozen because they are idle.
    fn refreeze_sleeping_pods(&self, hierarchy: &Hierarchy, uids: &[String]) {
        let pods = lock(&self.pods);
        for uid in uids.iter().filter(|uid| pods.get(*uid).is_some_and(|pod| pod.holders > 0)) {
            // An error means that the pod has terminated.
            let _ = hierarchy.freeze(uid);
        }
    }
}

enum Watchdog {
    Process(Child),
    /// An agent in a container may have no shell. It then enforces the time limit itself, as long as it runs.
    Timer(UnixStream),
}

impl Watchdog {
    /// Returns whether the watchdog was dismissed in time.
    fn wait(&mut self) -> bool {
        match self {
            Watchdog::Process(child) => child.wait().is_ok_and(|status| status.success()),
            Watchdog::Timer(input) => input.read_exact(&mut [0]).is_ok(),
        }
    }
}

/// Returns the watchdog, and the stream used to dismiss it.
fn start_watchdog(
    shell: &str,
    hierarchy: &Hierarchy,
    uids: &[String],
    limit: Duration,
) -> io::Result<(Watchdog, UnixStream)> {
    let (file, word) = match hierarchy.cgroups {
        Cgroups::V1(_) => ("freezer.state", "THAWED"),
        Cgroups::V2(_) => ("cgroup.freeze", "0"),
    };

    // For timeout(1), 0 means no limit.
    let seconds = limit.as_millis().div_ceil(1_000).max(1) as u64;
    let (dismissal, input) = UnixStream::pair()?;
    let mut watchdog = Command::new(shell);
    watchdog.args(["-c", WATCHDOG_SCRIPT, "freeze-guard", &seconds.to_string(), word]);
    watchdog.args(uids.iter().map(|uid| hierarchy.pods.join(uid).join(file)));

    // Ctrl-Z stops the agent's whole process group.
    watchdog.process_group(0).stdin(OwnedFd::from(input.try_clone()?)).stdout(Stdio::null()).stderr(Stdio::null());
    match watchdog.spawn() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            input.set_read_timeout(Some(Duration::from_secs(seconds)))?;
            Ok((Watchdog::Timer(input), dismissal))
        }
        spawned => Ok((Watchdog::Process(spawned?), dismissal)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::freezer::tests::{LONG, SHORT, WritingPod};

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn a_watchdog_thaws_the_pod_of_a_dead_or_stopped_agent() {
        let pod = WritingPod::start("guard");
        for is_dead in [true, false] {
            let frozen = pod.freezer.freeze(&pod.uids).expect("frozen");
            let limit = if is_dead { HOUR } else { Duration::ZERO };
            let (mut watchdog, dismissal) =
                start_watchdog(SHELL, &frozen.hierarchy, &pod.uids, limit).expect("a guard");
            let _pipe = (!is_dead).then_some(dismissal);
            assert!(pod.writes_within(LONG) && !watchdog.wait());
        }
    }

    #[test]
    fn a_node_without_a_shell_still_has_the_time_limit() {
        let pod = WritingPod::start("no-shell");
        let hierarchy = Hierarchy::find(&pod.freezer.cgroup_root).expect("cgroups");
        for line in ["\n", ""] {
            let (mut watchdog, mut dismissal) =
                start_watchdog("/no/shell", &hierarchy, &pod.uids, SHORT).expect("a guard");
            dismissal.write_all(line.as_bytes()).expect("written");
            assert_eq!(watchdog.wait(), !line.is_empty());
        }
    }

    #[test]
    fn a_freeze_times_out_and_fails_if_its_operation_hangs() {
        let pod = WritingPod::start("pause");
        let WritingPod { freezer, uids, .. } = &pod;
        let both = freezer.pause(uids, HOUR, |_| (freezer.pause(uids, SHORT, drop), pod.writes_within(SHORT)));
        assert!(matches!(both, Ok((Err(PauseError::Busy), false))), "{both:?}");

        let mut later_freeze = None;
        let hung = freezer.pause(uids, SHORT, |_| {
            assert!(pod.writes_within(LONG));
            freezer.pause(uids, HOUR, drop).expect("the hanging work blocks no other");
            later_freeze = Some(freezer.freeze(uids).expect("the pod falls asleep"));
        });
        assert!(matches!(hung, Err(PauseError::Exceeded)), "{hung:?}");

        let hung = freezer.pause(uids, SHORT, |_| drop(freezer.lock_pods(uids, HOUR)));
        assert!(matches!(hung, Err(PauseError::Exceeded)), "{hung:?}");
        assert!((0..100).any(|_| !pod.writes_within(SHORT) && later_freeze.iter().all(|sleep| sleep.is_intact())));
        drop(later_freeze);
        assert!(pod.writes_within(LONG));
    }
}
