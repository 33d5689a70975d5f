//! Fills a cluster with simulated nodes and running pods. Then it measures the API server while idle, under a stream of
//! changes, and after a kill.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use minictl_machine::local::Store;
use minipod_client::{Query, Servers};
use minipod_identity::User;
use minipod_identity::user::NODES;
use minipod_proto::v1::Pod;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::agent::{Agent, Totals};
use super::watcher::Watcher;
use crate::e2e::load;
use crate::e2e::measure::{Measurements, PROGRESS_TIMEOUT, SCHEDULER};
use crate::e2e::pod_tracker::{PodTracker, percentile};
use crate::e2e::workload::{PodShape, TOGETHER};
use crate::kernel;
use crate::plane::{ControlPlane, Port};

/// Number of pods for each node.
const PODS_PER_NODE: usize = 20;
/// Node starts are spread over at least this long, which is two heartbeat intervals. That spaces the heartbeats evenly,
/// the most expensive case for the API server.
const JOINING: Duration = Duration::from_secs(10);
/// Maximum number of new nodes that register at the same time. After the kill, all nodes come back at once.
const MAX_JOINING: usize = 32;
/// The time for the datastore to finish a snapshot, before the idle cost is measured.
const SETTLE: Duration = Duration::from_secs(10);
/// The length of the idle period. It contains one run of each task that the API server runs once a minute.
const IDLE_PERIOD: Duration = Duration::from_secs(60);
/// The length of the stream of changes, in seconds. Each node reports one change a second.
const STREAM_S: usize = 10;

/// A running cluster.
struct Cluster {
    plane: ControlPlane,
    totals: Arc<Totals>,
    tracker: Arc<PodTracker>,
    /// For each node, the channel that makes it report a restart.
    restarts: Vec<mpsc::UnboundedSender<i32>>,
    _agents: JoinSet<()>,
}

/// Runs the benchmark, and calls `show` with the results of each step. The datastore keeps its data below `dir`.
///
/// # Errors
/// When a process does not start, the API server refuses something, or a step makes no progress.
pub async fn run(nodes: usize, dir: &Path, show: impl Fn(Measurements)) -> Result<(), String> {
    minipod_component_base::open_file_limit::raise_open_files();
    let mut cluster = Cluster::start(nodes, dir).await?;
    let named =
        |measurements: Vec<(&str, f64)>| measurements.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
    show(named(cluster.fill().await?));
    show(named(cluster.rest().await?));
    show(named(cluster.stream().await?));
    show(named(cluster.kill().await?));
    match cluster.totals.faults.load(Relaxed) {
        0 => Ok(()),
        faults => Err(format!("{faults} reports were refused, or pods were missing on their nodes")),
    }
}

impl Cluster {
    /// Starts the control plane and the nodes, and waits until each node has opened its session (its control stream to
    /// the API server).
    async fn start(nodes: usize, dir: &Path) -> Result<Cluster, String> {
        let plane = ControlPlane::start(Store::Embedded, Port::Secure, dir)?;
        let servers = Servers::new([plane.admin().url()]).map_err(|error| error.to_string())?;
        let totals = Arc::new(Totals::default());
        let tracker = Arc::new(PodTracker::new("pod", nodes * PODS_PER_NODE));
        let credentials = |index| plane.login(&User::node(&load::node_name(index)).name, NODES);
        let node_credentials: Vec<_> = (0..nodes).map(credentials).collect::<Result<_, _>>()?;
        let mut agents = JoinSet::new();
        let mut restarts = Vec::new();
        let start = Instant::now();

        for (index, credentials) in node_credentials.into_iter().enumerate() {
            sleep_until(start + JOINING.mul_f64(index as f64 / nodes as f64)).await;
            reach("sessions", &totals.sessions, index.saturating_sub(MAX_JOINING)).await?;
            let (sender, receiver) = mpsc::unbounded_channel();
            let agent = Agent::new(index, credentials, Arc::clone(&tracker), Arc::clone(&totals));
            agents.spawn(agent.run(servers.clone(), receiver));
            restarts.push(sender);
        }

        reach("sessions", &totals.sessions, nodes).await?;
        Ok(Cluster { plane, totals, tracker, restarts, _agents: agents })
    }

    /// Creates the pods, and waits until all of them run.
    async fn fill(&self) -> Result<Vec<(&'static str, f64)>, String> {
        let start = Instant::now();
        let pods = self.tracker.pods();
        let without_pods_mb = self.megabytes(kernel::rss_kb)?;
        load::create(self.plane.admin(), &self.tracker, PodShape::Default, SCHEDULER, TOGETHER).await?;
        reach("running pods", &self.totals.running, pods).await?;
        Ok(vec![
            ("nodes", self.restarts.len() as f64),
            ("pods", pods as f64),
            ("memory_without_pods_mb", without_pods_mb),
            ("all_pods_running_s", start.elapsed().as_secs_f64()),
        ])
    }

