//! Checks a Deployment update's surge and availability bounds at every step. `tests/tests/workloads` compares the final
//! states with Kubernetes.

use crate::fake::{Cluster, TEMPLATE};

const NEW_IMAGE: &str = "spec: {template: {spec: {containers: [{name: c, image: new}]}}}";

fn cluster(fields: &str) -> Cluster {
    let mut cluster =
        Cluster::with(&format!("kind: Deployment\nmetadata: {{name: a}}\nspec: {{{fields}, {TEMPLATE}}}"));
    cluster.set_phase("", "Ready");
    cluster
}

#[test]
fn an_update_keeps_its_bounds_at_every_step() {
    for replicas in [1, 2, 5, 10] {
        for (surge, unavailable) in [(0, 1), (1, 0), (3, 2), (0, 10), (20, 0)] {
            let rolling = format!("{{maxSurge: {surge}, maxUnavailable: {unavailable}}}");
            let mut cluster = cluster(&format!("replicas: {replicas}, strategy: {{rollingUpdate: {rolling}}}"));
            cluster.patch("Deployment a", NEW_IMAGE);
            loop {
                let pods = cluster.all("Pod");
                let waiting = cluster.pending();
                assert!(pods.len() <= replicas + surge, "{replicas} {rolling}: {} pods", pods.len());
                assert!(pods.len() - waiting.len() + unavailable >= replicas, "{replicas} {rolling}: too few");
                let Some(next) = waiting.first() else { break };
                cluster.set_phase(next, "Ready");
            }

            let images = cluster.column("Pod", "/spec/containers/0/image");
            assert_eq!(images, vec!["new"; replicas].join(" "), "{rolling}");
        }
    }
}

#[test]
fn only_an_update_has_a_deadline() {
    let mut cluster = cluster("replicas: 2, progressDeadlineSeconds: 60");
    let reason = |cluster: &mut Cluster| cluster.column("Deployment", "/status/conditions/1/reason");
    assert_eq!(reason(cluster.patch("Deployment a", "spec: {replicas: 3}").pass(100)), "NewReplicaSetAvailable");
    assert_eq!(reason(cluster.set_phase("", "Ready").patch("Deployment a", NEW_IMAGE).pass(59)), "ReplicaSetUpdated");
    assert_eq!(reason(cluster.pass(2)), "ProgressDeadlineExceeded");
    assert_eq!(reason(cluster.set_phase("", "Ready")), "ReplicaSetUpdated");
}

#[test]
fn the_deadline_begins_again_after_the_clock_was_ahead() {
    let mut cluster = cluster("replicas: 2, progressDeadlineSeconds: 60");
    let reason = |cluster: &mut Cluster| cluster.column("Deployment", "/status/conditions/1/reason");
    assert_eq!(reason(cluster.patch("Deployment a", NEW_IMAGE).set_clock_back(86_400).pass(61)), "ReplicaSetUpdated");
    assert_eq!(reason(cluster.pass(61)), "ProgressDeadlineExceeded");
}

#[test]
fn recreate_waits_until_the_old_pods_are_gone() {
    let mut cluster = cluster("replicas: 1, strategy: {type: Recreate}");
    let old = format!("Pod {}", cluster.names("Pod"));
    cluster.patch(&old, "metadata: {finalizers: [a/b]}").patch("Deployment a", NEW_IMAGE);
    assert_eq!(cluster.column("Pod", "/spec/containers/0/image"), "old");
    assert_eq!(cluster.patch(&old, "metadata: {finalizers: null}").column("Pod", "/spec/containers/0/image"), "new");
}

#[test]
fn labels_that_are_copied_from_a_pod_need_one_replica_set() {
    let copied = "app: a, pod-template-hash: x";
    let in_template = TEMPLATE.replace("{labels: {app: a", &format!("{{labels: {{{copied}"));
    for template in [in_template, TEMPLATE.replace("app: a", copied)] {
        let mut cluster = Cluster::with(&format!("kind: Deployment\nmetadata: {{name: a}}\nspec: {{{template}}}"));
        assert_eq!(cluster.set_phase("", "Ready").all("ReplicaSet").len(), 1, "{template}");
        cluster.patch("Deployment a", NEW_IMAGE).set_phase("", "Ready");
        assert_eq!(cluster.column("Pod", "/spec/containers/0/image"), "new", "{template}");
        assert_eq!((cluster.all("ReplicaSet").len(), cluster.warnings.len()), (2, 0), "{template}");
    }
}

#[test]
fn an_edit_of_the_replica_set_is_reported_until_the_next_update() {
    let mut cluster = cluster("replicas: 1");
    let set = format!("ReplicaSet {}", cluster.names("ReplicaSet"));
    cluster.patch(&set, "spec: {template: {spec: {containers: [{name: c, image: edited}]}}}").pass(60);
    assert_eq!(cluster.column("Deployment", "/status/conditions/2/type"), "TemplateChanged");
    assert_eq!(cluster.warnings.len(), 1, "{:?}", cluster.warnings);
    assert!(cluster.warnings[0].contains("webhook or policy, or a user"), "{:?}", cluster.warnings);
    cluster.patch("Deployment a", NEW_IMAGE).set_phase("", "Ready");
    assert_eq!(cluster.column("Deployment", "/status/conditions/2/type"), "");
}

#[test]
fn a_revision_has_64_bits() {
    for (adopted, next) in [(3_000_000_000, 3_000_000_001), (i64::MAX, i64::MAX)] {
        let meta = format!("{{name: r, labels: {{app: a}}, annotations: {{{}: '{adopted}'}}}}", super::REVISION);
        let set = format!("kind: ReplicaSet\nmetadata: {meta}\nspec: {{{}}}", TEMPLATE.replace("old", "older"));
        let deployment = format!("kind: Deployment\nmetadata: {{name: a}}\nspec: {{{TEMPLATE}}}");
        let cluster = Cluster::with(&format!("{set}\n---\n{deployment}"));
        assert_eq!(cluster.all("Deployment")[0]["metadata"]["annotations"][super::REVISION], next.to_string());
    }
}

#[test]
fn pods_that_are_stopping_have_their_own_count() {
    let mut cluster = Cluster::with(&format!("kind: Deployment\nmetadata: {{name: a}}\nspec: {{{TEMPLATE}}}"));
    let pod = format!("Pod {}", cluster.names("Pod"));
    let counts =
        |cluster: &Cluster| ["ReplicaSet", "Deployment"].map(|it| cluster.column(it, "/status/terminatingReplicas"));
    assert_eq!(counts(&cluster), ["0", "0"]);
    cluster.patch(&pod, "{metadata: {finalizers: [a/b]}, spec: {nodeName: n}}").delete(&pod);
    assert_eq!(counts(&cluster), ["1", "1"]);
    assert_eq!(counts(cluster.patch(&pod, "metadata: {finalizers: null}")), ["0", "0"]);
}
