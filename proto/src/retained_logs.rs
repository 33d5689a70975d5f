//! Retained logs: the records of deleted pods (`RetainedPod`) whose logs a node still has. Nodes, API servers and clients
//! share these rules.

use std::cmp::Reverse;

use crate::container_reasons::TerminationReason;
use crate::v1::{FindRetainedPodsRequest, RetainedContainer, RetainedPod, RetainedPodList, RetainedRun};

/// A list holds at most this many failed pods and as many others, so that healthy pods cannot crowd out a crash.
pub const LISTED_PODS: usize = 100;
/// Largest encoded size of a [`RetainedPod`]. A full list of such records fits into one gRPC message.
pub const MAX_RECORD_BYTES: usize = 20_000;

/// An entry of [`RetainedPod::workloads`].
pub fn workload(kind: &str, name: &str) -> String {
    format!("{kind}/{name}")
}

impl FindRetainedPodsRequest {
    /// Whether the pod matches the request's name and workload filters. The caller checks the namespace.
    pub fn selects(&self, pod: &RetainedPod) -> bool {
        (self.pod.is_empty() || self.pod == pod.name)
            && (self.workload.is_empty() || pod.workloads.contains(&self.workload))
    }
}

impl RetainedPodList {
    /// Sorts the pods newest first, and omits the oldest beyond [`LISTED_PODS`].
    pub fn shorten(&mut self) {
        self.pods.sort_by_cached_key(|pod| (Reverse(pod.ended_ms()), pod.uid.clone()));
        let before = self.pods.len();
        let mut counts = [0; 2];
        self.pods.retain(|pod| {
            let count = &mut counts[usize::from(pod.has_failed)];
            *count += 1;
            *count <= LISTED_PODS
        });
        self.omitted = self.omitted.saturating_add((before - self.pods.len()) as u64);
    }
}

impl RetainedPod {
    /// The container with this name. An empty name selects the default container.
    pub fn container(&self, name: &str) -> Option<&RetainedContainer> {
        let name = if name.is_empty() { &self.default_container } else { name };
        self.containers.iter().find(|container| container.name == name)
    }

    /// When the last container terminated, in milliseconds since 1970. If the node did not observe that: when the pod
    /// was removed.
    pub fn ended_ms(&self) -> i64 {
        let ends = self.containers.iter().filter_map(|container| container.last.as_ref()).map(|run| run.finished_at);
        let last = ends.map(|end| end.or(self.removed_at).unwrap_or_default().unix_ms()).max();
        last.unwrap_or_else(|| self.removed_at.unwrap_or_default().unix_ms())
    }

    /// How the pod terminated, in a few words. The text comes from a node, so escape it.
    pub fn ending(&self) -> String {
        let failed = |run: &&RetainedRun| run.has_failed;
        let default = self.container("");
        let mut containers = default.into_iter().chain(&self.containers);
        let of_failure = containers.find_map(|container| {
            let last = container.last.as_ref().filter(failed).map(RetainedRun::ending);
            let previous = || container.previous.as_ref().filter(failed).map(RetainedRun::ending);
            let ending = last.or_else(|| previous().map(|ending| format!("{ending} before the last restart")))?;
            Some(if self.containers.len() > 1 { format!("{}: {ending}", container.name) } else { ending })
        });
        let of_run = of_failure.or_else(|| default?.last.as_ref().map(RetainedRun::ending)).unwrap_or_default();
        if self.reason.is_empty() { of_run } else { format!("{}, {of_run}", self.reason) }
    }
}

impl RetainedContainer {
    /// The last run, or the one before it.
    pub fn run(&self, previous: bool) -> Option<&RetainedRun> {
        if previous { self.previous.as_ref() } else { self.last.as_ref() }
    }
}

impl RetainedRun {
    /// How the run terminated, such as `exit code 137 (OOMKilled)`.
    pub fn ending(&self) -> String {
        match (self.exit_code, self.reason.as_str()) {
            (None, _) => "exit code unknown".to_owned(),
            (Some(code), reason) if reason.is_empty() || TerminationReason::of(reason).is_plain_exit() => {
                format!("exit code {code}")
            }
            (Some(code), reason) => format!("exit code {code} ({reason})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::Time;

    #[test]
    fn healthy_pods_do_not_displace_failed_pods_from_a_list() {
        let pod = |second: i64| RetainedPod {
            uid: second.to_string(),
            has_failed: second == 3,
            removed_at: Some(Time::from_unix(second, 0)),
            ..RetainedPod::default()
        };
        let mut list = RetainedPodList { pods: (0..500).map(pod).collect(), omitted: 1, ..RetainedPodList::default() };
        list.shorten();
        assert_eq!(list.pods, (400..500).rev().chain([3]).map(pod).collect::<Vec<_>>());
        assert_eq!(list.omitted, 400);
    }

    #[test]
    fn the_termination_summary_identifies_the_failed_run() {
        let run = |exit_code, reason: &str, has_failed| {
            Some(RetainedRun { exit_code, reason: reason.into(), has_failed, ..RetainedRun::default() })
        };
        let container = |name: &str, last, previous| RetainedContainer { name: name.into(), last, previous };
        let stopped = container("app", run(Some(143), "Stopped", false), None);
        let restarted = container("log", run(Some(0), "Completed", false), run(Some(137), "OOMKilled", true));

        for (containers, reason, expected) in [
            (vec![stopped.clone()], "", "exit code 143 (Stopped)"),
            (vec![container("app", run(Some(1), "Error", true), None)], "Evicted", "Evicted, exit code 1"),
            (vec![container("app", run(None, "", true), None)], "", "exit code unknown"),
            (vec![stopped, restarted], "", "log: exit code 137 (OOMKilled) before the last restart"),
        ] {
            let reason = reason.to_owned();
            let default_container = "app".to_owned();
            assert_eq!(
                RetainedPod { containers, reason, default_container, ..RetainedPod::default() }.ending(),
                expected
            );
        }
    }
}
