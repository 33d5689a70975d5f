//! Runs one workload of the benchmark `schedule-e2e` on a new cluster with simulated nodes. It first creates the
//! workload's initial pods. Then it measures how fast additional pods reach their nodes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use minictl_machine::local::Store;

use super::pod_tracker::{PodTracker, percentile};
use super::workload::Workload;
use super::{load, verify};
use crate::plane::{ControlPlane, Port, USER};

/// The benchmark fails if no pod reaches a node for this long.
pub const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// The name of the scheduler that binds the benchmark's pods.
pub const SCHEDULER: &str = "default-scheduler";

/// The manifest of the PriorityClasses that the preemption workload uses.
const PRIORITIES: &str = "apiVersion: scheduling.k8s.io/v1\nkind: PriorityClass\nmetadata: {name: low}\nvalue: 1\n---\n\
                          apiVersion: scheduling.k8s.io/v1\nkind: PriorityClass\nmetadata: {name: high}\nvalue: 1000\n";

/// The results: keys and values.
pub type Measurements = Vec<(String, f64)>;

/// Runs a workload, checks the final state and returns the results.
///
/// # Errors
/// When a process does not start, the API server refuses a request, or the final check fails.
pub async fn run(workload: &Workload, store: Store, port: Port, dir: &Path) -> Result<Measurements, String> {
    let plane = ControlPlane::start(store, port, dir)?;
    let client = plane.admin().client()?;
    let init = Arc::new(PodTracker::new("init", workload.init.1));
    let measured = Arc::new(PodTracker::new("pod", workload.measured.1));
    let _nodes = load::join(plane.admin(), workload, &[Arc::clone(&init), Arc::clone(&measured)]).await?;
    load::apply(&client, PRIORITIES).await?;
    if port == Port::Secure {
        load::apply(&client, &editor(USER)).await?;
    }
    load::create(plane.user(), &init, workload.init.0, SCHEDULER, workload.together).await?;
    if workload.init_fits() {
        init.wait_for_all_pods(PROGRESS_TIMEOUT).await?;
    }

    let before = plane.cpu_seconds();
    let churn = workload.churn.then(|| tokio::spawn(load::churn(client.clone(), plane.admin().clone())));
    load::create(plane.user(), &measured, workload.measured.0, SCHEDULER, workload.together).await?;
    measured.wait_for_all_pods(PROGRESS_TIMEOUT).await?;
    let after = plane.cpu_seconds();
    if let Some(churn) = churn {
        if churn.is_finished() {
            churn.await.map_err(|error| error.to_string())??;
        } else {
            churn.abort();
        }
    }

    // The initial pods may be gone: in the preemption workload, pods of high priority replace them.
    let preempts = workload.measured.0 == super::workload::PodShape::High;
    let trackers: &[&PodTracker] = if preempts || !workload.init_fits() { &[&measured] } else { &[&init, &measured] };
    verify::check(&client, trackers).await?;
    let seconds: Vec<String> = measured.by_second().iter().map(usize::to_string).collect();
    eprintln!("    {} ({store:?}), pods each second: {}", workload.name, seconds.join(" "));
    Ok(measurements(workload.name, &measured, &before, &after))
}

/// A manifest that grants a user the `edit` role.
fn editor(user: &str) -> String {
    format!(
        "apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRoleBinding\nmetadata: {{name: {user}}}\n\
         subjects: [{{kind: User, name: {user}}}]\nroleRef: {{kind: ClusterRole, name: edit}}\n"
    )
}

fn measurements(name: &str, tracker: &PodTracker, before: &[(&str, f64)], after: &[(&str, f64)]) -> Measurements {
    let latencies = tracker.latencies_ms();
    let pods = tracker.pods() as f64;
    let mut measurements = vec![
        (format!("{name}_pods_s"), pods / tracker.span_s()),
        (format!("{name}_p50_ms"), percentile(&latencies, 50)),
        (format!("{name}_p99_ms"), percentile(&latencies, 99)),
    ];
    for ((process, after), (_, before)) in after.iter().zip(before) {
        measurements.push((format!("{name}_{process}_cpu_us_per_pod"), (after - before) * 1e6 / pods));
    }

    measurements
}
