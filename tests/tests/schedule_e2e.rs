//! Runs the workloads of the benchmark `schedule-e2e` with a hundredth of the nodes and pods. Each pod must be bound
//! once and appear at its node, and no node may be overcommitted. The tests do not check the measured times.

use minipod_tests::cluster::store;
use minipod_tests::e2e::{limits, measure, queries, workload};
use minipod_tests::plane::Port;

const SMALLER: usize = 100;

#[tokio::test(flavor = "multi_thread")]
async fn every_workload_binds_each_measured_pod_once_and_notifies_its_node() {
    let dir = tempfile::tempdir().expect("a directory");
    for workload in workload::ALL {
        let measurements = measure::run(&workload.divided(SMALLER), store(), Port::Secure, dir.path()).await;
        let measurements = measurements.unwrap_or_else(|error| panic!("{}: {error}", workload.name));
        assert!(measurements.iter().take(3).all(|(_, value)| *value > 0.0), "{measurements:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_benchmark_components_work_standalone() {
    let dir = tempfile::tempdir().expect("a directory");
    let measurements =
        limits::run(store(), Port::Plain, dir.path(), SMALLER).await.unwrap_or_else(|error| panic!("{error}"));
    assert!(measurements.len() == 4 && measurements.iter().all(|(_, value)| *value > 0.0), "{measurements:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_and_disruption_budgets_work_while_pods_are_being_bound() {
    let dir = tempfile::tempdir().expect("a directory");
    let measurements =
        queries::run(store(), Port::Secure, dir.path(), SMALLER).await.unwrap_or_else(|error| panic!("{error}"));
    let measurement =
        |name: &str| measurements.iter().find(|(key, _)| key == &format!("questions_{name}")).expect("measured").1;
    assert!(
        measurement("explains") > 0.0 && measurement("evict_p50_ms") > 0.0 && measurement("pods_s") > 0.0,
        "{measurements:?}"
    );
}
