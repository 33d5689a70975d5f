//! Cleans up after a supervisor has died, so that nothing of its pod keeps running.
//!
//! The *supervisor* (also `shim`) is the process that runs the containers of one pod. It keeps a lock file, its state
//! and its events in the pod's run directory, `dir` below. A *run* is one execution of a container.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use minipod_fs::{FileError, file_error};
use nix::fcntl::{Flock, FlockArg};
use prost::Message;

use crate::cgroup::Cgroups;
use crate::process::{boot_id, same_process};
use crate::protocol::{Ended, Event, State, files, take_frame};

/// How long a killed supervisor may take to release its lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// A process, cgroup or file of the pod could not be removed.
#[derive(Debug, thiserror::Error)]
pub enum CleanupError {
    /// An operation on a cgroup or on one of the supervisor's files failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The supervisor was killed but does not exit.
    #[error("the supervisor that holds {} does not end", .0.display())]
    StillThere(PathBuf),
}

/// Checks whether a supervisor is running for this directory.
///
/// # Errors
/// If the lock file cannot be opened or checked.
pub fn liveness(dir: &Path) -> io::Result<SupervisorLiveness> {
    match File::open(dir.join(files::LOCK)) {
        Ok(file) => match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(_) => Ok(SupervisorLiveness::Dead),
            Err((_, nix::errno::Errno::EWOULDBLOCK)) => Ok(SupervisorLiveness::Live),
            Err((_, errno)) => Err(errno.into()),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(SupervisorLiveness::Never),
        Err(error) => Err(error),
    }
}

/// The state of a supervisor, according to its lock file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SupervisorLiveness {
    /// The supervisor is running and holds its lock.
    Live,
    /// The lock file exists but is not locked: the supervisor has died.
    Dead,
    /// There is no lock file: there was no supervisor, or it exited normally.
    Never,
}

/// The last state that the supervisor has saved.
#[must_use]
pub fn saved_state(dir: &Path) -> Option<State> {
    State::decode(std::fs::read(dir.join(files::STATE)).ok()?.as_slice()).ok()
}

/// The saved events that the node agent has not acknowledged. An incomplete last event is skipped: the supervisor died
/// while writing it.
#[must_use]
pub fn saved_events(dir: &Path) -> Vec<Event> {
    let mut bytes = std::fs::read(dir.join(files::EVENTS)).unwrap_or_default();
    let acknowledged = saved_state(dir).map_or(0, |state| state.acknowledged);
    let all = std::iter::from_fn(|| take_frame::<Event>(&mut bytes).ok().flatten());
    all.filter(|event| event.sequence > acknowledged).collect()
}

/// The exits for which the supervisor had not yet emitted an event when it died. It emits that event only after the
/// run's output is in the log.
#[must_use]
pub fn unreported_exits(dir: &Path) -> Vec<Ended> {
    saved_state(dir).into_iter().flat_map(|state| state.runs).filter_map(|run| run.unreported_end).collect()
}

/// Kills all processes of the pod, including a supervisor that hangs. Then removes the pod's cgroups and the
/// supervisor's files in `dir`. Blocks until the processes have exited.
///
/// # Errors
/// If something could not be removed. The call can be repeated.
pub fn clean_up(dir: &Path, cgroup_root: &str, uid: &str) -> Result<(), CleanupError> {
    if let Some(state) = saved_state(dir).filter(|state| state.boot_id == boot_id()) {
        // Kill the supervisor first, so that it starts no more processes. Killing the containers by PID is only a
        // precaution: the code below kills everything in the pod's cgroups.
        let shim = std::iter::once((state.shim_pid, state.shim_start_ticks));
        let pause = std::iter::once((state.pause_pid, state.pause_start_ticks));
        let runs = state.runs.iter().filter(|run| run.ended.is_none());
        let runs = runs.filter_map(|run| Some((run.started.as_ref()?.pid, run.start_ticks)));
        for process in shim.chain(pause).chain(runs).filter_map(|(pid, ticks)| same_process(pid, ticks)) {
            let _ = process.signal(libc::SIGKILL);
        }
    }

    let _lock = lock_after_death(dir)?;
    let pod = Cgroups::detect()?.pod(cgroup_root, uid);
    pod.kill_until_empty()?;
    pod.remove_when_empty()?;
    remove_files(dir)
}

/// Removes the pod's cgroups, if they exist.
///
/// # Errors
/// If the cgroup hierarchies cannot be detected, or a process stays in the cgroups.
pub fn remove_cgroups(cgroup_root: &str, uid: &str) -> Result<(), CleanupError> {
    Ok(Cgroups::detect()?.pod(cgroup_root, uid).remove_when_empty()?)
}

/// Removes the supervisor's files. The lock file is removed last, because it shows that the pod had a supervisor.
///
/// # Errors
/// If a file cannot be removed.
pub fn remove_files(dir: &Path) -> Result<(), CleanupError> {
    for name in [files::SOCKET, files::STATE, files::NEW_STATE, files::EVENTS, files::LOCK] {
        minipod_fs::remove::file(&dir.join(name))?;
    }
    Ok(())
}

fn lock_after_death(dir: &Path) -> Result<Option<Flock<File>>, CleanupError> {
    let path = dir.join(files::LOCK);
    let began = Instant::now();
    loop {
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(file_error("open", &path)(error).into()),
        };
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(Some(lock)),
            Err(_) if began.elapsed() > LOCK_TIMEOUT => return Err(CleanupError::StillThere(path)),
            Err(_) => sleep(Duration::from_millis(2)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{EventKind, Run, put_frame};

    #[test]
    fn a_lock_distinguishes_running_from_dead_supervisors() {
        let dir = tempfile::tempdir().expect("tempdir");
        assert_eq!(liveness(dir.path()).expect("look"), SupervisorLiveness::Never);
        let file = File::create(dir.path().join(files::LOCK)).expect("create");
        assert_eq!(liveness(dir.path()).expect("look"), SupervisorLiveness::Dead);

        let lock = Flock::lock(file, FlockArg::LockExclusiveNonblock).expect("lock");
        assert_eq!(liveness(dir.path()).expect("look"), SupervisorLiveness::Live);
        drop(lock);
        assert_eq!(liveness(dir.path()).expect("look"), SupervisorLiveness::Dead);

        remove_files(dir.path()).expect("remove");
        assert_eq!(liveness(dir.path()).expect("look"), SupervisorLiveness::Never);
    }

    #[test]
    fn saved_events_are_read_except_for_a_torn_tail() {
        let dir = tempfile::tempdir().expect("tempdir");
        assert!(saved_events(dir.path()).is_empty());
        let mut bytes = Vec::new();
        for sequence in 1..=3 {
            let ended = Ended { name: "x".into(), ..Ended::default() };
            put_frame(&Event { sequence, kind: Some(EventKind::Ended(ended)) }, &mut bytes).expect("short");
        }

        std::fs::write(dir.path().join(files::EVENTS), &bytes[..bytes.len() - 1]).expect("write");
        let unreported_end = Ended { name: "y".into(), exit_code: 7, ..Ended::default() };
        let runs = vec![Run::default(), Run { unreported_end: Some(unreported_end.clone()), ..Run::default() }];
        let state = State { acknowledged: 1, runs, ..State::default() };
        std::fs::write(dir.path().join(files::STATE), state.encode_to_vec()).expect("write");
        assert_eq!(saved_events(dir.path()).iter().map(|event| event.sequence).collect::<Vec<_>>(), [2]);
        assert_eq!(unreported_exits(dir.path()), [unreported_end]);
    }
}
