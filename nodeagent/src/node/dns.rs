//! Starts the node's DNS server as a process that outlives the agent. Also contains the main function of that process.
//!
//! The process holds a lock on a file for as long as it lives. The file contains the process id, the inode number and
//! modification time of the program, and the arguments. The process ends when its file is gone.
//!
//! A new server replaces a running one without a gap. It starts with a *draft* of the lock file, and copies the sockets
//! of the running server. When it answers, the agent renames the draft to the lock file. That ends the former server.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use minipod_nodeagent_dns::{Server, Settings, Sockets};
use minipod_podshim::process::Pidfd;
use nix::sys::socket::{SockType, getsockopt, sockopt};
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};

use crate::net::{DNS_PORT, files};
use crate::paths::Paths;

/// With this first argument, the agent's program runs as the DNS server.
pub const FLAG: &str = "--serve-dns";
/// The line that the server prints when it listens.
const READY: &str = "ready";
/// The path of the agent's running program. It works even if an upgrade has replaced the program's file.
const OWN_PROGRAM: &str = "/proc/self/exe";

/// The DNS server of this node.
#[derive(Debug)]
pub struct DnsProcess {
    paths: Paths,
    resolv_conf: PathBuf,
    /// The servers that this agent has started, until it has collected their exit codes.
    children: Vec<Child>,
}

impl DnsProcess {
    /// Starts nothing yet. `resolv_conf` is the file that lists the machine's nameservers.
    #[must_use]
    pub fn new(paths: Paths, resolv_conf: PathBuf) -> Self {
        Self { paths, resolv_conf, children: Vec::new() }
    }

    /// Starts the server at this address, unless it already runs with the same program and arguments. Replaces a server
    /// that runs with a different program or different arguments.
    ///
    /// # Errors
    /// When the server cannot be started, or cannot listen. A former server then goes on.
    pub fn ensure(&mut self, address: Ipv4Addr) -> io::Result<()> {
        self.children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        let path = self.paths.dns_lock();
        let arguments: [OsString; 4] = [
            address.to_string().into(),
            self.paths.network_rules().into(),
            self.resolv_conf.clone().into(),
            path.clone().into(),
        ];
        let program = fs::metadata(OWN_PROGRAM)?;
        let wanted = format!("{} {} {arguments:?}", program.ino(), program.mtime());
        if running(&path).is_some_and(|(_, how)| how == wanted) {
            return Ok(());
        }
        let started = self.start(&arguments, &wanted);
        started.map_err(|error| io::Error::new(error.kind(), format!("start the DNS server: {error}")))
    }

    /// Starts a server, and waits until it answers. `wanted` describes its program and arguments.
    fn start(&mut self, arguments: &[OsString], wanted: &str) -> io::Result<()> {
        let path = self.paths.dns_lock();
        let draft = draft_of(&path);
        // A server with the draft runs only if an agent was killed before its rename.
        let mut lock = kill_holder(&draft)?;
        let mut command = Command::new(OWN_PROGRAM);
        command.arg0("minipod-nodeagent").arg(FLAG).args(arguments).env_clear().process_group(0);
        let mut child = command.stdin(lock.try_clone()?).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let pid = child.id();
        let output = child.stdout.take();
        self.children.push(child);
        lock.set_len(0)?;
        write!(lock, "{pid} {wanted}")?;
        let mut line = String::new();
        if let Some(output) = output {
            BufReader::new(output).read_line(&mut line)?;
        }
        if line.trim() != READY {
            return Err(io::Error::other(format!("it has ended: {}", line.trim())));
        }
        fs::rename(draft, path)
    }
}

fn draft_of(lock: &Path) -> PathBuf {
    lock.with_extension("draft")
}

/// The server's process id and the rest of the lock file, which describes its program and arguments. `None` if the
/// server does not run.
fn running(lock: &Path) -> Option<(u32, String)> {
    File::open(lock).ok()?.try_lock().err()?;
    let text = fs::read_to_string(lock).ok()?;
    text.split_once(' ').and_then(|(pid, how)| Some((pid.parse().ok()?, how.to_owned())))
}

/// Kills the server if it runs, and also one that was about to replace it.
///
/// # Errors
/// When a lock file cannot be opened, or stays locked.
pub fn stop(lock: &Path) -> io::Result<()> {
    let draft = draft_of(lock);
    if draft.exists() {
        kill_holder(&draft)?;
        fs::remove_file(draft)?;
    }
    if lock.exists() {
        kill_holder(lock)?;
    }
    Ok(())
}

