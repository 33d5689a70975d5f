//! Starts a local cluster's daemons, each with its own log, and finds their processes again. Also finds and runs
//! external commands, and finds free ports. A process is identified by its PID and start time together, because the
//! kernel reuses PIDs.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::error::LocalError;

/// How many lines from the end of a daemon's log an error shows.
const TAIL_LINES: usize = 15;

/// The command and environment of a daemon.
#[derive(Debug, Clone)]
pub struct DaemonCommand {
    /// The executable file.
    pub program: PathBuf,
    /// The arguments, each flag in the form `--NAME=VALUE`.
    pub arguments: Vec<String>,
    /// Environment variables that the daemon gets in addition to those of this process.
    pub environment: Vec<(String, String)>,
    /// Environment variables of this process that the daemon does not inherit.
    pub(super) hidden_variables: &'static [&'static str],
    /// The daemon's group id, if it is not that of this process.
    pub(super) group: Option<u32>,
    pub(super) netns: Option<PathBuf>,
    pub(super) log: PathBuf,
}

impl DaemonCommand {
    /// Sets the flag `--name` to `value`, and replaces any previous value. `None` removes the flag.
    pub fn set_flag(&mut self, name: &str, value: Option<&str>) {
        let prefix = format!("--{name}=");
        self.arguments.retain(|argument| !argument.starts_with(&prefix));
        self.arguments.extend(value.map(|value| format!("{prefix}{value}")));
    }

    /// Starts the daemon, in its network namespace if it has one. The daemon gets its own process group, so that Ctrl-C
    /// on the terminal does not reach the daemon: minictl stops the daemons in the right order.
    pub(super) fn start(&self) -> Result<Daemon, LocalError> {
        let output =
            File::options().create(true).append(true).open(&self.log).map_err(LocalError::file("open", &self.log))?;
        let errors = output.try_clone().map_err(LocalError::file("open", &self.log))?;
        let mut command = match &self.netns {
            // nsenter changes only the network namespace. Mounts and cgroups stay those of this machine.
            Some(netns) => {
                let nsenter = find("nsenter").ok_or(LocalError::NotInstalled("nsenter", "util-linux"))?;
                let mut command = Command::new(nsenter);
                command.arg(format!("--net={}", netns.display())).arg("--").arg(&self.program);
                command
            }
            None => Command::new(&self.program),
        };
        if let Some(group) = self.group {
            command.gid(group);
        }
        for name in self.hidden_variables {
            command.env_remove(name);
        }

        command.args(&self.arguments).envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(output).stderr(errors).process_group(0);

        let child = command.spawn().map_err(LocalError::file("start", &self.program))?;
        let start_ticks = start_ticks(child.id()).unwrap_or(0);
        Ok(Daemon { child, start_ticks, launch: self.clone() })
    }
}

/// A daemon that this process has started.
#[derive(Debug)]
pub struct Daemon {
    child: Child,
    start_ticks: u64,
    launch: DaemonCommand,
}

impl Daemon {
    /// The command of the daemon. Changes take effect when the daemon is restarted.
    pub fn launch(&mut self) -> &mut DaemonCommand {
        &mut self.launch
    }

    /// The daemon's PID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Clock ticks from boot to the daemon's start (proc(5), field 22 of stat).
    #[must_use]
    pub fn start_ticks(&self) -> u64 {
        self.start_ticks
    }

    /// The file with the daemon's output.
    #[must_use]
    pub fn log(&self) -> &Path {
        &self.launch.log
    }

    /// Whether this is etcd, which the other daemons need until they exit.
    pub(super) fn is_store(&self) -> bool {
        self.launch.program.file_name().is_some_and(|name| name == "etcd")
    }

    /// The exit status, if the daemon has exited.
    pub fn ended(&mut self) -> Option<String> {
        self.child.try_wait().ok().flatten().map(|status| status.to_string())
    }

    /// The last lines of the log.
    #[must_use]
    pub fn tail(&self) -> String {
        let text = fs::read(self.log()).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    /// Sends SIGTERM.
    pub fn terminate(&mut self) {
        // Until the daemon's exit status is collected, no other process can get this PID. So the signal cannot hit the
        // wrong process.
        if self.ended().is_none() {
            signal(self.pid(), Signal::TERM);
        }
    }

    /// Sends SIGKILL and waits for the daemon to exit.
    pub fn kill(&mut self) {
        // An error means that the daemon has exited already.
        let _ = self.child.kill();
        self.reap();
    }

    /// Stops the daemon with SIGSTOP, or continues it with SIGCONT.
    pub fn pause(&mut self, paused: bool) {
        if self.ended().is_none() {
            signal(self.pid(), if paused { Signal::STOP } else { Signal::CONT });
        }
    }

    /// Waits for the daemon to exit.
    pub(super) fn reap(&mut self) {
        let _ = self.child.wait();
    }
}

/// Sends a signal to a process.
pub(super) fn signal(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        // An error means that the process is gone.
        let _ = kill_process(pid, signal);
    }
}

/// Finds the executable for the daemon `name` in `dir`. Returns its path, and the arguments that must come before the
/// daemon's flags. If `dir` has no file or symbolic link called `name`, the executable is the multi-call binary
/// `minipod`, with `name` as its first argument.
pub(crate) fn find_daemon(dir: &Path, name: &str) -> Result<(PathBuf, Vec<String>), LocalError> {
    let own = dir.join(name);
    let shared = dir.join("minipod");
    match (own.is_file(), shared.is_file()) {
        (true, _) => Ok((own, Vec::new())),
        (false, true) => Ok((shared, vec![name.to_owned()])),
        (false, false) => Err(LocalError::MissingBinary(own)),
    }
}

/// Clock ticks from boot to the start of a process (proc(5), field 22 of stat). `None` if the process is gone or a
/// zombie.
pub(crate) fn start_ticks(pid: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<&str> = stat.get(stat.rfind(')')? + 1..)?.split_whitespace().collect();
    if *fields.first()? == "Z" {
        return None;
    }
    fields.get(19)?.parse().ok()
}

/// All PIDs with their command lines. Spaces separate the arguments. Processes in other PID namespaces (containers) are
/// left out, because a cluster in a container uses the same paths as a cluster on this machine.
pub(super) fn all() -> Vec<(u32, String)> {
    let own_namespace = fs::read_link("/proc/self/ns/pid").ok();
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let process = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let is_here = fs::read_link(entry.path().join("ns/pid")).ok() == own_namespace;
        let arguments = fs::read(entry.path().join("cmdline")).ok().filter(|_| is_here)?;
        Some((pid, String::from_utf8_lossy(&arguments).replace('\0', " ")))
    };
    entries.filter_map(process).collect()
}

/// A currently free TCP port on 127.0.0.1.
pub(super) fn free_port() -> Result<u16, LocalError> {
    super::port::reserve().map_err(LocalError::file("find a free port on", "127.0.0.1"))
}

/// Runs a command to completion. An error refers to it as `shown`, and includes its standard error.
pub(crate) fn run(command: &mut Command, shown: &str) -> Result<(), LocalError> {
    let failed = |message: String| LocalError::Command { command: shown.to_owned(), message };
    let output = command.stdin(Stdio::null()).output().map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

/// Locates a binary. Also searches the usual directories that PATH may lack, such as /usr/sbin.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var("PATH").unwrap_or_default();
    let dirs = path.split(':').chain(["/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/bin", "/bin"]);
    dirs.map(|dir| Path::new(dir).join(program)).find(|file| file.is_file())
}
