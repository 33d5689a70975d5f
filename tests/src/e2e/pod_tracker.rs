//! Records when each pod was created, and when and on which node it first appeared.
//!
//! A pod *appears*, or is *seen*, when a simulated node receives it through its session, the node's stream from the API
//! server. The table of these records is the [`PodTracker`].

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use minipod_proto::v1::ObjectMeta;
use tokio::sync::Notify;

/// The times and nodes of a benchmark's pods. All node sessions and creators write to it concurrently, without a lock.
#[derive(Debug)]
pub struct PodTracker {
    prefix: &'static str,
    start: Instant,
    slots: Vec<Slot>,
    seen: AtomicUsize,
    moved: AtomicUsize,
    more: Notify,
}

/// The record of one pod. Times are in nanoseconds since the tracker's start. 0 means that the event has not happened
/// yet.
#[derive(Debug, Default)]
struct Slot {
    created: AtomicU64,
    seen: AtomicU64,
    /// The node's number plus 1. 0 means that no node has the pod yet.
    node: AtomicUsize,
}

impl PodTracker {
    /// A tracker for the pods `PREFIX-0`, `PREFIX-1` and so on.
    pub fn new(prefix: &'static str, pods: usize) -> PodTracker {
        let slots = (0..pods).map(|_| Slot::default()).collect();
        let seen = AtomicUsize::new(0);
        let moved = AtomicUsize::new(0);
        PodTracker { prefix, start: Instant::now(), slots, seen, moved, more: Notify::new() }
    }

    /// The name of a pod.
    pub fn name(&self, index: usize) -> String {
        format!("{}-{index}", self.prefix)
    }

    /// The number of tracked pods.
    pub fn pods(&self) -> usize {
        self.slots.len()
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX).max(1)
    }

    /// Records that a pod's create request is about to be sent.
    pub fn created(&self, index: usize) {
        if let Some(slot) = self.slots.get(index) {
            slot.created.store(self.now(), Ordering::Relaxed);
        }
    }

    /// Records that a node's session has delivered a pod.
    pub fn seen(&self, pod: &ObjectMeta, node: usize) {
        let index = pod.name.strip_prefix(self.prefix).and_then(|rest| rest.strip_prefix('-')?.parse::<usize>().ok());
        let Some(slot) = index.and_then(|index| self.slots.get(index)) else { return };
        match slot.node.compare_exchange(0, node + 1, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => {
                slot.seen.store(self.now(), Ordering::Release);
                self.seen.fetch_add(1, Ordering::AcqRel);
                self.more.notify_one();
            }
            Err(before) if before != node + 1 => {
                self.moved.fetch_add(1, Ordering::AcqRel);
            }
            Err(_) => {}
        }
    }

    /// The number of pods that have appeared on a node.
    pub fn count(&self) -> usize {
        self.seen.load(Ordering::Acquire)
    }

    /// The number of times that a pod appeared on a second node. It must be 0.
    pub fn moved(&self) -> usize {
        self.moved.load(Ordering::Acquire)
    }

    /// The number of the node on which a pod appeared.
    pub fn node(&self, index: usize) -> Option<usize> {
        self.slots.get(index)?.node.load(Ordering::Acquire).checked_sub(1)
    }

    /// Waits until all pods have appeared.
    ///
    /// # Errors
    /// When no pod appears within `timeout`. The error says how many have appeared.
    pub async fn wait_for_all_pods(&self, timeout: Duration) -> Result<(), String> {
        while self.count() < self.pods() {
            let before = self.count();
            let more = tokio::time::timeout(timeout, self.more.notified()).await;
            if more.is_err() && self.count() == before {
                let seen = self.count();
                let pods = self.pods();
                return Err(format!("{seen} of {pods} pods {}-N were seen, and none for {timeout:?}", self.prefix));
            }
        }

        Ok(())
    }

    /// For each pod, the milliseconds from its create request until it appeared on its node. Sorted.
    pub fn latencies_ms(&self) -> Vec<f64> {
        let took = |slot: &Slot| {
            let created = slot.created.load(Ordering::Relaxed);
            let seen = slot.seen.load(Ordering::Acquire);
            (created > 0 && seen > 0).then(|| seen.saturating_sub(created) as f64 / 1e6)
        };
        let mut all: Vec<f64> = self.slots.iter().filter_map(took).collect();
        all.sort_by(f64::total_cmp);
        all
    }

    /// Seconds from the first create request until the last pod appeared.
    pub fn span_s(&self) -> f64 {
        let first = self.slots.iter().map(|slot| slot.created.load(Ordering::Relaxed)).filter(|at| *at > 0).min();
        let last = self.slots.iter().map(|slot| slot.seen.load(Ordering::Acquire)).max();
        last.zip(first).map_or(0.0, |(last, first)| last.saturating_sub(first) as f64 / 1e9)
    }

    /// The number of pods that appeared in each second since the first create request.
    pub fn by_second(&self) -> Vec<usize> {
        let first = self.slots.iter().map(|slot| slot.created.load(Ordering::Relaxed)).min().unwrap_or(0);
        let mut seconds = Vec::new();
        for at in self.slots.iter().map(|slot| slot.seen.load(Ordering::Acquire)).filter(|at| *at > 0) {
            let second = usize::try_from(at.saturating_sub(first) / 1_000_000_000).unwrap_or(0);
            if seconds.len() <= second {
                seconds.resize(second + 1, 0);
            }
            if let Some(count) = seconds.get_mut(second) {
                *count += 1;
            }
        }

        seconds
    }
}

/// The percentile of a sorted sample, by the nearest-rank method.
pub fn percentile(sorted: &[f64], percent: usize) -> f64 {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied().unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> ObjectMeta {
        ObjectMeta { name: name.to_owned(), ..ObjectMeta::default() }
    }

    #[tokio::test]
    async fn a_pod_is_counted_once_and_a_double_binding_is_detected() {
        let tracker = PodTracker::new("pod", 2);
        tracker.created(0);
        tracker.seen(&named("pod-0"), 3);
        tracker.seen(&named("pod-0"), 3);
        tracker.seen(&named("init-1"), 3);
        tracker.seen(&named("pod-2"), 3);
        assert_eq!((tracker.count(), tracker.moved(), tracker.node(0), tracker.node(1)), (1, 0, Some(3), None));
        assert!(tracker.wait_for_all_pods(Duration::from_millis(1)).await.is_err());

        tracker.seen(&named("pod-0"), 4);
        tracker.seen(&named("pod-1"), 0);
        assert_eq!((tracker.count(), tracker.moved(), tracker.node(1)), (2, 1, Some(0)));
        assert_eq!(tracker.wait_for_all_pods(Duration::ZERO).await, Ok(()));
        assert_eq!(tracker.latencies_ms().len(), 1, "of the second pod no create was told");
    }
}
