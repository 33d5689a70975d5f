//! Keeps a spare supervisor ready for the next pod. A supervisor (shim) is the process that runs one pod's containers.
//! Launching it accounts for much of a pod's startup time, so the agent starts one in advance.
//!
//! There is at most one spare, and the agent starts a new one only when it is creating nothing else. When many pods
//! start at the same time, one of them gets the spare, and for each of the others the agent starts a new supervisor. A
//! spare exits when the agent closes its socket, so it never outlives the agent.

use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::Path;
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Duration;

use minipod_component_base::lock;
use minipod_podshim::assignment::{self, READY, SPARE};
use minipod_podshim::fd_passing;
use minipod_podshim::program::Program;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, socketpair};
use tokio::sync::Notify;

use crate::net::Netns;

/// The timeout for a new spare to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Length of the longest uid that fits into a spare's command line. The uid occurs twice in the command line: in the
/// path of the pod's directory, and as an argument.
const UID_BYTES: usize = 64;

/// The files that a supervisor gets for its pod.
#[derive(Debug, Clone, Copy)]
pub(super) struct ShimFiles<'a> {
    /// The pod's socket, which is already listening.
    pub listener: BorrowedFd<'a>,
    /// The pod's lock file, which is already locked.
    pub lock: BorrowedFd<'a>,
    /// The file for the supervisor's error messages.
    pub error_log: BorrowedFd<'a>,
}

/// A spare supervisor that is ready.
#[derive(Debug)]
pub(super) struct ReadySpare {
    /// The agent's end of the socket that is the spare's stdin.
    socket: OwnedFd,
    /// The network namespace that is ready for the pod's first sandbox. The sandbox does not use it if the pod uses the
    /// node's network or has its own user namespace.
    pub network: Option<Netns>,
}

/// Holds the spare supervisor, if there is one.
#[derive(Debug, Default)]
pub(super) struct Spare {
    ready: Mutex<Option<ReadySpare>>,
    wanted: Notify,
}

impl Spare {
    /// Waits until a pod has requested the spare since the last call.
    pub async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Makes the spare the supervisor of a pod. `None` if there is no spare, or if it cannot be used.
    pub(super) fn assign(&self, arguments: &[String], files: ShimFiles<'_>) -> Option<ReadySpare> {
        let bytes = assignment::encode(arguments)?;
        self.wanted.notify_one();
        let ready = lock(&self.ready).take()?;
        match fd_passing::send(&ready.socket, &bytes, &[files.listener, files.lock, files.error_log]) {
            Ok(()) => Some(ready),
            Err(errno) => {
                tracing::warn!(%errno, "the spare supervisor has ended");
                None
            }
        }
    }

    /// Starts a spare, unless there is one. `pods` is the directory with the run directories of all pods. An error is
    /// only logged, because pods can start without a spare. If the supervisor cannot be started at all, the pods report
    /// that.
    pub async fn fill(&self, podshim: &Program, pods: &Path) {
        if lock(&self.ready).is_some() {
            return;
        }
        match start(podshim, pods).await {
            Ok(ready) => *lock(&self.ready) = Some(ready),
            Err(error) => tracing::warn!(%error, podshim = %podshim.name().display(), "start a spare supervisor"),
        }
    }
}

/// Starts a spare, and waits until it is ready.
async fn start(podshim: &Program, pods: &Path) -> std::io::Result<ReadySpare> {
    let (agent_end, spare_end) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
    // When the spare is assigned to a pod, it overwrites its own command line with the pod's arguments. An argument of
    // spaces reserves enough bytes for the longest such command line.
    let padding_bytes = pods.as_os_str().len() + 2 * UID_BYTES + 256;
    let child = tokio::process::Command::new(podshim.executable())
        .arg0(podshim.name())
        .arg(SPARE)
        .arg(" ".repeat(padding_bytes))
        .env_clear()
        .stdin(Stdio::from(spare_end))
        .stdout(Stdio::null())
        .stderr(Stdio::inherit())
        .spawn()?;
    let pid = child.id();

    // The runtime reaps the process when it exits. Dropping the handle does not kill it.
    drop(child);
    let wait_task = tokio::task::spawn_blocking(move || {
        let network = wait_until_ready(&agent_end)?.map(Netns::open_socket_ahead);
        Ok::<_, std::io::Error>(ReadySpare { socket: agent_end, network })
    });
    let ready = wait_task.await.map_err(std::io::Error::other)??;
    tracing::debug!(pid, "a spare supervisor waits");
    Ok(ready)
}

fn wait_until_ready(socket: &OwnedFd) -> std::io::Result<Option<Netns>> {
    let timeout = PollTimeout::try_from(READY_TIMEOUT).unwrap_or(PollTimeout::MAX);
    if poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], timeout)? == 0 {
        return Err(std::io::Error::new(std::io::ErrorKind::TimedOut, "it does not say that it waits"));
    }
    let mut byte = [0];
    match fd_passing::receive(socket, &mut byte, MsgFlags::MSG_DONTWAIT)? {
        (1, descriptors) if byte == [READY] => Ok(descriptors.into_iter().next().map(Netns::from)),
        _ => Err(std::io::Error::other("it ended: is it older than this agent?")),
    }
}
