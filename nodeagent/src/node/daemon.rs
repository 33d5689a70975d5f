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
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use minipod_podshim::process::Pidfd;
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};

/// The line that a daemon prints once it is listening.
const READY: &str = "ready";
/// The path of the agent's running binary. It works even if an upgrade has replaced the file.
const OWN_BINARY: &str = "/proc/self/exe";

/// The agent's handle to a node daemon.
#[derive(Debug)]
pub(super) struct NodeDaemon {
    lock: PathBuf,
    /// The child processes that this agent has started and not yet reaped.
    children: Vec<Child>,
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
        Self { lock, children: Vec::new() }
    }

    /// The command that runs the agent's binary with this first argument.
    pub fn command(flag: &str) -> Command {
        let mut command = Command::new(OWN_BINARY);
        command.arg0("minipod-nodeagent").arg(flag).env_clear().process_group(0);
        command
    }

    /// Whether the daemon is running with the agent's binary and these settings.
    pub fn runs_with(&mut self, settings: &str) -> io::Result<bool> {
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
            BufReader::new(output).read_line(&mut line)?;
        }
        if line.trim() != READY {
            return Err(io::Error::other(format!("it has ended: {}", line.trim())));
        }

        fs::rename(temp_path, &self.lock)
    }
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

/// Duplicates the file descriptors of a process (pidfd_getfd(2)). The process need not cooperate, so this also works
/// for the DNS server of version 0.1.1.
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
