//! The agent's metrics, for `/metrics`.

pub mod counts;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use minipod_component_base::metrics::{Gauge, Histogram, Registry};

use counts::Counts;

/// The kubelet's signal for the eviction of a pod that uses more disk than its manifest allows.
pub const DISK_LIMIT_SIGNAL: &str = "ephemeralpodfs.limit";

/// The agent's metrics.
#[derive(Debug)]
pub struct Metrics {
    /// All metrics, for the endpoint that serves them.
    pub registry: Arc<Registry>,
    pods: Arc<Gauge>,
    connected: Arc<Gauge>,
    waiting: Arc<Gauge>,
    /// Time from a new pod's arrival on the node until its phase is Running.
    pod_start: Arc<Histogram>,
    counts: Mutex<Counts>,
}

impl Default for Metrics {
    fn default() -> Self {
        let registry = Arc::new(Registry::default());
        Self {
            pods: registry.gauge("minipod_node_pods", &[], "Pods that the agent works on."),
            connected: registry.gauge("minipod_node_session_up", &[], "Whether a session with the API server is up."),
            waiting: registry.gauge("minipod_node_reports_waiting", &[], "Pod statuses that are not acknowledged."),
            pod_start: registry.histogram(
                "minipod_node_pod_start_seconds",
                &[],
                "Time from a new pod's arrival on the node until its phase is Running.",
            ),
            counts: Mutex::default(),
            registry,
        }
    }
}

impl Metrics {
    /// The counters for the kubelet-compatible metrics.
    pub fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the time from a new pod's arrival until its phase is Running.
    pub fn pod_started(&self, took: Duration) {
        self.pod_start.observe(took);
        self.counts().pod_starts.observe(took, false);
    }

    /// Records a completed pod lifecycle step, its duration and whether it failed.
    pub fn step(&self, name: &'static str, took: Duration, failed: bool) {
        self.counts().steps.entry(name).or_default().observe(took, failed);
        let help = "Time that a step of a pod's life takes.";
        self.registry.histogram("minipod_node_step_seconds", &[("step", name)], help).observe(took);
        if failed {
            let help = "Steps that failed; they are tried again.";
            self.registry.counter("minipod_node_step_failures_total", &[("step", name)], help).increment();
        }
    }

    /// Sets the gauges: the number of pods, whether the agent is connected to an API server, and the number of
    /// unacknowledged pod statuses.
    pub fn set_gauges(&self, pods: usize, connected: bool, waiting: usize) {
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        self.pods.set(count(pods));
        self.connected.set(i64::from(connected));
        self.waiting.set(count(waiting));
    }
}
