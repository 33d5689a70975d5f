//! Starts the threads, and drains at the end.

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
    accept::{Acceptors, Door, InnerSockets, Order},
    back::pool::Pools,
    follow::Follower,
    front::{self, roster::Roster},
    limits::Limits,
    report::{control, stats::Registry},
    table::CurrentTable,
    tls,
    worker::{Shared, Tracer, Worker},
};

/// All that a gateway needs.
pub struct Config {
    /// The file of the table. It must exist at the start, and a new version must replace it by a rename.
    pub table: PathBuf,
    /// The listener for plain HTTP. Another process may accept from the same socket.
    pub http: Option<net::TcpListener>,
    /// The listener for HTTPS.
    pub https: Option<net::TcpListener>,
    /// The sockets for the ports of Gateways.
    pub inner: InnerSockets,
    /// The listener for the questions of [`minipod_routing::control`].
    pub control: unix::net::UnixListener,
    /// The number of worker threads.
    pub threads: usize,
    /// The limits.
    pub limits: Limits,
    /// Makes a span for each request.
    pub tracer: Option<Tracer>,
}

/// Serves until `ending` resolves. Then it closes all listeners, serves the open connections for at most
/// [`Limits::drain`], and returns. It calls `ready` once it has the table and accepts connections. `ending` runs in a
/// runtime of tokio.
///
/// # Errors
/// When the table's file cannot be read at the start, or a thread cannot start.
pub fn run(config: Config, ready: impl FnOnce(), ending: impl Future<Output = ()>) -> io::Result<()> {
    let table = Arc::new(CurrentTable::default());
    let registry = Arc::new(Registry::default());
    let follower = Follower::start(config.table, Arc::clone(&table), Arc::clone(&registry))?;
    let shared = Arc::new(Shared {
        spare_window: Semaphore::new(config.limits.h2_spare_bytes),
        limits: config.limits,
        tls: tls::Server::new(Arc::clone(&table)).map_err(io::Error::other)?,
        table,
        unrouted: registry.stats_of(""),
        registry,
        buckets: Default::default(),
        slots: Default::default(),
        lines: Default::default(),
        passwords: Default::default(),
        tracer: config.tracer,
        is_crowded: AtomicBool::new(false),
    });
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        config.control.set_nonblocking(true)?;
        let control = UnixListener::from_std(config.control)?;
        let (alive, mut all_ended) = mpsc::channel::<()>(1);
        let doors: io::Result<Vec<Door>> = (0..config.threads.max(1)).map(|_| start_worker(&shared, &alive)).collect();
        let doors = doors?;
        drop(alive);

        let connections = doors.iter().map(|door| Arc::clone(&door.connections)).collect();
        let sources = control::Sources { shared: Arc::clone(&shared), connections };
        let acceptors = Acceptors::start([config.http, config.https], config.inner, doors, Arc::clone(&shared))?;
        tokio::spawn(follower.follow());
        ready();
        tokio::select! {
            () = acceptors.follow_table() => {}
            () = control::serve(control, sources) => {}
            () = ending => {}
        }
        shared.is_crowded.store(false, Ordering::Relaxed);
        all_ended.recv().await;
        Ok(())
    })
}

/// The thread keeps a clone of `alive` until it has closed all its connections.
fn start_worker(shared: &Arc<Shared>, alive: &mpsc::Sender<()>) -> io::Result<Door> {
    let (orders, inbox) = mpsc::unbounded_channel();
    let door = Door { orders, connections: Arc::default() };
    let shared = Arc::clone(shared);
    let connections = Arc::clone(&door.connections);
    let alive = alive.clone();
    let connector = tls::Connectors::new().map_err(io::Error::other)?;
    let (started, outcome) = std::sync::mpsc::channel();
    thread::Builder::new().name("gateway-worker".into()).spawn(move || {
        match Builder::new_current_thread().enable_all().build_local(LocalOptions::default()) {
            Ok(runtime) => {
                let _ = started.send(Ok(()));
                let pools = Rc::new(Pools::new(shared.limits.clone(), connector));
                let worker = Worker { shared, pools, draining_since: Cell::new(None) };
                runtime.block_on(work(Rc::new(worker), inbox, Rc::new(Roster::new(connections))));
            }
            Err(error) => drop(started.send(Err(error))),
        }
        drop(alive);
    })?;
    outcome.recv().map_err(io::Error::other)??;
    Ok(door)
}

async fn work(worker: Rc<Worker>, mut inbox: mpsc::UnboundedReceiver<Order>, roster: Rc<Roster>) {
    spawn_local(Rc::clone(&worker.pools).sweep());
    while let Some(order) = inbox.recv().await {
        match order {
            Order::Serve { stream, peer, entrance } => {
                spawn_local(front::serve(Rc::clone(&worker), roster.enter(), stream, peer, entrance));
            }
            Order::Review => roster.wake_all(),
        }
    }

    worker.draining_since.set(Some(Instant::now()));
    roster.wake_all();
    let _ = timeout(worker.shared.limits.drain, roster.emptied()).await;
}
