//! Tests the HorizontalPodAutoscaler in an in-memory cluster, with resource and adapter metrics.

use minipod_decisions::autoscaler::Sample;
use minipod_proto::v1::{Amounts, CpuCounter};

use super::*;
use crate::fake::{Cluster, TEMPLATE};

/// The replicas after each period. In each period the ready pods share one of the `loads`, given in millicores.
fn replicas(fields: &str, loads: &[u64]) -> String {
    let template = TEMPLATE.replace("image: old", "image: old, resources: {requests: {cpu: 125m}}");
    let mut cluster = Cluster::with(&format!(
        "kind: ReplicaSet\nmetadata: {{name: a}}\nspec: {{replicas: 2, {template}}}\n---\n\
         kind: HorizontalPodAutoscaler\nmetadata: {{name: h}}\n\
         spec: {{scaleTargetRef: {{kind: ReplicaSet, name: a}}, maxReplicas: 9, {fields}}}"
    ));

    let mut history = ScalingHistory::default();
    let mut seen = Vec::new();
    let mut counter = CpuCounter::default();
    for load in loads {
        let names = cluster.set_phase("", "Ready").names("Pod");
        // The instantaneous sample says that the pods are idle. Only their counters show the load.
        let usage = |counter: &CpuCounter| -> Vec<_> {
            let of_pod = |pod: &str| ContainerUsage {
                pod: pod.into(),
                container: "c".into(),
                used: Some(Amounts::default()),
                cpu_counter: Some(counter.clone()),
                ..Default::default()
            };
            names.split(' ').map(of_pod).collect()
        };

        // New pods get their first reading at the beginning of the period.
        history.meter.read(usage(&counter).iter(), cluster.context().now);
        counter.clock_micros += 15_000_000;
        counter.used_micros += load * 15_000 / names.split(' ').count() as u64;
        let inputs = AutoscalerInputs { usage: usage(&counter), ..AutoscalerInputs::default() };
        let plan = plan("default/h", &inputs, &mut history, &cluster.pass(PERIOD_S).context());
        seen.push(cluster.perform(plan).column("ReplicaSet", "/spec/replicas"));
    }

    seen.join(" ")
}

#[test]
fn replicas_follow_the_load() {
    let slowly = "behavior: {scaleUp: {policies: [{type: Pods, value: 1, periodSeconds: 30}]}}";
    for (fields, loads, want) in [
        ("", &[200, 215, 300][..], "2 2 3"),
        ("", &[5_000, 5_000, 5_000], "4 8 9"),
        ("", &[400, 10, 10], "4 4 4"),
        ("minReplicas: 3", &[10], "3"),
        ("behavior: {scaleDown: {stabilizationWindowSeconds: 20}}", &[400, 10, 10], "4 4 1"),
        ("behavior: {scaleDown: {stabilizationWindowSeconds: 0, selectPolicy: Disabled}}", &[10, 10], "2 2"),
        (slowly, &[900, 900, 900, 900], "3 3 4 4"),
        (
            "metrics: [{type: Resource, resource: {name: cpu, target: {type: AverageValue, averageValue: 50m}}}]",
            &[200],
            "4",
        ),
        ("metrics: [{type: External}]", &[900], "2"),
    ] {
        assert_eq!(replicas(fields, loads), want, "{fields} {loads:?}");
    }
}

const QUEUE: &str = "{type: External, external: {metric: {name: a}, target: {type: AverageValue, averageValue: '10'}}}";
const DELAY: &str = "{type: Object, object: {metric: {name: a}, describedObject: {kind: Service, name: s}, \
    target: {type: Value, value: '10'}}}";
const RATE: &str = "{type: Pods, pods: {metric: {name: a}, target: {type: AverageValue, averageValue: '10'}}}";
const AT_ONCE: &str = "scaleDown: {stabilizationWindowSeconds: 0}";

/// Four replicas, of which the first `ready` are ready and the others pending.
fn with_adapter(metrics: &str, behavior: &str, ready: usize) -> Cluster {
    let mut cluster = Cluster::with(&format!(
        "kind: ReplicaSet\nmetadata: {{name: a}}\nspec: {{replicas: 4, {TEMPLATE}}}\n---\n\
         kind: HorizontalPodAutoscaler\nmetadata: {{name: h}}\n\
         spec: {{scaleTargetRef: {{kind: ReplicaSet, name: a}}, maxReplicas: 9, metrics: [{metrics}], \
         behavior: {{{behavior}}}}}"
    ));
    for pod in cluster.pending().iter().take(ready) {
        cluster.set_phase(pod, "Ready");
    }

    cluster
}

