//! Receives DNS queries over UDP and TCP, and sends the responses.

use std::{io, net::SocketAddr, path::PathBuf, pin::pin, sync::Arc, time::Duration};

use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::Semaphore,
    task::JoinSet,
    time::timeout,
};

use crate::{
    clients::ClientDirectory,
    forward::{self, DATAGRAM_BYTES},
    resolver::{Nameservers, Resolver},
    source::ZoneSource,
};

/// The maximum number of TCP connections. Each needs a file descriptor.
const MAX_CONNECTIONS: usize = 256;
/// The server closes a TCP connection that is idle for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server that is shutting down keeps working on accepted queries. Clients do not wait longer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings of the server.
pub struct Settings {
    /// The file in which the agent stores the Services, see [`crate::RulesWriter`].
    pub services: PathBuf,
    /// Where the agent records the addresses of Compose pods.
    pub clients: ClientDirectory,
    /// Returns the upstream nameservers, which get the queries for names outside the cluster. With `None`, such
    /// names do not exist. An empty list is a temporary failure.
    pub upstream: Option<Nameservers>,
}

/// The sockets of the server. Several servers may share them, and each query then goes to one of these servers.
#[derive(Debug)]
pub struct Sockets {
    /// The UDP socket.
    pub udp: std::net::UdpSocket,
    /// The TCP listener.
    pub tcp: std::net::TcpListener,
}

impl Sockets {
    /// Opens the ports.
    ///
    /// # Errors
    /// When the address cannot be used.
    pub fn bind(address: SocketAddr) -> io::Result<Sockets> {
        let tcp = std::net::TcpListener::bind(address)?;
        Ok(Sockets { udp: std::net::UdpSocket::bind(tcp.local_addr()?)?, tcp })
    }
}

/// The node-local DNS server.
pub struct Server {
    udp: UdpSocket,
    tcp: TcpListener,
    resolver: Resolver,
}

impl Server {
    /// Loads the Services. Call it within a runtime.
    ///
    /// # Errors
    /// When the sockets cannot be registered with the runtime.
    pub fn new(settings: Settings, sockets: Sockets) -> io::Result<Arc<Server>> {
        sockets.udp.set_nonblocking(true)?;
        sockets.tcp.set_nonblocking(true)?;
        Ok(Arc::new(Server {
            udp: UdpSocket::from_std(sockets.udp)?,
            tcp: TcpListener::from_std(sockets.tcp)?,
            resolver: Resolver::new(ZoneSource::new(settings.services), settings.clients, settings.upstream),
        }))
    }

    /// Serves queries until `shutdown` completes. Then stops accepting, and returns when the in-flight queries are
    /// done.
    pub async fn run(self: Arc<Self>, shutdown: impl Future<Output = ()>) {
        let mut buffer = vec![0; DATAGRAM_BYTES];
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let mut tasks = JoinSet::new();
        let mut shutdown = pin!(shutdown);
        loop {
            while tasks.try_join_next().is_some() {}
            let server = Arc::clone(&self);

            // All arms are cancel safe: `shutdown` is kept for the next iteration. An error affects only one client.
            tokio::select! {
                received = self.udp.recv_from(&mut buffer) => {
                    let Ok((length, client)) = received else { continue };
                    tasks.spawn(server.reply(buffer[..length].to_vec(), client));
                }
                accepted = self.tcp.accept() => {
                    let Ok((stream, client)) = accepted else {
                        // An error such as "too many open files" would recur immediately.
                        tokio::time::sleep(Duration::from_millis(10)).await;
                        continue;
                    };
                    let Ok(permit) = Arc::clone(&connections).try_acquire_owned() else { continue };
                    tasks.spawn(async move {
                        server.serve_connection(stream, client).await;
                        drop(permit);
                    });
                }
                () = &mut shutdown => break,
            }
        }

        // After the timeout, only idle connections are left.
        let _ = timeout(DRAIN_TIMEOUT, tasks.join_all()).await;
    }

    async fn reply(self: Arc<Self>, question: Vec<u8>, client: SocketAddr) {
        if let Some(answer) = self.resolver.answer(&question, client.ip(), false).await {
            // A client that gets no response retries.
            let _ = self.udp.send_to(&answer, client).await;
        }
    }

    async fn serve_connection(&self, mut stream: TcpStream, client: SocketAddr) -> Option<()> {
        loop {
            let question = timeout(IDLE_TIMEOUT, forward::receive(&mut stream)).await.ok()?.ok()?;
            let answer = self.resolver.answer(&question, client.ip(), true).await?;
            timeout(IDLE_TIMEOUT, forward::send(&mut stream, &answer)).await.ok()?.ok()?;
        }
    }
}
