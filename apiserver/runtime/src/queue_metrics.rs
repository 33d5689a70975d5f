//! Metrics for a controller's work queue, named like Kubernetes' workqueue metrics.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_component_base::metrics::{Counter, Gauge, Histogram, Registry};

/// Counting a long queue is slow, so it is done at most this often.
const COUNT_EVERY: Duration = Duration::from_secs(1);

/// The metrics of one queue. The default value is not registered anywhere.
#[derive(Clone, Default)]
pub struct QueueMetrics {
    adds: Arc<Counter>,
    depth: Arc<Gauge>,
    waits: Arc<Histogram>,
    counted: Option<Instant>,
}

impl QueueMetrics {
    /// Registers the metrics of this controller.
    pub fn new(registry: &Registry, controller: &str) -> QueueMetrics {
        let labels = &[("name", controller)];
        QueueMetrics {
            adds: registry.counter("workqueue_adds_total", labels, "Tasks that have passed the queue."),
            depth: registry.gauge("workqueue_depth", labels, "Tasks that are due, if this server may run them."),
            waits: registry.histogram("workqueue_queue_duration_seconds", labels, "The wait of a task that is due."),
            counted: None,
        }
    }

    pub(crate) fn note_start(&self, waited: Duration) {
        self.adds.increment();
        self.waits.observe(waited);
    }

    pub(crate) fn note_depth(&mut self, mut due: impl Iterator, now: Instant) {
        if due.next().is_none() {
            self.depth.set(0);
        } else if self.counted.is_none_or(|counted| now >= counted + COUNT_EVERY) {
            self.depth.set(i64::try_from(due.count() + 1).unwrap_or(i64::MAX));
            self.counted = Some(now);
        }
    }
}
