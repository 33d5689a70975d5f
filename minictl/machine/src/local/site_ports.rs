//! Lets a browser on this machine reach a local cluster's sites (Ingress hosts) through the gateways, the nodes'
//! ingress proxies. Browsers resolve every subdomain of `localhost` to the loopback address, but the gateways listen on
//! the nodes' addresses. So one small process, the
//! *forwarder*, listens on two loopback ports, and passes each connection on to port 80 or 443 of a node.
//!
//! The process that starts the forwarder opens both ports, and gives them to it as standard input and output. So no
//! other process can take a port in between. The forwarder needs no firewall changes.

use std::ffi::OsString;
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use minictl_core::local_clusters::{SITE_PORTS_FILE, SitePorts, SitePortsRecord};
use minipod_routing::{HTTP_PORT, HTTPS_PORT};
use tokio::net::TcpStream;

use super::error::LocalError;
use super::process;
use super::slot::ClusterSlot;

/// The first argument with which minictl runs as the forwarder. The addresses of the nodes follow.
pub(crate) const FORWARDER: &str = "forward-to-gateways";
/// The preferred ports for cluster 0. Each cluster adds its number (its `ClusterSlot`), so its URLs stay the same.
const FIRST: SitePorts = SitePorts { http: 18_080, https: 18_443 };
/// The time after which the forwarder tries the next node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a client waits for a gateway. A request may arrive immediately after the first Ingress is created.
const START_TIME: Duration = Duration::from_secs(2);
/// The delay after a failed `accept`, which usually means that the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Opens the ports and starts the forwarder, which stops with the cluster. `bin_dir` contains the minictl binary.
pub(super) fn open(
    slot: &ClusterSlot,
    nodes: usize,
    servers: Vec<String>,
    bin_dir: &Path,
) -> Result<SitePorts, LocalError> {
    let listen = |first: u16| {
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let listener = bind(first + u16::from(slot.number())).or_else(|_| bind(0))?;
        Ok((listener.local_addr()?.port(), OwnedFd::from(listener)))
    };
    let (http, http_socket) = listen(FIRST.http).map_err(LocalError::file("listen at", "127.0.0.1"))?;
    let (https, https_socket) = listen(FIRST.https).map_err(LocalError::file("listen at", "127.0.0.1"))?;
    let (program, first) = process::find_daemon(bin_dir, "minictl")?;
    let mut command = Command::new(&program);
    command.args(first).arg(FORWARDER).args((0..nodes).map(|index| slot.node_ip(index).to_string()));
    command.stdin(http_socket).stdout(https_socket).stderr(Stdio::null()).process_group(0);

    let pid = command.spawn().map_err(LocalError::file("start", &program))?.id();
    slot.record_pid(pid, process::start_ticks(pid).unwrap_or(0))?;
    let record = SitePortsRecord { ports: SitePorts { http, https }, servers };
    let path = slot.run().join(SITE_PORTS_FILE);
    let write = || fs::write(&path, serde_json::to_vec(&record)?);
    write().map_err(LocalError::file("write", &path))?;
    Ok(record.ports)
}

/// The forwarder's main function. It returns only if it was not given two listening sockets.
pub(crate) fn forward(nodes: &[OsString]) -> ExitCode {
    let nodes: Arc<[Ipv4Addr]> = nodes.iter().filter_map(|word| word.to_str()?.parse().ok()).collect();
    let run = || {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let http = listener(io::stdin().as_fd())?;
            let https = listener(io::stdout().as_fd())?;
            tokio::join!(serve(http, &nodes, HTTP_PORT), serve(https, &nodes, HTTPS_PORT));
            io::Result::Ok(())
        })
    };
    if run().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn listener(socket: BorrowedFd) -> io::Result<tokio::net::TcpListener> {
    let listener = TcpListener::from(socket.try_clone_to_owned()?);
    // This fails for a terminal or a file, before the next call would change its mode.
    listener.local_addr()?;
    listener.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(listener)
}

async fn serve(listener: tokio::net::TcpListener, nodes: &Arc<[Ipv4Addr]>, port: u16) {
    loop {
        match listener.accept().await {
            Ok((client, _)) => drop(tokio::spawn(pass_on(client, Arc::clone(nodes), port))),
            Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}

/// Connects the client to the first node that accepts. If none does, the client's connection is closed.
async fn pass_on(mut client: TcpStream, nodes: Arc<[Ipv4Addr]>, port: u16) -> io::Result<()> {
    let began = tokio::time::Instant::now();
    while began.elapsed() < START_TIME {
        for node in nodes.iter() {
            let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((*node, port))).await;
            if let Ok(Ok(mut gateway)) = connected {
                client.set_nodelay(true)?;
                gateway.set_nodelay(true)?;
                return tokio::io::copy_bidirectional(&mut client, &mut gateway).await.map(drop);
            }
        }
        tokio::time::sleep(START_TIME / 20).await;
    }

    Ok(())
}
