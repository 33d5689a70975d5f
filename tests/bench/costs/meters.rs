//! Reads the counters of a running cluster: allocations and system calls of each daemon, and datastore transactions.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Instant;

use minipod_tests::plane::http_get;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::trace::{Counts, Trace};

/// Each write transaction is one entry of the datastore's log, even if its comparison fails.
const TRANSACTIONS_METRIC: &str = "minipod_store_applied_index";
/// The states of proc_pid_stat(5) in which a thread has work: running or waiting for a CPU, waiting for the kernel, and
/// waiting for strace.
const BUSY_STATES: [char; 3] = ['R', 'D', TRACING_STOP];
const TRACING_STOP: char = 't';

/// Writes the script `dir/binary`, which starts that daemon in `minipod-counted` and under strace.
pub fn write_launcher(dir: &Path, binary: &str) -> io::Result<()> {
    let counted = std::env::current_exe()?.with_file_name("minipod-counted");
    if !counted.is_file() {
        return Err(io::Error::other(format!("{} is missing: use `cargo xtask bench costs`", counted.display())));
    }

    // With --daemonize, the daemon keeps the script's PID. strace exits with the last process that it traces.
    let script = format!(
        "#!/bin/sh\n\
         exec strace --daemonize --follow-forks --quiet=attach --output=\"$0.trace\" '{}' {binary} \"$0.sock\" \"$@\"\n",
        counted.display()
    );
    let path = dir.join(binary);
    fs::write(&path, script)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o700))
}

/// Counts the work of a daemon that a script of [`write_launcher`] has started.
pub struct DaemonMeter {
    pid: Pid,
    opened: Instant,
    socket: PathBuf,
    trace_file: File,
    /// The beginning of a line that strace has not finished.
    unread: Vec<u8>,
    trace: Trace,
    totals: Counts,
}

impl DaemonMeter {
    pub fn open(dir: &Path, binary: &str, pid: u32) -> io::Result<DaemonMeter> {
        Ok(DaemonMeter {
            pid: Pid::from_raw(pid.cast_signed()),
            opened: Instant::now(),
            socket: dir.join(format!("{binary}.sock")),
            trace_file: File::open(dir.join(format!("{binary}.trace")))?,
            unread: Vec::new(),
            trace: Trace::new(pid),
            totals: Counts::new(),
        })
    }

    /// The counts since the daemon's start, and a clock with the key `seconds`. The daemon must not be paused.
    pub fn totals(&mut self) -> io::Result<Counts> {
        let mut socket = UnixStream::connect(&self.socket)?;
        for key in ["allocations", "allocated_bytes"] {
            let mut count = [0; 8];
            socket.read_exact(&mut count)?;
            self.totals.insert(key.to_owned(), u64::from_le_bytes(count) as f64);
        }

        self.read_trace()?;
        self.trace.count(&mut self.totals);
        self.totals.insert("seconds".to_owned(), self.opened.elapsed().as_secs_f64());
        Ok(self.totals.clone())
    }

    /// Whether the daemon or one of its descendants has work at this moment.
    pub fn is_busy(&mut self) -> io::Result<bool> {
        self.read_trace()?;
        Ok(self.trace.live_threads().filter_map(state_of).any(|state| BUSY_STATES.contains(&state)))
    }

    /// Begins to pause the daemon.
    pub fn pause(&self) -> nix::Result<()> {
        kill(self.pid, Signal::SIGSTOP)
    }

    pub fn is_paused(&mut self) -> io::Result<bool> {
        self.read_trace()?;
        Ok(self.trace.own_threads().filter_map(state_of).all(|state| state == TRACING_STOP))
    }

    pub fn resume(&self) -> nix::Result<()> {
        kill(self.pid, Signal::SIGCONT)
    }

    fn read_trace(&mut self) -> io::Result<()> {
        self.trace_file.read_to_end(&mut self.unread)?;
        let end = self.unread.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1);
        self.trace.read(&String::from_utf8_lossy(&self.unread[..end]));
        self.unread.drain(..end);
        Ok(())
    }
}

fn state_of(thread: u32) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{thread}/task/{thread}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

/// The number of write transactions since the datastore's start. The request causes work in the API server.
pub fn store_transactions(metrics_address: &str) -> io::Result<f64> {
    let page = http_get(metrics_address, "/metrics")?;
    let count = page.lines().find_map(|line| line.strip_prefix(TRANSACTIONS_METRIC)?.trim().parse().ok());
    count.ok_or_else(|| io::Error::other(format!("the API server has no metric {TRANSACTIONS_METRIC}")))
}