/// Kills the server that holds a lock file. Returns the file, which the caller then holds locked.
fn kill_holder(lock: &Path) -> io::Result<File> {
    if let Some((pid, _)) = running(lock) {
        // An error means that the process has ended already.
        let _ = Pidfd::open(pid).and_then(|server| server.signal(libc::SIGKILL));
    }
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(lock)?;
    for _ in 0..500 {
        if file.try_lock().is_ok() {
            return Ok(file);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    // A server whose process id is not known exits by itself when its lock file is deleted.
    fs::remove_file(lock)?;
    Err(io::Error::other("the former DNS server does not end"))
}

/// The sockets for `address`: those of the server that holds `lock`, or else new ones.
fn open_sockets(address: SocketAddr, lock: &Path) -> io::Result<Sockets> {
    let Some((pid, _)) = running(lock) else { return Sockets::bind(address) };
    if let Some(sockets) = copy_sockets(pid, address) {
        return Ok(sockets);
    }
    // The former server has another address, or the machine forbids the copy (Yama's ptrace_scope 3).
    if let Ok(sockets) = Sockets::bind(address) {
        return Ok(sockets);
    }
    kill_holder(lock)?;
    // The kernel may close the sockets of an ending process after its lock file.
    for _ in 0..100 {
        if let Ok(sockets) = Sockets::bind(address) {
            return Ok(sockets);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Sockets::bind(address)
}

/// Copies the sockets at which a process listens (pidfd_getfd(2)). The process need not help, so this also works for
/// the server of version 0.1.1.
fn copy_sockets(pid: u32, address: SocketAddr) -> Option<Sockets> {
    let process = Pidfd::open(pid).ok()?;
    let mut udp = None;
    let mut tcp = None;
    for entry in fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten() {
        let Ok(number) = entry.file_name().to_string_lossy().parse() else { continue };
        let Ok(copy) = pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) else { continue };
        // `local_addr` works for each sort of socket, and fails for other files.
        let socket = UdpSocket::from(copy);
        if socket.local_addr().ok() != Some(address) {
            continue;
        }
        if getsockopt(&socket, sockopt::SockType) == Ok(SockType::Datagram) {
            udp = Some(socket);
        } else if getsockopt(&socket, sockopt::AcceptConn) == Ok(true) {
            tcp = Some(OwnedFd::from(socket).into());
        }
    }
    Some(Sockets { udp: udp?, tcp: tcp? })
}

/// The main function of the DNS server's process. Returns when its lock file is deleted or replaced. `arguments` are
/// the arguments after [`FLAG`].
///
/// # Errors
/// When the arguments are invalid, or the server cannot listen.
pub fn serve(arguments: &[OsString]) -> Result<(), String> {
    let [address, services, resolv_conf, lock] = arguments else { return Err(format!("only the agent uses {FLAG}")) };
    let address: Ipv4Addr = address.to_string_lossy().parse().map_err(|error| format!("{FLAG}: {error}"))?;
    let address = SocketAddr::from((address, DNS_PORT));
    // The server works without its process name, so ignore an error.
    let _ = nix::sys::prctl::set_name(c"minipod-dns");
    let resolv_conf = resolv_conf.clone();
    let upstream = move || {
        let servers = files::nameservers(&fs::read_to_string(&resolv_conf).unwrap_or_default());
        servers.into_iter().map(|server| SocketAddr::new(server, 53)).collect()
    };
    let settings = Settings { services: services.into(), upstream: Box::new(upstream) };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let lock = Path::new(lock);
    let draft = draft_of(lock);
    let inode = |file: &Path| fs::metadata(file).ok().map(|file| file.ino());
    let own = inode(&draft);
    let server = runtime.block_on(async { Server::new(settings, open_sockets(address, lock)?) });
    let server = server.map_err(|error| format!("listen at {address}: {error}"));
    // Ignore an error: the agent, which reads this line, may have ended meanwhile.
    let _ = writeln!(io::stdout(), "{}", server.as_ref().map_or_else(String::as_str, |_| READY));
    let server = server?;
    runtime.block_on(server.run(async {
        // In this order, a rename between the two checks does no harm.
        while own.is_some() && (inode(&draft) == own || inode(lock) == own) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }));
    Ok(())
}