/// Makes one decision, and returns the replicas and the reasons of the conditions. The metric `a` has `values`, in the
/// order of the pods. Other metrics fail.
fn decide(cluster: &mut Cluster, values: &[i64]) -> String {
    let pods = cluster.names("Pod");
    let sample = |(pod, value): (&str, &i64)| Sample { object: pod.into(), milli: value.saturating_mul(1_000) };
    let mut inputs = AutoscalerInputs::default();
    for query in needs("default/h", &inputs, cluster.context().view).queries {
        let samples = (query.metric == "a").then(|| pods.split(' ').zip(values).map(sample).collect());
        inputs.answers.insert(query, samples.ok_or_else(|| "down".to_owned()));
    }

    let plan = plan("default/h", &inputs, &mut ScalingHistory::default(), &cluster.context());
    let replicas = cluster.perform(plan).column("ReplicaSet", "/spec/replicas");
    let reason = |index| cluster.column("HorizontalPodAutoscaler", &format!("/status/conditions/{index}/reason"));
    format!("{replicas} {}", [0, 1, 2].map(reason).join(" "))
}

#[test]
fn the_metrics_of_adapters_have_the_arithmetic_of_kubernetes() {
    let with_broken = &format!("{}, {QUEUE}", RATE.replace("name: a", "name: b"));
    for (metrics, ready, values, want) in [
        (QUEUE, 4, &[44][..], "4 ReadyForNewScale ValidMetricFound DesiredWithinRange"),
        (QUEUE, 0, &[40, 21], "7 SucceededRescale"),
        (QUEUE, 4, &[-5], "1 SucceededRescale ValidMetricFound TooFewReplicas"),
        (QUEUE, 4, &[i64::MAX, i64::MAX], "8 SucceededRescale ValidMetricFound ScaleUpLimit"),
        (QUEUE, 4, &[], "4 SucceededGetScale FailedGetExternalMetric"),
        (DELAY, 3, &[20], "6 "),
        (DELAY, 3, &[9], "4 "),
        (DELAY, 4, &[5], "2 "),
        (DELAY, 4, &[5, 5], "4 SucceededGetScale FailedGetObjectMetric"),
        (&DELAY.replace("Value, value", "AverageValue, averageValue"), 4, &[21], "3 "),
        (RATE, 4, &[10, 20, 10, 20], "6 "),
        // Pods without a value count as idle when scaling up, and as on target when scaling down.
        (RATE, 4, &[15, 15], "4 "),
        (RATE, 4, &[1, 1], "3 "),
        // The values of pending pods do not count.
        (RATE, 2, &[25, 25, 99, 99], "5 "),
        (RATE, 2, &[1, 1, 99, 99], "1 "),
        (RATE, 0, &[99], "4 SucceededGetScale FailedGetPodsMetric"),
        (with_broken, 4, &[10], "4 SucceededGetScale FailedGetPodsMetric"),
        (with_broken, 4, &[60], "6 SucceededRescale ValidMetricFound"),
    ] {
        let found = decide(&mut with_adapter(metrics, AT_ONCE, ready), values);
        assert!(found.starts_with(want), "{metrics} {ready} {values:?}: {found}");
    }
}

#[test]
fn the_behavior_applies_to_the_metrics_of_adapters() {
    for (behavior, value, want) in [
        ("", 10, "4 ScaleDownStabilized"),
        ("scaleUp: {stabilizationWindowSeconds: 60}", 60, "4 ScaleUpStabilized"),
        ("scaleUp: {tolerance: 10m}", 41, "5 "),
        ("scaleDown: {stabilizationWindowSeconds: 0, tolerance: 600m}", 20, "4 ReadyForNewScale"),
    ] {
        let found = decide(&mut with_adapter(QUEUE, behavior, 4), &[value]);
        assert!(found.starts_with(want), "{behavior}: {found}");
    }
}
