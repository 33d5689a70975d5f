//! Starts the threads of the gateway (the node's ingress proxy), and drains connections on shutdown.

use std::{
    cell::Cell,
    io, net,
    os::unix,
    path::PathBuf,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use tokio::{
    net::UnixListener,
    runtime::{Builder, LocalOptions},
    sync::{Semaphore, mpsc},
    task::spawn_local,
    time::{Instant, timeout},
};

use crate::{
    accept::{Acceptors, InnerSockets, WorkerCommand, WorkerHandle},
    downstream::{self, tracker::ConnectionTracker},
    limits::Limits,
    report::{control, stats::Registry},
    table::CurrentTable,
    table_watcher::TableWatcher,
    tls,
    upstream::pool::Pools,
    worker::{Shared, Tracer, Worker},
};

/// The gateway's configuration.
pub struct Config {
    /// The routing table file. It must exist at startup, and new versions must be renamed into place.
    pub table: PathBuf,
    /// The listener for unencrypted HTTP. Another process may accept from the same socket.
    pub http: Option<net::TcpListener>,
    /// The listener for HTTPS.
    pub https: Option<net::TcpListener>,
    /// The sockets for Gateway API ports.
    pub inner: InnerSockets,
    /// The control socket, see [`minipod_routing::control`].
    pub control: unix::net::UnixListener,
    /// The number of worker threads.
    pub threads: usize,
    /// The limits.
    pub limits: Limits,
    /// Creates a span for each request.
    pub tracer: Option<Tracer>,
}

/// Serves until `shutdown` resolves. Then closes all listeners, drains open connections for at most [`Limits::drain`],
/// and returns. Calls `ready` once the routing table is loaded and connections are accepted. `shutdown` is polled in a
/// tokio runtime.
///
/// # Errors
/// When the routing table cannot be read at startup, or a thread cannot start.
pub fn run(config: Config, ready: impl FnOnce(), shutdown: impl Future<Output = ()>) -> io::Result<()> {
    let table = Arc::new(CurrentTable::default());
    let registry = Arc::new(Registry::default());
    let watcher = TableWatcher::start(config.table, Arc::clone(&table), Arc::clone(&registry))?;
    let shared = Arc::new(Shared {
        spare_window: Semaphore::new(config.limits.h2_spare_bytes),
        limits: config.limits,
        tls: tls::Server::new(Arc::clone(&table)).map_err(io::Error::other)?,
        table,
        unrouted: registry.stats_of(""),
        registry,
        buckets: Default::default(),
        slots: Default::default(),
        gaps: Default::default(),
        lines: Default::default(),
        passwords: Default::default(),
        tracer: config.tracer,
        is_overloaded: AtomicBool::new(false),
    });
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        config.control.set_nonblocking(true)?;
        let control = UnixListener::from_std(config.control)?;
        let (alive, mut all_ended) = mpsc::channel::<()>(1);
        let workers: io::Result<Vec<WorkerHandle>> =
            (0..config.threads.max(1)).map(|_| start_worker(&shared, &alive)).collect();
        let workers = workers?;
        drop(alive);

        let connections = workers.iter().map(|worker_handle| Arc::clone(&worker_handle.connections)).collect();
        let inboxes = workers.iter().map(|worker_handle| worker_handle.commands.downgrade()).collect();
        let sources =
            control::ControlState { shared: Arc::clone(&shared), inboxes, connections, table: watcher.progress() };
        let acceptors = Acceptors::start([config.http, config.https], config.inner, workers, Arc::clone(&shared))?;
        tokio::spawn(watcher.reload_on_change());
        ready();
        tokio::select! {
            () = acceptors.sync_ports_with_table() => {}
            () = control::serve(control, sources) => {}
            () = shutdown => {}
        }
        shared.is_overloaded.store(false, Ordering::Relaxed);
        all_ended.recv().await;
        Ok(())
    })
}

/// The thread keeps a clone of `alive` until it has closed all its connections.
fn start_worker(shared: &Arc<Shared>, alive: &mpsc::Sender<()>) -> io::Result<WorkerHandle> {
    let (commands, inbox) = mpsc::unbounded_channel();
    let worker_handle = WorkerHandle { commands, connections: Arc::default() };
    let shared = Arc::clone(shared);
    let connections = Arc::clone(&worker_handle.connections);
    let alive = alive.clone();
    let connector = tls::Connectors::new().map_err(io::Error::other)?;
    let (started, outcome) = std::sync::mpsc::channel();
    thread::Builder::new().name("gateway-worker".into()).spawn(move || {
        match Builder::new_current_thread().enable_all().build_local(LocalOptions::default()) {
            Ok(runtime) => {
                let _ = started.send(Ok(()));
                let pools = Rc::new(Pools::new(shared.limits.clone(), connector));
                let worker = Worker { shared, pools, draining_since: Cell::new(None) };
                runtime.block_on(work(Rc::new(worker), inbox, Rc::new(ConnectionTracker::new(connections))));
            }
            Err(error) => drop(started.send(Err(error))),
        }
        drop(alive);
    })?;
    outcome.recv().map_err(io::Error::other)??;
    Ok(worker_handle)
}

async fn work(worker: Rc<Worker>, mut inbox: mpsc::UnboundedReceiver<WorkerCommand>, tracker: Rc<ConnectionTracker>) {
    spawn_local(Rc::clone(&worker.pools).sweep());
    while let Some(command) = inbox.recv().await {
        match command {
            WorkerCommand::Serve { stream, peer, entry_point } => {
                spawn_local(downstream::serve(Rc::clone(&worker), tracker.register(), stream, peer, entry_point));
            }
            WorkerCommand::RecheckDeadlines => tracker.wake_all(),
            WorkerCommand::Ping(pong) => {
                // An error means that the check has timed out.
                let _ = pong.send(());
            }
        }
    }

    worker.draining_since.set(Some(Instant::now()));
    tracker.wake_all();
    let _ = timeout(worker.shared.limits.drain, tracker.emptied()).await;
}
