//! Takes the last ready pod from a Service in every way, and checks the route that nodes get.

use minipod_apiserver_network_rules::services;
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    planned_gaps::{ANNOTATION, PlannedGap, STILL_SERVING},
    selector::LabelSelector,
    v1::{Object, service_route::Gap},
};

use crate::{ClusterView, PlanContext, PlannedWrite, SharedObject, fake::Cluster};

const SERVICE: &str = "kind: Service\nmetadata: {name: s}\nspec: {selector: {app: a}, ports: [{port: 80}]}";
const NEW_IMAGE: &str = "spec: {template: {spec: {containers: [{name: c, image: new}]}}}";

/// A workload `a`. A finalizer keeps each deleted pod until its node has stopped it.
fn workload(kind: &str, spec: &str) -> String {
    format!(
        "kind: {kind}\nmetadata: {{name: a}}\nspec: {{{spec} selector: {{matchLabels: {{app: a}}}}, template: \
         {{metadata: {{labels: {{app: a}}, finalizers: [test/node]}}, spec: {{containers: [{{name: c, image: old}}]}}}}}}"
    )
}

fn serving(workload: &str, service: &str) -> Cluster {
    let mut cluster = Cluster::with(&format!("{workload}\n---\n{service}"));
    cluster.set_phase("", "Ready");
    assert_eq!(gap_of(&cluster), None);
    cluster
}

fn recreated(service: &str) -> Cluster {
    serving(&workload("Deployment", "replicas: 1, strategy: {type: Recreate},"), service)
}

/// A rollout whose old pod has stopped, and whose new one runs without being ready.
fn starting() -> Cluster {
    let mut cluster = recreated(SERVICE);
    cluster.patch("Deployment a", NEW_IMAGE);
    finish_deletion(&mut cluster);
    cluster.set_phase("", "Running");
    assert!(gap_of(&cluster).is_some());
    cluster
}

fn gap_of(cluster: &Cluster) -> Option<Gap> {
    let view = cluster.context().view;
    services::route("default/s", &services::slices_of("default/s", view), view)?.planned_gap
}

fn first_pod(cluster: &Cluster) -> String {
    format!("Pod {}", cluster.names("Pod").split(' ').next().expect("a pod"))
}

fn finish_deletion(cluster: &mut Cluster) {
    let pod = first_pod(cluster);
    cluster.patch(&pod, "metadata: {finalizers: null}");
}

fn set_container(cluster: &mut Cluster, fields: &str) {
    let pod = first_pod(cluster);
    cluster.patch(&pod, &format!("status: {{containerStatuses: [{{name: c, {fields}}}]}}"));
}

#[test]
fn a_gap_lasts_from_the_deletion_of_the_old_pod_until_the_new_one_is_ready() {
    let mut cluster = recreated(SERVICE);
    cluster.after_writes = Some(Box::new(|cluster| {
        let has_ready_endpoint = cluster.column("EndpointSlice", "/endpoints/0/conditions/ready") == "true";
        assert_ne!(has_ready_endpoint, gap_of(cluster).is_some(), "{:?}", cluster.all("EndpointSlice"));
    }));

    cluster.patch("Deployment a", NEW_IMAGE);
    let gap = gap_of(&cluster).expect("the old pod stops");
    assert_eq!((gap.exempt_clients, gap.target_ports), (vec!["10.0.0.1".to_owned()], vec![80]));

    finish_deletion(cluster.pass(10));
    assert_eq!(gap_of(&cluster).expect("no pod has an address").exempt_clients, [""; 0]);

    cluster.set_phase("", "Running").pass(3);
    assert_eq!(gap_of(&cluster).expect("the new pod starts").exempt_clients, ["10.0.0.1"]);

    let name = cluster.names("Pod");
    assert_eq!(gap_of(cluster.set_phase(&name, "Ready")), None);
}

