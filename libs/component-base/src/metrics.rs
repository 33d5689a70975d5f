//! Counters, gauges and histograms for a process's `/metrics` endpoint.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::exposition::{self, Exposition, MetricFamily, SeriesLabels};

/// The default bucket upper bounds, in seconds. The smallest suits a write to a fast disk, and the largest suits a call
/// that almost reaches its timeout.
const BOUNDS_S: [f64; 16] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// A number that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds 1.
    pub fn increment(&self) {
        self.add(1);
    }

    /// Adds `n`.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// The current value.
    #[must_use]
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A number that goes up and down.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    /// Sets the gauge to `value`.
    pub fn set(&self, value: i64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Adds `n`, which may be negative.
    pub fn add(&self, n: i64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// The current value.
    #[must_use]
    pub fn value(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A histogram of durations.
#[derive(Debug)]
pub struct Histogram {
    bounds_s: &'static [f64],
    buckets: Box<[AtomicU64]>,
    count: AtomicU64,
    /// The sum has two parts, because certificate lifetimes would soon overflow a sum of microseconds.
    whole_s: AtomicU64,
    fractions_us: AtomicU64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram::new(&BOUNDS_S)
    }
}

impl Histogram {
    fn new(bounds_s: &'static [f64]) -> Histogram {
        let buckets = bounds_s.iter().map(|_| 0.into()).collect();
        Histogram { bounds_s, buckets, count: 0.into(), whole_s: 0.into(), fractions_us: 0.into() }
    }

    /// Counts one duration.
    pub fn observe(&self, duration: Duration) {
        if let Some(bucket) = self.bounds_s.iter().position(|bound| duration.as_secs_f64() <= *bound) {
            self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        }
        self.count.fetch_add(1, Ordering::Relaxed);
        self.whole_s.fetch_add(duration.as_secs(), Ordering::Relaxed);
        self.fractions_us.fetch_add(duration.subsec_micros().into(), Ordering::Relaxed);
    }

    fn print(&self, family: &mut MetricFamily<'_>, labels: &SeriesLabels) {
        let counts: Vec<u64> = self.buckets.iter().map(|bucket| bucket.load(Ordering::Relaxed)).collect();
        // Other threads may observe durations meanwhile, and they update the bucket before the count. `max` keeps the
        // count from being smaller than the last bucket, which Prometheus requires.
        let count = self.count.load(Ordering::Relaxed).max(counts.iter().sum());
        let fractions = Duration::from_micros(self.fractions_us.load(Ordering::Relaxed));
        let sum_s = self.whole_s.load(Ordering::Relaxed) as f64 + fractions.as_secs_f64();
        family.buckets(labels, self.bounds_s.iter().copied().zip(exposition::cumulative(counts)), count, sum_s);
    }
}

#[derive(Debug, Clone)]
enum Metric {
    Counter(Arc<Counter>),
    Gauge(Arc<Gauge>),
    Histogram(Arc<Histogram>),
}

#[derive(Debug, Clone)]
struct Family {
    help: &'static str,
    metrics: BTreeMap<SeriesLabels, Metric>,
}

/// A function that sets gauges to their current values, or returns more lines.
type Collector = Box<dyn Fn() -> String + Send + Sync>;

/// All metrics of a process. Requesting the same name and labels twice returns the same metric.
#[derive(Default)]
pub struct Registry {
    families: Mutex<BTreeMap<&'static str, Family>>,
    collectors: Mutex<Vec<Collector>>,
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registry").field("families", &self.families).finish_non_exhaustive()
    }
}

impl Registry {
    /// Returns a counter. By convention its name ends with `_total`.
    pub fn counter(&self, name: &'static str, labels: &[(&str, &str)], help: &'static str) -> Arc<Counter> {
        match self.metric(name, labels, help, || Metric::Counter(Arc::default())) {
            Metric::Counter(counter) => counter,
            // A metric of another type has the same name and labels, which is a bug. The new counter works, but
            // `/metrics` does not show it.
            _ => Arc::default(),
        }
    }

    /// Returns a gauge.
    pub fn gauge(&self, name: &'static str, labels: &[(&str, &str)], help: &'static str) -> Arc<Gauge> {
        match self.metric(name, labels, help, || Metric::Gauge(Arc::default())) {
            Metric::Gauge(gauge) => gauge,
            _ => Arc::default(),
        }
    }

    /// Returns a histogram of durations. By convention its name ends with `_seconds`.
    pub fn histogram(&self, name: &'static str, labels: &[(&str, &str)], help: &'static str) -> Arc<Histogram> {
        self.histogram_with_bounds(name, labels, help, &BOUNDS_S)
    }

    /// Like [`Registry::histogram`], with these bucket upper bounds, in ascending order.
    pub fn histogram_with_bounds(
        &self,
        name: &'static str,
        labels: &[(&str, &str)],
        help: &'static str,
        bounds_s: &'static [f64],
    ) -> Arc<Histogram> {
        match self.metric(name, labels, help, || Metric::Histogram(Arc::new(Histogram::new(bounds_s)))) {
            Metric::Histogram(histogram) => histogram,
            _ => Arc::default(),
        }
    }

    fn metric(
        &self,
        name: &'static str,
        labels: &[(&str, &str)],
        help: &'static str,
        create: impl FnOnce() -> Metric,
    ) -> Metric {
        let mut families = self.families.lock().unwrap_or_else(PoisonError::into_inner);
        let family = families.entry(name).or_insert_with(|| Family { help, metrics: BTreeMap::new() });
        family.metrics.entry(exposition::labels(labels)).or_insert_with(create).clone()
    }

    /// Registers a function that [`Registry::render`] calls before each rendering. The function sets gauges whose
    /// values are kept elsewhere, and should be fast.
    pub fn before_render(&self, collect: impl Fn() + Send + Sync + 'static) {
        self.append(move || {
            collect();
            String::new()
        });
    }

    /// Registers a function whose lines are appended to the output, for metrics whose labels come and go.
    pub fn append(&self, collect: impl Fn() -> String + Send + Sync + 'static) {
        self.collectors.lock().unwrap_or_else(PoisonError::into_inner).push(Box::new(collect));
    }

    /// Renders the `/metrics` page with the current values.
    #[must_use]
    pub fn render(&self) -> String {
        let appended: String =
            self.collectors.lock().unwrap_or_else(PoisonError::into_inner).iter().map(|collect| collect()).collect();

        // Requests need the lock, so the slow formatting works on a copy.
        let families = self.families.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut page = Exposition::default();
        for (name, family) in &families {
            let kind = match family.metrics.values().next() {
                Some(Metric::Counter(_)) => "counter",
                Some(Metric::Gauge(_)) => "gauge",
                Some(Metric::Histogram(_)) => "histogram",
                None => continue,
            };
            let mut samples = page.family(name, kind, family.help);

            for (labels, metric) in &family.metrics {
                match metric {
                    Metric::Counter(counter) => samples.sample(labels, counter.value()),
                    Metric::Gauge(gauge) => samples.sample(labels, gauge.value()),
                    Metric::Histogram(histogram) => histogram.print(&mut samples, labels),
                }
            }
        }

        page.finish() + &appended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_has_help_type_labels_and_cumulative_buckets() {
        let registry = Registry::default();
        let looks = registry.gauge("looks", &[], "Looks.");
        registry.before_render(move || looks.add(1));
        assert!(registry.render().contains("\nlooks 1\n"));

        registry.counter("calls_total", &[("code", "O\"K")], "Calls.").add(2);
        registry.counter("calls_total", &[("code", "O\"K")], "Calls.").increment();
        registry.gauge("streams", &[], "Open streams.").set(-1);
        let seconds = registry.histogram("call_seconds", &[("kind", "Pod")], "Duration.");
        seconds.observe(Duration::from_millis(3));
        seconds.observe(Duration::from_secs(60));

        let text = registry.render();
        for line in [
            "# HELP calls_total Calls.",
            "# TYPE calls_total counter",
            "calls_total{code=\"O\\\"K\"} 3",
            "# TYPE streams gauge",
            "streams -1",
            "looks 2",
            "call_seconds_bucket{kind=\"Pod\",le=\"0.0001\"} 0",
            "call_seconds_bucket{kind=\"Pod\",le=\"0.0025\"} 0",
            "call_seconds_bucket{kind=\"Pod\",le=\"0.005\"} 1",
            "call_seconds_bucket{kind=\"Pod\",le=\"10\"} 1",
            "call_seconds_bucket{kind=\"Pod\",le=\"+Inf\"} 2",
            "call_seconds_sum{kind=\"Pod\"} 60.003",
            "call_seconds_count{kind=\"Pod\"} 2",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} is not in\n{text}");
        }
    }
}