    /// Measures the API server while the nodes send only heartbeats.
    async fn rest(&self) -> Result<Vec<(&'static str, f64)>, String> {
        sleep(SETTLE).await;
        let written = || kernel::written_bytes(self.plane.apiserver_pid()).ok_or("the API server has ended");
        let cpu_s = self.cpu_seconds();
        let bytes = written()?;
        let sessions = self.totals.sessions.load(Relaxed);
        sleep(IDLE_PERIOD).await;
        Ok(vec![
            ("rest_cpu_pct", (self.cpu_seconds() - cpu_s) / IDLE_PERIOD.as_secs_f64() * 100.0),
            ("rest_written_kib_s", (written()? - bytes) as f64 / 1024.0 / IDLE_PERIOD.as_secs_f64()),
            ("rest_new_sessions", (self.totals.sessions.load(Relaxed) - sessions) as f64),
            ("memory_mb", self.megabytes(kernel::rss_kb)?),
        ])
    }

    /// Has the nodes report restarts at a steady rate. A report's latency runs from when it is due at its node until a
    /// watcher of all pods sees the change. The watcher identifies the report by its restart count.
    async fn stream(&self) -> Result<Vec<(&'static str, f64)>, String> {
        let client = self.plane.admin().client()?;
        let none = Query::all().with_fields("spec.nodeName=none");
        let revision = client.list::<Pod>(&none).await.map_err(|error| error.to_string())?.revision;
        let mut watcher = Watcher::open(self.plane.admin(), revision).await?;
        let rate = self.restarts.len();
        let pods = self.tracker.pods();
        let events = rate * STREAM_S;

        // Each report is about a different pod, so that the API server cannot merge two of them.
        let nodes = (0..events).filter_map(|event| self.tracker.node(event * pods / events));
        let senders: Vec<_> = nodes.map(|node| self.restarts[node].clone()).collect();
        let cpu_s = self.cpu_seconds();
        let start = Instant::now();
        let due = move |count: i32| start + Duration::from_secs_f64(f64::from(count) / rate as f64);
        tokio::spawn(async move {
            for (count, sender) in (1..).zip(senders) {
                if due(count) > Instant::now() {
                    sleep_until(due(count)).await;
                }
                // The nodes live as long as the cluster.
                let _ = sender.send(count);
            }
        });

        let mut delays_ms = Vec::with_capacity(events);
        while delays_ms.len() < events {
            let stuck = |_| format!("the watcher got {} of {events} changes", delays_ms.len());
            let count = timeout(PROGRESS_TIMEOUT, watcher.next_restart_count()).await.map_err(stuck)??;
            delays_ms.push(due(count).elapsed().as_secs_f64() * 1000.0);
        }

        delays_ms.sort_by(f64::total_cmp);
        Ok(vec![
            ("watch_events_s", events as f64 / start.elapsed().as_secs_f64()),
            ("watch_delay_p50_ms", percentile(&delays_ms, 50)),
            ("watch_delay_p99_ms", percentile(&delays_ms, 99)),
            ("watch_cpu_us_per_event", (self.cpu_seconds() - cpu_s) * 1e6 / events as f64),
            ("memory_peak_mb", self.megabytes(kernel::peak_rss_kb)?),
        ])
    }

    /// Kills the API server and starts it again at once. Measures the time until every node has its pods and its routes
    /// in a new session.
    async fn kill(&mut self) -> Result<Vec<(&'static str, f64)>, String> {
        let start = Instant::now();
        let before = self.totals.sessions.load(Relaxed);
        tokio::task::block_in_place(|| self.plane.restart_apiserver())?;
        reach("sessions", &self.totals.sessions, before + 1).await?;
        let first_s = start.elapsed().as_secs_f64();
        reach("sessions", &self.totals.sessions, before + self.restarts.len()).await?;
        Ok(vec![
            ("first_session_back_s", first_s),
            ("sessions_back_s", start.elapsed().as_secs_f64()),
            ("restart_cpu_s", self.cpu_seconds()),
            ("restart_memory_peak_mb", self.megabytes(kernel::peak_rss_kb)?),
        ])
    }

    fn megabytes(&self, read_kb: fn(u32) -> Option<u64>) -> Result<f64, String> {
        Ok(read_kb(self.plane.apiserver_pid()).ok_or("the API server has ended")? as f64 / 1024.0)
    }

    /// The CPU time of the API server since its start.
    fn cpu_seconds(&self) -> f64 {
        self.plane.cpu_seconds().into_iter().filter(|(name, _)| *name == "apiserver").map(|(_, cpu_s)| cpu_s).sum()
    }
}

/// Waits until a counter reaches a value. Fails if it stalls for too long.
async fn reach(what: &str, count: &AtomicUsize, wanted: usize) -> Result<(), String> {
    let mut last = 0;
    let mut since = Instant::now();
    loop {
        let now = count.load(Relaxed);
        if now >= wanted {
            return Ok(());
        }

        if now != last {
            (last, since) = (now, Instant::now());
        } else if since.elapsed() > PROGRESS_TIMEOUT {
            return Err(format!("{now} of {wanted} {what}, and no more for {PROGRESS_TIMEOUT:?}"));
        }
        sleep(Duration::from_millis(10)).await;
    }
}
