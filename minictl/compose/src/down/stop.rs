//! Removes a project's workloads in waves, and waits for the pods of each wave before it begins the next.

use std::collections::BTreeSet;
use std::time::Duration;

use minictl_core::connection::Connection;
use minictl_core::console::ProgressLine;
use minictl_core::error::CliError;
use minictl_core::waiting;
use minipod_proto::v1::Object;
use minipod_proto::{Kind, templates};
use tokio::time::timeout_at;

use super::super::stored::{self, service_of};

/// Workloads that stop at the same time.
pub struct StopWave<'a> {
    pub workloads: Vec<&'a Object>,
    /// The names of the workloads in later waves.
    later: BTreeSet<String>,
}

/// Splits `workloads` by `order`. Those that it lacks stop first, because no service is known to need them. A wave
/// without workloads still waits for the pods that an interrupted `down` has left.
pub fn waves<'a>(workloads: &[&'a Object], order: &[Vec<String>]) -> Vec<StopWave<'a>> {
    let mut later: BTreeSet<String> = order.iter().flatten().cloned().collect();
    let unknown = workloads.iter().copied().filter(|workload| !later.contains(&workload.meta().name));
    let mut waves = vec![StopWave { workloads: unknown.collect(), later: later.clone() }];

    for names in order {
        later.retain(|name| !names.contains(name));
        let own = workloads.iter().copied().filter(|workload| names.contains(&workload.meta().name));
        waves.push(StopWave { workloads: own.collect(), later: later.clone() });
    }

    waves
}

impl StopWave<'_> {
    /// Whether a pod must be gone before the next wave begins.
    pub fn awaits(&self, pod: &Object) -> bool {
        // A pod without a controller is a user's copy, which nothing will terminate.
        pod.meta().controller().is_some() && service_of(pod.meta()).is_none_or(|service| !self.later.contains(service))
    }

    /// The longest time for which one of its pods may ignore SIGTERM.
    pub fn grace_period(&self) -> Duration {
        let pods = self.workloads.iter().filter_map(|workload| templates::pod_of(workload));
        let longest = pods.filter_map(|pod| pod.spec().termination_grace_period_seconds).max();
        Duration::from_secs(longest.unwrap_or(0).unsigned_abs())
    }
}

pub async fn until_pods_are_gone(
    connection: &Connection,
    namespace: &str,
    is_awaited: impl Fn(&Object) -> bool,
    timeout: Duration,
) -> Result<(), CliError> {
    let query = stored::query(namespace);
    let mut line = ProgressLine::default();
    let mut left = String::new();
    let gone = waiting::until_all(connection, Kind::Pod, &query, |pods| {
        let mut awaited = pods.by_name.values().filter(|pod| is_awaited(pod));
        let Some(pod) = awaited.next() else { return Some(()) };
        left.clone_from(&pod.meta().name);
        line.show(&format!("pods that must still end: {}", 1 + awaited.count()));
        None
    });

    let gone = timeout_at(waiting::deadline(timeout), gone).await;
    line.clear();
    gone.unwrap_or_else(|_| {
        let message = format!("pod {left} has not ended after {} s, so its dependencies still run", timeout.as_secs());
        Err(CliError::failed(message, format!("see `minictl why {left} -n {namespace}`, and then run `down` again")))
    })
}
