//! Starts a pod's supervisor (shim), the process that runs its containers, in such a way that the agent can always find
//! it: a locked lock file means that the supervisor is alive.
//!
//! The agent itself locks the pod's lock file and binds the pod's socket, and then passes both to the supervisor. A new
//! supervisor gets them as its stdout and stdin. A "spare", which was started in advance, gets them in a message. So
//! the lock is held without a gap until the supervisor dies. The agent can connect at once, and the connection waits in
//! the socket's backlog.
//!
//! If a spare dies before it has read the message, the kernel closes both files. The pod then has no supervisor.

use std::fs::{OpenOptions, TryLockError};
use std::os::fd::{AsFd as _, AsRawFd, OwnedFd};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use minipod_podshim::protocol::files;
use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, Backlog, SockFlag, SockType, UnixAddr, bind, listen, socket};

use super::spare::ShimFiles;
use super::{ShimError, Supervisors};
use crate::manifest::Uid;
use crate::net::Netns;
use crate::paths::path_text;
use minipod_fs::{FileError, file_error};

/// The listen backlog of the supervisor's socket. The agent has one connection, and each exec needs an additional one.
const BACKLOG: i32 = 64;
/// The file with the supervisor's error messages, as plain text.
const ERROR_LOG: &str = "shim.log";
/// How long the agent waits for the error message of a supervisor that has failed. The supervisor closes its socket
/// shortly before it writes the message.
const LAST_ERROR_DELAY: Duration = Duration::from_millis(50);

/// Starts a supervisor, unless one runs. Returns the network namespace that the supervisor has ready, if it was the
/// spare.
pub(super) async fn ensure(supervisors: &Supervisors, uid: &Uid, dir: &Path) -> Result<Option<Netns>, ShimError> {
    let path = dir.join(files::LOCK);
    let open = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let file = open.map_err(file_error("create", &path))?;

    // The lock is released only when the last descriptor of the open file is closed. So the supervisor's copy keeps it
    // after this function has closed `file`.
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(None),
        Err(TryLockError::Error(source)) => return Err(file_error("lock", &path)(source).into()),
    }

    let listener = listen_at(&dir.join(files::SOCKET))?;
    let log = dir.join(ERROR_LOG);
    let error_log = OpenOptions::new().create(true).append(true).open(&log).map_err(file_error("create", &log))?;
    let arguments = arguments_of(supervisors, uid, dir);
    let shim_files = ShimFiles { listener: listener.as_fd(), lock: file.as_fd(), error_log: error_log.as_fd() };
    if let Some(spare) = supervisors.spare.assign(&arguments, shim_files) {
        return Ok(spare.network);
    }

    // Uses only options that posix_spawn supports. With other options, such as another working directory, Rust would
    // fork, and that copies the agent's page tables.
    let child = tokio::process::Command::new(supervisors.podshim.executable())
        .arg0(supervisors.podshim.name())
        .args(arguments)
        .env_clear()
        .stdin(Stdio::from(listener))
        .stdout(Stdio::from(file))
        .stderr(Stdio::from(error_log))
        .spawn();

    // The runtime reaps the process when it exits. Dropping the handle does not kill it.
    child.map_err(file_error("start", supervisors.podshim.name()))?;
    Ok(None)
}

/// All error messages of the pod's supervisors.
pub(super) fn error_log(dir: &Path) -> String {
    let bytes = std::fs::read(dir.join(ERROR_LOG)).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The reason why a new supervisor has exited: the last line of the error log, or `error` if the supervisor wrote
/// nothing. The log before `log_offset` is from earlier supervisors.
pub(super) async fn exit_reason(dir: &Path, log_offset: usize, error: ShimError) -> ShimError {
    if !matches!(error, ShimError::Gone(_)) {
        return error;
    }
    tokio::time::sleep(LAST_ERROR_DELAY).await;
    let all = error_log(dir);
    let last_line = all.get(log_offset..).and_then(|new| new.lines().next_back());
    last_line.map_or(error, |why| ShimError::Gone(why.to_owned()))
}

/// A supervisor's command line.
fn arguments_of(supervisors: &Supervisors, uid: &Uid, dir: &Path) -> Vec<String> {
    let pairs = [
        ("--dir", path_text(dir)),
        ("--uid", uid.0.clone()),
        ("--cgroup-root", supervisors.cgroup_root.clone()),
        ("--pause", path_text(&supervisors.pause)),
    ];
    pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect()
}

fn listen_at(path: &Path) -> Result<OwnedFd, FileError> {
    minipod_fs::remove::file(path)?;
    let bind_and_listen = || {
        let fd = socket(AddressFamily::Unix, SockType::Stream, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)?;
        bind(fd.as_raw_fd(), &UnixAddr::new(path)?)?;
        listen(&fd, Backlog::new(BACKLOG)?)?;
        Ok(fd)
    };
    bind_and_listen().map_err(|errno: Errno| file_error("listen at", path)(errno.into()))
}

#[cfg(test)]
mod tests {
    use minipod_podshim::program::Program;

    use super::*;
    use crate::pod::shim::Shim;

    #[tokio::test]
    async fn a_supervisor_that_cannot_start_reports_the_cause() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join(ERROR_LOG), "that of one before\n").expect("write");
        // A shell does not know these options. It writes an error message and exits.
        let supervisors = Supervisors::new(Program::plain("/bin/sh".into()), "/bin/pause".into(), "minipod".to_owned());
        let spawned = Shim::spawn(&supervisors, &Uid("u".to_owned()), dir.path()).await;
        let error = spawned.expect_err("it has ended").to_string();
        assert!(error.starts_with("the pod's supervisor is gone: ") && error.contains("option"), "{error}");
    }
}
