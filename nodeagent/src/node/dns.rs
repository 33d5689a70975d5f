//! Runs the node's DNS server as a node daemon, a process that outlives the agent (see `daemon.rs`). Also contains the
//! main function of that process.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use minipod_nodeagent_dns::{ClientDirectory, Nameservers, Server, Settings, Sockets};
use nix::sys::socket::{SockType, getsockopt, sockopt};

use super::daemon::{self, NodeDaemon};
use crate::net::{DNS_PORT, files};
use crate::paths::Paths;

/// With this first argument, the agent's binary runs as the DNS server.
pub const FLAG: &str = "--serve-dns";

/// The DNS server of this node.
#[derive(Debug)]
pub struct DnsProcess {
    paths: Paths,
    resolv_conf: PathBuf,
    node_daemon: NodeDaemon,
}

impl DnsProcess {
    /// Starts nothing yet. `resolv_conf` is the file that lists the machine's nameservers.
    #[must_use]
    pub fn new(paths: Paths, resolv_conf: PathBuf) -> Self {
        Self { node_daemon: NodeDaemon::new(paths.dns_lock()), paths, resolv_conf }
    }

    /// Starts the server at this address, unless it already runs with the same binary and arguments. Replaces a server
    /// that runs with a different binary or different arguments.
    ///
    /// # Errors
    /// When the server cannot be started, or cannot listen. The previous server then keeps running.
    pub fn ensure(&mut self, address: Ipv4Addr) -> io::Result<()> {
        let arguments: [OsString; 5] = [
            address.to_string().into(),
            self.paths.network_rules().into(),
            self.paths.dns_clients().into(),
            self.resolv_conf.clone().into(),
            self.paths.dns_lock().into(),
        ];
        let settings = format!("{arguments:?}");
        if self.node_daemon.runs_with(&settings)? {
            return Ok(());
        }

        let mut command = NodeDaemon::command(FLAG);
        command.args(arguments);
        let started = self.node_daemon.start(command, &settings);
        started.map_err(|error| io::Error::new(error.kind(), format!("start the DNS server: {error}")))
    }
}

/// The sockets among `files` that listen on this address.
fn find_sockets(files: &mut dyn Iterator<Item = OwnedFd>, address: SocketAddr) -> Option<Sockets> {
    let mut udp = None;
    let mut tcp = None;

    // `local_addr` works for any type of socket, and fails for other files.
    for socket in files.map(UdpSocket::from).filter(|socket| socket.local_addr().ok() == Some(address)) {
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
    let [address, services, clients, resolv_conf, lock] = arguments else {
        return Err(format!("only the agent uses {FLAG}"));
    };
    let address: Ipv4Addr = address.to_string_lossy().parse().map_err(|error| format!("{FLAG}: {error}"))?;
    let address = SocketAddr::from((address, DNS_PORT));

    // The server works without its process name, so ignore an error.
    let _ = nix::sys::prctl::set_name(c"minipod-dns");
    let clients = ClientDirectory::new(clients.into());
    let settings = Settings { services: services.into(), clients, upstream: upstream(resolv_conf.into()) };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let lock = Path::new(lock);
    let replaced = daemon::until_replaced(lock);
    let sockets = daemon::take_sockets(lock, |files| find_sockets(files, address), || Sockets::bind(address));
    let server = runtime.block_on(async { Server::new(settings, sockets?) });
    let server = server.map_err(|error| format!("listen at {address}: {error}"));
    daemon::announce(server.as_ref().err().map(String::as_str));
    runtime.block_on(server?.run(replaced));
    Ok(())
}

/// Reads the nameservers for each query. Any other file than /dev/null may get some later.
fn upstream(resolv_conf: PathBuf) -> Option<Nameservers> {
    if resolv_conf == Path::new("/dev/null") {
        return None;
    }
    Some(Box::new(move || files::nameservers(&fs::read_to_string(&resolv_conf).unwrap_or_default())))
}