#[test]
fn a_deleted_pod_opens_a_gap_only_if_it_is_the_last_and_gets_a_successor() {
    let bare = "kind: Pod\nmetadata: {name: a, labels: {app: a}}\nspec: {containers: [{name: c, image: old}]}";
    for (manifest, has_gap) in [
        (workload("Deployment", "replicas: 1,"), true),
        (workload("StatefulSet", "replicas: 1,"), true),
        (workload("ReplicaSet", "replicas: 1,"), true),
        (workload("Deployment", "replicas: 2,"), false),
        (bare.to_owned(), false),
    ] {
        let mut cluster = serving(&manifest, SERVICE);
        let pod = first_pod(&cluster);
        assert_eq!(gap_of(cluster.delete(&pod)).is_some(), has_gap, "{manifest}");
    }
}

#[test]
fn stopping_or_deleting_a_workload_is_no_gap_and_ends_one() {
    for begin in [|| recreated(SERVICE), starting] {
        assert_eq!(gap_of(begin().patch("Deployment a", "spec: {replicas: 0}").pass(1)), None);
        assert_eq!(gap_of(begin().delete("Deployment a").pass(1)), None);
    }

    assert_eq!(gap_of(recreated(SERVICE).patch("Deployment a", "spec: {replicas: 0}")), None);
    assert_eq!(gap_of(recreated(SERVICE).delete("Deployment a")), None);
}

#[test]
fn a_crash_is_no_gap_even_if_the_pod_is_then_replaced() {
    for phase in ["Running", "Failed"] {
        let mut cluster = recreated(SERVICE);
        let name = cluster.names("Pod");
        assert_eq!(gap_of(cluster.set_phase(&name, phase)), None, "{phase}");
        assert_eq!(gap_of(cluster.patch("Deployment a", NEW_IMAGE)), None, "{phase}");
    }
}

#[test]
fn a_gap_ends_for_good_when_the_new_pod_fails() {
    for (container, has_gap) in [
        ("state: {waiting: {reason: ContainerCreating}}", true),
        ("state: {running: {}}", true),
        ("state: {waiting: {reason: ErrImagePull}}", false),
        ("state: {waiting: {reason: CreateContainerConfigError}}", false),
        ("state: {terminated: {reason: Error, exitCode: 1}}", false),
        ("ready: true, state: {running: {}}, lastState: {terminated: {reason: OOMKilled, exitCode: 137}}", false),
    ] {
        let mut cluster = starting();
        set_container(&mut cluster, container);
        assert_eq!(gap_of(&cluster).is_some(), has_gap, "{container}");

        set_container(&mut cluster, "state: {running: {}}");
        assert_eq!(gap_of(&cluster).is_some(), has_gap, "after {container}");
    }
}

#[test]
fn a_gap_ends_after_a_minute_and_when_the_clock_is_set_back() {
    let mut cluster = starting();
    assert!(gap_of(cluster.pass(59)).is_some());
    assert_eq!(gap_of(cluster.pass(1)), None);

    assert_eq!(gap_of(starting().set_clock_back(3_600).pass(1)), None);
}

#[test]
fn a_pod_that_ignores_its_stop_signal_interrupts_the_gap_until_it_withdraws_or_is_gone() {
    let withdraw: fn(&mut Cluster) = |cluster| {
        let name = cluster.names("Pod");
        cluster.set_phase(&name, "Running");
    };
    for end in [withdraw, finish_deletion] {
        let mut cluster = recreated(SERVICE);
        assert!(gap_of(cluster.patch("Deployment a", NEW_IMAGE)).is_some());

        let pod = first_pod(&cluster);
        let ready = format!("{{type: Ready, status: 'True', reason: {STILL_SERVING}}}");
        cluster.patch(&pod, &format!("status: {{conditions: [{ready}]}}"));
        assert_eq!(gap_of(cluster.pass(1)), None);
        assert_eq!(cluster.pass(600).column("EndpointSlice", "/endpoints/0/conditions/serving"), "true");

        end(&mut cluster);
        assert!(gap_of(&cluster).is_some());
        assert!(gap_of(cluster.pass(59)).is_some());
        assert_eq!(gap_of(cluster.pass(1)), None);
    }
}

