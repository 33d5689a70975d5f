//! Runs the workload controllers and the plan for host claims together. The test is the scheduler.

use minipod_controllers::fake::{Cluster, node};
use minipod_decisions::{ControllerPlan, ObjectRef, PlannedWrite, Propagation};
use minipod_volume_binding::host_claims::admit;

use super::*;

const DAY_S: i64 = 24 * 3_600;

fn workload(kind: &str, name: &str, fields: &str, path: &str) -> String {
    format!(
        "kind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{fields} selector: {{matchLabels: {{app: {name}}}}}, template: \
         {{metadata: {{labels: {{app: {name}}}}}, spec: {{volumes: [{{name: v, hostPath: {{path: {path}}}}}], containers: \
         [{{name: c, image: i, volumeMounts: [{{name: v, mountPath: /v}}]}}]}}}}}}"
    )
}

fn cluster_with(workloads: &[String]) -> Cluster {
    Cluster::with(&[&[node("a", "amd64"), node("b", "amd64")], workloads].concat().join("\n---\n"))
}

/// Binds the pending pods to these nodes in turn, and reconciles.
fn bind(cluster: &mut Cluster, nodes: &[&str]) {
    let pending = cluster.pods().into_iter().filter(|pod| pod.node_name().is_none());
    for (pod, node) in pending.zip(nodes) {
        cluster.patch(&format!("Pod {}", pod.name()), &format!("spec: {{nodeName: {node}}}"));
    }
    reconcile(cluster);
}

fn reconcile(cluster: &mut Cluster) {
    for _ in 0..3 {
        let pods = cluster.pods();
        let context = cluster.context();
        let steps = plan("default", &Vec::from_iter(&pods), context.view, context.now).steps;
        let writes = steps.into_iter().map(|step| write_for(step, context.view)).collect();
        cluster.perform(ControllerPlan { writes, ..ControllerPlan::default() });
    }
}

fn write_for(step: HostClaimStep, view: &dyn ClusterView) -> PlannedWrite {
    match step {
        // As admission does. The fake cluster derives a uid from the name.
        HostClaimStep::Create(mut claim) => {
            let paths = HostPaths::parse(&claim.meta().annotations[ANNOTATION]).expect("valid paths");
            let node = claim.initial_node().expect("a node").to_owned();
            claim.meta_mut().uid = format!("PersistentVolumeClaim-{}", claim.name());
            claim.bind(&node);
            claim.change_data(|data| data.host_paths = Some(paths)).expect("a new record");
            PlannedWrite::Create(claim.into())
        }
        HostClaimStep::Put(claim) => PlannedWrite::Update(claim.into()),
        HostClaimStep::Share(pod) => PlannedWrite::Update((*pod).into()),
        HostClaimStep::Delete(kind, key) => {
            PlannedWrite::Delete(ObjectRef::of(&view.get(kind, &key).expect("it exists")), Propagation::Background)
        }
    }
}

/// Each claim as `NODE: PATHS for USERS`.
fn summary(cluster: &Cluster) -> Vec<String> {
    let describe = |own: HostClaim| {
        let users = Vec::from_iter(own.users.keys().cloned()).join(" ");
        format!("{}: {} for {users}", own.claim.node().unwrap_or_default(), own.paths.absolute().join(" "))
    };
    HostClaim::list(cluster.context().view, "default").into_iter().map(describe).collect()
}

/// The claim that admission gives to the next pod of the Deployment `db`.
fn next_pod_gets(cluster: &Cluster) -> Option<String> {
    let view = cluster.context().view;
    let mut pod = templates::first_pod_of(&view.get(Kind::Deployment, "default/db").expect("db")).expect("a pod");

    admit(&mut pod, view);
    referenced_by(&pod).map(str::to_owned)
}

fn database() -> Cluster {
    let mut cluster = cluster_with(&[workload("Deployment", "db", "replicas: 1,", "/srv//db/")]);
    bind(&mut cluster, &["a"]);

    assert_eq!(summary(&cluster), ["a: /srv/db for Deployment/db"]);
    cluster
}

#[test]
fn one_replica_stays_until_its_owner_says_otherwise() {
    let on_node =
        |node: &str| format!("spec: {{template: {{spec: {{nodeSelector: {{kubernetes.io/hostname: {node}}}}}}}}}");
    for (patch, stays) in [
        ("spec: {replicas: 0}".to_owned(), true),
        ("spec: {template: {spec: {nodeSelector: {disk: ssd}}}}".to_owned(), true),
        ("spec: {template: {spec: {volumes: [{name: v, hostPath: {path: /srv/new}}]}}}".to_owned(), true),
        ("metadata: {annotations: {minipod.dev/shared-host-paths: /srv/other}}".to_owned(), true),
        (on_node("a"), true),
        (on_node("b"), false),
        ("spec: {replicas: 2}".to_owned(), false),
        ("metadata: {annotations: {minipod.dev/shared-host-paths: '/mnt, /srv'}}".to_owned(), false),
        ("spec: {template: {metadata: {annotations: {minipod.dev/on-node-loss: Move}}}}".to_owned(), false),
        ("spec: {template: {spec: {volumes: [{name: v, emptyDir: {}}]}}}".to_owned(), false),
    ] {
        let mut cluster = database();
        reconcile(cluster.patch("Deployment db", &patch));
        assert_eq!(next_pod_gets(&cluster).as_deref(), stays.then_some("host-paths-a"), "{patch}");
    }
}

