//! Starts the node's DNS server as a process that outlives the agent. Also contains the main function of that process.
//!
//! The process holds a lock on a file for as long as it lives. The file contains the process id, the inode number and
//! modification time of the program, and the arguments.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use minipod_nodeagent_dns::{Server, Settings};
use minipod_podshim::process::Pidfd;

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
    /// The server, if this agent has started it.
    child: Option<Child>,
}

impl DnsProcess {
    /// Starts nothing yet. `resolv_conf` is the file that lists the machine's nameservers.
    #[must_use]
    pub fn new(paths: Paths, resolv_conf: PathBuf) -> Self {
        Self { paths, resolv_conf, child: None }
    }

    /// Starts the server at this address, unless it already runs with the same program and arguments. Replaces a server
    /// that runs with a different program or different arguments.
    ///
    /// # Errors
    /// When the server cannot be started, or cannot listen.
    pub fn ensure(&mut self, address: Ipv4Addr) -> io::Result<()> {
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
        let mut lock = stop(&path)?;
        // The old server has ended, so this does not wait.
        self.child.take().map(|mut old| old.wait()).transpose()?;
        let mut command = Command::new(OWN_PROGRAM);
        command.arg0("minipod-nodeagent").arg(FLAG).args(arguments).env_clear().process_group(0);
        let child =
            self.child.insert(command.stdin(lock.try_clone()?).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?);
        lock.set_len(0)?;
        write!(lock, "{} {wanted}", child.id())?;
        let mut line = String::new();
        child.stdout.take().map(|output| BufReader::new(output).read_line(&mut line)).transpose()?;
        if line.trim() == READY {
            Ok(())
        } else {
            Err(io::Error::other(format!("the DNS server has ended: {}", line.trim())))
        }
    }
}

/// The server's process id and the rest of the lock file, which describes its program and arguments. `None` if the
/// server does not run.
fn running(lock: &Path) -> Option<(u32, String)> {
    File::open(lock).ok()?.try_lock().err()?;
    let text = fs::read_to_string(lock).ok()?;
    text.split_once(' ').and_then(|(pid, how)| Some((pid.parse().ok()?, how.to_owned())))
}

/// Kills the server if it runs. Returns the lock file, which the caller then holds locked.
///
/// # Errors
/// When the file cannot be opened, or stays locked.
pub fn stop(lock: &Path) -> io::Result<File> {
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

/// The main function of the DNS server's process. Returns when the lock file is deleted. `arguments` are the arguments
/// after [`FLAG`].
///
/// # Errors
/// When the arguments are invalid, or the server cannot listen.
pub fn serve(arguments: &[OsString]) -> Result<(), String> {
    let [address, services, resolv_conf, lock] = arguments else { return Err(format!("only the agent uses {FLAG}")) };
    let address: Ipv4Addr = address.to_string_lossy().parse().map_err(|error| format!("{FLAG}: {error}"))?;
    // The server works without its process name, so ignore an error.
    let _ = nix::sys::prctl::set_name(c"minipod-dns");
    let (resolv_conf, inode) = (resolv_conf.clone(), || fs::metadata(lock).ok().map(|file| file.ino()));
    let upstream = move || {
        let servers = files::nameservers(&fs::read_to_string(&resolv_conf).unwrap_or_default());
        servers.into_iter().map(|server| SocketAddr::new(server, 53)).collect()
    };
    let settings =
        Settings { address: (address, DNS_PORT).into(), services: services.into(), upstream: Box::new(upstream) };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let (server, own) = (runtime.block_on(Server::bind(settings)), inode());
    // Ignore an error: the agent, which reads this line, may have ended meanwhile.
    let _ = writeln!(io::stdout(), "{}", server.as_ref().map_or_else(ToString::to_string, |_| READY.to_owned()));
    runtime.spawn(server.map_err(|error| error.to_string())?.run());
    minipod_daemon::memory::release_code();
    runtime.block_on(async {
        while own.is_some() && inode() == own {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    Ok(())
}
