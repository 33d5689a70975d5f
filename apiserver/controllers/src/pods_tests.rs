//! Tests of the rules for pods that several controllers share.

use crate::fake::{Cluster, TEMPLATE};

#[test]
fn a_terminated_pod_is_replaced_after_the_clock_was_ahead() {
    let mut cluster = Cluster::with(&format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {{{TEMPLATE}}}"));
    assert_eq!(cluster.set_clock_back(86_400).set_phase("", "Failed").pass(3).pending(), ["a-0"]);
}

#[test]
fn a_pod_becomes_available_after_the_clock_was_ahead() {
    let set = format!("kind: ReplicaSet\nmetadata: {{name: a}}\nspec: {{minReadySeconds: 30, {TEMPLATE}}}");
    // The clock was ahead from the beginning, or only after the pod's creation.
    for later_s in [0, 86_400] {
        let mut cluster = Cluster::with(&set);
        cluster.pass(later_s).set_phase("", "Ready").set_clock_back(86_400);
        cluster.patch("ReplicaSet a", "metadata: {labels: {a: b}}");
        assert_ne!(cluster.pass(29).column("ReplicaSet", "/status/availableReplicas"), "1", "{later_s}");
        assert_eq!(cluster.pass(1).column("ReplicaSet", "/status/availableReplicas"), "1", "{later_s}");
    }
}
