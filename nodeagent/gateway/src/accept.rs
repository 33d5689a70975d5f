//! Accepts connections for the gateway (the node's ingress proxy), and hands each one to the least loaded worker
//! thread.
//!
//! The gateway listens on the node's HTTP and HTTPS ports, and on one *inner port* for each port of a Gateway API
//! `Gateway`: the local port to which that port's traffic is forwarded.

use std::{
    collections::HashMap,
    io,
    net::{self, IpAddr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use minipod_component_base::lock;
use nix::sys::resource::{Resource, getrlimit};
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::mpsc,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use crate::{client::EntryPoint, worker::Shared};

/// The back-off while the gateway cannot accept a connection.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(20);
/// How often an overloaded gateway makes its connections recheck their deadlines, which wakes every one of them.
const DEADLINE_RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The back-off after a failure to bind an inner port. The previous gateway process may hold it for a moment.
const BIND_BACKOFF: Duration = Duration::from_millis(200);
/// The listen backlog of an inner port.
const BACKLOG: u32 = 4_096;

/// The sockets for inner ports. The gateway opens and closes them according to its routing table.
pub struct InnerSockets {
    /// The address to bind them to.
    pub address: IpAddr,
    /// Sockets inherited from the previous gateway process, which may still accept from them.
    pub inherited: Vec<net::TcpListener>,
}

/// A message for a worker. Closing the channel starts the worker's drain.
pub enum WorkerCommand {
    /// A new connection.
    Serve {
        /// The connection.
        stream: net::TcpStream,
        /// The client's address.
        peer: IpAddr,
        /// The port on which it arrived.
        entry_point: EntryPoint,
    },
    /// The gateway is overloaded, so each connection must compute its deadline again.
    RecheckDeadlines,
    /// A liveness check, which the worker acknowledges.
    Ping(tokio::sync::oneshot::Sender<()>),
}

/// A handle to a worker thread.
pub struct WorkerHandle {
    /// The worker's command channel.
    pub commands: mpsc::UnboundedSender<WorkerCommand>,
    /// Its open connections.
    pub connections: Arc<AtomicUsize>,
}

/// The state that all listening sockets share.
struct Dispatcher {
    workers: Vec<WorkerHandle>,
    shared: Arc<Shared>,
    max_connections: usize,
    next_recheck: Mutex<Instant>,
}

impl Dispatcher {
    async fn accept(self: Arc<Self>, listener: Arc<TcpListener>, entry_point: EntryPoint) {
        let load = |worker_handle: &WorkerHandle| worker_handle.connections.load(Ordering::Relaxed);
        loop {
            let (stream, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
                // The process or the host is out of file descriptors or memory. Closing idle connections helps here
                // too.
                Err(_) => {
                    self.shed_idle_connections().await;
                    continue;
                }
            };

            while self.workers.iter().map(load).sum::<usize>() >= self.max_connections {
                self.shed_idle_connections().await;
            }

            self.shared.is_overloaded.store(false, Ordering::Relaxed);
            if let (Ok(stream), Some(worker_handle)) =
                (stream.into_std(), self.workers.iter().min_by_key(|worker_handle| load(worker_handle)))
            {
                worker_handle.connections.fetch_add(1, Ordering::Relaxed);
                let peer = peer.ip().to_canonical();
                let _ = worker_handle.commands.send(WorkerCommand::Serve {
                    stream,
                    peer,
                    entry_point: entry_point.clone(),
                });
            }
        }
    }

    async fn shed_idle_connections(&self) {
        self.shared.is_overloaded.store(true, Ordering::Relaxed);
        if self.try_start_recheck() {
            for worker_handle in &self.workers {
                let _ = worker_handle.commands.send(WorkerCommand::RecheckDeadlines);
            }
        }
        sleep(ACCEPT_BACKOFF).await;
    }

    fn try_start_recheck(&self) -> bool {
        let mut next_recheck = lock(&self.next_recheck);
        let is_due = Instant::now() >= *next_recheck;
        if is_due {
            *next_recheck = Instant::now() + DEADLINE_RECHECK_INTERVAL;
        }
        is_due
    }
}

/// The task that accepts from one socket. It stops when this is dropped.
struct Acceptor {
    listener: Arc<TcpListener>,
    entry_point: EntryPoint,
    task: JoinHandle<()>,
}

impl Acceptor {
    fn start(dispatcher: &Arc<Dispatcher>, listener: Arc<TcpListener>, entry_point: EntryPoint) -> Acceptor {
        let task = tokio::spawn(Arc::clone(dispatcher).accept(Arc::clone(&listener), entry_point.clone()));
        Acceptor { listener, entry_point, task }
    }
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// All listening sockets. They close, and the workers begin to drain, when this is dropped.
pub struct Acceptors {
    dispatcher: Arc<Dispatcher>,
    _node_acceptors: Vec<Acceptor>,
    inner_address: IpAddr,
    /// Keyed by inner port.
    gateway_ports: HashMap<u16, Acceptor>,
    lacks_port: bool,
}

fn adopt(listener: net::TcpListener) -> io::Result<Arc<TcpListener>> {
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener).map(Arc::new)
}

fn open(address: SocketAddr) -> io::Result<Arc<TcpListener>> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG).map(Arc::new)
}