#[test]
fn an_unreadable_record_ends_the_gap() {
    let mut cluster = starting();
    let slice = format!("EndpointSlice {}", cluster.names("EndpointSlice"));
    cluster.patch(&slice, &format!("metadata: {{annotations: {{{ANNOTATION}: soon}}}}"));
    assert!(cluster.all("EndpointSlice")[0]["metadata"]["annotations"][ANNOTATION].is_null());
}

#[test]
fn a_requested_restart_is_a_gap_until_the_container_crashes() {
    let bare = "kind: Pod\nmetadata: {name: a, labels: {app: a}}\nspec: {containers: [{name: c, image: old}]}";
    let mut cluster = serving(bare, SERVICE);
    set_container(&mut cluster, "state: {running: {}}, lastState: {terminated: {reason: Error, exitCode: 1}}");
    cluster
        .change("Pod a", |pod| pod.as_pod_mut().expect("a pod").status_mut().container_statuses[0].restarting = true);
    assert!(gap_of(cluster.set_phase("a", "Running")).is_some());

    for (reason, has_gap) in [("Restarted", true), ("Error", false)] {
        let exit = serde_json::json!({"name": "c", "lastState": {"terminated": {"reason": reason, "exitCode": 1}}});
        let status = serde_json::from_value(exit).expect("a status");
        cluster.change("Pod a", |pod| pod.as_pod_mut().expect("a pod").status_mut().container_statuses = vec![status]);
        assert_eq!(gap_of(&cluster).is_some(), has_gap, "{reason}");
    }
}

#[test]
fn a_service_that_cannot_hold_connections_gets_no_record() {
    for spec in ["ports: [{port: 80, protocol: UDP}]", "ports: [{port: 80}], clusterIP: None"] {
        let mut cluster = recreated(&SERVICE.replace("ports: [{port: 80}]", spec));
        assert_eq!(gap_of(cluster.patch("Deployment a", NEW_IMAGE)), None, "{spec}");
    }
}

#[test]
fn the_unready_pods_of_a_compose_project_do_not_wait_for_its_names() {
    const PROJECT: &str = "labels: {compose.minipod.dev/project: shop}";
    let metadata = format!("{{name: s, {PROJECT}, annotations: {{compose.minipod.dev/names: '{{}}'}}}}");
    let mut cluster = recreated(&SERVICE.replace("{name: s}", &metadata));
    for (number, labels, ready) in [(2, PROJECT, "False"), (3, PROJECT, "True"), (4, "labels: {}", "False")] {
        cluster.add(&format!(
            "kind: Pod\nmetadata: {{name: peer-{number}, {labels}}}\nspec: {{containers: [{{name: c, image: old}}]}}\n\
             status: {{phase: Running, podIP: 10.0.0.{number}, conditions: [{{type: Ready, status: '{ready}'}}]}}"
        ));
    }

    let gap = gap_of(cluster.patch("Deployment a", NEW_IMAGE)).expect("a gap");
    assert_eq!(gap.exempt_clients, ["10.0.0.1", "10.0.0.2"]);
}

/// A cluster whose upgrade is not finished.
struct AtFirstLevel<'a>(&'a dyn ClusterView);

impl ClusterView for AtFirstLevel<'_> {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.0.get(kind, key)
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        self.0.select(kind, namespace, labels)
    }

    fn dependents(&self, uid: &str) -> Vec<SharedObject> {
        self.0.dependents(uid)
    }

    fn cluster_level(&self) -> i32 {
        1
    }
}

#[test]
fn no_record_is_stored_at_the_first_level() {
    let cluster = starting();
    let context = cluster.context();
    let plan = crate::endpoints::plan("default/s", &PlanContext::new(&AtFirstLevel(context.view), context.now));

    let has_no_record = |slice: &Object| PlannedGap::read(slice.meta()) == Ok(None);
    assert!(matches!(&plan.writes[..], [PlannedWrite::Update(slice)] if has_no_record(slice)), "{:?}", plan.writes);
}
