//! Starts and replaces *node daemons*: processes that run the agent's binary but outlive the agent, such as the DNS
//! server and the gateway (ingress proxy).
//!
//! A daemon holds a lock on a file for as long as it runs. The file contains its pid, the inode number and modification
//! time of its binary, and a description of its settings. The daemon exits when this file disappears.
//!
//! A daemon is replaced without downtime. The new process starts with a temporary lock file, and duplicates the sockets
//! of the old one. Once it is ready, the agent renames the temporary file over the lock file, which makes the old
//! process exit.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use minipod_component_base::process_activity::{ProcessActivity, RunState};
use minipod_podshim::process::Pidfd;
use minipod_proto::v1::DaemonFailure;
use minipod_proto::v1::daemon_failure::{Daemon, Reason};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};

/// The line that a daemon prints once it is listening.
const READY: &str = "ready";
/// The path of the agent's running binary. It works even if an upgrade has replaced the file.
const OWN_BINARY: &str = "/proc/self/exe";
/// How long a daemon may take to start. It only protects against a hang.
const START_TIMEOUT_MS: u16 = 60_000;
/// How long a replaced daemon may take to exit, in addition to its drain time.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of an error in the node's status.
const MAX_ERROR_CHARS: usize = 200;

/// The agent's handle to a node daemon.
#[derive(Debug)]
pub(super) struct NodeDaemon {
    lock: PathBuf,
    /// The child processes that this agent has started and not yet reaped.
    children: Vec<Child>,
    /// The replaced processes, and when each must have exited. One that hangs would keep its ports for ever.
    replaced: Vec<(DaemonProcess, Instant)>,
    drain_time: Duration,
}

/// The process of a node daemon. Signals reach only this process, even if its pid is reused.
#[derive(Debug)]
pub(super) struct DaemonProcess {
    pub pid: u32,
    pidfd: Pidfd,
}

impl DaemonProcess {
    /// The process that a lock file names, if it has that file as its standard input, as each daemon does.
    pub fn find(lock: &Path) -> Option<Self> {
        let pid = last_holder(lock)?.pid;
        // The pidfd comes first: if the check then succeeds, it refers to the right process or to none.
        let pidfd = Pidfd::open(pid).ok()?;
        let input = fs::metadata(format!("/proc/{pid}/fd/0")).ok()?;
        let file = fs::metadata(lock).ok()?;
        (input.dev() == file.dev() && input.ino() == file.ino()).then_some(Self { pid, pidfd })
    }

    pub fn kill(&self) {
        // An error means that the process has already exited.
        let _ = self.pidfd.signal(libc::SIGKILL);
    }
}

/// A running node daemon.
pub(super) struct RunningDaemon {
    pub pid: u32,
    /// The inode number and the modification time of its binary.
    program: String,
    pub settings: String,
}

impl NodeDaemon {
    pub fn new(lock: PathBuf) -> Self {
        Self { lock, children: Vec::new(), replaced: Vec::new(), drain_time: Duration::ZERO }
    }

    /// Lets a replaced process keep serving its open connections for this long.
    pub fn with_drain_time(self, drain_time: Duration) -> Self {
        Self { drain_time, ..self }
    }

    /// The command that runs the agent's binary with this first argument.
    pub fn command(flag: &str) -> Command {
        let mut command = Command::new(OWN_BINARY);
        command.arg0("minipod-nodeagent").arg(flag).env_clear().process_group(0);
        command
    }

    /// Whether the daemon is running with the agent's binary and these settings.
    pub fn runs_with(&mut self, settings: &str) -> io::Result<bool> {
        for (overdue, _) in self.replaced.extract_if(.., |(_, deadline)| *deadline <= Instant::now()) {
            overdue.kill();
        }
        self.collect_exit_codes();

        let program = own_binary_id()?;
        Ok(running(&self.lock).is_some_and(|it| it.program == program && it.settings == settings))
    }

    pub fn collect_exit_codes(&mut self) {
        self.children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
    }

    /// Starts the daemon and waits until it is ready. On failure, the previous process keeps running.
    pub fn start(&mut self, mut command: Command, settings: &str) -> io::Result<()> {
        let temp_path = temp_lock_path(&self.lock);
        // A process holds the temporary lock file only if an agent was killed before renaming it.
        let held = kill_holder(&temp_path)?;
        let mut child = command.stdin(held).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let pid = child.id();
        let output = child.stdout.take();
        self.children.push(child);
        fs::write(&temp_path, format!("{pid} {} {settings}", own_binary_id()?))?;

        let mut line = String::new();
        if let Some(output) = output {
            wait_for_output(&output)?;
            BufReader::new(output).read_line(&mut line)?;
        }
        if line.trim() != READY {
            return Err(io::Error::other(format!("it has ended: {}", line.trim())));
        }

        let former = DaemonProcess::find(&self.lock);
        fs::rename(temp_path, &self.lock)?;
        if let Some(former) = former {
            if ProcessActivity::of(former.pid).is_some_and(|activity| activity.state == RunState::Stopped) {
                former.kill();
            } else {
                self.replaced.push((former, Instant::now() + self.drain_time + EXIT_TIMEOUT));
            }
        }
        Ok(())
    }
}

