//! Starts `wireguard-go`, and reads and configures its device over the UAPI socket
//! (<https://www.wireguard.com/xplatform/>).
//!
//! The process daemonizes, so it outlives the node agent and is not its child. It exits when its link or its socket is
//! deleted, and its link disappears when it exits.

use std::fmt::Write as _;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use minipod_component_base::process_activity::{ProcessActivity, RunState};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::link::NAME_PREFIX;
use super::uapi_answer::{UapiPeer, UapiResponse, parse_response};
use super::{NodeKey, PeerState, PeerUpdate, PublicKey};
use crate::Cidr;
use crate::programs::find_program;

pub(super) const PROGRAM: &str = "wireguard-go";
/// `wireguard-go` has no option to change this directory.
pub(super) const SOCKET_DIR: &str = "/var/run/wireguard";
/// The timeout for `wireguard-go`. It only protects against a hang.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A process counts as hung if an empty request or its exit takes longer than this.
const HANG_TIMEOUT: Duration = Duration::from_secs(4);
/// The additional time for a process that may only be waiting for a CPU or a disk.
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the process in this thread's namespace, and waits until it responds.
pub(super) fn start(name: &str) -> io::Result<()> {
    let Some(program) = find_program(PROGRAM) else {
        let message = "the kernel lacks the module wireguard: install it, or reboot if the kernel was upgraded, or \
                    install the package wireguard-go";
        return Err(io::Error::new(io::ErrorKind::Unsupported, message));
    };

    let control = UserspaceControl::of(name);
    // If the link was just deleted, its exiting process would remove the new socket.
    control.wait_for_exit();
    let mut command = Command::new(&program);
    command.arg(name).current_dir("/").process_group(0);

    // With one of these environment variables, the daemon would keep the pipes of `output` open.
    command.env_remove("LOG_LEVEL").env_remove("WG_PROCESS_FOREGROUND");
    let failed = |error: io::Error| io::Error::new(error.kind(), format!("start {program}: {error}"));
    let output = command.output().map_err(failed)?;
    if !output.status.success() {
        // The process logs to its standard output. Its standard error has only a banner.
        let log = String::from_utf8_lossy(&output.stdout);
        let reason = log.lines().last().map_or_else(|| output.status.to_string(), str::to_owned);
        return Err(failed(io::Error::other(reason)));
    }

    control.get().map(drop).map_err(failed)
}

/// The processes for the device with this name in this thread's namespace. The socket's credentials cannot identify
/// them, because they refer to the daemon's parent.
pub(super) fn processes_of(name: &str) -> Vec<Pid> {
    let Ok(netns) = fs::read_link("/proc/thread-self/ns/net") else { return Vec::new() };
    let arguments = format!("/{PROGRAM}\0{name}\0");
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    all.filter(|entry| fs::read_to_string(entry.path().join("cmdline")).is_ok_and(|line| line.ends_with(&arguments)))
        .filter(|entry| fs::read_link(entry.path().join("ns/net")).is_ok_and(|theirs| theirs == netns))
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok().map(Pid::from_raw))
        .collect()
}

/// Removes the sockets that killed processes have left. Their links are gone, so their names are unknown.
pub(super) fn remove_stale_sockets() {
    for entry in fs::read_dir(SOCKET_DIR).into_iter().flatten().flatten() {
        let socket = entry.path();
        let is_ours = entry.file_name().to_string_lossy().starts_with(NAME_PREFIX);
        if is_ours && nobody_listens(&socket) && is_old(&socket) {
            // A leftover socket does no harm: the process replaces it.
            let _ = fs::remove_file(socket);
        }
    }
}

/// A recently created socket may belong to a process that is starting in another namespace, and does not listen yet.
fn is_old(socket: &Path) -> bool {
    let made = fs::metadata(socket).and_then(|socket| socket.modified());
    made.is_ok_and(|made| made.elapsed().is_ok_and(|age| age > TIMEOUT))
}

pub(super) fn nobody_listens(socket: &Path) -> bool {
    let error = UnixStream::connect(socket).err().map(|error| error.kind());
    matches!(error, Some(io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused))
}

/// A client for the UAPI socket of one `wireguard-go` process.
#[derive(Debug, Clone)]
pub(super) struct UserspaceControl {
    name: String,
    socket: PathBuf,
}

impl UserspaceControl {
    pub(super) fn of(name: &str) -> Self {
        Self { name: name.to_owned(), socket: Path::new(SOCKET_DIR).join(format!("{name}.sock")) }
    }