impl Acceptors {
    /// Starts accepting. `node_listeners` holds the HTTP and HTTPS sockets.
    pub fn start(
        node_listeners: [Option<net::TcpListener>; 2],
        inner: InnerSockets,
        workers: Vec<WorkerHandle>,
        shared: Arc<Shared>,
    ) -> io::Result<Acceptors> {
        // A request needs a second file descriptor for its upstream connection.
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _)| soft);
        let max_connections = shared.limits.connections.min(usize::try_from(files / 2).unwrap_or(usize::MAX));
        let dispatcher = Arc::new(Dispatcher { workers, shared, max_connections, next_recheck: Instant::now().into() });
        let mut started = Vec::new();
        for (listener, is_tls) in node_listeners.into_iter().zip([false, true]) {
            if let Some(listener) = listener {
                started.push(Acceptor::start(&dispatcher, adopt(listener)?, EntryPoint { port: None, is_tls }));
            }
        }

        let mut inherited = HashMap::new();
        for listener in inner.inherited {
            inherited.insert(listener.local_addr()?.port(), adopt(listener)?);
        }

        let mut acceptors = Acceptors {
            dispatcher,
            _node_acceptors: started,
            inner_address: inner.address,
            gateway_ports: HashMap::new(),
            lacks_port: false,
        };
        acceptors.open_inner_ports(inherited);
        Ok(acceptors)
    }

    /// Opens and closes the inner ports for each new routing table. It never returns.
    pub async fn sync_ports_with_table(mut self) {
        let table = Arc::clone(&self.dispatcher.shared.table);
        loop {
            if self.lacks_port {
                let _ = timeout(BIND_BACKOFF, table.changed()).await;
            } else {
                table.changed().await;
            }
            self.open_inner_ports(HashMap::new());
        }
    }

    fn open_inner_ports(&mut self, mut inherited: HashMap<u16, Arc<TcpListener>>) {
        let table = self.dispatcher.shared.table.get();
        let mut former = std::mem::take(&mut self.gateway_ports);
        self.lacks_port = false;
        let gateway_ports = table.ports.iter().filter_map(|(name, port)| {
            let port = port.row.as_ref()?;
            Some((port.inner, EntryPoint { port: Some(Arc::clone(name)), is_tls: port.has_tls() }))
        });

        let like_node = [false, true].map(|is_tls| EntryPoint { port: None, is_tls });
        for (inner, entry_point) in
            gateway_ports.chain(table.settings.service_ports.into_iter().flatten().zip(like_node))
        {
            let listener = match former.remove(&inner) {
                Some(same) if same.entry_point == entry_point => {
                    self.gateway_ports.insert(inner, same);
                    continue;
                }
                Some(changed) => Ok(Arc::clone(&changed.listener)),
                None => inherited.remove(&inner).map_or_else(|| open((self.inner_address, inner).into()), Ok),
            };

            match listener {
                Ok(listener) => {
                    self.gateway_ports.insert(inner, Acceptor::start(&self.dispatcher, listener, entry_point));
                }
                Err(error) => {
                    tracing::debug!(%error, port = inner, "the gateway cannot open an inner port yet");
                    self.lacks_port = true;
                }
            }
        }
    }
}