#[test]
fn a_running_pod_learns_that_its_path_has_become_shared() {
    let mut cluster = database();
    assert!(!is_shared_by(&cluster.pods()[0], "/srv/db"));

    reconcile(cluster.patch("Deployment db", "metadata: {annotations: {minipod.dev/shared-host-paths: /srv}}"));
    assert!(is_shared_by(&cluster.pods()[0], "/srv/db"));
}

#[test]
fn the_runs_of_a_cron_job_stay_on_one_node() {
    let pod = "{restartPolicy: Never, volumes: [{name: v, hostPath: {path: /srv/dumps}}], containers: [{name: c, image: \
               i, volumeMounts: [{name: v, mountPath: /v}]}]}";
    let job = format!(
        "{{selector: {{matchLabels: {{app: a}}}}, template: {{metadata: {{labels: {{app: a}}}}, spec: {pod}}}}}"
    );
    let spec = format!("{{schedule: '* * * * *', jobTemplate: {{spec: {job}}}}}");
    let mut cluster = cluster_with(&[format!("kind: CronJob\nmetadata: {{name: dump}}\nspec: {spec}")]);
    cluster.pass(61);
    bind(&mut cluster, &["a"]);

    let mut next = cluster.pods().remove(0);
    next.spec_mut().node_name.clear();
    admit(&mut next, cluster.context().view);
    assert_eq!(referenced_by(&next), Some("host-paths-a"));
}

#[test]
fn a_deleted_workload_finds_its_node_for_a_week() {
    for (days, expected) in [(6, Some("host-paths-a")), (8, None)] {
        let mut cluster = database();
        reconcile(cluster.delete("Deployment db"));
        reconcile(cluster.pass(days * DAY_S));

        cluster.add(&workload("Deployment", "db", "replicas: 1,", "/srv/db"));
        assert_eq!(next_pod_gets(&cluster).as_deref(), expected, "{days}");
    }
}

#[test]
fn several_replicas_have_a_claim_only_while_they_are_on_one_node() {
    let mut cluster = cluster_with(&[workload("Deployment", "db", "replicas: 2,", "/srv/www")]);
    bind(&mut cluster, &["a"]);
    assert_eq!(summary(&cluster), [""; 0]);

    bind(&mut cluster, &["a"]);
    assert_eq!(summary(&cluster), ["a: /srv/www for Deployment/db"]);
    assert_eq!(next_pod_gets(&cluster), None);

    bind(cluster.patch("Deployment db", "spec: {replicas: 3}"), &["b"]);
    assert_eq!(summary(&cluster), [""; 0]);
}

#[test]
fn the_same_path_on_two_nodes_is_different_data() {
    let names = ["db", "other", "third"];
    let mut cluster = cluster_with(&names.map(|name| workload("Deployment", name, "replicas: 1,", "/data")));
    bind(&mut cluster, &["b", "a", "a"]);

    assert_eq!(summary(&cluster), ["a: /data for Deployment/other Deployment/third", "b: /data for Deployment/db"]);
    assert_eq!(next_pod_gets(&cluster).as_deref(), Some("host-paths-b"));
}

#[test]
fn neither_a_template_nor_an_annotation_adds_a_path() {
    let mut cluster = database();
    cluster.patch(
        "Deployment db",
        "spec: {replicas: 0, template: {spec: {volumes: [{name: v, hostPath: {path: /root}}]}}}",
    );
    let forged = json!({"metadata": {"annotations": {PathUsersRecord::KEY: r#"{"Deployment/db": {"paths": ["/root", "/srv/db"]}}"#}}});
    reconcile(cluster.patch("PersistentVolumeClaim host-paths-a", &forged.to_string()));

    assert_eq!(summary(&cluster), ["a: /srv/db for Deployment/db"]);
}

#[test]
fn a_claim_with_an_unreadable_record_stays_and_keeps_its_workload() {
    for key in [PathUsersRecord::KEY, minipod_proto::volume_data::ANNOTATION] {
        let mut cluster = database();
        let damage = json!({"metadata": {"annotations": {key: "{"}}});
        cluster.patch("PersistentVolumeClaim host-paths-a", &damage.to_string());

        let pods = cluster.pods();
        let context = cluster.context();
        assert_eq!(plan("default", &Vec::from_iter(&pods), context.view, context.now).steps, [], "{key}");
        assert_eq!(plan("default", &[], context.view, context.now).steps, [], "{key}");
        assert_eq!(next_pod_gets(&cluster).as_deref(), Some("host-paths-a"), "{key}");
    }
}