    /// Whether the process has exited or hangs.
    pub(super) fn is_unresponsive(&self) -> bool {
        let ping = |timeout| self.exchange("set=1\n\n", timeout).err().map(|error| error.kind());
        let mut error = ping(HANG_TIMEOUT);
        if error == Some(io::ErrorKind::WouldBlock) {
            match self.run_state() {
                Some(RunState::Busy) => error = ping(BUSY_TIMEOUT),
                // It may have caught up just now.
                Some(RunState::Sleeping) => error = ping(HANG_TIMEOUT),
                Some(RunState::Stopped) | None => {}
            }
        }

        matches!(error, Some(io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused | io::ErrorKind::WouldBlock))
    }

    fn run_state(&self) -> Option<RunState> {
        let process = processes_of(&self.name).pop()?;
        Some(ProcessActivity::of(process.as_raw().cast_unsigned())?.state)
    }

    /// Waits until the process has exited, and kills it if it hangs. Call it after the link is deleted.
    pub(super) fn wait_for_exit(&self) {
        let Ok(mut stream) = self.connect(HANG_TIMEOUT) else { return };
        if !stream.read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            return;
        }

        for process in processes_of(&self.name) {
            // Any error means that the process or its socket is gone.
            let _ = kill(process, Signal::SIGKILL);
            let _ = stream.read(&mut [0]);
            let _ = fs::remove_file(&self.socket);
        }
    }

    /// `set_up` brings the link up.
    pub(super) fn configure(
        &self,
        key: &NodeKey,
        port: u16,
        set_up: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        set_up()?;
        let deadline = Instant::now() + TIMEOUT;
        let mut state = self.get()?;

        // The process reports a port conflict only after it has noticed that its link is up. A new device signals that
        // by binding a random port.
        while !state.has_key && state.port == 0 && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
            state = self.get()?;
        }

        // The process would close and open its sockets even for the same port.
        if state.has_key && state.port == port {
            return Ok(());
        }
        self.send_request(&format!("set=1\nprivate_key={}\nlisten_port={port}\n\n", hex::encode(key.secret())))
            .map(drop)
    }

    pub(super) fn update(&self, updates: &[PeerUpdate<'_>]) -> io::Result<()> {
        let mut request = "set=1\n".to_owned();
        updates.iter().try_for_each(|update| write_update(&mut request, update)).map_err(io::Error::other)?;
        self.send_request(&(request + "\n")).map(drop)
    }

    pub(super) fn peers(&self) -> io::Result<Vec<PeerState>> {
        Ok(self.get()?.peers.into_iter().map(peer_state).collect())
    }

    fn get(&self) -> io::Result<UapiResponse> {
        self.send_request("get=1\n\n")
    }

    fn send_request(&self, request: &str) -> io::Result<UapiResponse> {
        parse_response(&self.exchange(request, TIMEOUT).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => io::Error::other(format!("{PROGRAM} has not responded for {TIMEOUT:?}")),
            kind => io::Error::new(kind, format!("ask {PROGRAM} at {}: {error}", self.socket.display())),
        })?)
    }

    fn exchange(&self, request: &str, timeout: Duration) -> io::Result<String> {
        let mut stream = self.connect(timeout)?;
        stream.write_all(request.as_bytes())?;
        let mut lines = BufReader::new(stream);
        let mut response = String::new();
        // An empty line ends the response.
        while lines.read_line(&mut response)? > 1 {}
        Ok(response)
    }

    fn connect(&self, timeout: Duration) -> io::Result<UnixStream> {
        let stream = UnixStream::connect(&self.socket)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(stream)
    }
}

fn write_update(request: &mut String, update: &PeerUpdate<'_>) -> std::fmt::Result {
    writeln!(request, "public_key={}", hex::encode(update.key.0))?;
    if update.is_removal {
        writeln!(request, "remove=true")?;
    }
    if let Some(endpoint) = update.endpoint {
        writeln!(request, "endpoint={endpoint}")?;
    }
    if let Some(seconds) = update.keepalive_s {
        writeln!(request, "persistent_keepalive_interval={seconds}")?;
    }

    update.allow.iter().try_for_each(|range| writeln!(request, "allowed_ip={range}"))
}

fn peer_state(peer: UapiPeer) -> PeerState {
    let UapiPeer { key, endpoint, allowed, keepalive_s, rx_bytes, tx_bytes } = peer;
    let allowed = allowed.into_iter().map(|(base, prefix)| Cidr::around(base, prefix)).collect();
    PeerState { key: PublicKey(key), endpoint, allowed, keepalive_s, rx_bytes, tx_bytes }
}