/// After a timeout, the next start kills the process.
fn wait_for_output(output: &ChildStdout) -> io::Result<()> {
    loop {
        match poll(&mut [PollFd::new(output.as_fd(), PollFlags::POLLIN)], START_TIMEOUT_MS) {
            Ok(0) => return Err(io::Error::new(io::ErrorKind::TimedOut, "it did not become ready in time")),
            Ok(_) => return Ok(()),
            Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// An entry for the node's warnings, still without its start time.
pub(super) fn failure(daemon: Daemon, reason: Reason) -> DaemonFailure {
    DaemonFailure { daemon: daemon.into(), reason: reason.into(), ..DaemonFailure::default() }
}

/// A [`failure`] for a daemon that cannot be started.
pub(super) fn start_failure(daemon: Daemon, error: &str) -> DaemonFailure {
    DaemonFailure { error: error.chars().take(MAX_ERROR_CHARS).collect(), ..failure(daemon, Reason::StartFailed) }
}

fn own_binary_id() -> io::Result<String> {
    fs::metadata(OWN_BINARY).map(|program| format!("{} {}", program.ino(), program.mtime()))
}

fn temp_lock_path(lock: &Path) -> PathBuf {
    lock.with_extension("draft")
}

/// The daemon that holds a lock file.
pub(super) fn running(lock: &Path) -> Option<RunningDaemon> {
    File::open(lock).ok()?.try_lock().err()?;
    last_holder(lock)
}

/// The daemon that holds a lock file, or held it until it exited.
pub(super) fn last_holder(lock: &Path) -> Option<RunningDaemon> {
    let text = fs::read_to_string(lock).ok()?;
    let [pid, inode, time, settings] = text.splitn(4, ' ').collect::<Vec<_>>()[..] else { return None };
    Some(RunningDaemon { pid: pid.parse().ok()?, program: format!("{inode} {time}"), settings: settings.to_owned() })
}

/// Kills a daemon if it is running, along with any process that was about to replace it.
///
/// # Errors
/// When a lock file cannot be opened, or stays locked.
pub fn stop(lock: &Path) -> io::Result<()> {
    let temp_path = temp_lock_path(lock);
    if temp_path.exists() {
        kill_holder(&temp_path)?;
        fs::remove_file(temp_path)?;
    }
    if lock.exists() {
        kill_holder(lock)?;
    }
    Ok(())
}

/// Kills the daemon that holds a lock file. Returns the file, which the caller then holds locked. It is open only for
/// reading, so that an unprivileged daemon cannot write another process id into it.
fn kill_holder(lock: &Path) -> io::Result<File> {
    if let Some(holder) = running(lock) {
        // An error means that the process has already exited.
        let _ = Pidfd::open(holder.pid).and_then(|process| process.signal(libc::SIGKILL));
    }

    OpenOptions::new().create(true).truncate(false).write(true).open(lock)?;
    let file = File::open(lock)?;
    for _ in 0..500 {
        if file.try_lock().is_ok() {
            return Ok(file);
        }
        std::thread::sleep(Duration::from_millis(10));
    }

    // A daemon whose process id is not known exits by itself when its lock file is deleted.
    fs::remove_file(lock)?;
    Err(io::Error::other("the former process does not end"))
}

/// Gets the sockets for a new daemon: with `copy` from the previous process's file descriptors, or else with `bind`.
pub(super) fn take_sockets<T>(
    lock: &Path,
    copy: impl FnOnce(&mut dyn Iterator<Item = OwnedFd>) -> Option<T>,
    bind: impl Fn() -> io::Result<T>,
) -> io::Result<T> {
    let Some(former) = running(lock) else { return bind() };
    if let Some(sockets) = files_of(former.pid).and_then(|mut files| copy(&mut files)) {
        return Ok(sockets);
    }

    // The previous process listens on a different address, or the machine forbids the copy (Yama's ptrace_scope 3).
    if let Ok(sockets) = bind() {
        return Ok(sockets);
    }

    kill_holder(lock)?;
    // The kernel may close the sockets of an exiting process after its lock file.
    for _ in 0..100 {
        if let Ok(sockets) = bind() {
            return Ok(sockets);
        }
        std::thread::sleep(Duration::from_millis(10));
    }

    bind()
}

/// Duplicates the file descriptors of a process (pidfd_getfd(2)). The process need not cooperate.
pub(super) fn files_of(pid: u32) -> Option<impl Iterator<Item = OwnedFd>> {
    let process = Pidfd::open(pid).ok()?;
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_string_lossy().parse().ok());
    Some(numbers.filter_map(move |number| pidfd_getfd(&process, number, PidfdGetfdFlags::empty()).ok()))
}

/// Reports to the agent that this daemon is ready, or why it is exiting.
pub(super) fn announce(problem: Option<&str>) {
    // Ignore an error: the agent, which reads this line, may have exited meanwhile.
    let _ = writeln!(io::stdout(), "{}", problem.unwrap_or(READY));
}

/// A future that completes when this daemon's lock file is deleted or replaced. Call it before [`announce`].
pub(super) fn until_replaced(lock: &Path) -> impl Future<Output = ()> + use<> {
    let (lock, temp_path) = (lock.to_owned(), temp_lock_path(lock));
    let inode = |file: &Path| fs::metadata(file).ok().map(|file| file.ino());
    let own = inode(&temp_path);
    async move {
        // In this order, a rename between the two checks does no harm.
        while own.is_some() && (inode(&temp_path) == own || inode(&lock) == own) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}
